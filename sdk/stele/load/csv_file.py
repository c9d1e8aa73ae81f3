"""Read CSV: find the delimiter, and repair tables written by spreadsheets."""

from __future__ import annotations

import contextlib
import csv
import io
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import chain, islice

from stele.common.errors import InputError, UsageError
from stele.common.user_files import FileGrown
from stele.load.cells import EMPTY_TEXT
from stele.load.columns import Refuse
from stele.load.options import LoadOptions, format_of
from stele.load.sources import Source
from stele.load.tables import Row, Sift, Table, table_of, without_last
from stele.load.titles import extent, header_place, skipped_lines

CELL_SIZE_CHARACTERS_MAX = 16 * 1024 * 1024
LINE_SIZE_CHARACTERS_MAX = 64 * 1024 * 1024
SAMPLE_SIZE_CHARACTERS = 64 * 1024
"""Size of the sample in which the delimiter is detected."""

_DELIMITERS = (",", ";", "\t", "|")
_NAMES = {"\t": "tab", ",": "','", ";": "';'", "|": "'|'"}
_SPOKEN = {"tab": "\t", "\\t": "\t"}
_declared_delimiter = re.compile(r"(?i)sep=(.)\r?\n?").fullmatch


def delimiter_of(given: str) -> str:
    """Parse a delimiter: a character, "tab" or "\\t". Raises UsageError."""
    delimiter = _SPOKEN.get(given, given)
    if len(delimiter) != 1 or delimiter in '"\r\n':
        raise UsageError(f"--delimiter must be one character, or tab; {given!r} is not")
    return delimiter


def read_table(
    source: Source, options: LoadOptions, known: Collection[str], sift: Sift, refuse: Refuse
) -> Table:
    """Read a CSV file as a Table. `known` are the names that its header is likely to have.

    `sift` blanks rows that are not data, such as totals. Rows with the wrong number of cells are reported to
    `refuse`. Raises InputError for malformed CSV.
    """
    csv.field_size_limit(CELL_SIZE_CHARACTERS_MAX)
    name = source.name
    lines = _lines(source)
    if options.skip_last_lines:
        blank = "".join(_DELIMITERS) + '" \r\n'
        lines = without_last(lines, options.skip_last_lines, lambda line: line.strip(blank))
    first = list(islice(lines, 1))
    declared = _declared_delimiter("".join(first))  # A line for Excel.
    skipped = max(options.skip_lines or 0, 1 if declared else 0)
    lines = islice(chain(first, lines), skipped, None)
    sample = _sample(lines)
    if options.delimiter is not None:
        delimiter = delimiter_of(options.delimiter)
    else:
        delimiter = declared[1] if declared else _found_delimiter(sample, name, options, known)
    above, notices = skipped_lines(name, _sampled_rows(sample, delimiter, skipped, options), options, known)
    del sample[: max(above - skipped, 0)]
    spaced = _is_spaced(sample, delimiter)
    rows = _rows(chain(sample, lines), delimiter, spaced, source, max(above, skipped), options)
    return replace(table_of(name, rows, options, refuse, sift, delimiter), notices=notices)


def _lines(source: Source) -> Iterator[str]:
    """All lines, or the whole lines of a growing file. Sets `source.ending`."""
    text, line = io.TextIOWrapper(source.begin(), encoding="utf-8", newline=""), ""
    try:
        while line := text.readline(LINE_SIZE_CHARACTERS_MAX):
            if len(line) == LINE_SIZE_CHARACTERS_MAX:
                raise InputError(
                    f"{source.name} has a line of more than {LINE_SIZE_CHARACTERS_MAX} characters"
                )
            if line[-1] not in "\r\n":
                source.ending.lacks_line_end = True
                yield line
                return  # Another read could report growth, and hide that this line was taken.
            yield line
    except FileGrown as grown:
        if not source.may_grow or not (line or grown.was_empty):
            raise
        source.ending.is_cut, source.ending.lacks_line_end = True, False


def _sample(lines: Iterator[str]) -> list[str]:
    sample: list[str] = []
    size = 0
    while size < SAMPLE_SIZE_CHARACTERS and (line := next(lines, None)) is not None:
        sample.append(line)
        size += len(line)
    return sample


