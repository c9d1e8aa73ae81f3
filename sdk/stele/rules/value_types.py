"""The member `types` of requests and responses: which JSON values stand for decimals and times.

`types` follows the shape of the value. It is a type name, or an object that maps member names or array
indexes to nested `types`. For an array, "*" stands for every element.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from decimal import Decimal
from functools import lru_cache
from typing import Any

from stele.rules.declaration import Declaration, Field
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.values import typed_value

Types = Any
"""Says which JSON values stand for decimals or times; None if none do.

It is a type name, or a nested dict of type names by member name or array index ("*" for every element).
"""

EVERY = "*"
_TIMES = {"date": Field("DATE"), "timestamp": Field("TIMESTAMP")}
_is_number = re.compile(r"[+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]{1,9})?").fullmatch


@lru_cache(DECLARATIONS_CACHED)
def declared_types(declaration: Declaration | None) -> Types:
    """Map a schema's decimal and time fields to type names, as in `{"born": "date"}`; None if it has none.

    The result is cached, so do not modify it.
    """
    return None if declaration is None else _of_members((each.name, each) for each in declaration.fields)


def _of_members(fields: Iterable[tuple[str, Field]]) -> Types:
    return {name: found for name, field in fields if (found := _of_field(field)) is not None} or None


def _of_field(field: Field) -> Types:
    if field.type in ("DECIMAL", "DATE", "TIMESTAMP"):
        return field.type.lower()
    if field.items is not None:
        return _of_members([(EVERY, field.items)])
    return _of_members((each.name, each) for each in field.fields)


def python_value(kind: str, value: Any) -> Any:
    """The Decimal, date or datetime in UTC that a JSON value stands for.

    A value that does not fit is unchanged, as is one of an unknown type.
    """
    if kind in _TIMES:
        return typed_value(_TIMES[kind], value)
    if kind == "decimal" and type(value) in (str, int, float) and _is_number(str(value)):
        return Decimal(str(value))
    return value


def with_types(value: Any, types: Types, convert: Callable[[str, Any], Any] = python_value) -> Any:
    """A copy in which `convert` has replaced each value that has a type, except null."""
    if types is None or value is None:
        return value
    if type(types) is str:
        return convert(types, value)
    if type(types) is not dict:
        return value
    if type(value) is dict:
        named = [name for name in types if name in value]
        return value | {name: with_types(value[name], types[name], convert) for name in named}
    if type(value) is list:
        every = types.get(EVERY)
        return [with_types(each, types.get(str(place), every), convert) for place, each in enumerate(value)]
    return value
