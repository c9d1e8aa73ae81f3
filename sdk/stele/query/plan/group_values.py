"""Read the values of a group's fields from the keys of a provable index."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal

from stele.format.index_keys import encode, scalars_size_bytes
from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.model import Value
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Field
from stele.rules.values import stored_value

_ABSENT, _TRUE, _ZERO = (encode([each]) for each in (None, True, Decimal(0)))
_EXPONENT_BIAS = 127
_SIGN, _ALL = 1 << 63, (1 << 64) - 1
_NS_PER_US = 1_000
_FIRST_DAY = datetime(1, 1, 1, tzinfo=UTC)


def encoded_values(group: bytes) -> list[bytes]:
    """Split `group`, a prefix of an index key, into one encoded value per field."""
    found = []
    while group:
        size_bytes = scalars_size_bytes(group, 1)
        found.append(group[:size_bytes])
        group = group[size_bytes:]
    return found


def values_of(fields: Sequence[Field], encoded: Sequence[bytes]) -> list[Value]:
    """Decode index key values to query values. Null and missing both become None."""
    pairs = zip(fields, encoded, strict=True)
    return [None if each == _ABSENT else _DECODERS[field.type](field, each) for field, each in pairs]


def _text(field: Field, encoded: bytes) -> Value:
    return encoded[1:-1].replace(b"\x01\x01", b"\0").replace(b"\x01\x02", b"\x01").decode()


def _number(field: Field, encoded: bytes) -> Value:
    bits = int.from_bytes(encoded[1:])
    (number,) = struct.unpack(">d", (bits ^ (_SIGN if bits & _SIGN else _ALL)).to_bytes(8))
    return int(number) if field.type == "INT" else stored_value(field, number)


def _decimal(field: Field, encoded: bytes) -> Value:
    number = Decimal(0)
    if encoded != _ZERO:
        is_negative = encoded < _ZERO
        size = bytes([0xFF - each for each in encoded[1:-1]]) if is_negative else encoded[1:-1]
        number = Decimal(f"{'-' * is_negative}0.{size[1:].decode()}e{size[0] - _EXPONENT_BIAS + 1}")
    return int(number) if field.subtype == "int8" else DeclaredDecimal(f"{number:.{field.scale}f}")


def _time(field: Field, encoded: bytes) -> Value:
    time = _FIRST_DAY + timedelta(days=-1, microseconds=int.from_bytes(encoded[1:]) // _NS_PER_US)
    return Timestamp.declared(stored_value(field, time.date() if field.type == "DATE" else time))


_DECODERS: dict[str, Callable[[Field, bytes], Value]] = {
    "STRING": _text,
    "BOOL": lambda field, encoded: encoded == _TRUE,
    "INT": _number,
    "FLOAT": _number,
    "DECIMAL": _decimal,
    "DATE": _time,
    "TIMESTAMP": _time,
}
