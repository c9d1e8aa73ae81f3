"""Read one sheet of an xlsx workbook with calamine. The sheet is held in memory."""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, BinaryIO
from xml.parsers.expat import ExpatError
from zipfile import BadZipFile, ZipFile

import msgspec
from python_calamine import CalamineError, CalamineWorkbook

from stele.errors import InputError, UsageError
from stele.load.columns import ColumnType, Refuse
from stele.load.options import LoadOptions
from stele.load.tables import Row, Table, listed, table_of
from stele.load.xlsx_survey import Package, Place, Survey, cell_name

CELLS_MAX = 20_000_000
"""In the rectangle from A1 to the last row and column."""

_DIGITS_SHOWN = 15
"""The precision of spreadsheets. Further digits of a formula's result are noise, as in 0.1 + 0.2."""

_UNREADABLE = (BadZipFile, CalamineError, ExpatError, KeyError, RuntimeError, ValueError, zlib.error)


class Sheet:
    """The cells of a sheet as texts. Raises InputError and UsageError."""

    def __init__(self, file: BinaryIO, name: str, options: LoadOptions) -> None:
        self._name, self._options = name, options
        try:
            with ZipFile(file) as archive:
                if "xl/workbook.xml" not in archive.namelist():
                    raise InputError(f"{name} is a ZIP archive, but no xlsx workbook; unpack or convert it")
                sheet, survey = self._chosen(Package(archive))
            self._check(survey)
            file.seek(0)
            values = CalamineWorkbook.from_filelike(file).get_sheet_by_name(sheet).to_python(False)
        except _UNREADABLE as error:
            raise InputError(f"{name} is a workbook that cannot be read: {error}") from error
        self._notices = []
        if survey.merged is not None:
            self._notices.append(
                f"{name}: of merged cells, such as {survey.merged}, only the first has a value"
            )
        self._kinds: defaultdict[int, set[type]] = defaultdict(set)
        self._rows = list(self._texts(values, survey))

    def table(self, refuse: Refuse) -> Table:
        table = table_of(self._name, iter(self._rows), self._options, refuse)
        found = [_type_of(self._kinds[place]) for place in range(len(table.names))]
        types = {name: kind for name, kind in zip(table.names, found, strict=True) if kind is not None}
        return replace(table, types=types, notices=[*table.notices, *self._notices])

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

    def _texts(self, values: list[list[Any]], survey: Survey) -> Iterator[Row]:
        """The rows from the first column that has cells. Notes the types in each column."""
        left = min(
            (next((n for n, each in enumerate(row) if each != ""), len(row)) for row in values), default=0
        )
        is_header = not self._options.no_header
        for number, row in enumerate(values):
            cells = [self._text(value, (number, n), survey) for n, value in enumerate(row[left:], left)]
            is_filled = any(map(str.strip, cells))
            for place, cell in enumerate(() if is_header else cells):
                if cell and cell not in self._options.null:
                    is_padded = (number, place + left) in survey.padded
                    self._kinds[place].add(str if is_padded else type(row[place + left]))
            is_header = is_header and not is_filled
            row.clear()
            yield number + 1, cells if is_filled else []

    def _text(self, value: Any, place: Place, survey: Survey) -> str:
        if isinstance(value, str):
            return value
        if isinstance(value, bool):
            return "true" if value else "false"
        if isinstance(value, datetime):
            return value.isoformat(timespec="microseconds")
        if isinstance(value, date | time):
            return value.isoformat()
        if isinstance(value, timedelta):
            return str(msgspec.to_builtins(value))
        exact = Decimal(f"{value:.{_DIGITS_SHOWN}g}" if place in survey.formulas else repr(value))
        if exact != exact.to_integral_value():
            return f"{exact:f}"
        if exact.adjusted() >= _DIGITS_SHOWN and _LONG not in self._notices:
            self._notices.append(_LONG)
        return str(int(exact)).zfill(survey.padded.get(place, 0))


_LONG = (
    f"the sheet has numbers of more than {_DIGITS_SHOWN} digits, whose last digits a spreadsheet does not "
    "keep; if they are codes, enter them again as text"
)


def _type_of(kinds: set[type]) -> ColumnType | None:
    """None for a column of several types, which is inferred from its texts."""
    if datetime in kinds and kinds <= {datetime, date}:  # calamine returns midnight as a date.
        return "time"
    if kinds and kinds <= {int, float}:
        return "number"
    if kinds == {bool}:
        return "boolean"
    return "text" if kinds == {str} else None
