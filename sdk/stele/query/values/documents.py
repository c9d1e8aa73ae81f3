"""Read stored documents as values, with the types that their declaration or `$ion` gives them."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache

import msgspec

from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.ion_types import ION, with_numbers
from stele.query.values.model import Value
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration, Field
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.values import Unfit, is_stored, stored_value

_Read = Callable[[Value], Value]
"""It changes objects and arrays in place."""

_decode = msgspec.json.Decoder().decode
_READERS: dict[str, _Read] = {
    "DECIMAL": DeclaredDecimal,
    "DATE": Timestamp.declared,
    "TIMESTAMP": Timestamp.declared,
}


def read(payload: bytes, declaration: Declaration | None = None) -> Value:
    """Decode a document. Values that do not fit the declaration are older than it, and stay as they are."""
    document = _decode(payload)
    if type(document) is dict and ION in document:
        with_numbers(document, () if declaration is None else declaration.fields)
    typed = None if declaration is None else _reader(declaration)
    return document if typed is None else typed(document)


@lru_cache(DECLARATIONS_CACHED)
def _reader(declaration: Declaration) -> _Read | None:
    return _of_field(Field("OBJECT", fields=declaration.fields))


def _of_field(field: Field) -> _Read | None:
    """None if JSON has the types of all values in the field."""
    if field.type in _READERS:
        return _of_scalar(field)
    if field.items is not None and (element := _of_field(field.items)) is not None:
        return lambda value: [*map(element, value)] if type(value) is list else value
    members = [(each.name, typed) for each in field.fields if (typed := _of_field(each)) is not None]

    def of_object(value: Value) -> Value:
        for name, typed in members if type(value) is dict else ():
            if name in value:
                value[name] = typed(value[name])
        return value

    return of_object if members else None


def _of_scalar(field: Field) -> _Read:
    fits, typed = is_stored(field), int if field.subtype == "int8" else _READERS[field.type]

    def of_scalar(value: Value) -> Value:
        try:
            return typed(value if fits(value) else stored_value(field, value))
        except Unfit:
            return value

    return of_scalar
