"""Encode rows of an answer, and documents that a statement writes, as JSON."""

from __future__ import annotations

import msgspec

from stele.format.canonical import canonicalize
from stele.query.values.model import MISSING, Value, as_whole
from stele.query.values.timestamps import Timestamp


def json_of(value: Value) -> bytes:
    """Encode a row without line feeds. MISSING becomes null, and 21.0 is written as 21, as in documents."""
    if type(value) is dict and float in map(type, value.values()):
        value = {name: as_whole(each) for name, each in value.items()}
    return msgspec.json.encode(None if value is MISSING else as_whole(value), enc_hook=beyond_json)


def beyond_json(value: object) -> object:
    """Encode what JSON lacks.

    A time becomes a string, without an unknown time zone, and MISSING inside an array null.
    """
    if isinstance(value, Timestamp):
        return value.in_json
    if value is MISSING:
        return None
    raise TypeError(f"a query made a {type(value).__name__}")


def document_of(value: Value) -> bytes:
    """Encode a new document in canonical form. Raises CanonicalError if it cannot be stored."""
    return canonicalize(_storable(value))


def _storable(value: Value) -> Value:
    """As `beyond_json`, recursively."""
    if isinstance(value, dict):
        return {name: _storable(each) for name, each in value.items()}
    if isinstance(value, list):
        return [_storable(each) for each in value]
    return beyond_json(value) if value is MISSING or isinstance(value, Timestamp) else value
