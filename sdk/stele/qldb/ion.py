"""Read and write Ion values.

Values have the types of `amazon.ion`: None, bool, int, float, Decimal, Timestamp, str, bytes, list and
SymbolToken where these suffice, and an IonPy class for values with annotations or types that Python lacks. A
struct is an IonPyDict, which preserves repeated fields.
"""

from __future__ import annotations

import io
import math
import re
from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal, InvalidOperation
from itertools import accumulate
from typing import Any, cast

from amazon.ion import simpleion
from amazon.ion.core import IonType
from amazon.ion.exceptions import IonException
from amazon.ion.simple_types import IonPyDecimal, IonPyDict, IonPyFloat, IonPyList
from amazon.ion.simpleion import IonPyValueModel

from stele.qldb import ion_binary
from stele.qldb.errors import InvalidIon
from stele.qldb.ion_binary import check_decimal, is_symbol_table, is_version_marker
from stele.qldb.ion_guard import TOO_LONG, TOO_MANY_ANNOTATIONS, TOO_PRECISE, VERSION_MARKER, check_binary
from stele.qldb.limits import (
    ANNOTATIONS_MAX,
    EXPONENT_MAX,
    FRACTION_DIGITS_MAX,
    ION_DEPTH_MAX,
    NUMBER_DIGITS_MAX,
)

IonValue = ion_binary.IonValue
"""An Ion value as `amazon.ion` represents it, such as an int, Decimal or IonPyDict."""

# The C reader refuses text with more than ten annotations on a value; the Python reader has no limit.
_TOO_MANY_ANNOTATIONS = "IERR_TOO_MANY_ANNOTATIONS"
_has_too_many_annotations = re.compile(rb"(?:a\s*+::\s*+){%d}" % (ANNOTATIONS_MAX + 1)).search

# The C reader's error for a value that Python does not accept, such as an integer with too many digits.
_REFUSED_BY_PYTHON = "IERR_INTERNAL_ERROR"
_has_long_integer = re.compile(rb"0[xX][0-9a-fA-F_]{3500}|0[bB][01_]{14000}|[0-9_]{4301}").search

# The C reader takes quadratic time for an integer, so one that is too long in every base does not reach it.
_HUGE_INTEGER = re.compile(rb"(?<![\w.])(?:0[xX][0-9a-fA-F_]{20000}|(?:0[bB])?[0-9_]{20000})")

# The C reader of text, and the C writers, remove zeros at the end of decimals with more digits than this, and
# change decimals whose exponent is outside -6176 to 6111.
_DECIMAL_DIGITS_MAX = 34
_EXPONENT_MAX = 999
_PLACEHOLDER_EXPONENT = -6000
_RARE_SHAPES = b"0" * (_DECIMAL_DIGITS_MAX + 1), b"d0000", b"d-0000"
"""Byte patterns that reveal decimals which amazon.ion's C code might alter.

Search for them in Ion text that was translated with `_SHAPES`.
"""
_SHAPES = bytes(
    ord("0" if each in b"0123456789_." else "d" if each in b"dD" else "-" if each in b"+-" else "x")
    for each in range(256)
)

_TOO_LONG_FROM = 10**NUMBER_DIGITS_MAX
_TOO_LONG_BITS = _TOO_LONG_FROM.bit_length()

_find_long_fraction = re.compile(rb":[0-9]{2}\.[0-9]{%d}" % (FRACTION_DIGITS_MAX + 1)).search

_TOKEN = re.compile(
    rb"""
    "(?:[^"\\]++|\\.)*+"
    |'''(?:[^'\\]++|\\.|'(?!''))*+'''
    |'(?:[^'\\]++|\\.)*+'
    |/\*.*?\*/|//[^\r\n]*+
    |\{\{[^}"']*+\}\}
    |[A-Za-z_$][A-Za-z0-9_$]*+
    |(?P<number>[0-9][^\s{}\[\](),"'/]*+)
    """,
    re.VERBOSE | re.DOTALL,
)
"""Ion text's tokens in which digits can occur. Only those outside strings, names and comments are numbers."""

