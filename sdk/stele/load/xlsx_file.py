"""Read one sheet of an xlsx workbook with calamine. The sheet is held in memory."""

from __future__ import annotations

import shlex
import zlib
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from datetime import date, datetime, time
from decimal import Decimal
from itertools import islice
from typing import Any, BinaryIO
from xml.parsers.expat import ExpatError
from zipfile import BadZipFile, ZipFile

import msgspec
from python_calamine import CalamineError, CalamineWorkbook

from stele.common.amounts import amount_of, currency_of
from stele.common.errors import InputError, UsageError
from stele.load.cells import Nulls
from stele.load.columns import ColumnType, Refuse
from stele.load.marks import Marks
from stele.load.options import LoadOptions
from stele.load.tables import Row, Table, listed, table_of, without_last
from stele.load.titles import SAMPLE_ROWS, skipped_lines
from stele.load.totals import Totals
from stele.load.xlsx_numbers import DIGITS_SHOWN, amount_near, is_computed
from stele.load.xlsx_survey import Package, Place, Survey, cell_name

CELLS_MAX = 20_000_000
"""The most cells in the rectangle from A1 to a sheet's last row and column."""

_UNREADABLE = (BadZipFile, CalamineError, ExpatError, KeyError, RuntimeError, ValueError, zlib.error)


