"""The member `$ion`, which records the Ion types of a document's values.

Documents from clients of Amazon QLDB have it (stele.qldb.document). Statements over JSON read the types of
numbers from it, and update it when they write. It lists array elements by index, so entries must move when
elements do.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from decimal import Decimal
from typing import Any

from stele.query.values.decimals import (
    Double,
    IonDecimal,
    IonNumber,
    decimal_in,
    decimal_text,
    json_number,
)
from stele.query.values.model import Value
from stele.rules.declaration import Field

ION = "$ion"

Entry = Any
"""A value's Ion type annotation: None, a string, or a dict of annotations by field name or array index."""

_TYPES: dict[str, type[IonNumber]] = {"decimal": IonDecimal, "int": IonDecimal, "float": Double}
_number = re.compile(r"(-?[0-9]+(\.[0-9]*)?)(?:([dDeE])([+-]?[0-9]+))?").fullmatch


def with_numbers(document: dict[str, Value], declared: Sequence[Field]) -> None:
    """Convert a document's numbers in place to the Ion types that `$ion` records. Skips declared fields."""
    if type(document[ION]) is dict:
        _typed(document, document[ION], Field("OBJECT", fields=tuple(declared)))


def _typed(value: Value, entry: Entry, field: Field | None) -> Value:
    kind = type(value)
    if kind is not dict and kind is not list:
        return value if field is not None or (entry is None and kind is not float) else _scalar(value, entry)
    if type(entry) is str:  # The whole value as Ion text, which only statements over Ion read.
        return value
    entries = entry if type(entry) is dict else {}
    if kind is list:
        items = None if field is None else field.items
        return [_typed(each, entries.get(str(place)), items) for place, each in enumerate(value)]
    fields = {} if field is None else {each.name: each for each in field.fields}
    for name, each in value.items():
        if name != ION:
            value[name] = _typed(each, entries.get(name), fields.get(name))
    return value


def _scalar(value: Value, entry: Entry) -> Value:
    """Convert a scalar to the Ion number type in its `$ion` entry.

    An entry that no longer matches the value is ignored. A fraction without an entry is a decimal.
    """
    found = _matching(value, entry) if type(entry) is str else None
    if found is None and type(value) is float:
        found, entry = IonDecimal(repr(value)), None
    if found is None:
        return value
    found.stored = value, entry
    return found


def _matching(value: Value, entry: str) -> IonNumber | None:
    if type(value) is str and entry in _TYPES:
        found, kind = _parsed(value)
        return found if kind == entry else None
    found, kind = _parsed(entry.rpartition("::")[2])  # Without annotations.
    if found is None:
        return None
    if type(value) is str:
        return found if json_number(found) is None and _parsed(value)[0] == found else None
    return found if kind != "int" and type(value) in (int, float) and json_number(found) == value else None


def _parsed(text: str) -> tuple[IonNumber | None, str]:
    """Parse an Ion number. Return it with its type's name, or (None, "") if invalid."""
    parts = _number(text)
    found = None if parts is None else decimal_in(f"{parts[1]}e{parts[4] or 0}")
    if parts is None or found is None:
        return None, ""
    kind = "float" if parts[3] in ("e", "E") else "decimal" if parts[2] or parts[3] else "int"
    return _TYPES[kind](found), kind


def of_fields(document: dict[str, Value]) -> dict[str, Entry]:
    """The Ion type annotations of a document's fields, read from its `$ion` member.

    Empty if `$ion` instead holds the whole document as Ion text.
    """
    entries = document[ION] if type(document[ION]) is dict else {}
    return {name: each for name, each in entries.items() if name in document}


def is_decimal(entry: Entry) -> bool:
    """Whether a `$ion` entry describes a decimal."""
    return type(entry) is str and "decimal" in (entry, _parsed(entry)[1])


def split(value: Decimal, before: Entry) -> tuple[Value, Entry]:
    """Encode a number as (JSON value, Ion type annotation). `before` is its previous annotation."""
    if isinstance(value, IonNumber) and value.stored is not None:
        return value.stored[0], value.stored[1] or before
    found, text = json_number(value), decimal_text(value)
    if type(value) is Double:
        text = repr(float(value))
        kind, text = "float", text if "e" in text else f"{text}e0"
    elif before == "int" and "." not in text:
        kind = "int"
    else:
        kind, text = "decimal", text if "." in text else f"{text}."
    return (text, kind) if found is None else (found, text)


def moved(document: dict[str, Value], path: Sequence[str | int], by: int) -> dict[str, Value]:
    """Copy a document, shifting the array indexes in `$ion` after an edit.

    An element was inserted (`by` is 1) or removed (-1) at `path`.
    """
    return {**document, ION: _moved(document[ION], path, by)}


def _moved(types: Value, path: Sequence[str | int], by: int) -> Value:
    if not isinstance(types, dict):
        return types
    at, *rest = path
    if rest:
        name = str(at)
        return {**types, name: _moved(types[name], rest, by)} if name in types else types
    found: dict[str, Value] = {}
    for name, each in types.items():
        place = int(name) if name.isdecimal() else -1
        if type(at) is not int or place < at:
            found[name] = each
        elif by > 0 or place > at:
            found[str(place + by)] = each
    return found