_decimal_parts = re.compile(
    rb"(?P<whole>0|[1-9][0-9]*+(?:_[0-9]+)*+)(?:(?P<point>\.)(?P<fraction>[0-9]+(?:_[0-9]+)*+)?)?(?P<exponent>[dD][+-]?[0-9]+)?"
).fullmatch

# The Python writer escapes characters beyond U+FFFF, and the C reader refuses some of these escapes.
_ESCAPE = re.compile(rb"\\(?:U(?P<long>[0-9a-f]{8})|.)", re.DOTALL)

# For `nan`, the C reader of text returns other bits than Ion's own, and clients hash these bits.
_has_nan = re.compile(rb"nan(?<!\wnan)(?!\w)").search

_SYSTEM_VALUE = "a struct annotated with $ion_symbol_table, or the symbol $ion_1_0,"

# The C reader buffers the longest token completely, and needs some extra bytes.
_TOKEN_MARGIN_BYTES = 64


def read_binary(data: bytes) -> IonValue:
    """The one value in a binary Ion stream. Raises InvalidIon."""
    return _only(read_binary_stream(data))


def read_binary_stream(data: bytes) -> list[IonValue]:
    """All values in a binary Ion stream. Raises InvalidIon."""
    return _load_binary(data)


def read_text(text: str) -> IonValue:
    """The one value in Ion text. Raises InvalidIon."""
    return _only(read_text_stream(text))


def read_text_stream(text: str) -> list[IonValue]:
    """All values in Ion text. Raises InvalidIon."""
    data = text.encode()
    if _HUGE_INTEGER.search(data) and any(_HUGE_INTEGER.match(each[0]) for each in _TOKEN.finditer(data)):
        raise InvalidIon(TOO_LONG)
    values = _load_text(data)
    return [_mapped(each, _with_own_nan) for each in values] if _has_nan(data) else values


def checked_depth(text: str, levels_around: int = 0) -> str:
    """Return Ion text that is not nested more deeply than binary Ion may be. Raises InvalidIon."""
    if levels_around + sum(map(text.count, "{[(")) > ION_DEPTH_MAX:
        brackets = re.findall(rb"[][{}()]", _TOKEN.sub(b"", text.encode()))
        steps = (1 if each in b"{[(" else -1 for each in brackets)
        if max(accumulate(steps, initial=levels_around)) > ION_DEPTH_MAX:
            raise InvalidIon(f"more than {ION_DEPTH_MAX} values inside each other")
    return text


def read_plain_stream(data: bytes) -> list[IonValue]:
    """Decode all values of a stream, binary or text, fast.

    Structs are dicts without repeated fields. Use it only for data that is verified afterwards, for example
    by its hash. Raises InvalidIon.
    """
    model = IonPyValueModel.MAY_BE_BARE | IonPyValueModel.STRUCT_AS_STD_DICT
    if not data.startswith(VERSION_MARKER):
        return _load_text(data, model)
    return _load_binary(data, model)


def write_binary(value: IonValue) -> bytes:
    """Encode a value as a binary Ion stream. Raises InvalidIon."""
    return _dump(value, is_binary=True)


def write_text(value: IonValue) -> str:
    """Encode a value as Ion text, without a version marker. Raises InvalidIon."""
    return _dump(value, is_binary=False).decode()


def _only(values: list[IonValue]) -> IonValue:
    if len(values) != 1:
        raise InvalidIon(f"expected one Ion value, not {len(values)}")
    return values[0]


def _with_own_nan(value: IonValue) -> IonValue:
    """Replace any NaN by the standard `math.nan`, keeping its Ion annotations."""
    if not isinstance(value, float) or not math.isnan(value):
        return value
    if type(value) is float:
        return math.nan
    return IonPyFloat.from_value(IonType.FLOAT, math.nan, cast(Any, value).ion_annotations)


