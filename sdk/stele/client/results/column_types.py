"""Find the one type that holds all values of a column exactly."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date, datetime
from decimal import Decimal
from typing import Any

from msgspec.structs import replace

from stele.rules.declaration import FIELD_DEPTH_MAX, FIELDS_MAX, PRECISION_MAX, Field, Type

ANY = Field("OBJECT")
"""The fallback type of a column whose values fit no single, more specific type."""

WIDE_PRECISION_MAX = 76
"""The digits of Arrow's decimal256."""

_NUMBERS: frozenset[Type] = frozenset(("INT", "FLOAT", "DECIMAL"))
_TYPES: dict[type, Type] = {
    str: "STRING",
    bool: "BOOL",
    int: "INT",
    float: "FLOAT",
    Decimal: "DECIMAL",
    date: "DATE",
    datetime: "TIMESTAMP",
    dict: "OBJECT",
    list: "ARRAY",
}


def holds_anything(field: Field) -> bool:
    """Whether `field` is an OBJECT with no declared fields, or an ARRAY with no item type."""
    return field.type in ("OBJECT", "ARRAY") and not field.fields and field.items is None


def as_decimal(number: int | float | Decimal) -> Decimal:
    """Convert a number to Decimal, a float by its repr as in queries: 0.1 is Decimal("0.1")."""
    return Decimal(repr(number)) if isinstance(number, float) else Decimal(number)


def of_one_class(values: list[Any], column: Field) -> list[Any]:
    """Convert a FLOAT or DECIMAL column's values to float or Decimal, because JSON delivers 2.0 as an int."""
    if column.type not in ("FLOAT", "DECIMAL"):
        return values
    convert = float if column.type == "FLOAT" else as_decimal
    return [None if each is None else convert(each) for each in values]


class ColumnSurvey:
    """Infers a column's type from batches of its values. Keeps the declared type if all values fit it."""

    def __init__(self, declared: Field | None, depth: int = 0) -> None:
        self._declared = declared
        self._depth = depth
        self._is_any = depth > FIELD_DEPTH_MAX or (declared is not None and holds_anything(declared))
        self._types: set[Type] = set()
        self._whole_digits = self._scale = 0
        self._fits_int = self._fits_float = True
        members = () if declared is None else declared.fields
        self._members = {each.name: ColumnSurvey(each, depth + 1) for each in members}
        self._items: ColumnSurvey | None = None

    def add(self, values: Iterable[Any]) -> None:
        known = [each for each in values if each is not None]
        if self._is_any or not known:
            return
        self._types.update(_TYPES[each] for each in set(map(type, known)))
        if self._types <= _NUMBERS:
            self._add_numbers(known)
        elif len(self._types) > 1:
            self._is_any = True
        elif "OBJECT" in self._types:
            self._add_objects(known)
        elif "ARRAY" in self._types:
            items = None if self._declared is None else self._declared.items
            self._items = self._items or ColumnSurvey(items, self._depth + 1)
            self._items.add(item for each in known for item in each)

    def _add_numbers(self, numbers: Sequence[int | float | Decimal]) -> None:
        for extreme in (min(numbers), max(numbers)):
            self._fits_int &= -(1 << 63) <= extreme < 1 << 63
            if extreme:
                self._whole_digits = max(self._whole_digits, as_decimal(extreme).adjusted() + 1)
        self._fits_float &= all(abs(each) <= 1 << 53 for each in numbers if type(each) is int)
        scales = {-int(as_decimal(each).as_tuple().exponent) for each in numbers if type(each) is not int}
        self._scale = max({self._scale, *scales})

    def _add_objects(self, objects: Sequence[dict[str, Any]]) -> None:
        names = dict.fromkeys(name for each in objects for name in each)
        self._is_any = len(names.keys() | self._members.keys()) > FIELDS_MAX
        for name in () if self._is_any else names:
            member = self._members.setdefault(name, ColumnSurvey(None, self._depth + 1))
            member.add(each.get(name) for each in objects)

    def field(self, name: str = "") -> Field:
        """The type of the values so far. Without a value or declaration, it is STRING."""
        return replace(self._type(), name=name, not_null=False)

    def _type(self) -> Field:
        if self._is_any:
            return self._declared if self._declared and holds_anything(self._declared) else ANY
        if not self._types:
            return self._declared or Field("STRING")
        if self._types <= _NUMBERS:
            return self._number()
        (kind,) = self._types
        if kind == "OBJECT":
            return Field(kind, fields=tuple(each.field(name) for name, each in self._members.items()))
        return Field(kind, items=None if self._items is None else self._items.field())

    def _number(self) -> Field:
        declared = self._declared or ANY
        types = (self._types | {declared.type}) & _NUMBERS
        if types == {"INT"} and self._fits_int:
            return Field("INT")
        if "DECIMAL" not in types and self._fits_float:
            return Field("FLOAT")
        scale = max(self._scale, declared.scale)
        for precision in (declared.precision, PRECISION_MAX, WIDE_PRECISION_MAX):
            if precision >= max(1, self._whole_digits + scale):
                return Field("DECIMAL", precision=precision, scale=scale)
        return ANY
