"""Index keys: the values of a document's fields as bytes that sort as the values do.

The order is that of ORDER BY: false, true, numbers, times, texts, arrays, objects, and last what is null or
missing. Both of these are None here, because they sort as equals. Texts sort by code point.

Only declared fields have Decimal and Instant (stele.rules.index_layout). The roots of provable indexes
depend on these bytes, so they never change. A field has either decimals or other numbers.

No encoding is a prefix of another one, so the entries whose first fields have given values are exactly those
whose keys begin with the encoding of these values.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Sequence
from decimal import Decimal
from typing import Any, NamedTuple

_END, _FALSE, _TRUE, _NUMBER, _TEXT, _ARRAY, _OBJECT, _ABSENT = (
    b"\x00",
    b"\x10",
    b"\x11",
    b"\x20",
    b"\x40",
    b"\x50",
    b"\x60",
    b"\x70",
)
_NEGATIVE, _ZERO, _POSITIVE, _TIME = b"\x21", b"\x22", b"\x23", b"\x30"
_BEHIND_BOOLEANS = b"\x12"
_INSTANT_SIZE_BYTES = 9
_EXPONENT_MAX = 127
_INVERTED = bytes(reversed(range(256)))
_double = struct.Struct(">d").pack
_BITS = struct.Struct(">Q")
_SIGN = 1 << 63
_ALL = (1 << 64) - 1


class Range(NamedTuple):
    """Index keys with low <= key < high; an empty `high` means no bound."""

    low: bytes
    high: bytes

    def has(self, key: bytes) -> bool:
        return self.low <= key and (not self.high or key < self.high)


class Instant(int):
    """A time in nanoseconds, from the day before 0001-01-01 in UTC."""

    __slots__ = ()


class KeyTooLarge(Exception):
    """Values take more bytes than a key may have."""


def encode(values: Sequence[Any], size_bytes_max: int = sys.maxsize) -> bytes:
    """Encode JSON values as one index key that sorts as they do. None stands for a missing value.

    Numbers must be integers within 2^53 - 1, or finite floats. Raises KeyTooLarge above `size_bytes_max`,
    without encoding the rest of a large array or object.
    """
    found = b"".join([_encoded(value, size_bytes_max) for value in values])
    if len(found) > size_bytes_max:
        raise KeyTooLarge
    return found


def encode_all(columns: Sequence[Sequence[Any]], size_bytes_max: int) -> list[bytes]:
    """Encode many index keys from one list of values per field. An oversized key becomes b""."""
    try:
        parts = [
            [_text(each) if type(each) is str else _encoded(each, size_bytes_max) for each in column]
            for column in columns
        ]
    except KeyTooLarge:
        return [_key_or_empty(values, size_bytes_max) for values in zip(*columns, strict=True)]
    found = parts[0] if len(parts) == 1 else map(b"".join, zip(*parts, strict=True))
    return [key if len(key) <= size_bytes_max else b"" for key in found]


def _key_or_empty(values: Sequence[Any], size_bytes_max: int) -> bytes:
    try:
        return encode(values, size_bytes_max)
    except KeyTooLarge:
        return b""


def _elements(values: Sequence[Any], size_bytes_max: int) -> bytes:
    """Encode and concatenate values. Raises KeyTooLarge as soon as they exceed the limit."""
    found, left = list[bytes](), size_bytes_max
    for value in values:
        found.append(_encoded(value, left))
        left -= len(found[-1])
        if left < 0:
            raise KeyTooLarge
    return b"".join(found)


def _encoded(value: Any, size_bytes_max: int = sys.maxsize) -> bytes:
    kind = type(value)
    if kind is str:
        return _text(value)
    if kind is int or kind is float:
        return _NUMBER + _number(value)
    if value is None:
        return _ABSENT
    if kind is bool:
        return _TRUE if value else _FALSE
    if kind is Decimal:
        return _decimal(value)
    if kind is Instant:
        return _TIME + int.to_bytes(value, _INSTANT_SIZE_BYTES)
    if kind is dict:
        if len(value) > size_bytes_max:
            raise KeyTooLarge  # Without sorting the members.
        members = [each for name in sorted(value) for each in (name, value[name])]
        return _OBJECT + _elements(members, size_bytes_max) + _END
    if kind is list or kind is tuple:
        return _ARRAY + _elements(value, size_bytes_max) + _END
    raise TypeError(f"{kind.__name__} has no place in an index")


def _text(text: str) -> bytes:
    """Encode a string as UTF-8, which sorts by code point, with the terminator 00.

    Within the string, 00 is escaped as 01 01, and 01 as 01 02.
    """
    encoded = text.encode()
    if 0x00 in encoded or 0x01 in encoded:  # Numbers are found five times as fast as bytes.
        encoded = encoded.replace(b"\x01", b"\x01\x02").replace(b"\x00", b"\x01\x01")
    return _TEXT + encoded + _END


def _number(number: float) -> bytes:
    """Encode a number as 8 bytes that sort in numeric order.

    Doubles sort like their bits with the sign flipped or, if negative, all bits.
    """
    bits: int = _BITS.unpack(_double(number + 0.0))[0]  # -0.0 + 0.0 is 0.0
    return _BITS.pack(bits ^ _ALL if bits & _SIGN else bits | _SIGN)


def _decimal(number: Decimal) -> bytes:
    """Encode a decimal as bytes that sort in numeric order.

    The sign is followed by the exponent and the digits without trailing zeros, both inverted for a negative
    number. Only a range's bound can exceed `_EXPONENT_MAX`, which is far beyond all values of documents.
    """
    if not number:
        return _ZERO
    exponent = max(-_EXPONENT_MAX, min(number.adjusted(), _EXPONENT_MAX))
    digits = f"{number:e}".partition("e")[0].lstrip("-").replace(".", "").rstrip("0")
    size = bytes([exponent + _EXPONENT_MAX]) + digits.encode() + _END
    return _NEGATIVE + size.translate(_INVERTED) if number.is_signed() else _POSITIVE + size


def scalars_size_bytes(key: bytes, count: int) -> int:
    """The size of the first values in a key, which are neither arrays nor objects."""
    at = 0
    for _ in range(count):
        code = key[at : at + 1]
        if code == _TEXT:
            at = key.index(_END, at) + 1
        elif code in (_POSITIVE, _NEGATIVE):
            at = key.index(_END if code == _POSITIVE else _END.translate(_INVERTED), at + 2) + 1
        else:
            at += 1 + {_NUMBER: _BITS.size, _TIME: _INSTANT_SIZE_BYTES}.get(code, 0)
    return at


def end_of(start: bytes) -> bytes:
    """The first key after all keys with the prefix `start`. An empty result means no bound."""
    stem = start.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b""


def equal(values: Sequence[Any]) -> Range:
    """The range of keys whose first fields have these values; None stands for null and missing."""
    start = encode(values)
    return Range(start, end_of(start))


def between(
    values: Sequence[Any],
    low: Any = None,
    high: Any = None,
    *,
    with_low: bool = True,
    with_high: bool = True,
) -> Range:
    """The range of keys that begin with `values`, and whose next field is between `low` and `high`.

    None means no bound on that side, but one bound is needed: it says of which type the field must be.
    `x > 5` finds only numbers. Without `with_low` or `with_high`, the bound itself is left out.
    """
    start = encode(values)
    first, behind = _type_range(high if low is None else low)
    if low is not None:
        first = _encoded(low) if with_low else end_of(_encoded(low))
    if high is not None:
        behind = end_of(_encoded(high)) if with_high else _encoded(high)
    return Range(start + first, start + behind)


def present(values: Sequence[Any]) -> Range:
    """The range of keys that begin with `values`, and whose next field is neither null nor missing."""
    start = encode(values)
    return Range(start, start + _ABSENT)


def _type_range(value: Any) -> tuple[bytes, bytes]:
    """The first key of the value's type, and the first key after all keys of that type."""
    if type(value) is bool:
        return _FALSE, _BEHIND_BOOLEANS
    if type(value) is Decimal:
        return _NEGATIVE, end_of(_POSITIVE)
    code = _encoded(value)[:1]
    return code, end_of(code)
