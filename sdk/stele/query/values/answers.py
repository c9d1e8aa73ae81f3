"""Encode rows of an answer, and documents that a statement writes, as JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal
from itertools import chain
from typing import Any

import msgspec

from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.format.limits import INTEGER_MAX
from stele.query.values import ion_types
from stele.query.values.decimals import DeclaredDecimal, IonNumber, decimal_text, float_of, json_number
from stele.query.values.ion_types import ION, Entry
from stele.query.values.model import MISSING, Value, as_whole
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration, Field, field_named, quoted
from stele.rules.documents import rules_of

_UNTYPED = frozenset((str, int, float, bool, type(None)))
_PLAIN = _UNTYPED - {float}
_SHOWN_LENGTH_MAX = 64
_DIGITS_AS_ZEROS = bytes.maketrans(b"123456789.", b"0" * 10)
_LONG_NUMBER = b"0" * len(str(INTEGER_MAX))


def beyond_json(value: object) -> object:
    """The JSON encoder's hook for values that have no JSON type.

    A time becomes a string, which omits the zone if it is unknown. MISSING in an array becomes null. A value
    of a DECIMAL field becomes a string. Other numbers keep all digits.
    """
    if isinstance(value, Timestamp):
        return value.in_json
    if value is MISSING:
        return None
    if isinstance(value, DeclaredDecimal):
        return decimal_text(value)
    if isinstance(value, IonNumber) and value.stored is not None:
        return value.stored[0]
    if isinstance(value, Decimal):
        found = float_of(value)
        return msgspec.Raw(decimal_text(value).encode()) if found is None else as_whole(found)
    raise TypeError(f"a query made a {type(value).__name__}")


_encode = msgspec.json.Encoder(enc_hook=beyond_json, decimal_format="number").encode
_encode_lines = msgspec.json.Encoder().encode_lines


def json_of(value: Value) -> bytes:
    """Encode a row without line feeds. MISSING becomes null, and 21.0 is written as 21, as in documents."""
    if type(value) is dict and float in map(type, value.values()):
        value = {name: as_whole(each) if type(each) is float else each for name, each in value.items()}
    return _encode(as_whole(value) if type(value) is float else value)


def plain_lines(rows: list[Value]) -> bytes | None:
    """Encode rows in one call, each with a line feed.

    None unless all are objects of texts, integers, booleans and nulls, which have no types to name.
    """
    if {*map(type, rows)} != {dict}:
        return None
    is_plain = _PLAIN.issuperset(map(type, chain.from_iterable(map(dict.values, rows))))
    return _encode_lines(rows) if is_plain else None


def may_have_long_number(row: bytes) -> bool:
    """A fast test of a row's JSON, which is true if `portable` would change the row."""
    return _LONG_NUMBER in row.translate(_DIGITS_AS_ZEROS)


def portable(value: Value) -> Value:
    """Turn the numbers that a parser with floats would round into decimals, which are texts in JSON."""
    if type(value) is dict:
        return {name: portable(each) for name, each in value.items()}
    if isinstance(value, list):
        return [*map(portable, value)]
    if type(value) is int and abs(value) > INTEGER_MAX:
        return DeclaredDecimal(value)
    is_computed = isinstance(value, Decimal) and not (isinstance(value, IonNumber) and value.stored)
    return DeclaredDecimal(value) if is_computed and float_of(value) is None else value


def types_of(value: Value) -> Any:
    """Describe which strings in `json_of(value)` are declared decimals or times.

    For example `{"price": "decimal"}`; None if there are none. See stele.rules.value_types.
    """
    if type(value) is dict:
        if _UNTYPED.issuperset(map(type, value.values())):
            return None
        return {name: found for name, each in value.items() if (found := types_of(each))} or None
    if isinstance(value, list):
        if _UNTYPED.issuperset(map(type, value)):
            return None
        return {str(place): found for place, each in enumerate(value) if (found := types_of(each))} or None
    if type(value) is Timestamp:
        return value.declared_type
    return "decimal" if type(value) is DeclaredDecimal else None


