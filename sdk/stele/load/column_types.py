"""Choose the type of each column. Pure.

The first that has an answer decides: the table's declaration, an option, the documents that the table holds,
the file's format, the column's cells.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any

from stele.client.bulk_target import BulkTarget
from stele.errors import InputError, UsageError
from stele.load.cells import DecimalMark
from stele.load.columns import Column, ColumnType
from stele.load.inference import Profile, may_get_zeros, meaning_of
from stele.load.options import LoadOptions
from stele.load.tables import Table, listed
from stele.observer import Warn
from stele.rules.declaration import Field, folded

_NOTICES = {
    "doubtful": "loaded as text, because they may be codes or versions, like 3.10, +4930 or 1e5, or have "
    "more digits than a float: {names}; for numbers give --number {name}, or declare the table",
    "grouped": "loaded as text, because a point in numbers may separate thousands: {names}; for numbers give "
    "--number {name} and --decimal",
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


def _may_have_dates(column: Column) -> bool:
    if column.field is not None:
        return column.field.type in ("DATE", "TIMESTAMP")
    return column.type == "text" and column.origin != "named"


class Chooser:
    """Chooses the types of one file's columns, and collects what may surprise the user."""

    def __init__(
        self, table: Table, options: LoadOptions, target: BulkTarget, keys: Sequence[str], is_exact: bool
    ) -> None:
        """`keys` are the columns in keys. `is_exact`: for a proposed declaration, which holds any number."""
        self._table, self._options, self._keys, self._is_exact = table, options, keys, is_exact
        self._named, self._earlier = options.column_types(), options.inferred_types()
        self._mark: DecimalMark | None = None
        if table.delimiter is not None:
            self._mark = options.decimal or ("unknown" if table.delimiter == ";" else None)
        self._declared = {each.name: each for each in target.declaration.fields} if target.declaration else {}
        self._held, self._is_unread = held_types(target.documents or ()), target.documents is None
        self._noticed: dict[str, list[Profile]] = {kind: [] for kind in _NOTICES}

    def columns(self, profiles: Sequence[Profile], warn: Warn) -> list[Column]:
        """Raises UsageError and InputError."""
        table = self._table
        if unknown := sorted(set(self._named) - set(table.names)):
            raise UsageError(f"there is no column {unknown[0]!r}; there are {listed(table.names)}")
        zone = self._options.zone()
        columns = [self._column(each)._replace(zone=zone, is_exact=self._is_exact) for each in profiles]
        columns = [
            each._replace(date_format=self._options.date_format) if _may_have_dates(each) else each
            for each in columns
        ]
        for kind, found in self._noticed.items():
            if found:
                names, cell = listed([each.name for each in found]), (found[0].odd or "")[:80]
                warn(_NOTICES[kind].format(names=names, name=found[0].name, cell=cell))
        return columns

    def _column(self, profile: Profile) -> Column:
        name = profile.name
        given = self._table.types.get(name)
        mark = self._mark_of(profile)
        if name in self._declared:
            return self._declared_column(self._declared[name], mark)
        held = self._held.get(folded(name), set())
        if name in self._named or (self._options.all_text and given != "json"):
            kind = self._named.get(name, "text")
            if profile.has_values and held - {"number" if kind == "integer" else kind}:
                self._noticed["mixed"].append(profile)
            return Column(name, kind) if name in self._earlier else Column(name, kind, "named", mark)
        if len(held) > 1:
            self._noticed["mixed"].append(profile)
        elif held and not (given == "time" and held == {"text"}):
            return self._held_column(profile, next(iter(held)), mark)
        if given is None and self._is_unread and profile.has_values:
            self._noticed["unread"].append(profile)
        return self._inferred(profile) if given is None else self._given(profile, given)

    def _mark_of(self, profile: Profile) -> DecimalMark | None:
        """Cells such as 12.5 show that the point is the decimal mark."""
        has_point = profile.verdict != "text" and profile.has_points and not profile.may_be_grouped
        if self._table.delimiter is None and self._table.types.get(profile.name) == "text":
            return self._options.decimal
        return None if self._mark == "unknown" and has_point else self._mark

    def _declared_column(self, field: Field, mark: DecimalMark | None) -> Column:
        kind = self._named.get(field.name)
        if kind is not None and field.name not in self._earlier and field.type not in _DECLARABLE[kind]:
            raise UsageError(f"column {field.name!r} is given as {kind}, but is declared {field.type}")
        return Column(field.name, "text", "held", mark, field)

    def _held_column(self, profile: Profile, kind: ColumnType, mark: DecimalMark | None) -> Column:
        if kind == "text" and profile.verdict in ("number", "long") and meaning_of(profile.name) != "code":
            self._noticed["held"].append(profile)
        return Column(profile.name, kind, "held", mark)

    def _given(self, profile: Profile, kind: ColumnType) -> Column:
        """A column of a file that has types."""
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
        if self._is_exact and self._options.decimal and (profile.odd is not None or profile.has_points):
            return Column(name, "number", decimal_mark=self._options.decimal)
        if verdict == "text":
            if profile.odd is not None:
                self._noticed["odd"].append(profile)
        elif profile.has_points and (self._mark == "," or self._mark_of(profile) == "unknown"):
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
