"""Validate binary Ion before amazon.ion's C reader parses it.

On some inputs with wrongly nested lengths or invalid UTF-8, that reader hangs or crashes. This check refuses
both, and reports the offset.
"""

from __future__ import annotations

from stele.qldb.errors import InvalidIon
from stele.qldb.limits import (
    ANNOTATIONS_MAX,
    FRACTION_DIGITS_MAX,
    ION_DEPTH_MAX,
    NUMBER_DIGITS_MAX,
    VAR_UINT_SIZE_BYTES_MAX,
)

VERSION_MARKER = b"\xe0\x01\x00\xea"

# A value begins with a descriptor: its type in the upper half, its length in the lower.
_INT, _NEGATIVE_INT, _DECIMAL, _TIMESTAMP, _STRING = 0x2, 0x3, 0x5, 0x6, 0x8
_LIST, _STRUCT, _ANNOTATED = 0xB, 0xD, 0xE
_LENGTH_FOLLOWS = 14
_PLAIN_NULL, _FALSE, _TRUE, _SORTED_STRUCT = 0x0F, 0x10, 0x11, 0xD1

_NO_CONTENT = frozenset([_FALSE, _TRUE, *range(_PLAIN_NULL, 0xE0, 16)])
_INVALID = frozenset(
    [
        *range(0x12, 0x1F),
        # A float has 0, 4 or 8 bytes.
        *(set(range(0x40, 0x4F)) - {0x40, 0x44, 0x48}),
        0xE0,
        0xEF,
        *range(0xF0, 0x100),
    ]
)
TOO_PRECISE = f"a timestamp can have {FRACTION_DIGITS_MAX} digits after the seconds, not more"

TOO_LONG = f"a number can have {NUMBER_DIGITS_MAX} digits, not more"

TOO_MANY_ANNOTATIONS = f"a value can have {ANNOTATIONS_MAX} annotations, not more"

_TOO_LONG_FROM = 10**NUMBER_DIGITS_MAX
_NUMBER_SIZE_BYTES = _TOO_LONG_FROM.bit_length() // 8
"""The encoded size below which a number cannot exceed the limit on digits."""

_TO_THE_SECOND_BYTES = 8
"""The usual length of a timestamp without a fraction. The year has two bytes, all other parts have one."""

_IRREGULAR = _NO_CONTENT | _INVALID | {_SORTED_STRUCT}


def check_binary(data: bytes) -> bool:
    """Validate binary Ion. Return whether a decimal's exponent takes more than a byte.

    Raises InvalidIon unless lengths nest correctly and text is valid UTF-8.
    """
    if data[:4] != VERSION_MARKER:
        raise InvalidIon("not binary Ion: it must begin with the bytes E0 01 00 EA")
    return _check_values(data, 4, len(data), 0, in_struct=False)


