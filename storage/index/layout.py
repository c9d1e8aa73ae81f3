"""The layout of an index's keys: the paths of its fields, and their declared types."""

from __future__ import annotations

from datetime import date, datetime
from decimal import Decimal
from typing import Any

from stele.rules.declaration import Declaration, Field, field_at
from stele.rules.values import typed_value
from storage.index.encoding import Instant

_BY_VALUE = ("DECIMAL", "DATE", "TIMESTAMP")
"""The types that documents store as text, and keys hold by value."""

_NS_PER_S, _NS_PER_US, _DAY_S = 1_000_000_000, 1_000, 86_400


class Layout:
    """Converts the values of documents to those of keys."""

    __slots__ = ("declared", "paths", "types")

    def __init__(self, paths: tuple[tuple[str, ...], ...], declaration: Declaration | None) -> None:
        self.paths = paths
        found = [] if declaration is None else [field_at(declaration, path) for path in paths]
        self.declared = {place: each for place, each in enumerate(found) if each and _types(each)}
        """The fields whose keys depend on the declaration, by their places."""
        self.types = {place: _types(each) for place, each in self.declared.items()}
        """Equal for two declarations if documents have the same keys under both."""

    def typed(self, values: list[Any]) -> list[Any]:
        """The values of a document's fields as its key has them."""
        if self.declared:
            values = values.copy()
            for place, field in self.declared.items():
                values[place] = _typed(field, values[place])
        return values


def _types(field: Field) -> object:
    """Where a field has values of `_BY_VALUE`, without precision and scale; false if nowhere."""
    if field.type in _BY_VALUE:
        return field.type
    if field.items is not None:
        return (items := _types(field.items)) and [items]
    return {each.name: found for each in field.fields if (found := _types(each))}


def _typed(field: Field, value: Any) -> Any:
    kind = type(value)
    if kind is dict:
        return value | {
            each.name: _typed(each, value[each.name]) for each in field.fields if each.name in value
        }
    if kind is list:
        return value if field.items is None else [_typed(field.items, each) for each in value]
    if value is None or field.type not in _BY_VALUE:
        return value
    found = typed_value(field, value)
    if isinstance(found, date):
        return _instant(found)
    # A number that does not fit the field still sorts among the others.
    return Decimal(repr(found)) if field.type == "DECIMAL" and type(found) in (int, float) else found


def _instant(value: date) -> Instant:
    """The instant of a datetime in UTC, or of the beginning of a date."""
    seconds, microseconds = value.toordinal() * _DAY_S, 0
    if isinstance(value, datetime):
        seconds += value.hour * 3600 + value.minute * 60 + value.second
        microseconds = value.microsecond
    return Instant(seconds * _NS_PER_S + microseconds * _NS_PER_US)
