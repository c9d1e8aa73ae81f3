"""Read and write binary Ion in Python, exactly.

amazon.ion's C code is much faster, but changes or refuses decimals with many digits or a large exponent, and
does not write timestamps whose year is 0 or 10000 in UTC. `stele.qldb.ion` uses this module for these.

https://amazon-ion.github.io/ion-docs/docs/binary.html has the format.
"""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Callable, Iterator
from datetime import timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final, cast

from amazon.ion.core import IonType, Timestamp, TimestampPrecision
from amazon.ion.simple_types import (
    IonPyBool,
    IonPyBytes,
    IonPyDecimal,
    IonPyDict,
    IonPyFloat,
    IonPyInt,
    IonPyList,
    IonPyNull,
    IonPyStdDict,
    IonPySymbol,
    IonPyText,
    IonPyTimestamp,
)
from amazon.ion.symbols import SymbolToken

from stele.qldb.errors import InvalidIon
from stele.qldb.ion_guard import TOO_LONG, VERSION_MARKER, read_var_uint
from stele.qldb.limits import EXPONENT_MAX, NUMBER_DIGITS_MAX

IonValue = Any
"""A value of the types that `stele.qldb.ion` names."""

TYPE_CODES: Final = {
    IonType.NULL: 0x00,
    IonType.BOOL: 0x10,
    IonType.INT: 0x20,
    IonType.FLOAT: 0x40,
    IonType.DECIMAL: 0x50,
    IonType.TIMESTAMP: 0x60,
    IonType.SYMBOL: 0x70,
    IonType.STRING: 0x80,
    IonType.CLOB: 0x90,
    IonType.BLOB: 0xA0,
    IonType.LIST: 0xB0,
    IonType.SEXP: 0xC0,
    IonType.STRUCT: 0xD0,
}
"""The upper half of a value's first byte."""

SYMBOL_TABLE: Final = "$ion_symbol_table"
"""The annotation that makes a top-level struct a symbol table. A nested struct remains ordinary data."""

_NEGATIVE_INT, _ANNOTATED = 0x30, 0xE0
_TYPES = {code: ion_type for ion_type, code in TYPE_CODES.items()} | {_NEGATIVE_INT: IonType.INT}
_LENGTH_FOLLOWS, _NULL, _SORTED_STRUCT = 14, 15, 0xD1

_SYSTEM_SYMBOLS = (
    None,
    "$ion",
    "$ion_1_0",
    SYMBOL_TABLE,
    "name",
    "version",
    "imports",
    "symbols",
    "max_id",
    "$ion_shared_symbol_table",
)

_CLASSES: dict[IonType, Any] = {
    IonType.BOOL: IonPyBool,
    IonType.INT: IonPyInt,
    IonType.FLOAT: IonPyFloat,
    IonType.DECIMAL: IonPyDecimal,
    IonType.TIMESTAMP: IonPyTimestamp,
    IonType.SYMBOL: IonPySymbol,
    IonType.STRING: IonPyText,
    IonType.CLOB: IonPyBytes,
    IonType.BLOB: IonPyBytes,
    IonType.LIST: IonPyList,
    IonType.SEXP: IonPyList,
}

_BARE_TYPES = {
    type(None): IonType.NULL,
    bool: IonType.BOOL,
    int: IonType.INT,
    float: IonType.FLOAT,
    Decimal: IonType.DECIMAL,
    Timestamp: IonType.TIMESTAMP,
    SymbolToken: IonType.SYMBOL,
    str: IonType.STRING,
    bytes: IonType.BLOB,
    list: IonType.LIST,
    dict: IonType.STRUCT,
}

_find_version = re.compile(r"\$ion_[0-9]+_[0-9]+").fullmatch
_PADDING = object()
"""Sentinel that the reader returns for Ion's NOP padding, which is not a value."""

_NAN = b"\x7f\xf8" + bytes(6)
_UNKNOWN_OFFSET = b"\xc0"
_MINUTE = timedelta(minutes=1)
_CALENDAR_CYCLE_YEARS = 400
_PARTS = {
    TimestampPrecision.YEAR: 0,
    TimestampPrecision.MONTH: 1,
    TimestampPrecision.DAY: 2,
    TimestampPrecision.MINUTE: 4,
    TimestampPrecision.SECOND: 5,
}
"""The number of components after the year in a timestamp of each precision."""