def _check_values(data: bytes, position: int, end: int, depth: int, *, in_struct: bool) -> bool:
    if depth > ION_DEPTH_MAX:
        raise InvalidIon(f"byte {position}: more than {ION_DEPTH_MAX} values inside each other")
    has_long_exponents = False
    while position < end:
        if in_struct:
            # Fast path: most field names are one byte, and most lengths are in the descriptor.
            if data[position] & 0x80:
                position += 1
            else:
                _, position = read_var_uint(data, position, end)
            if position == end:
                raise InvalidIon(f"byte {position}: a field name without a value")
        start = position
        descriptor = data[position]
        position += 1
        length = descriptor & 15
        if length >= _LENGTH_FOLLOWS or descriptor in _IRREGULAR:
            if descriptor in _NO_CONTENT:
                continue
            if descriptor == VERSION_MARKER[0] and not depth and data[start : start + 4] == VERSION_MARKER:
                position += 3
                continue
            if descriptor in _INVALID:
                raise InvalidIon(f"byte {start}: {descriptor:02X} does not begin an Ion value here")
            length, position = read_var_uint(data, position, end)
        after = position + length
        if after > end:
            raise InvalidIon(f"byte {start}: a value of {length} bytes in a space of {end - position}")
        kind = descriptor >> 4
        if kind == _STRING:
            try:
                data[position:after].decode()
            except UnicodeDecodeError as error:
                raise InvalidIon(f"byte {position + error.start}: text that is not UTF-8") from None
        elif kind == _TIMESTAMP:
            if length > _TO_THE_SECOND_BYTES or (
                length == _TO_THE_SECOND_BYTES and data[position + 1] & 0x80
            ):
                _check_fraction(data, position, after)
        elif kind == _ANNOTATED:
            has_long_exponents |= _check_annotated(data, position, after, depth)
        elif kind >= _LIST:
            has_long_exponents |= _check_values(data, position, after, depth + 1, in_struct=kind == _STRUCT)
        elif kind == _DECIMAL:
            if length and not data[position] & 0x80:
                has_long_exponents = True
                _, position = read_var_uint(data, position, after)
            else:
                position += 1
            if after - position >= _NUMBER_SIZE_BYTES:
                sign_bit = 1 << 8 * (after - position) - 1
                _check_number(int.from_bytes(data[position:after], "big") & ~sign_bit, start)
        elif length >= _NUMBER_SIZE_BYTES and kind in (_INT, _NEGATIVE_INT):
            _check_number(int.from_bytes(data[position:after], "big"), start)
        position = after
    return has_long_exponents


def _check_number(magnitude: int, start: int) -> None:
    if magnitude >= _TOO_LONG_FROM:
        raise InvalidIon(f"byte {start}: {TOO_LONG}")


def _check_fraction(data: bytes, position: int, end: int) -> None:
    start = position
    # The offset and six parts, from the year to the second.
    for _ in range(7):
        if position < end:
            _, position = read_var_uint(data, position, end)
    if position == end:
        return
    exponent, after = read_var_uint(data, position, end)
    sign = 0x40 << 7 * (after - position - 1)
    if exponent > sign + FRACTION_DIGITS_MAX:
        raise InvalidIon(f"byte {start}: {TOO_PRECISE}")


def _check_annotated(data: bytes, position: int, end: int, depth: int) -> bool:
    """Validate an annotation wrapper: the annotations' length, the annotations, and exactly one value.

    Returns whether the value contains a decimal whose exponent takes more than a byte.
    """
    length, position = read_var_uint(data, position, end)
    value = position + length
    if not length or value >= end:
        raise InvalidIon(f"byte {position}: annotations of {length} bytes in a space of {end - position}")
    for _ in range(ANNOTATIONS_MAX):
        _, position = read_var_uint(data, position, value)
        if position == value:
            break
    else:
        raise InvalidIon(f"byte {position}: {TOO_MANY_ANNOTATIONS}")
    descriptor = data[value]
    if descriptor >> 4 == _ANNOTATED or descriptor < _PLAIN_NULL:
        raise InvalidIon(f"byte {value}: {descriptor:02X} does not begin a value that can be annotated")
    length, position = descriptor & 15, value + 1
    if descriptor in _NO_CONTENT:
        length = 0
    elif length == _LENGTH_FOLLOWS or descriptor == _SORTED_STRUCT:
        length, position = read_var_uint(data, position, end)
    if position + length != end:
        raise InvalidIon(f"byte {value}: annotations must be followed by one value")
    return _check_values(data, value, end, depth + 1, in_struct=False)


def read_var_uint(data: bytes, position: int, end: int) -> tuple[int, int]:
    """Decode the unsigned number at `position`, seven bits per byte.

    Returns it and its end.
    """
    value = 0
    for at in range(position, min(end, position + VAR_UINT_SIZE_BYTES_MAX)):
        byte = data[at]
        if byte & 0x80:
            return value << 7 | byte & 0x7F, at + 1
        value = value << 7 | byte
    raise InvalidIon(f"byte {position}: a number that does not end")