class _RareDecimals:
    """Protects the decimals that amazon.ion's C text parser would corrupt.

    They are replaced by placeholders before parsing, and restored afterwards.
    """

    def __init__(self) -> None:
        self._found: list[Decimal] = []

    def replace(self, token: re.Match[bytes]) -> bytes:
        """Replace a decimal that the C reader mishandles with a placeholder token. Raises InvalidIon."""
        parts = _decimal_parts(token[0]) if token["number"] else None
        if parts is None or not (parts["point"] or parts["exponent"]):
            return token[0]
        try:
            value = Decimal(token[0].decode().lower().replace("d", "e"))
        except InvalidOperation:
            shown = token[0][-40:].decode()
            raise InvalidIon(f"{shown}: a decimal's exponent can be up to {EXPONENT_MAX}") from None
        if not _is_rare_decimal(value):
            return token[0]
        self._found.append(value)
        return b"%dd%d" % (len(self._found), _PLACEHOLDER_EXPONENT)

    def restore(self, value: IonValue) -> IonValue:
        """Return the original decimal if `value` is a placeholder made by `replace`; else `value`."""
        if not isinstance(value, Decimal):
            return value
        sign, digits, exponent = value.as_tuple()
        if exponent != _PLACEHOLDER_EXPONENT:
            return value
        found = self._found[int("".join(map(str, digits))) - 1]
        if sign:
            found = found.copy_negate()
        if type(value) is Decimal:
            return found
        return IonPyDecimal.from_value(IonType.DECIMAL, found, cast(Any, value).ion_annotations)


def _mapped(value: IonValue, change: Callable[[IonValue], IonValue]) -> IonValue:
    """Apply `change` to a scalar, or to all scalars in a container."""
    if isinstance(value, list):
        value[:] = [_mapped(each, change) for each in value]
    elif isinstance(value, IonPyDict):
        for name in value:
            members = value.get_all_values(name)
            members[:] = [_mapped(each, change) for each in members]
    elif isinstance(value, dict):
        for name, member in value.items():
            value[name] = _mapped(member, change)
    else:
        return change(value)
    return value


def _load_text(data: bytes, model: IonPyValueModel = IonPyValueModel.MAY_BE_BARE) -> list[IonValue]:
    if _find_long_fraction(data) is not None:
        _check_fractions(data)
    shapes = data.translate(_SHAPES)
    if any(each in shapes for each in _RARE_SHAPES):
        decimals = _RareDecimals()
        replaced = _TOKEN.sub(decimals.replace, data)
        if replaced != data:
            return [_mapped(each, decimals.restore) for each in _load(replaced, model)]
    return _load(data, model)


def _load_binary(data: bytes, model: IonPyValueModel = IonPyValueModel.MAY_BE_BARE) -> list[IonValue]:
    if not check_binary(data):
        return _load(data, model)
    structs_are_dicts = bool(model & IonPyValueModel.STRUCT_AS_STD_DICT)
    return ion_binary.read(data, lambda each: _load(each)[0], structs_are_dicts=structs_are_dicts)


def _check_fractions(text: bytes) -> None:
    for token in _TOKEN.finditer(text):
        if token["number"] and _find_long_fraction(token[0]) is not None:
            raise InvalidIon(f"{token[0][:40].decode(errors='replace')}: {TOO_PRECISE}")


def _load(data: bytes, model: IonPyValueModel = IonPyValueModel.MAY_BE_BARE) -> list[IonValue]:
    try:
        try:
            values = simpleion.loads(
                data,
                single_value=False,
                text_buffer_size_limit=len(data) + _TOKEN_MARGIN_BYTES,
                value_model=model,
            )
        except IonException as error:
            if _TOO_MANY_ANNOTATIONS not in str(error):
                raise
            return _load_slowly(data, model)
    except (IonException, ValueError, OverflowError, TypeError) as error:
        if _REFUSED_BY_PYTHON in str(error) and _has_long_integer(data):
            raise InvalidIon(TOO_LONG) from error
        raise InvalidIon(f"not Ion: {error}") from error
    return cast("list[IonValue]", values)