def type_of(value: IonValue) -> IonType:
    """The Ion type of a value. Raises InvalidIon if `value` is not Ion."""
    found: IonType | None = getattr(value, "ion_type", _BARE_TYPES.get(type(value)))
    if found is None:
        raise InvalidIon(f"{type(value).__name__} is not an Ion value")
    return found


# Contents of scalars.


@lru_cache(maxsize=256)
def var_uint(value: int) -> bytes:
    """Encode an unsigned number, seven bits per byte."""
    written = [value & 0x7F | 0x80]
    while value := value >> 7:
        written.append(value & 0x7F)
    return bytes(reversed(written))


@lru_cache(maxsize=256)
def var_int(value: int) -> bytes:
    """Encode a signed number, seven bits per byte. The highest of them in the first byte is the sign."""
    magnitude = abs(value)
    written = []
    while magnitude > 0x3F:
        written.append(magnitude & 0x7F)
        magnitude >>= 7
    written.append(magnitude | (0x40 if value < 0 else 0))
    written[0] |= 0x80
    return bytes(reversed(written))


def check_decimal(value: Decimal) -> None:
    """Raises InvalidIon if `value` is infinite, has too many digits or too large an exponent."""
    _, digits, exponent = value.as_tuple()
    if not isinstance(exponent, int):
        raise InvalidIon(f"{value} is not an Ion decimal")
    if len(digits) > NUMBER_DIGITS_MAX:
        raise InvalidIon(TOO_LONG)
    if abs(exponent) > EXPONENT_MAX:
        raise InvalidIon(f"a decimal's exponent can be up to {EXPONENT_MAX}, not {exponent}")


def decimal_content(value: Decimal) -> bytes:
    """Encode a decimal's exponent and coefficient. Raises InvalidIon as `check_decimal`."""
    check_decimal(value)
    sign, digits, exponent = value.as_tuple()
    return scaled_content(sign, int("".join(map(str, digits))), cast("int", exponent))


def scaled_content(sign: int, coefficient: int, exponent: int) -> bytes:
    """Encode a decimal: the exponent, and the coefficient unless that is a positive zero."""
    if not coefficient and not sign:
        return var_int(exponent) if exponent else b""
    # One more bit than the magnitude needs: the highest bit is the sign.
    size = coefficient.bit_length() // 8 + 1
    content = bytearray(coefficient.to_bytes(size, "big"))
    if sign:
        content[0] |= 0x80
    return var_int(exponent) + bytes(content)