def _found_delimiter(sample: Sequence[str], name: str, options: LoadOptions, known: Collection[str]) -> str:
    """The delimiter that splits header and rows alike. Raises InputError if it is ambiguous."""
    usual, widths, naming = format_of(name, "csv")[1], {}, []
    for each in _DELIMITERS:
        rows = _sampled_rows(sample, each, 0, options)
        cells = [row for _, row in rows[header_place(rows, options, known) :]]
        # The end of the sample may have truncated the last record.
        widths[each] = _widths(cells if len(cells) < 3 else cells[:-1])
        if cells and any(cell.strip().casefold() in known for cell in cells[0]):
            naming.append(each)
    if len(naming) == 1:
        return naming[0]
    cutting = [each for each in _DELIMITERS if widths[each][:1] > [1]]
    if not cutting:
        cut = [each for each in _DELIMITERS if _begins_late(widths[each])]
        if cut:
            raise InputError(
                f"{name}: the first line is one cell and the lines after it are several, cut by "
                f"{_NAMES[cut[0]]}; skip the lines above the header with --skip-lines, or give --delimiter"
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
    raise InputError(
        f"{name}: its cells may be separated by {found}; say which with --delimiter, or skip title lines "
        "with --skip-lines"
    )


def _widths(rows: Sequence[list[str]]) -> list[int]:
    """The number of cells in each row, without the empty ones after the header's last name."""
    named = extent(rows[0]) if rows else 0
    return [named if extent(row) <= named <= len(row) and named > 1 else len(row) for row in rows]


def _is_spaced(sample: Sequence[str], delimiter: str) -> bool:
    """Whether the header has a space after each delimiter, as in hand-written files."""
    header = sample[0].split(delimiter)[1:] if sample else []
    return delimiter != " " and bool(header) and all(cell.startswith(" ") and cell.strip() for cell in header)


def _sampled_rows(sample: Sequence[str], delimiter: str, skipped: int, options: LoadOptions) -> list[Row]:
    """The first rows that are not empty."""
    rows: list[Row] = []
    has_quotes, read = options.quotes != "none", 0
    reader = csv.reader(
        sample, delimiter=delimiter, quoting=csv.QUOTE_MINIMAL if has_quotes else csv.QUOTE_NONE
    )
    with contextlib.suppress(csv.Error):  # Reported when the file is read.
        for row in reader:
            if any(map(str.strip, row)):
                rows.append((skipped + read + 1, row))
            read = reader.line_num
    return rows


def _begins_late(widths: Sequence[int]) -> bool:
    """Whether a table seems to follow a one-cell first row, such as a title.

    `widths` are the rows' cell counts. True if most later rows are as wide as the first multi-cell row.
    """
    width = next((each for each in widths if each > 1), 0)
    return width > 0 and widths.count(width) * 2 > len(widths) - 1


def _rows(
    lines: Iterator[str], delimiter: str, spaced: bool, source: Source, skipped: int, options: LoadOptions
) -> Iterator[Row]:
    """All rows. Raises InputError with the line in which a malformed record begins."""
    name = source.name
    written: list[str] = []

    def check_joined_lines() -> None:
        if options.quotes is None and _are_rows(written, delimiter, width, spaced):
            raise InputError(
                f"{name}: a quote in line {begins} joins {len(written)} lines that look like rows; give "
                "--quotes none if quotes are ordinary characters, or --quotes double if it is one cell"
            )

    def noted() -> Iterator[str]:
        for line in lines:
            written.append(line)
            yield line

    has_quotes = options.quotes != "none"
    reader = csv.reader(
        noted(),
        delimiter=delimiter,
        skipinitialspace=spaced,
        strict=True,
        quoting=csv.QUOTE_MINIMAL if has_quotes else csv.QUOTE_NONE,
    )
    begins, width, has_empty_texts = 1 + skipped, 0, has_quotes
    try:
        for row in reader:
            if len(written) > 1:
                check_joined_lines()
            is_filled = any(row) and any(map(str.strip, row))
            if is_filled and not width:
                width = len(row)
                # A program that quotes every cell writes "" for a missing value, too.
                if options.empty == "absent" and all(_are_quoted(row, "".join(written), spaced)):
                    has_empty_texts = False
            if (
                has_empty_texts
                and (is_filled or width == 1)
                and "" in row
                and '""' in (text := "".join(written))
            ):
                quoted = _are_quoted(row, text, spaced)
                row[:] = [
                    cell or (EMPTY_TEXT if is_so else "") for cell, is_so in zip(row, quoted, strict=True)
                ]
                is_filled = True
            yield begins, row if is_filled else []
            begins += len(written)
            written.clear()
    except csv.Error as error:
        reason = str(error)
        if reason == "unexpected end of data":
            if source.ending.is_cut:  # The cell ends in the part that was added.
                check_joined_lines()
                return
            reason = "a quoted cell is not closed; see --quotes"
        elif "expected after" in reason:
            reason = (
                "a cell begins with a quote and has text after its next quote; a cell with quotes in it "
                'is written as "a ""b"" c"; see --quotes'
            )
        raise InputError(f"{name} is not CSV: the record that begins in line {begins}: {reason}") from error


def _are_rows(lines: Sequence[str], delimiter: str, width: int, spaced: bool) -> bool:
    """Whether every line of a multi-line record has enough delimiters to be a row by itself.

    Unless the file is `spaced`, a comma or semicolon before a space counts as prose, not as a delimiter.
    """
    is_prose = delimiter in ",;" and not spaced
    counts = [
        line.count(delimiter) - (line.count(delimiter + " ") if is_prose else 0)
        for line in lines
        if line.strip()
    ]
    return width > 1 and len(counts) > 1 and min(counts) >= width - 1


def _are_quoted(row: Sequence[str], text: str, spaced: bool) -> Iterator[bool]:
    """Whether each cell of a record has quotes, which Python 3.11's reader does not tell."""
    at = 0
    for cell in row:
        while spaced and text.startswith(" ", at):
            at += 1
        is_quoted = text.startswith('"', at)
        at += len(cell) + 1 + (cell.count('"') + 2 if is_quoted else 0)
        yield is_quoted