def _load_slowly(text: bytes, model: IonPyValueModel) -> list[IonValue]:
    """Parse Ion text with the Python reader, returning the same classes as the C reader would."""
    # One letter for each token, so that strings and comments do not count.
    if _has_too_many_annotations(_TOKEN.sub(lambda token: b"" if token[0][:1] == b"/" else b"a", text)):
        raise InvalidIon(TOO_MANY_ANNOTATIONS)
    # The Python reader decodes characters beyond ASCII byte by byte, unless they are escaped.
    escaped = text.decode().encode("ascii", "backslashreplace")
    values = cast("list[IonValue]", simpleion.load_python(io.BytesIO(escaped), single_value=False))
    return _load(b"".join(map(ion_binary.write, values)), model)


def _dump(value: IonValue, *, is_binary: bool) -> bytes:
    if is_symbol_table(value) or is_version_marker(value):
        raise InvalidIon(f"{_SYSTEM_VALUE} is a value only inside another one: select that one")
    try:
        if _is_rare(value):
            if is_binary:
                return ion_binary.write(value)
            file = io.BytesIO()
            simpleion.dump_python(_with_ion_structs(value), file, binary=False, omit_version_marker=True)
            return _ESCAPE.sub(_unescaped, file.getvalue())
        written = simpleion.dumps(value, binary=is_binary, omit_version_marker=True)
    except (IonException, ValueError, OverflowError, TypeError) as error:
        raise InvalidIon(f"this value cannot be converted to Ion: {error}") from error
    return written if isinstance(written, bytes) else written.encode()


def _with_ion_structs(value: IonValue) -> IonValue:
    """Copy an Ion value recursively, converting each struct to an IonPyDict.

    amazon.ion's pure Python writer cannot write the annotated structs that `read_plain_stream` returns.
    """
    if isinstance(value, dict | IonPyDict):
        struct = IonPyDict()
        struct.ion_annotations = getattr(value, "ion_annotations", ())
        for name, member in value.items():
            struct.add_item(name, _with_ion_structs(member))
        return struct
    if not isinstance(value, list):
        return value
    items = [_with_ion_structs(each) for each in value]
    if type(value) is list:
        return items
    sequence: Any = value  # A list lacks what Ion adds.
    return IonPyList.from_value(sequence.ion_type, items, sequence.ion_annotations)


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return chr(int(escape["long"], 16)).encode() if escape["long"] else escape[0]


def _is_rare(value: IonValue) -> bool:
    """Whether amazon.ion's C extension would corrupt or reject the value when serializing it.

    Raises InvalidIon for numbers that are too long.
    """
    kind = type(value)
    if kind is str or value is None:
        return False
    if isinstance(value, dict | IonPyDict):
        return any(_is_rare(member) for _, member in value.items())
    if isinstance(value, list | tuple):
        return any(map(_is_rare, value))
    if isinstance(value, Decimal):
        return _is_rare_decimal(value)
    if isinstance(value, datetime):
        # Its year may be 0 or 10000 in UTC.
        return value.year in (1, 9999) and value.tzinfo not in (None, UTC)
    if isinstance(value, int) and value.bit_length() >= _TOO_LONG_BITS and abs(value) >= _TOO_LONG_FROM:
        raise InvalidIon(TOO_LONG)
    return False


def _is_rare_decimal(value: Decimal) -> bool:
    _, digits, exponent = value.as_tuple()
    if len(digits) <= _DECIMAL_DIGITS_MAX and type(exponent) is int and abs(exponent) <= _EXPONENT_MAX:
        return False
    check_decimal(value)
    return True
