"""Map PostgreSQL's types to declared fields, and its text output to stored values.

The results are stored in journals, so their format must stay compatible.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from stele.format.limits import INTEGER_MAX
from stele.query.postgres import arrays, types
from stele.rules.declaration import Field
from stele.rules.values import Unfit

TYPE_MAP = 2
"""The version of the map of types that a new table gets. Version 1 does not declare PostgreSQL's types."""

ARRAY_ELEMENTS_MAX = 300_000
"""No document can hold more elements, so parsing stops at this limit."""

_EXPONENT_FROM = 1e21


class Derived(NamedTuple):
    """A PostgreSQL type that is based on the type `oid`: a domain or an array.

    Enums count as based on `anyenum`, and composite types on `record`.
    """

    oid: int
    modifier: int
    is_array: bool


class ValueType(NamedTuple):
    """How a PostgreSQL type is stored. `field` is a template for the field's declaration, with no name.

    `convert` turns PostgreSQL's text into the stored value, or raises Unfit. None stores the text unchanged.
    """

    field: Field
    convert: Callable[[str], Any] | None = None


def value_type(oid: int, modifier: int, derived: Mapping[int, Derived], type_map: int) -> ValueType:
    """How values of a type are stored. An unknown type keeps its text."""
    type_ = _base_type(oid, modifier, derived)
    field = types.mirroring_field(type_)
    if type_map > 1:
        field = field.with_note("mirrors", types.mirrors_text(type_))
    stored = (field.items or field).type
    convert = _DECIMALS.get(type_.element.name) if stored == "DECIMAL" else _CONVERSIONS.get(stored)
    return ValueType(field, partial(_array, convert or str) if type_.is_array else convert)


def _base_type(oid: int, modifier: int, derived: Mapping[int, Derived]) -> types.Type:
    if (base := derived.get(oid)) is None:
        return types.with_oid(oid, modifier)
    inner = _base_type(base.oid, modifier if base.is_array else base.modifier, derived)
    if not base.is_array:
        return inner
    return types.OTHER if inner.is_array else inner.array


def _decimal(text: str) -> str:
    if text == "NaN":
        raise Unfit("is not finite")
    return text


def _money(text: str) -> str:
    return text.replace("$", "").replace(",", "")


def _float(text: str) -> float | int:
    number = float(text)
    if number.is_integer() and abs(number) < _EXPONENT_FROM:
        if abs(number) > INTEGER_MAX or text == "-0":
            raise Unfit("has no canonical form")
        return int(number)
    if not text[-1].isdigit():
        raise Unfit("is not finite")
    return number


def _date(text: str) -> str:
    if len(text) != len("2026-03-29"):
        raise Unfit("is not in the years 1 to 9999")
    return text


def _timestamp(text: str) -> str:
    if text[4] != "-" or text[-1] == "C":
        raise Unfit("is not in the years 1 to 9999")
    return f"{text[:10]}T{text[11:19]}.{text[20:].removesuffix('+00') if text[19:20] == '.' else '':0<6}Z"


def _array(convert: Callable[[str], Any], text: str) -> list[Any]:
    if arrays.has_dimensions(text):
        raise Unfit("has several dimensions, or does not begin at 1")
    elements = [*islice(arrays.elements(text), ARRAY_ELEMENTS_MAX + 1)]
    if len(elements) > ARRAY_ELEMENTS_MAX:
        raise Unfit("has too many elements")
    return [None if each is None else convert(each) for each in elements]


_DECIMALS = {"numeric": _decimal, "money": _money}
_CONVERSIONS: dict[str, Callable[[str], Any]] = {
    "BOOL": "t".__eq__,
    "INT": int,
    "FLOAT": _float,
    "DATE": _date,
    "TIMESTAMP": _timestamp,
}
