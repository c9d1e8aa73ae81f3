"""What CSV files, sheets and Parquet files have in common: named columns, and rows of texts."""

from __future__ import annotations

import csv
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain, islice, repeat
from typing import TypeVar

from stele.common.errors import InputError, UsageError
from stele.format.wording import plural
from stele.load.cells import EMPTY_TEXT, is_value
from stele.load.columns import ColumnType, Refuse
from stele.load.labels import label_of
from stele.load.marks import Marks
from stele.load.options import LoadOptions
from stele.rules.declaration import Field

EMPTY_ROW = "is empty"
PLACES_KEPT = 16_384
"""How many recent rows keep their line numbers for errors. It must exceed the read-ahead."""

_HEADER_SAMPLE_ROWS = 1_000
_MISSING = frozenset({"", "-", "n/a", "na", "nan", "null", "none"})

Row = tuple[int, list[str]]
"""The line in which a row begins, and its cells. An empty row has none."""

Sift = Callable[[Iterator[Row], Sequence[str], str | None], Iterator[Row]]
"""A filter that blanks rows that are not data, such as totals. Takes (rows, column names, delimiter)."""

_Line = TypeVar("_Line")


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """An input file's table, with named columns and rows of equal width.

    A blank row between data rows stays in `rows`, as empty cells. It is reported with the reason EMPTY_ROW.
    """

    name: str
    names: list[str]
    rows: Iterator[list[str]]
    delimiter: str | None = None
    """The delimiter of a CSV file; None for other formats."""
    types: Mapping[str, ColumnType] = field(default_factory=dict)
    """The types that the file gives its columns."""
    mixed: Mapping[str, Marks] = field(default_factory=dict)
    """The spreadsheet columns in which only some amounts are stored as text, with the marks of those."""
    fields: Mapping[str, Field] = field(default_factory=dict)
    """The declarations that the file's schema implies."""
    has_schema: bool = False
    """Whether `types` come from a schema, and not from cells that a person may have typed in as text."""
    notices: Sequence[str] = ()
    """What was left out above the header."""
    lines: Sequence[int] = ()

    def place(self, number: int) -> str:
        """Return "line N" or "row N" for a record. Valid only for the last PLACES_KEPT records read."""
        line = self.lines[number % PLACES_KEPT] if self.lines else number
        return f"row {line}" if self.delimiter is None else f"line {line}"


def table_of(
    name: str,
    rows: Iterator[Row],
    options: LoadOptions,
    refuse: Refuse,
    sift: Sift,
    delimiter: str | None = None,
) -> Table:
    """Build a Table from rows that begin with a header. Raises InputError.

    `sift` blanks rows that are not data, such as totals. Rows with the wrong number of cells are reported to
    `refuse`.
    """
    first = next((row for row in rows if row[1]), None)
    if first is None:
        raise InputError(f"{name} is empty: it has no header line")
    ahead = list(islice(rows, _HEADER_SAMPLE_ROWS))
    rows, sample = chain(ahead, rows), [cells for _, cells in ahead if cells]
    header = [cell.replace(EMPTY_TEXT, "").strip() for cell in first[1]]
    if options.no_header:
        rows, header = chain([first], rows), [""] * len(header)
    elif not options.header:
        _check_header(name, first[0], header, sample, options)
    names, unnamed = names_of(header, options, name)
    if unnamed and not options.no_header:
        _check_unnamed(header, sample, name)
    lines = [0] * PLACES_KEPT
    width = len(names)
    needed = width
    while (
        needed > 1
        and names[needed - 1] in unnamed
        and not any(_has_cells(row[needed - 1 :]) for row in sample)
    ):
        needed -= 1
    fits = _Padding([first[1], *sample] if options.no_header else sample, needed, width).fits

    def even(rows: Iterator[Row], header: list[str]) -> Iterator[list[str]]:
        rest = header[1:]
        for number, (line, row) in enumerate(rows, start=1):
            lines[number % PLACES_KEPT] = line
            if rest and row[1:] == rest and row[0].removeprefix("\ufeff") == header[0]:
                refuse(number, "repeats the header, as in files that were joined")
                yield [""] * width
            elif len(row) == width:
                yield row
            elif fits(row):
                yield (row + [""] * width)[:width]
            else:
                refuse(number, _misfit(row, width))
                yield [""] * width

    rows = _trimmed(sift(_trimmed(_single_spaced(rows)), names[:needed], delimiter))
    return Table(
        name=name,
        names=names,
        rows=even(rows, [] if options.no_header else header),
        delimiter=delimiter,
        lines=lines,
    )


