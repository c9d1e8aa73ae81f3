"""Choose the type of each column. Pure.

The first of these sources that gives a type decides: the table's declaration, an option, the documents that
the table holds, the file's format, the column's cells.

If a field holds numbers in the table's first 500 documents, its column accepts `5.25`, but not `01067`.
This rule does not apply to JSON files, whose values keep their types.

Cells such as `+4930`, `1e5` and `1,234.50` are loaded as text with a warning. So is a column that has both
`3.9` and `3.10`, which may be versions. In case of doubt, the column's name decides: `amount` suggests
numbers, and `version` suggests text.

With `--decimal`, a column of amounts that has no type yet is loaded as numbers if both of these conditions
hold:

- Every cell is an amount that fits the decimal mark.
- A cell has a comma or a currency, or the column has a name such as `amount`.

`--date-format` applies to the fields that are declared as dates or times. It also applies to an undeclared
text column, if every cell either fits the format or is already in ISO 8601. It does not convert a column
that you name with `--text`, or a column whose name suggests a code, such as `sort_code`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any

from stele.client.bulk.target import BulkTarget
from stele.common.errors import InputError, UsageError
from stele.common.observer import Warn
from stele.load.cells import DecimalMark
from stele.load.columns import Column, ColumnType
from stele.load.inference import Profile, may_get_zeros, meaning_of
from stele.load.options import LoadOptions, dates_of
from stele.load.tables import Table, listed
from stele.rules.declaration import Field, folded

_NOTICES = {
    "doubtful": "loaded as text, because they may be codes or versions, like 3.10, +4930 or 1e5, or have "
    "more digits than a float: {names}; for numbers give --number {name}, or declare the table",
    "grouped": "loaded as text, because a point in numbers may separate thousands: {names}; for numbers give "
    "--number {name} and --decimal",
    "thousands": "loaded with a decimal point, although a point may separate thousands, as in 3.000: "
    "{names}; say which with --decimal and --number {name}",
    "odd": "loaded as text, although most cells are numbers: {names}; one cell is {cell!r}. See --number, "
    "--decimal and --null",
    "file": "loaded as text, as the file has them, although they look like amounts: {names}; for numbers "
    "give --number {name}",
    "held": "loaded as text, as the table holds them, although they look like amounts: {names}; to compare "
    "them by value, declare them as DECIMAL",
    "zoneless": "loaded as text without a time zone, which the file does not have: {names}; name it with "
    "--timezone, such as UTC or Europe/Berlin",
    "mixed": "the table will hold values of several types in {names}, and comparisons find only one type",
    "unread": "the types of {names} were inferred from this file alone, because you may not read the "
    "table's documents; to be sure of them, declare the table, or give --text and --number",
}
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


def held_types(documents: Iterable[Mapping[str, Any]]) -> dict[str, set[ColumnType]]:
    """The types of the fields of some documents, by folded name, because queries ignore case."""
    found: defaultdict[str, set[ColumnType]] = defaultdict(set)
    for document in documents:
        for name, value in document.items():
            if type(value) in _KINDS:
                found[folded(name)].add(_KINDS[type(value)])
    return dict(found)


def _has_few_decimals(field: Field) -> bool:
    return field.type == "INT" or (field.type == "DECIMAL" and field.scale < 3)


class Chooser:
    """Chooses the types of one file's columns, and collects warnings about doubtful choices."""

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
        self._held, self._is_unread = held_types(target.documents or ()), target.documents is None
        self._noticed: dict[str, list[Profile]] = {kind: [] for kind in _NOTICES}

    def columns(self, profiles: Sequence[Profile], warn: Warn) -> list[Column]:
        """Choose each column's type, and warn of surprising choices. Raises UsageError and InputError."""
        table = self._table
        if unknown := sorted(set(self._named) - set(table.names)):
            raise UsageError(f"there is no column {unknown[0]!r}; there are {listed(table.names)}")
        zone = self._options.zone()
        columns = [
            self._column(each)._replace(
                name=self._fields[each.name], zone=zone, is_exact=self._is_exact, notation=each.notation
            )
            for each in profiles
        ]
        for column, profile in zip(columns, profiles, strict=True):
            is_number = column.field is None and column.type in ("integer", "number")
            is_guessed = self._is_typed_in(profile.name) and self._mark_of(profile) is None
            if is_number and is_guessed and profile.signs_of_thousands:
                self._noticed["thousands"].append(profile)
        for kind, found in self._noticed.items():
            if found:
                names, cell = listed([each.name for each in found]), (found[0].odd or "")[:80]
                warn(_NOTICES[kind].format(names=names, name=found[0].name, cell=cell))
        return self._with_dates(columns, profiles, warn)

    def _with_dates(self, columns: list[Column], profiles: Sequence[Profile], warn: Warn) -> list[Column]:
        """Apply --date-format to declared dates and times, and to the text columns whose cells all fit."""
        form = dates_of(self._options)
        if form is None:
            return columns
        dated, misfits = set(), []
        for column, profile in zip(columns, profiles, strict=True):
            cells = profile.dates
            if column.field is not None:
                if column.field.type in ("DATE", "TIMESTAMP"):
                    dated.add(column.name)
            elif column.is_text and column.origin != "named" and cells and cells.are_found:
                if may_get_zeros(profile.name):  # The sort code 10-11-12 is no date.
                    continue
                if cells.misfit is None:
                    dated.add(column.name)
                else:
                    misfits.append(
                        f"{self._table.name}: {cells.misfit[:80]!r} in column {profile.name!r} does not fit "
                        f"--date-format {form.form!r}, unlike other cells"
                    )
        if misfits and not dated:
            raise InputError(f"{misfits[0]}; correct the format or the cell, or see --null")
        for misfit in misfits:
            warn(f"{misfit}, so the whole column is loaded unchanged; see --text and --null")
        return [each._replace(date_format=form) if each.name in dated else each for each in columns]

    def _column(self, profile: Profile) -> Column:
        name = profile.name
        given = self._table.types.get(name)
        mark = self._mark_of(profile)
        if name in self._declared:
            return self._declared_column(name, mark)
        held = self._held.get(folded(name), set())
        if name in self._named or (self._options.all_text and given != "json"):
            kind = self._named.get(name, "text")
            if profile.has_values and held - {"number" if kind == "integer" else kind}:
                self._noticed["mixed"].append(profile)
            if name in self._earlier:
                return Column(name, kind, decimal_mark=mark if self._options.decimal else None)
            return Column(name, kind, "named", mark)
        if len(held) > 1:
            self._noticed["mixed"].append(profile)
        elif held and not (given == "time" and held == {"text"}):
            return self._held_column(profile, next(iter(held)), mark)
        if given is None and self._is_unread and profile.has_values:
            self._noticed["unread"].append(profile)
        is_text_of_file = given == "text" and profile.odd is None
        if profile.follows_mark and mark is not None and not is_text_of_file and name not in self._keys:
            return Column(name, "number", decimal_mark=mark)
        return self._inferred(profile) if given is None else self._column_typed_by_file(profile, given)

    def _is_typed_in(self, name: str) -> bool:
        """Whether the file stores a column's numbers as text, which may have any decimal mark."""
        table = self._table
        return table.delimiter is not None or table.types.get(name) == "text" or name in table.mixed

    def _mark_of(self, profile: Profile) -> DecimalMark | None:
        name, table = profile.name, self._table
        if not self._is_typed_in(name):
            return None
        # The numbers of a sheet do not show what the points in its texts mean.
        is_shown = profile.shows_point and name not in table.mixed
        field = self._declared.get(name)
        is_doubted = profile.signs_of_thousands > 1 if field is None else _has_few_decimals(field)
        is_unknown = (is_doubted or table.delimiter == ";") and not is_shown
        return self._options.decimal or ("unknown" if is_unknown else None)

    def _declared_column(self, name: str, mark: DecimalMark | None) -> Column:
        field, kind = self._declared[name], self._named.get(name)
        if kind is not None and name not in self._earlier and field.type not in _DECLARABLE[kind]:
            raise UsageError(f"column {name!r} is given as {kind}, but is declared {field.type}")
        return Column(name, "text", "held", mark, field)

    def _held_column(self, profile: Profile, kind: ColumnType, mark: DecimalMark | None) -> Column:
        if kind == "text" and profile.verdict in ("number", "long") and meaning_of(profile.name) != "code":
            self._noticed["held"].append(profile)
        return Column(profile.name, kind, "held", mark)

    def _column_typed_by_file(self, profile: Profile, kind: ColumnType) -> Column:
        """Make a Column with the type `kind` that the file itself declares, as Parquet does.

        Falls back to text for times that are in UTC or have no known zone, and integers that may be codes.
        """
        name = profile.name
        if kind == "time" and profile.zoneless is not None and self._options.timezone is None:
            self._noticed["zoneless"].append(profile)
            kind = "text"
        elif kind == "time" and profile.zoneless is None:
            kind = "text"  # Already in UTC, perhaps with nanoseconds.
        elif kind == "text" and profile.verdict in ("number", "long") and name not in self._keys:
            self._noticed["file"].append(profile)
        elif kind == "text" and profile.odd is not None and name not in self._keys:
            self._noticed["odd"].append(profile)
        elif kind == "integer" and profile.verdict == "doubtful" and not self._is_exact:
            self._noticed["doubtful"].append(profile)
            kind = "text"
        return Column(name, kind, "file")

    def _inferred(self, profile: Profile) -> Column:
        name, verdict = profile.name, profile.verdict
        if self._is_exact and profile.has_values and profile.are_truths:
            return Column(name, "boolean")
        if verdict == "integer":
            return Column(name, "text" if self._is_exact and may_get_zeros(name) else "integer")
        if name in self._keys:
            return Column(name, "text")
        mark, has_points = self._mark_of(profile), profile.has_points and verdict != "text"
        if self._is_exact and self._options.decimal and (profile.odd is not None or has_points):
            return Column(name, "number", decimal_mark=mark)
        if verdict == "text":
            if profile.odd is not None:
                self._noticed["odd"].append(profile)
        elif has_points and mark in (",", "unknown"):
            self._noticed["grouped"].append(profile)
        elif verdict == "doubtful":
            self._noticed["doubtful"].append(profile)
        elif verdict == "long" and not self._is_exact:
            raise InputError(
                f"{self._table.name}: {str(profile.long)[:80]!r} in column {name!r} has more digits than a "
                f"float; declare the field as DECIMAL (see --declare), or give --text {name}"
            )
        else:
            return Column(name, "number")
        return Column(name, "text")