def timestamp_content(value: IonValue) -> bytes:
    """Encode a timestamp: its offset, and its components in UTC."""
    offset, precision = value.utcoffset(), value.precision
    moment, year = value, value.year
    if offset is None or precision < TimestampPrecision.MINUTE:
        content = _UNKNOWN_OFFSET
    else:
        content = var_int(offset // _MINUTE)
        if offset:
            # Python has only the years 1 to 9999. The first and the last day may be in another one in UTC.
            cycle = _CALENDAR_CYCLE_YEARS if year == 1 else -_CALENDAR_CYCLE_YEARS if year == 9999 else 0
            moment = value.replace(tzinfo=None, year=year + cycle) - offset
            year = moment.year - cycle
    parts = moment.month, moment.day, moment.hour, moment.minute, moment.second
    # Each of these is one byte.
    content += var_uint(year) + bytes([part | 0x80 for part in parts[: _PARTS[precision]]])
    if precision >= TimestampPrecision.SECOND:
        _, fraction, exponent = value.fractional_seconds.as_tuple()
        if exponent < 0:
            content += scaled_content(0, int("".join(map(str, fraction))), exponent)
    return content


def _int_content(value: int) -> bytes:
    return value.to_bytes((value.bit_length() + 7) // 8, "big")


def float_content(value: float) -> bytes:
    if math.isnan(value):
        return _NAN
    return b"" if value == 0 and math.copysign(1, value) > 0 else struct.pack(">d", value)


# Writing.


def write(value: IonValue) -> bytes:
    """Encode a value as a stream. Raises InvalidIon."""
    symbols = _Symbols()
    written = _written(value, symbols)
    if symbols.added:
        names = b"".join(_framed(0x80, each.encode()) for each in symbols.added)
        table = _framed(0xD0, var_uint(symbols.ids["symbols"]) + _framed(0xB0, names))
        written = _annotated([symbols.ids[SYMBOL_TABLE]], table) + written
    return VERSION_MARKER + written


class _Symbols:
    """Assigns symbol ids while a stream is written. `added` lists the non-system symbols."""

    def __init__(self) -> None:
        self.ids = {text: place for place, text in enumerate(_SYSTEM_SYMBOLS)}
        self.added: list[str] = []

    def id(self, symbol: SymbolToken | str | None) -> int:
        text = symbol.text if isinstance(symbol, SymbolToken) else symbol
        found = self.ids.setdefault(text, len(self.ids))
        if text is not None and found == len(_SYSTEM_SYMBOLS) + len(self.added):
            self.added.append(text)
        return found


def _framed(code: int, content: bytes) -> bytes:
    size = len(content)
    if size < _LENGTH_FOLLOWS:
        return bytes((code | size,)) + content
    return bytes((code | _LENGTH_FOLLOWS,)) + var_uint(size) + content


def _annotated(ids: list[int], written: bytes) -> bytes:
    annotations = b"".join(map(var_uint, ids))
    return _framed(_ANNOTATED, var_uint(len(annotations)) + annotations + written)


def _written(value: IonValue, symbols: _Symbols) -> bytes:
    ion_type = type_of(value)
    code = TYPE_CODES[ion_type]
    annotations = [symbols.id(each) for each in getattr(value, "ion_annotations", ())]
    if value is None or isinstance(value, IonPyNull):
        written = bytes((code | _NULL,))
    elif ion_type is IonType.BOOL:
        written = bytes((code | bool(value),))
    elif ion_type is IonType.INT:
        written = _framed(_NEGATIVE_INT if value < 0 else code, _int_content(abs(value)))
    elif ion_type is IonType.SYMBOL:
        written = _framed(code, _int_content(symbols.id(value)))
    elif ion_type is IonType.STRUCT:
        members = [var_uint(symbols.id(name)) + _written(each, symbols) for name, each in value.items()]
        written = _framed(code, b"".join(members))
    elif ion_type in (IonType.LIST, IonType.SEXP):
        written = _framed(code, b"".join([_written(each, symbols) for each in value]))
    else:
        written = _framed(code, _CONTENTS[ion_type](value))
    return _annotated(annotations, written) if annotations else written


_CONTENTS: dict[IonType, Callable[[IonValue], bytes]] = {
    IonType.FLOAT: float_content,
    IonType.DECIMAL: decimal_content,
    IonType.TIMESTAMP: timestamp_content,
    IonType.STRING: str.encode,
    IonType.CLOB: bytes,
    IonType.BLOB: bytes,
}


# Reading.


def read(
    data: bytes, read_timestamp: Callable[[bytes], IonValue], *, structs_are_dicts: bool
) -> list[IonValue]:
    """All values of a stream that `check_binary` has accepted.

    `read_timestamp` decodes a stream with only a timestamp. Raises InvalidIon.
    """
    return _Reader(data, read_timestamp, structs_are_dicts).stream()


class _Reader:
    def __init__(self, data: bytes, read_timestamp: Callable[[bytes], IonValue], is_plain: bool) -> None:
        self._data = data
        self._read_timestamp = read_timestamp
        self._is_plain = is_plain
        self._symbols: list[str | None] = []

    def stream(self) -> list[IonValue]:
        found: list[IonValue] = []
        position, end = 0, len(self._data)
        while position < end:
            if self._data[position] == VERSION_MARKER[0]:
                self._symbols = [*_SYSTEM_SYMBOLS]
                position += len(VERSION_MARKER)
                continue
            value, position = self._value(position)
            if is_symbol_table(value):
                self._define(value)
            elif value is not _PADDING and not is_version_marker(value):
                found.append(value)
        return found

    def _define(self, table: IonValue) -> None:
        """Apply an Ion local symbol table, which replaces or extends the reader's current symbols."""
        imports = table.get("imports")
        if isinstance(imports, list) and imports:
            raise InvalidIon("symbols of a shared table, which is not part of the data")
        is_extended = isinstance(imports, SymbolToken) and imports.text == SYMBOL_TABLE
        added = table.get("symbols")
        self._symbols = [
            *(self._symbols if is_extended else _SYSTEM_SYMBOLS),
            *(each if isinstance(each, str) else None for each in (added if type(added) is list else ())),
        ]

    def _symbol(self, number: int) -> SymbolToken:
        if number >= len(self._symbols):
            raise InvalidIon(f"symbol {number} is not defined")
        text = self._symbols[number]
        return SymbolToken(text, 0 if text is None else None)

    def _value(self, position: int, annotations: tuple[SymbolToken, ...] = ()) -> tuple[IonValue, int]:
        """Decode the value at `position`. Returns it and its end."""
        data, start = self._data, position
        descriptor = data[start]
        code, length = descriptor & 0xF0, descriptor & 0x0F
        position += 1
        ion_type = _TYPES.get(code)
        if length == _NULL:
            is_bare = ion_type is IonType.NULL and not annotations
            return None if is_bare else IonPyNull.from_value(ion_type, None, annotations), position
        if ion_type is IonType.BOOL:
            return self._typed(ion_type, bool(length), annotations), position
        if length == _LENGTH_FOLLOWS or descriptor == _SORTED_STRUCT:
            length, position = read_var_uint(data, position, len(data))
        end = position + length
        if ion_type is None:
            size, position = read_var_uint(data, position, end)
            numbers = self._numbers(position, position + size)
            return self._value(position + size, tuple(map(self._symbol, numbers)))
        if ion_type is IonType.NULL:
            return _PADDING, end
        if ion_type is IonType.STRUCT:
            return self._struct(position, end, annotations), end
        if ion_type is IonType.TIMESTAMP:
            value = self._read_timestamp(VERSION_MARKER + data[start:end])
        elif ion_type in (IonType.LIST, IonType.SEXP):
            value = []
            while position < end:
                member, position = self._value(position)
                if member is not _PADDING:
                    value.append(member)
        elif ion_type is IonType.SYMBOL:
            value = self._symbol(int.from_bytes(data[position:end], "big"))
        else:
            value = _DECODERS[ion_type](data[position:end])
            if code == _NEGATIVE_INT:
                value = -value
        return self._typed(ion_type, value, annotations), end

    def _numbers(self, position: int, end: int) -> Iterator[int]:
        while position < end:
            number, position = read_var_uint(self._data, position, end)
            yield number

    def _typed(self, ion_type: IonType, value: IonValue, annotations: tuple[SymbolToken, ...]) -> IonValue:
        """The value with its type and annotations, unless Python's own type suffices."""
        if not annotations and ion_type not in (IonType.CLOB, IonType.SEXP):
            return value
        return _CLASSES[ion_type].from_value(ion_type, value, annotations)

    def _struct(self, position: int, end: int, annotations: tuple[SymbolToken, ...]) -> IonValue:
        struct: Any = IonPyDict()
        if self._is_plain:
            struct = IonPyStdDict() if annotations else {}
        if annotations:
            struct.ion_annotations = annotations
        while position < end:
            number, position = read_var_uint(self._data, position, end)
            member, position = self._value(position)
            if member is _PADDING:
                continue
            name = self._symbol(number).text
            if self._is_plain:
                struct[name] = member
            else:
                struct.add_item(name, member)
        return struct


def is_symbol_table(value: IonValue) -> bool:
    """Whether `value` would be read as a symbol table at the top level of an Ion stream."""
    annotations = getattr(value, "ion_annotations", ())
    if not annotations or not isinstance(value, dict | IonPyDict):
        return False
    first = annotations[0]
    return bool((first.text if isinstance(first, SymbolToken) else first) == SYMBOL_TABLE)


def is_version_marker(value: IonValue) -> bool:
    """Whether `value` marks the start of a stream when it is at the top level."""
    return (
        isinstance(value, SymbolToken)
        and not getattr(value, "ion_annotations", ())
        and _find_version(value.text or "") is not None
    )


def _decimal(content: bytes) -> Decimal:
    if not content:
        return Decimal(0)
    position = next(place for place, byte in enumerate(content, 1) if byte & 0x80)
    exponent = content[0] & 0x3F
    for byte in content[1:position]:
        exponent = exponent << 7 | byte & 0x7F
    if content[0] & 0x40:
        exponent = -exponent
    coefficient = int.from_bytes(content[position:], "big")
    sign_bit = 1 << 8 * (len(content) - position) >> 1
    digits = Decimal(coefficient & ~sign_bit).as_tuple().digits
    value = Decimal((int(bool(coefficient & sign_bit)), digits, exponent))
    check_decimal(value)
    return value


def _float(content: bytes) -> float:
    found: float = struct.unpack(">f" if len(content) == 4 else ">d", content)[0] if content else 0.0
    return found


_DECODERS: dict[IonType, Callable[[bytes], IonValue]] = {
    IonType.INT: lambda content: int.from_bytes(content, "big"),
    IonType.FLOAT: _float,
    IonType.DECIMAL: _decimal,
    IonType.STRING: bytes.decode,
    IonType.CLOB: bytes,
    IonType.BLOB: bytes,
}