class _Padding:
    """Tells a row with more or fewer empty cells at its end from one whose cells have shifted."""

    def __init__(self, sample: Sequence[list[str]], needed: int, width: int) -> None:
        """Learn the usual row length from `sample`.

        The table has `width` columns. The columns after the first `needed` are unnamed and empty.
        """
        self._needed, self._width = needed, width
        full = [row for row in sample if len(row) >= width]
        full = [row for row in full if not any(map(label_of, row))] or full
        self._length = min(map(len, full), default=needed)
        self._usual = [row for row in full if len(row) == self._length]

    def fits(self, row: list[str]) -> bool:
        needed = self._needed
        if len(row) < needed or _has_cells(row[needed:]):
            return False
        if self._width < len(row) <= self._length or (
            len(row) < self._width and (row[-1] or not self._usual)
        ):
            return True
        return all(map(self._is_usual, range(needed), row, [*row[1:], ""]))

    def _is_usual(self, place: int, cell: str, following: str) -> bool:
        """Whether `cell` resembles the sampled cells of column `place`. `following` is the next cell.

        This detects shifted cells: an unquoted 1,200.00 leaves "1" in a column of values such as "4.50".
        """
        if not _has_cells([cell]) or _kind(cell) in self._kinds[place]:
            return True
        if not self._kinds[place]:  # A shift would have moved the cell here from the left.
            left = self._kinds[place - 1] if place else set()
            return not left & ({"digits", "value"} if is_value(cell) else {"text", "continuation"})
        may_be_cut = _kind(cell) == "digits" and following[:1].isdigit()
        return is_value(cell) and not may_be_cut and bool(self._kinds[place] & {"digits", "value"})

    @cached_property
    def _kinds(self) -> list[set[str]]:
        return [{_kind(row[place]) for row in self._usual if row[place]} for place in range(self._needed)]


def _kind(cell: str) -> str:
    if is_value(cell):
        return "digits" if cell.strip(" -+($€£").isdigit() else "value"
    return "continuation" if cell.startswith(" ") else "text"


def _misfit(row: list[str], width: int) -> str:
    if not row:
        return EMPTY_ROW
    fault = f"has {plural(len(row), 'cell')}, but the header has {width}"
    if len(row) < width:
        return fault
    return (
        f"{fault}: {listed(row)}; quote a cell that holds the delimiter, give --skip-lines if the header is "
        "further down, or name all columns with --columns if it lacks one"
    )


def given_names(options: LoadOptions) -> list[str]:
    """The names of --columns."""
    return next(csv.reader([options.columns or ""], skipinitialspace=True), [])


def _check_header(
    name: str, line: int, header: list[str], sample: Sequence[list[str]], options: LoadOptions
) -> None:
    """Raise InputError if the row that is taken for the header may be a record."""
    given = given_names(options)
    if {each.casefold() for each in given} & {each.casefold() for each in header}:
        return
    values = [place for place, cell in enumerate(header) if is_value(cell)]
    below = {place for row in sample[:10] for place, cell in enumerate(row) if is_value(cell)}
    # A word above numbers is a name, unless it stands for a missing number.
    words = {header[place].casefold() for place in below.difference(values) if place < len(header)}
    has_name = bool(words - _MISSING - {each.casefold() for each in options.null})
    if (values and given) or ((values or given) and not has_name):
        raise InputError(
            f"{name}: line {line} ({listed(header[:5])}) may be the header or a record; give --no-header for "
            "a file without a header, --skip-lines if it is further down, or --header if it is one"
        )


def names_of(header: list[str], options: LoadOptions, name: str) -> tuple[list[str], list[str]]:
    """The names of all columns, and which of them were generated."""
    if given := given_names(options):
        if (repeated := _repeated(given)) is not None:
            raise UsageError(f"--columns names {repeated!r} twice")
        return given, []
    if (repeated := _repeated(filter(None, header))) is not None:
        raise InputError(f"{name}: two columns are named {repeated!r}; name all of them with --columns")
    names: list[str] = []
    unnamed: list[str] = []
    for number, cell in enumerate(header, start=1):
        made = cell or f"column{number}"
        while not cell and made in header:
            made += "_"
        names.append(made)
        if not cell:
            unnamed.append(made)
    return names, unnamed


def _check_unnamed(header: list[str], sample: Sequence[list[str]], name: str) -> None:
    """Raises InputError for unnamed columns, because the header may be further down.

    Leading columns may be unnamed, as the index written by pandas or R.
    """
    named = next((place for place, cell in enumerate(header) if cell), len(header))
    for place in range(named, len(header)):
        if not header[place] and any(_has_cells(row[place : place + 1]) for row in sample):
            raise InputError(
                f"{name}: column {place + 1} has cells and no name; skip the lines above the header with "
                "--skip-lines, or name all columns with --columns"
            )


def _has_cells(cells: Iterable[str]) -> bool:
    return any(cell and cell != EMPTY_TEXT for cell in cells)


def _repeated(names: Iterable[str]) -> str | None:
    seen: set[str] = set()
    for name in names:
        if name in seen:
            return name
        seen.add(name)
    return None


def without_last(lines: Iterator[_Line], count: int, is_filled: Callable[[_Line], object]) -> Iterator[_Line]:
    """Drop trailing empty lines, and then the last `count` lines that remain."""
    held: deque[_Line] = deque()
    for line in lines:
        held.append(line)
        while len(held) > count and is_filled(line):
            yield held.popleft()


def _single_spaced(rows: Iterator[Row]) -> Iterator[Row]:
    """Drop the empty lines if every record is followed by one, as in some files from Windows."""
    first = list(islice(rows, 3))
    rows = chain(first, rows)
    return (
        (row for row in rows if row[1])
        if [bool(cells) for _, cells in first] == [False, True, False]
        else rows
    )


def _trimmed(rows: Iterator[Row]) -> Iterator[Row]:
    """Drop empty rows after the last record, but keep those in between."""
    empty = 0
    for row in rows:
        if not row[1]:
            empty += 1
            continue
        if empty:
            yield from repeat((row[0], []), empty)
            empty = 0
        yield row


def listed(names: Sequence[str]) -> str:
    shown = ", ".join(repr(name[:80].replace(EMPTY_TEXT, "")) for name in names[:20])
    return shown if len(names) <= 20 else f"{shown} and {len(names) - 20} more"
