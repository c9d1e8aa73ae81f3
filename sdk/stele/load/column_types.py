"""Choose the type of each column. Pure.

The first of these sources that gives a type decides: the table's declaration, an option, the documents that
the table holds, the file's format, the column's cells.

If a field holds numbers in the table's first 500 documents, its column accepts `5.25`, but not `01067`.
This rule does not apply to JSON files, whose values keep their types.

Cells such as `+4930` and `1e5` may be codes as well as numbers, and refuse the file. So does a column that
has both `3.9` and `3.10`, which may be versions, and a column of numbers with a cell such as `n/a`. The
column's name can decide: `amount` suggests numbers, and `version` suggests text.

Amounts such as `12,50` in a column that has no type yet are loaded as numbers if one of these conditions
holds:

- The column has a name such as `amount`, or a cell can only be an amount, such as `$5` or `1,234.50`.
- A cell has a comma, and `--decimal` is given, or the file's other amounts have commas and the same mark.
- All cells have a comma and two decimals, and the file has semicolons and no decimal points.

Without `--decimal`, the cells of a column show its decimal mark. If they have two readings, as `1.250` has,
a declared `INT` or the file's other numbers decide. A field with three or more decimals implies a point.

`--date-format` applies to the fields that are declared as dates or times. It also applies to an undeclared
text column in which a cell fits the format. It does not convert a column that you name with `--text`, or a
column whose name suggests a code, such as `sort_code`.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any

from stele.client.bulk.target import BulkTarget
from stele.common.errors import InputError, UsageError
from stele.load.cells import DecimalMark
from stele.load.columns import Column, ColumnType, Origin
from stele.load.dates import DateFormat
from stele.load.inference import Profile, may_get_zeros, meaning_of
from stele.load.marks import Marks
from stele.load.options import LoadOptions, dates_of
from stele.load.tables import Table, listed
from stele.rules.declaration import Field, folded

_KINDS: Mapping[type, ColumnType] = {
    str: "text",
    int: "number",
    float: "number",
    Decimal: "number",
    bool: "boolean",
    dict: "json",
    list: "json",
}
_DECLARABLE: Mapping[ColumnType, tuple[str, ...]] = {
    "text": ("STRING", "DECIMAL", "DATE", "TIMESTAMP"),
    "integer": ("INT", "FLOAT", "DECIMAL"),
    "number": ("INT", "FLOAT", "DECIMAL"),
    "boolean": ("BOOL",),
}


def _held_types(documents: Iterable[Mapping[str, Any]]) -> dict[str, set[ColumnType]]:
    """The types of the fields of some documents, by folded name, because queries ignore case."""
    found: defaultdict[str, set[ColumnType]] = defaultdict(set)
    for document in documents:
        for name, value in document.items():
            if type(value) in _KINDS:
                found[folded(name)].add(_KINDS[type(value)])
    return dict(found)


def _has_three_decimals(field: Field | None) -> bool:
    return field is not None and (field.type == "FLOAT" or field.scale >= 3)


class Chooser:
    """Chooses the types of one file's columns, and collects the doubts."""

    def __init__(
        self,
        table: Table,
        fields: Mapping[str, str],
        options: LoadOptions,
        target: BulkTarget,
        keys: Sequence[str],
        is_exact: bool,
    ) -> None:
        """Collect the column types that the options and the target table already determine.

        `fields` maps column names to field names. `keys` are the fields from which document keys are built.
        Set `is_exact` when proposing a table declaration: declared fields can hold any number unrounded.
        """
        self._table, self._options, self._keys, self._is_exact = table, options, keys, is_exact
        self._fields = fields
        # Options may name a column as the file or as the declaration spells it.
        columns = {field: name for name, field in fields.items()}
        self._named, self._earlier = (
            {columns.get(name, name): kind for name, kind in types.items()}
            for types in (options.column_types(), options.inferred_types())
        )
        declared = target.declaration.fields if target.declaration else ()
        self._declared = {columns[each.name]: each for each in declared if each.name in columns}
        self._held = _held_types(target.documents or ())
        self._file_marks: set[DecimalMark] = set()
        self._writes_commas = False
        """Whether the file's numbers are known to have commas, so that 1,250 is not a list."""
        self._takes_cents = False
        """Whether the file has semicolons and no decimal points, so that 12,50 is not a list."""
        self.doubts: list[str] = []
        """A message for each column that may be numbers as well as text. Its chosen type is text."""

    def columns(self, profiles: Sequence[Profile]) -> list[Column]:
        """Choose each column's type. Raises UsageError and InputError."""
        table = self._table
        if unknown := sorted(set(self._named) - set(table.names)):
            raise UsageError(f"there is no column {unknown[0]!r}; there are {listed(table.names)}")
        self._note_marks(profiles)
        if table.delimiter == ";" and "." not in self._file_marks:
            self._takes_cents = True
            self._note_marks(profiles)
        zone = self._options.zone()
        return [
            column._replace(
                name=self._fields[each.name],
                zone=zone,
                is_exact=self._is_exact,
                notation=each.notation,
                date_format=self._date_format(column, each),
            )
            for each, column in zip(profiles, map(self._column, profiles), strict=True)
        ]

    def _note_marks(self, profiles: Sequence[Profile]) -> None:
        certain = [*filter(self._shows_mark, profiles)]
        self._writes_commas = any(each.marks.has_commas for each in certain)
        self._file_marks = {mark for each in certain for mark in self._marks(each).shown}

    def _date_format(self, column: Column, profile: Profile) -> DateFormat | None:
        """The form of a column that is declared as dates or times, or has cells that fit --date-format."""
        form, cells, name = dates_of(self._options), profile.dates, profile.name
        if profile.date_readings is not None:
            return profile.date_readings.form(self._table.name, name)
        if column.field is not None:
            return form if column.field.type in ("DATE", "TIMESTAMP") else None
        is_open = column.is_text and column.origin != "named" and not may_get_zeros(name)  # As 10-11-12.
        if not (form and is_open and cells and cells.are_found):
            return None
        if cells.misfit is not None:
            raise InputError(
                f"{self._table.name}: {cells.misfit[:80]!r} in column {name!r} does not fit --date-format "
                f"{form.form!r}, unlike other cells; correct the format or the cell, see --null, or give "
                f"--text {shlex.quote(name)}"
            )
        return form

    def _column(self, profile: Profile) -> Column:
        name = profile.name
        given = self._table.types.get(name)
        mark = self._mark_of(profile)
        if name in self._declared:
            return self._declared_column(name, mark)
        if name in self._named or (self._options.all_text and given != "json"):
            origin: Origin = "inferred" if name in self._earlier else "named"
            return Column(name, self._named.get(name, "text"), origin, mark)
        held = self._held.get(folded(name), set())
        if len(held) == 1 and not (given == "time" and held == {"text"}):
            return Column(name, next(iter(held)), "held", mark)
        if given in (None, "text") and self._has_local_amounts(profile):
            return Column(name, "number", decimal_mark=mark)
        is_typed_in_amount = given == "text" and meaning_of(name) == "amount" and not self._table.has_schema
        if given is None or is_typed_in_amount:
            return self._inferred(profile, mark)
        return self._column_typed_by_file(profile, given)

    def _is_typed_in(self, name: str) -> bool:
        """Whether the file stores a column's numbers as text, which may have any decimal mark."""
        table = self._table
        return table.delimiter is not None or table.types.get(name) == "text" or name in table.mixed

    def _marks(self, profile: Profile) -> Marks:
        """The numbers of a sheet do not show what the marks in its texts mean."""
        return self._table.mixed.get(profile.name, profile.marks)

    def _has_local_amounts(self, profile: Profile) -> bool:
        """Whether a column has only amounts, and some of them are not plain numbers."""
        name, meaning, is_told = profile.name, meaning_of(profile.name), self._options.decimal is not None
        if (
            profile.verdict != "text"
            or not (profile.has_values and profile.are_amounts)
            or profile.has_padded
        ):
            return False
        if meaning == "code" or name in self._keys or (self._table.has_schema and not is_told):
            return False
        marks = profile.marks
        is_like_others = self._writes_commas and marks.shown <= self._file_marks
        has_cents = marks.has_only_cents and self._takes_cents
        is_no_list = marks.has_commas and (is_told or is_like_others or has_cents)
        return meaning == "amount" or profile.shows_money or is_no_list

    def _shows_mark(self, profile: Profile) -> bool:
        """Whether a column certainly has numbers, so that its decimal mark counts for the whole file."""
        name = profile.name
        if not (profile.are_amounts and self._is_typed_in(name)):
            return False
        if name in self._declared or name in self._named:
            return self._named.get(name) != "text"
        is_plain = profile.verdict == "number" and meaning_of(name) != "code"
        return is_plain or self._has_local_amounts(profile)

    def _mark_of(self, profile: Profile) -> DecimalMark | None:
        name, marks = profile.name, self._marks(profile)
        if not self._is_typed_in(name):
            return None
        if self._options.decimal or not (marks.shown or marks.ambiguous):
            return self._options.decimal
        if marks.shown:
            return next(iter(marks.shown)) if len(marks.shown) == 1 else "unknown"
        if len(marks.ambiguous) > 1 or marks.has_given_point:
            return "unknown"
        (separator,), field = marks.ambiguous, self._declared.get(name)
        other: DecimalMark = "," if separator == "." else "."
        is_whole = field is not None and field.type == "INT" and marks.has_fraction
        if self._file_marks == {other} or (is_whole and not self._file_marks):
            return other
        implies_point = _has_three_decimals(field) and self._table.delimiter != ";"
        is_decimal = (self._file_marks or ({"."} if implies_point else set())) == {separator}
        return separator if is_decimal and not marks.suggests_thousands else "unknown"

    def _declared_column(self, name: str, mark: DecimalMark | None) -> Column:
        field, kind = self._declared[name], self._named.get(name)
        if kind is not None and name not in self._earlier and field.type not in _DECLARABLE[kind]:
            raise UsageError(f"column {name!r} is given as {kind}, but is declared {field.type}")
        return Column(name, "text", "held", mark, field)

    def _column_typed_by_file(self, profile: Profile, kind: ColumnType) -> Column:
        """Make a Column with the type `kind` that the file itself declares, as Parquet does.

        Falls back to text for times that are in UTC or have no known zone, and integers that may be codes.
        """
        if kind == "time" and (profile.zoneless is None or self._options.timezone is None):
            kind = "text"  # A time in UTC may have nanoseconds.
        elif kind == "text" and not self._table.has_schema:
            if profile.verdict in ("number", "long"):
                self._doubt(profile, "has numbers that the sheet stores as text")
            self._doubt_odd_cell(profile)
        elif kind == "integer" and profile.verdict == "doubtful" and not self._is_exact:
            self._doubt(profile, "has more digits than a float, so numbers need a DECIMAL field")
            kind = "text"
        return Column(profile.name, kind, "file")

    def _inferred(self, profile: Profile, mark: DecimalMark | None) -> Column:
        name, verdict = profile.name, profile.verdict
        if self._is_exact and profile.has_values and profile.are_truths:
            return Column(name, "boolean")
        if verdict == "integer":
            return Column(name, "text" if self._is_exact and may_get_zeros(name) else "integer")
        if name in self._keys or (meaning_of(name) == "code" and mark in (",", "unknown")):
            return Column(name, "text")
        if verdict == "text":
            self._doubt_odd_cell(profile)
        elif profile.has_shortened:
            self._doubt(profile, "may have numbers that a spreadsheet has shortened; export all digits")
        elif verdict == "doubtful":
            self._doubt(profile, "may have codes or versions, like 3.10, +4930 or 1e5")
        elif verdict == "long" and not self._is_exact:
            raise InputError(
                f"{self._table.name}: {str(profile.long)[:80]!r} in column {name!r} has more digits than a "
                f"float; declare the field as DECIMAL (see --declare), or give --text {shlex.quote(name)}"
            )
        else:
            return Column(name, "number", decimal_mark=mark)
        return Column(name, "text")

    def _doubt_odd_cell(self, profile: Profile) -> None:
        has_codes = profile.has_padded and not profile.has_points and meaning_of(profile.name) != "amount"
        if profile.odd is not None and not has_codes:
            cell = profile.odd[:80]
            hint = "" if any(map(str.isdigit, cell)) else f" (--null {shlex.quote(cell)} makes it empty)"
            self._doubt(profile, f"resembles numbers, but has the cell {cell!r}{hint}")

    def _doubt(self, profile: Profile, reason: str) -> None:
        name = profile.name
        if name not in self._keys and meaning_of(name) != "code":
            word = shlex.quote(name)
            self.doubts.append(f"column {name!r} {reason}; give --number {word} or --text {word}")