def undeclared_decimals(value: Value, fields: Sequence[Field], path: str = "") -> Iterator[str]:
    """Yield the paths of undeclared fields that would store a decimal as a string."""
    if type(value) is DeclaredDecimal:
        yield path
    elif isinstance(value, list):
        for each in value:
            yield from undeclared_decimals(each, fields, path)
    elif type(value) is dict:
        for name, each in value.items():
            if type(each) in _UNTYPED:
                continue
            field = field_named(fields, name)
            while field is not None and field.items is not None:
                field = field.items
            if field is None or field.type in ("OBJECT", "ARRAY"):
                inner = () if field is None else field.fields
                yield from undeclared_decimals(each, inner, f"{path}.{quoted(name)}".removeprefix("."))


class Encoded(dict[str, Value]):
    """A new document that carries its JSON (`payload`) from a constraint check, to avoid encoding twice."""

    def __init__(self, document: dict[str, Value], payload: bytes) -> None:
        super().__init__(document)
        self.payload = payload


def document_of(value: Value, declaration: Declaration | None = None) -> bytes:
    """Encode a new document in its stored, canonical form, without rounding.

    Raises ConstraintViolated if a value does not fit its declared type, and CanonicalError if it cannot be
    stored.
    """
    if type(value) is Encoded:
        return value.payload
    document = _storable(value, None if declaration is None else Field("OBJECT", fields=declaration.fields))
    if declaration is not None:
        document = rules_of(declaration).stored(document)
    before = document.get(ION)
    document, entry = _without_decimals(document, before, "")
    if entry is not before:
        document[ION] = entry
    return canonicalize(document)


def _storable(value: Value, field: Field | None) -> Value:
    """Replace times by strings and MISSING by null, recursively. `field` is the schema of `value`."""
    if isinstance(value, dict):
        return {
            name: each
            if type(each) in _UNTYPED
            else _storable(each, field and field_named(field.fields, name))
            for name, each in value.items()
        }
    if isinstance(value, list):
        return [_storable(each, field and field.items) for each in value]
    if isinstance(value, Timestamp) and field is not None and field.type == "DATE":
        value = value.as_date or value
    return beyond_json(value) if value is MISSING or isinstance(value, Timestamp) else value


def _without_decimals(value: Value, entry: Entry, path: str) -> tuple[Value, Entry]:
    """Convert the decimals in `value` to JSON numbers or strings. Containers are modified in place.

    `entry` is the value's Ion type annotation. Returns (converted value, updated annotation).
    """
    if isinstance(value, dict | list):
        entries = entry if type(entry) is dict else {}
        changed = {}
        for place, each in value.items() if isinstance(value, dict) else enumerate(value):
            if type(each) is not str:
                before = entries.get(str(place))
                value[place], after = _without_decimals(each, before, f"{path}/{place}")
                if after != before:
                    changed[str(place)] = after
        return value, entries | changed if changed else entry
    if type(value) is DeclaredDecimal:
        return decimal_text(value), entry
    if isinstance(value, IonNumber) or (type(value) is Decimal and ion_types.is_decimal(entry)):
        return ion_types.split(value, entry)
    if type(value) is int and abs(value) > INTEGER_MAX:
        raise _inexact(Decimal(value), path)
    if not isinstance(value, Decimal):
        return value, entry
    found = json_number(value)
    if found is None:
        raise _inexact(value, path)
    return found, entry


def _inexact(value: Decimal, path: str) -> CanonicalError:
    text = str(value)
    shown = text if len(text) <= _SHOWN_LENGTH_MAX else f"{text[:_SHOWN_LENGTH_MAX]}…"
    return CanonicalError(
        path,
        "number-rounded" if value.copy_abs() <= INTEGER_MAX else "number-out-of-range",
        f"{shown} has more digits than a number in a document holds: declare the field as DECIMAL with "
        "ALTER TABLE to keep them all, or give up digits with ROUND(…, 2) or CAST(… AS FLOAT)",
    )
