"""Convert a new document's values to the formats of their declared types, without rounding numbers.

The leader does this for unsigned writes, and a client before it signs. A value that does not fit stays as it
is, so that validation reports it later.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any

import msgspec

from stele.format.canonical import NUMBER_ERRORS, LongNumber, canonicalize, parse_object, read_digits
from stele.format.errors import CanonicalError
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX
from stele.rules.declaration import Declaration, Field
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.keys import document_key
from stele.rules.values import Unfit, is_stored, stored_value


class _Fraction(float):
    """A number with its canonical text, which msgspec does not always write."""

    __slots__ = ("text",)
    text: str


def _read_fraction(text: str) -> _Fraction:
    number = _Fraction(text)
    number.text = text
    return number


_decode = msgspec.json.Decoder().decode
_decode_with_texts = msgspec.json.Decoder(float_hook=_read_fraction).decode
_encode = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(number.text.encode())).encode

_Convert = Callable[[Any], Any]
"""Converts a value to its stored form. Returns the same object if nothing changes."""


def stored_payload(declaration: Declaration, payload: bytes) -> bytes:
    """Rewrite the values of a canonical JSON document in the storage formats of their declared types.

    Returns `payload` unchanged if the result would exceed the document size limit.
    """
    convert = _converter(declaration)
    if convert is None or convert(document := _decode(payload)) is document:
        return payload
    converted = _encode(convert(_decode_with_texts(payload)))
    return converted if len(converted) <= DOCUMENT_SIZE_BYTES_MAX else payload


def payload_key(declaration: Declaration | None, payload: bytes) -> str | None:
    """Derive the key of a document in canonical JSON from its primary key (see `document_key`)."""
    return document_key(declaration, _decode(payload)) if declaration and declaration.primary_key else None


def stored_document(declaration: Declaration | None, text: bytes) -> bytes:
    """Convert a document in any JSON to canonical JSON in the stored form. Raises CanonicalError."""
    try:
        payload = parse_object(text)[1]
    except CanonicalError as error:
        if declaration is None or error.code not in NUMBER_ERRORS:
            raise
        return parse_object(canonicalize(with_long_numbers(declaration, read_digits(text))))[1]
    return payload if declaration is None else stored_payload(declaration, payload)


def with_long_numbers(declaration: Declaration, document: Any) -> Any:
    """Convert a document parsed by `read_digits` to the storage formats of its declared types.

    The input's DECIMAL values may have more digits than canonical JSON allows in a number.
    """
    convert = _converter(declaration)
    return document if convert is None else convert(document)


@lru_cache(DECLARATIONS_CACHED)
def _converter(declaration: Declaration) -> _Convert | None:
    return _of_field(Field("OBJECT", fields=declaration.fields))


def _of_field(field: Field) -> _Convert | None:
    """The converter for a field, or None if its values have only one form in canonical JSON."""
    if field.type in ("DECIMAL", "TIMESTAMP"):
        return _of_scalar(field)
    if field.items is not None and (element := _of_field(field.items)) is not None:
        return _of_array(element)
    members = [(each.name, convert) for each in field.fields if (convert := _of_field(each)) is not None]
    return _of_object(members) if members else None


def _of_scalar(field: Field) -> _Convert:
    is_done = is_stored(field)

    def convert(value: Any) -> Any:
        if value is None or is_done(value):
            return value
        try:
            return stored_value(field, value)
        except Unfit:
            return str(value) if isinstance(value, LongNumber) and field.type == "DECIMAL" else value

    return convert


def _of_array(element: _Convert) -> _Convert:
    def convert(value: Any) -> Any:
        if type(value) is not list:
            return value
        converted = [*map(element, value)]
        return value if all(new is old for new, old in zip(converted, value, strict=True)) else converted

    return convert


def _of_object(members: list[tuple[str, _Convert]]) -> _Convert:
    def convert(value: Any) -> Any:
        if type(value) is not dict:
            return value
        for name, member in members:
            if (new := member(old := value.get(name))) is not old:
                value = {**value, name: new}
        return value

    return convert
