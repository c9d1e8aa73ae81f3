"""Read CSV: find the delimiter, and repair tables written by spreadsheets."""

from __future__ import annotations

import contextlib
import csv
import io
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice, repeat

from stele.errors import InputError, UsageError
from stele.load.columns import Refuse
from stele.load.options import LoadOptions, format_of
from stele.load.sources import Source

CELL_SIZE_CHARACTERS_MAX = 16 * 1024 * 1024
LINE_SIZE_CHARACTERS_MAX = 64 * 1024 * 1024
SAMPLE_SIZE_CHARACTERS = 64 * 1024
"""Size of the sample in which the delimiter is detected."""

EMPTY_ROW = "is empty"
_DELIMITERS = (",", ";", "\t", "|")
_NAMES = {"\t": "tab", ",": "','", ";": "';'", "|": "'|'"}
_SPOKEN = {"tab": "\t", "\\t": "\t"}
_declared_delimiter = re.compile(r"(?i)sep=(.)\r?\n?").fullmatch


@dataclass(frozen=True, slots=True)
class Table:
    """A table with named columns, and rows of equal width.

    `unnamed` are generated names. An empty row between others has empty cells, and is refused as EMPTY_ROW.
    """

    names: list[str]
    unnamed: frozenset[str]
    delimiter: str
    rows: Iterator[list[str]]


def delimiter_of(given: str) -> str:
    """Parse a delimiter: a character, "tab" or "\\t". Raises UsageError."""
    delimiter = _SPOKEN.get(given, given)
    if len(delimiter) != 1 or delimiter in '"\r\n':
        raise UsageError(f"--delimiter is one character, or tab; {given!r} is not")
    return delimiter


def read_table(source: Source, options: LoadOptions, refuse: Refuse) -> Table:
    """Read a table.

    Raises InputError for malformed CSV; refuses rows of another width.
    """
    csv.field_size_limit(CELL_SIZE_CHARACTERS_MAX)
    name = source.name
    lines = _lines(io.TextIOWrapper(source.begin(), encoding="utf-8", newline=""), name)
    sample = _sample(lines)
    skipped = 0
    delimiter = None if options.delimiter is None else delimiter_of(options.delimiter)
    if sample and (declared := _declared_delimiter(sample[0])):  # A line for Excel.
        del sample[0]
        skipped = 1
        delimiter = delimiter or declared[1]
    if delimiter is None:
        delimiter = _found_delimiter(sample, name, format_of(name, "csv")[1])
    spaced = _is_spaced(sample, delimiter)
    rows = _records(chain(sample, lines), delimiter, spaced, name, skipped)
    header = next(filter(None, rows), None)
    if header is None:
        raise InputError(f"{name} has no header line")
    header = [cell.strip() for cell in header]
    given = next(csv.reader([options.columns or ""], skipinitialspace=True), ())
    names, unnamed = _names_of(header, given, name)
    if unnamed:
        _check_header(header, sample, delimiter, name)
    return Table(names, unnamed, delimiter, _of_one_width(_numbered(rows), header, len(names), refuse))


def _lines(text: io.TextIOBase, name: str) -> Iterator[str]:
    while line := text.readline(LINE_SIZE_CHARACTERS_MAX):
        if len(line) == LINE_SIZE_CHARACTERS_MAX:
            raise InputError(f"{name} has a line of more than {LINE_SIZE_CHARACTERS_MAX} characters")
        yield line


def _sample(lines: Iterator[str]) -> list[str]:
    sample: list[str] = []
    size = 0
    while size < SAMPLE_SIZE_CHARACTERS and (line := next(lines, None)) is not None:
        sample.append(line)
        size += len(line)
    return sample


def _found_delimiter(sample: Sequence[str], name: str, usual: str) -> str:
    """The delimiter that splits header and rows alike. Raises InputError if it is ambiguous."""
    widths = {each: _widths(sample, each) for each in _DELIMITERS}
    cutting = [each for each in _DELIMITERS if widths[each][:1] > [1]]
    if not cutting:
        cut = [each for each in _DELIMITERS if _begins_late(widths[each])]
        if cut:
            raise InputError(
                f"{name}: the first line is one cell and the lines after it are several, cut by "
                f"{_NAMES[cut[0]]}; remove what stands above the header, or name it with --delimiter"
            )
        return usual
    if cutting == [usual]:
        return usual
    alike = [each for each in cutting if len(set(widths[each])) == 1]
    if len(alike) == 1:
        return alike[0]
    if len(cutting) == 1 and widths[cutting[0]].count(widths[cutting[0]][0]) * 2 > len(widths[cutting[0]]):
        return cutting[0]
    found = " or ".join(_NAMES[each] for each in alike or cutting)
    raise InputError(f"{name}: its cells may be separated by {found}; say which with --delimiter")


