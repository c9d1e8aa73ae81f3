"""Ion Hash 1.0 with SHA-256, as Amazon QLDB uses it.

The hash covers a serialization that depends only on the value, not on its encoding:
https://amazon-ion.github.io/ion-hash/docs/spec.html
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from datetime import UTC
from decimal import Decimal
from functools import lru_cache

from amazon.ion.core import IonType, Timestamp, TimestampPrecision
from amazon.ion.simple_types import IonPyDict
from amazon.ion.symbols import SymbolToken

from stele.qldb.errors import InvalidIon
from stele.qldb.ion import IonValue
from stele.qldb.ion_binary import (
    TYPE_CODES,
    decimal_content,
    float_content,
    scaled_content,
    timestamp_content,
    var_uint,
)

_BEGIN, _END, _ESCAPE = b"\x0b", b"\x0e", b"\x0c"
_ANNOTATED = b"\x0b\xe0"
_AT_UTC = b"\x80"
_SECOND = TimestampPrecision.SECOND
_DIGITS_MAX = 6
"""Digits of a second's fraction in a datetime."""

_sha256 = hashlib.sha256


def ion_hash(value: IonValue) -> bytes:
    """SHA-256 of a value's serialization, 32 bytes.

    Raises InvalidIon when `value` is not Ion.
    """
    return _sha256(serialize(value)).digest()


def serialize(value: IonValue) -> bytes:
    """The input of the hash function. Raises InvalidIon when `value` is not Ion."""
    write = _BARE.get(type(value))
    if write is not None:
        return write(value)
    ion_type = getattr(value, "ion_type", None)
    if ion_type is None:
        raise InvalidIon(f"{type(value).__name__} is not an Ion value")
    annotations = value.ion_annotations
    written = _null(ion_type) if type(value).__name__ == "IonPyNull" else _WRITERS[ion_type](value)
    if not annotations:
        return written
    return b"".join([_ANNOTATED, *(_symbol(each) for each in annotations), written, _END])


def _escaped(content: bytes) -> bytes:
    """Escape Ion Hash's begin (0x0B), end (0x0E) and escape (0x0C) bytes."""
    # Look for numbers, because `bytes in bytes` is five times as slow: it first tries to convert to one.
    if 0x0C in content:
        content = content.replace(_ESCAPE, b"\x0c\x0c")
    if 0x0B in content:
        content = content.replace(_BEGIN, b"\x0c\x0b")
    if 0x0E in content:
        content = content.replace(_END, b"\x0c\x0e")
    return content


def _null(ion_type: IonType) -> bytes:
    return bytes((0x0B, TYPE_CODES[ion_type] | 0x0F, 0x0E))


def _bool(value: IonValue) -> bytes:
    return b"\x0b\x11\x0e" if value else b"\x0b\x10\x0e"


def _int(value: int) -> bytes:
    magnitude = abs(value)
    content = _escaped(magnitude.to_bytes((magnitude.bit_length() + 7) // 8, "big"))
    return (b"\x0b\x30" if value < 0 else b"\x0b\x20") + content + _END


def _float(value: float) -> bytes:
    return b"\x0b\x40" + _escaped(float_content(value)) + _END


def _decimal(value: Decimal) -> bytes:
    return b"\x0b\x50" + _escaped(decimal_content(value)) + _END


def _timestamp(value: IonValue) -> bytes:
    precision, digits = value.precision, value.fractional_precision
    if value.tzinfo is UTC and precision == _SECOND and digits is not None and digits < _DIGITS_MAX:
        # Fast path for nearly all timestamps, including QLDB's own: one byte per component after the year.
        content = _AT_UTC + var_uint(value.year)
        content += bytes(
            (value.month | 128, value.day | 128, value.hour | 128, value.minute | 128, value.second | 128)
        )
        if digits:
            content += scaled_content(0, value.microsecond // 10 ** (_DIGITS_MAX - digits), -digits)
        return b"\x0b\x60" + _escaped(content) + _END
    return b"\x0b\x60" + _escaped(timestamp_content(value)) + _END


def _symbol(value: SymbolToken | str | None) -> bytes:
    text = value.text if isinstance(value, SymbolToken) else value
    return b"\x0b\x71\x0e" if text is None else _named(text)


# Cached, because field names and annotations repeat.
@lru_cache(maxsize=4096)
def _named(text: str) -> bytes:
    return b"\x0b\x70" + _escaped(text.encode()) + _END


def _string(value: str) -> bytes:
    # Printable text contains no markers.
    content = value.encode() if value.isprintable() else _escaped(value.encode())
    return b"\x0b\x80" + content + _END


def _clob(value: bytes) -> bytes:
    return b"\x0b\x90" + _escaped(value) + _END


def _blob(value: bytes) -> bytes:
    return b"\x0b\xa0" + _escaped(value) + _END


def _list(value: list[IonValue]) -> bytes:
    return b"\x0b\xb0" + b"".join(map(serialize, value)) + _END


def _sexp(value: list[IonValue]) -> bytes:
    return b"\x0b\xc0" + b"".join(map(serialize, value)) + _END


def _struct(value: IonPyDict | dict[str, IonValue]) -> bytes:
    fields = [
        _sha256(
            (_named(name) if type(name) is str else _symbol(name))
            + (_string(member) if type(member) is str else serialize(member))
        ).digest()
        for name, member in value.items()
    ]
    fields.sort()
    return b"\x0b\xd0" + _escaped(b"".join(fields)) + _END


_WRITERS: dict[IonType, Callable[[IonValue], bytes]] = {
    IonType.BOOL: _bool,
    IonType.INT: _int,
    IonType.FLOAT: _float,
    IonType.DECIMAL: _decimal,
    IonType.TIMESTAMP: _timestamp,
    IonType.SYMBOL: _symbol,
    IonType.STRING: _string,
    IonType.CLOB: _clob,
    IonType.BLOB: _blob,
    IonType.LIST: _list,
    IonType.SEXP: _sexp,
    IonType.STRUCT: _struct,
}

_BARE: dict[type, Callable[[IonValue], bytes]] = {
    type(None): lambda _: b"\x0b\x0f\x0e",
    bool: _bool,
    int: _int,
    float: _float,
    Decimal: _decimal,
    Timestamp: _timestamp,
    SymbolToken: _symbol,
    str: _string,
    bytes: _blob,
    list: _list,
    dict: _struct,
}