class Sheet:
    """The cells of a sheet as texts. Raises InputError and UsageError."""

    def __init__(self, file: BinaryIO, name: str, options: LoadOptions, known: Collection[str]) -> None:
        """Read the chosen sheet of a workbook. `known` are the column names that help to find its header."""
        self._name, self._options = name, options
        try:
            with ZipFile(file) as archive:
                if "xl/workbook.xml" not in archive.namelist():
                    raise InputError(f"{name} is a ZIP archive, not an xlsx workbook; unpack or convert it")
                sheet, survey = self._chosen(Package(archive))
            self._check(survey)
            file.seek(0)
            values = CalamineWorkbook.from_filelike(file).get_sheet_by_name(sheet).to_python(False)
        except _UNREADABLE as error:
            raise InputError(f"{name} is a workbook that cannot be read: {error}") from error
        for (row, column), number in survey.misread.items():
            values[row][column] = number
        if options.skip_last_lines:
            values = list(without_last(iter(values), options.skip_last_lines, _is_filled))
        # Title lines may be of any type and begin in any column, so the header is found first.
        filled = ((line, row) for line, row in enumerate(values, start=1) if _is_filled(row))
        sample = [(line, list(map(str, row))) for line, row in islice(filled, SAMPLE_ROWS)]
        above, self._notices = skipped_lines(name, sample, options, known)
        self._survey, self._values, self._above = survey, values, above
        self._fill_merged()
        self._long: dict[int, Place] = {}
        """For each column, its first number with more digits than a spreadsheet keeps."""
        rows = filter(_has_cells, values[above:])
        self._left = min((next(n for n, each in enumerate(row) if each != "") for row in rows), default=0)
        self._kinds: defaultdict[int, defaultdict[type, list[int]]] = defaultdict(lambda: defaultdict(list))
        """The types in each column, with the lines of their cells."""
        self._typed_in: defaultdict[int, Marks] = defaultdict(Marks)
        """The columns that have amounts as text, with the marks of those."""
        self._largest_in_column: defaultdict[int, float] = defaultdict(float)
        self._largest_in_row: dict[int, float] = {}
        self._note_columns()
        self._currencies = self._mixed_currencies()
        self._rows = list(self._texts())

    def table(self, totals: Totals, refuse: Refuse) -> Table:
        """The sheet as a `Table`. Rows already known to be totals do not affect the column types."""
        table = table_of(self._name, iter(self._rows), self._options, refuse, totals.sifted)
        types: dict[str, ColumnType] = {}
        mixed = {}
        for place, name in enumerate(table.names, self._left):
            if place in self._long and name not in (*self._options.number, *self._options.integer):
                raise InputError(
                    f"{self._name}: cell {cell_name(self._long[place])} has more than {DIGITS_SHOWN} digits, "
                    "and a spreadsheet does not keep the last ones; enter codes again as text, or give "
                    f"--number {shlex.quote(name)}"
                )
            kind = _type_of(
                {
                    each
                    for each, lines in self._kinds[place].items()
                    if not all(map(totals.is_left_out, lines))
                }
            )
            if place in self._typed_in and kind != "text":
                mixed[name] = self._typed_in[place]
            elif kind is not None:
                types[name] = kind
        return replace(table, types=types, mixed=mixed, notices=self._notices)

    def _chosen(self, package: Package) -> tuple[str, Survey]:
        wanted = self._options.sheet
        if wanted is not None:
            if wanted not in package.sheets:
                raise UsageError(f"{self._name} has no sheet {wanted!r}; there are {listed(package.sheets)}")
            return wanted, package.survey(wanted)
        filled = {name: survey for name in package.visible if (survey := package.survey(name)).height}
        if not filled:
            raise InputError(f"{self._name} is empty: no visible sheet has cells")
        if len(filled) > 1:
            raise InputError(f"{self._name} has the sheets {listed(list(filled))}; name one with --sheet")
        return filled.popitem()

    def _check(self, survey: Survey) -> None:
        if survey.height * survey.width > CELLS_MAX:
            last = cell_name((survey.height - 1, survey.width - 1))
            raise InputError(f"{self._name}: A1 to {last} are more than {CELLS_MAX} cells; save it as CSV")
        if survey.uncomputed is not None:
            raise InputError(
                f"{self._name}: the formula in cell {cell_name(survey.uncomputed)} was never computed; "
                "recalculate and save the file in a spreadsheet program"
            )
        for place, error in survey.errors.items():
            if error not in self._options.null:
                raise InputError(
                    f"{self._name}: cell {cell_name(place)} holds the error {error}; correct it, or give "
                    f"--null '{error}' to load it as an empty cell"
                )

    def _fill_merged(self) -> None:
        """Apply --merged. A group's name belongs to all its rows, but a group's amount only to one."""
        for (first, column), last in self._survey.merged:
            rows = self._values[first : last + 1]
            if first < self._above or len(rows) < 2 or rows[0][column : column + 1] in ([], [""]):
                continue
            if self._options.merged is None:
                raise InputError(
                    f"{self._name}: cell {cell_name((first, column))} is merged over several rows; give "
                    "--merged all if its value belongs to each row, or --merged first"
                )
            for number, row in enumerate(rows, first) if self._options.merged == "all" else ():
                row[column] = rows[0][column]
                if (first, column) in self._survey.padded:
                    self._survey.padded[number, column] = self._survey.padded[first, column]

    def _note_columns(self) -> None:
        """Note the types and the largest number in each column of the records."""
        rows = enumerate(self._values[self._above :], self._above)
        if not self._options.no_header:
            next((row for _, row in rows if _is_filled(row)), None)
        padded, largest = self._survey.padded, self._largest_in_column
        nulls = self._options.null and Nulls(self._options.null)
        for number, row in rows:
            line = number + 1
            for place, value in enumerate(row) if _has_cells(row) else ():
                if value == "" or (nulls and nulls.among({self._text(value, (number, place))})):
                    continue
                kind = str if padded and (number, place) in padded else type(value)
                self._kinds[place][kind].append(line)
                if type(value) is float and abs(value) > largest[place]:
                    largest[place] = abs(value)
                elif type(value) is str and (amount := amount_of(value)):
                    self._typed_in[place].add(amount.digits)

    def _mixed_currencies(self) -> dict[Place, str]:
        """Map each cell to its currency, in the columns that mix currencies.

        Returns {} if the sheet has a separate currency column.
        """
        rows, found = self._values[self._above :], defaultdict(set)
        for (row, column), currency in self._survey.currencies.items():
            if self._above <= row < len(self._values):
                found[column].add(currency)
        for column in self._typed_in.keys() & found:
            amounts = (amount_of(cell) for row in rows if isinstance(cell := row[column], str))
            found[column] |= {each.currency for each in amounts if each and each.currency}
        mixed = {column for column, currencies in found.items() if len(currencies) > 1}
        if not mixed or any(map(_names_currencies, zip(*rows, strict=True))):
            return {}
        return {place: each for place, each in self._survey.currencies.items() if place[1] in mixed}

    def _texts(self) -> Iterator[Row]:
        """The rows from the header on, and from the first column that has cells."""
        left, told = self._left, self._options.decimal
        for number, row in enumerate(self._values[self._above :], self._above):
            if not _has_cells(row):
                yield number + 1, []
                continue
            cells = [self._text(value, (number, n)) for n, value in enumerate(row[left:], left)]
            # All amounts of a column must have the same decimal mark.
            for place, marks in self._typed_in.items():
                if type(row[place]) is not float or "." not in cells[place - left]:
                    continue
                if told == "," or (told is None and marks.shown == {","}):
                    cells[place - left] = cells[place - left].replace(".", ",")
                else:
                    marks.has_given_point = True
            for place in range(left, len(row)) if self._currencies else ():
                if (number, place) in self._currencies:
                    cells[place - left] += f" {self._currencies[number, place]}"
            row.clear()
            yield number + 1, cells if any(map(str.strip, cells)) else []

    def _text(self, value: Any, place: Place) -> str:
        if isinstance(value, str):
            return value
        if type(value) in (float, int):
            return self._numeral(value, place)
        if isinstance(value, bool):
            return "true" if value else "false"
        if isinstance(value, date | time):
            if place in self._survey.negative:
                raise InputError(
                    f"{self._name}: cell {cell_name(place)} holds a negative date or time; give it the "
                    "format of a number, or of a duration such as [h]:mm"
                )
            return (
                value.isoformat(timespec="microseconds") if isinstance(value, datetime) else value.isoformat()
            )
        return str(msgspec.to_builtins(value))  # A duration.

    def _numeral(self, value: float, place: Place) -> str:
        exact = self._number(value, place)
        if exact != exact.to_integral_value():
            return f"{exact:f}"
        if exact.adjusted() >= DIGITS_SHOWN:
            self._long.setdefault(place[1], place)
        return str(int(exact)).zfill(self._survey.padded.get(place, 0))

    def _number(self, value: float, place: Place) -> Decimal:
        is_formula = place in self._survey.formulas
        if value % 1 and (is_formula or is_computed(value)):
            row, column = place
            if row not in self._largest_in_row:
                self._largest_in_row = {row: max(abs(n) for n in self._values[row] if type(n) is float)}
            largest = max(self._largest_in_row[row], self._largest_in_column[column])
            if (amount := amount_near(value, largest)) is not None:
                return amount
        return Decimal(f"{value:.{DIGITS_SHOWN}g}" if is_formula else repr(value))


def _has_cells(row: list[Any]) -> bool:
    """A fast test for the empty rows above a stray cell, which may be a million."""
    return row.count("") < len(row)


def _is_filled(row: list[Any]) -> bool:
    return _has_cells(row) and any(str(each).strip() for each in row)


def _names_currencies(column: Sequence[Any]) -> bool:
    """Whether a column below its header has several currencies, and no other texts."""
    texts = [each for each in column if type(each) is str and each][1:]
    currencies = set(map(currency_of, set(texts)))
    return len(currencies) > 1 and "" not in currencies


def _type_of(kinds: set[type]) -> ColumnType | None:
    """The column type for cells of these Python types; None if it must be inferred from their texts."""
    if datetime in kinds and kinds <= {datetime, date}:  # calamine returns midnight as a date.
        return "time"
    if kinds and kinds <= {int, float}:
        return "number"
    if kinds == {bool}:
        return "boolean"
    return "text" if kinds == {str} else None