def _is_spaced(sample: Sequence[str], delimiter: str) -> bool:
    """Whether the header has a space after each delimiter, as in hand-written files."""
    header = sample[0].split(delimiter)[1:] if sample else []
    return delimiter != " " and bool(header) and all(cell.startswith(" ") and cell.strip() for cell in header)


def _widths(sample: Sequence[str], delimiter: str) -> list[int]:
    """Cells of each record except the last. The end of the sample may have truncated it."""
    widths: list[int] = []
    with contextlib.suppress(csv.Error):  # Reported when the file is read.
        widths.extend(len(row) for row in csv.reader(sample, delimiter=delimiter) if any(row))
    return widths if len(widths) < 3 else widths[:-1]


def _begins_late(widths: Sequence[int]) -> bool:
    """Whether most records after the first have as many cells as the first that has several."""
    width = next((each for each in widths if each > 1), 0)
    return width > 0 and widths.count(width) * 2 > len(widths) - 1


def _names_of(header: list[str], given: Sequence[str], name: str) -> tuple[list[str], frozenset[str]]:
    """The names of all columns, and which of them were generated."""
    if given:
        repeated = _repeated(given)
        if repeated:
            raise UsageError(f"--columns names {repeated[0]!r} twice")
        return list(given), frozenset()
    repeated = _repeated([cell for cell in header if cell])
    if repeated:
        raise InputError(f"{name}: two columns are named {repeated[0]!r}; name all of them with --columns")
    names: list[str] = []
    unnamed: set[str] = set()
    for number, cell in enumerate(header, start=1):
        made = cell or f"column{number}"
        while not cell and made in header:
            made += "_"
        names.append(made)
        if not cell:
            unnamed.add(made)
    return names, frozenset(unnamed)


def _check_header(header: list[str], sample: Sequence[str], delimiter: str, name: str) -> None:
    """Raises InputError for unnamed columns, because the header may be further down.

    Leading columns may be unnamed, as the index written by pandas or R.
    """
    named = next((place for place, cell in enumerate(header) if cell), len(header))
    try:
        rows = [row for row in csv.reader(sample, delimiter=delimiter) if any(row)][1:]
    except csv.Error:
        return  # Reported when the file is read.
    for place in range(named, len(header)):
        if not header[place] and any(row[place : place + 1] != [""] for row in rows if len(row) > place):
            raise InputError(
                f"{name}: column {place + 1} has cells and no name; remove the lines above the header, "
                "or name all columns with --columns"
            )


def _repeated(names: Sequence[str]) -> list[str]:
    return [each for number, each in enumerate(names) if each in names[:number]]


def _records(
    lines: Iterator[str], delimiter: str, spaced: bool, name: str, skipped: int
) -> Iterator[list[str]]:
    """All rows; empty ones without cells.

    Raises InputError with the line in which a malformed record begins.
    """
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=spaced, strict=True)
    begins = 1 + skipped
    while True:
        try:
            row = next(reader, None)
        except csv.Error as error:
            reason = str(error)
            if reason == "unexpected end of data":
                reason = "a quoted cell is not closed"
            elif "expected after" in reason:
                reason = (
                    "a cell begins with a quote and has text after its next quote; a cell with quotes in it "
                    'is written as "a ""b"" c"'
                )
            raise InputError(
                f"{name} is not CSV: the record that begins in line {begins}: {reason}"
            ) from error
        if row is None:
            return
        begins = reader.line_num + 1 + skipped
        yield row if any(row) and any(map(str.strip, row)) else []


def _numbered(rows: Iterator[list[str]]) -> Iterator[list[str]]:
    """Drop empty rows after the last record, but keep those in between.

    If every record is followed by an empty line, as in some files from Windows, these are dropped too.
    """
    first = list(islice(rows, 3))
    rows = chain(first, rows)
    if [bool(row) for row in first] == [False, True, False]:
        yield from filter(None, rows)
        return
    empty = 0
    for row in rows:
        if row:
            yield from repeat([], empty)
            yield row
        empty = 0 if row else empty + 1


def _of_one_width(
    rows: Iterator[list[str]], header: list[str], width: int, refuse: Refuse
) -> Iterator[list[str]]:
    for number, row in enumerate(rows, start=1):
        if width > 1 and row[1:] == header[1:] and row[0].removeprefix("\ufeff") == header[0]:
            refuse(number, "repeats the header, as in files that were joined")
            yield [""] * width
        elif len(row) == width:
            yield row
        elif not row:
            refuse(number, EMPTY_ROW)
            yield [""] * width
        elif not any(row[width:]) and len(row) > width:
            yield row[:width]  # Spreadsheets add delimiters after the last column.
        else:
            hint = "" if len(row) < width else "; name all columns with --columns if the header lacks one"
            refuse(number, f"has {len(row)} cells, the header has {width}{hint}")
            yield [""] * width
