"""Types in `x IS INT` and `CAST(x AS INT)`.

JSON's integers are INT, other numbers DECIMAL and FLOAT.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from decimal import ROUND_HALF_UP, Context, Decimal
from math import trunc

from stele.query.errors import EvaluationFailed
from stele.query.values.arithmetic import as_type, number, whole
from stele.query.values.decimals import DIGITS_MAX, Double, digits_of, is_numeric
from stele.query.values.model import MISSING, Bag, Value, as_text, is_number
from stele.query.values.names import words
from stele.query.values.operators import text
from stele.query.values.timestamps import Timestamp

_WHOLE = words("SMALLINT INT2 INTEGER2 INT4 INTEGER4 INT INTEGER INT8 INTEGER8 BIGINT")
_DECIMAL = frozenset(("DECIMAL", "NUMERIC"))
_INEXACT = words("FLOAT REAL DOUBLE") | _DECIMAL
_TEXT = words("CHAR CHARACTER VARCHAR STRING TEXT SYMBOL")
_BOOLEAN = frozenset(("BOOL", "BOOLEAN"))
_OBJECT = frozenset(("STRUCT", "TUPLE"))
_ARRAY = frozenset(("LIST", "ARRAY"))
_BITS = {"SMALLINT": 16, "INT2": 16, "INTEGER2": 16, "INT4": 32, "INTEGER4": 32}
_UNBOUNDED_IN_ION = frozenset(("INT", "INTEGER"))

_ROUNDING = Context(prec=100, rounding=ROUND_HALF_UP)
"""The rounding context of CAST to DECIMAL. Its precision exceeds the 38 digits of most databases."""

_whole_number = re.compile(r"([+-]?)(?:0[xX]([0-9a-fA-F]+)|0[bB]([01]+)|([0-9]+))").fullmatch


def has_type(
    type_: str, arguments: tuple[int, ...], *, separates_numbers: bool = False
) -> Callable[[Value], bool]:
    """Return a function that tests `value IS type_(arguments)`, as in `IS DECIMAL(5, 2)`.

    With `separates_numbers`, numeric types follow Ion: for example, a decimal is not a FLOAT.
    """
    if type_ == "MISSING":
        return lambda value: value is MISSING
    if type_ in ("NULL", "UNKNOWN"):
        return lambda value: value is None or value is MISSING
    if type_ == "ANY":
        return lambda value: value is not MISSING
    if type_ in ("TRUE", "FALSE"):
        return lambda value: value is (type_ == "TRUE")
    if type_ in _WHOLE:
        if separates_numbers and type_ in _UNBOUNDED_IN_ION:
            return lambda value: type(value) is int
        bits = _BITS.get(type_, 64)
        return lambda value: type(value) is int and -(1 << bits - 1) <= value < 1 << bits - 1
    if type_ in _DECIMAL and arguments:
        return lambda value: is_number(value) and _digits(value) == (arguments[0], (*arguments, 0)[1])
    if type_ in ("CHAR", "CHARACTER", "VARCHAR") and arguments:
        return lambda value: type(value) is str and len(value) <= arguments[0]
    if type_ == "DATE":
        return lambda value: type(value) is Timestamp and value.is_date
    if type_ == "TIMESTAMP":
        return lambda value: type(value) is Timestamp and not value.is_date
    if type_ in _INEXACT and not separates_numbers:
        return lambda value: isinstance(value, float | Decimal)
    kinds: tuple[tuple[frozenset[str], type], ...] = (
        (_DECIMAL, Decimal),
        (_INEXACT, Double),
        (_TEXT, str),
        (_BOOLEAN, bool),
        (_OBJECT, dict),
        (_ARRAY, list),
        (frozenset(("BAG",)), Bag),
    )
    wanted = next((kind for names, kind in kinds if type_ in names), None)
    return lambda value: type(value) is wanted


def declared_kind(type_: str) -> str:
    """Map a CAST type to a declared type, such as BIGINT to INT; ANY if there is none."""
    kinds = (
        (_WHOLE, "INT"),
        (_DECIMAL, "DECIMAL"),
        (_INEXACT, "FLOAT"),
        (_TEXT, "STRING"),
        (_BOOLEAN, "BOOL"),
        (_OBJECT, "OBJECT"),
        (_ARRAY | {"BAG"}, "ARRAY"),
        (("DATE", "TIMESTAMP"), type_),
    )
    return next((kind for names, kind in kinds if type_ in names), "ANY")


def example(type_: str) -> Value:
    """A sample value of a JSON scalar type, such as 0 for INT; None for other types."""
    if type_ in _WHOLE or type_ in _INEXACT:
        return 0
    return "" if type_ in _TEXT else False if type_ in _BOOLEAN else None


def _digits(value: float) -> tuple[int, int]:
    """The total number of digits, and those after the point."""
    _, digits, exponent = Decimal(str(value)).as_tuple()
    scale = -int(exponent)
    return max(len(digits), scale), max(scale, 0)


def cast(
    type_: str,
    arguments: tuple[int, ...],
    read_decimal: Callable[[str], Value],
    *,
    separates_numbers: bool = False,
    formats: bool = True,
) -> Callable[[Value], Value]:
    """Build the function for `CAST(x AS type_)`. It returns MISSING if a value cannot be converted.

    `separates_numbers`: as in Ion, casts to integers truncate, and floats differ from decimals. `formats`:
    casts to text format numbers and times as query results show them. `read_decimal` parses a number, and
    raises ValueError if it is too long. Raises EvaluationFailed for a value out of range.
    """
    convert = _ion_converter(type_) if separates_numbers else None
    convert = convert or _converter(type_, arguments, read_decimal, formats=formats)

    def compute(value: Value) -> Value:
        return value if value is None or value is MISSING else convert(value)

    return compute


def _ion_converter(type_: str) -> Callable[[Value], Value] | None:
    """The Ion-specific function for a CAST to `type_`; None if the ordinary conversion applies."""
    if type_ in _WHOLE:
        bits = None if type_ in _UNBOUNDED_IN_ION else _BITS.get(type_, 64)
        return lambda value: _to_whole(value, type_, trunc, bits)
    if type_ in _INEXACT - _DECIMAL:
        return _to_double
    if type_ in _BOOLEAN:
        return lambda value: value.lower() == "true" if type(value) is str else _to_boolean(value)
    return None


def _to_double(value: Value) -> Value:
    found = _to_number(value, float)
    try:
        return found if found is MISSING else Double.of(number(float(found)))
    except OverflowError as error:
        raise EvaluationFailed("a number is too large") from error


def _to_float(value: Value) -> Value:
    found = _to_number(value, float)
    return number(float(found)) if isinstance(found, Decimal) else found


def _converter(
    type_: str, arguments: tuple[int, ...], read_decimal: Callable[[str], Value], *, formats: bool
) -> Callable[[Value], Value]:
    if type_ in _WHOLE:
        return lambda value: _to_whole(value, type_, round, _BITS.get(type_, 64))
    if type_ in _INEXACT:
        if type_ not in _DECIMAL:
            return _to_float
        if not arguments:
            return lambda value: _to_number(value, read_decimal)
        precision, places = (*arguments, 0)[:2]
        return lambda value: _rounded(_to_number(value, read_decimal), precision, places)
    if type_ in _TEXT:
        length = arguments[0] if arguments else None
        return lambda value: _to_text(as_text(value) if formats else value, length)
    if type_ in _BOOLEAN:
        return _to_boolean
    if type_ in ("DATE", "TIMESTAMP"):
        return lambda value: _to_time(value, is_date=type_ == "DATE")
    if type_ in _ARRAY:
        return lambda value: list(value) if isinstance(value, list) else MISSING
    if type_ == "BAG":
        return lambda value: Bag(value) if isinstance(value, list) else MISSING
    if type_ in _OBJECT:
        return lambda value: value if type(value) is dict else MISSING
    return lambda value: value if type_ == "ANY" else MISSING


def _to_whole(value: Value, type_: str, to_whole: Callable[[Value], int], bits: int | None) -> Value:
    if type(value) is str:
        found = _whole_number(value)
        if found is None:
            return MISSING
        sign, hexadecimal, binary, decimal = found.groups()
        if len(value) > (DIGITS_MAX if bits is None else 80):
            raise EvaluationFailed(f"{value[:40]}… is beyond {type_}")
        digits, base = (hexadecimal, 16) if hexadecimal else (binary, 2) if binary else (decimal, 10)
        value = int(digits, base) * (-1 if sign == "-" else 1)
    elif type(value) is not bool and not is_number(value):
        return MISSING
    made = whole(value, to_whole)
    if bits is not None and not -(1 << bits - 1) <= made < 1 << bits - 1:
        raise EvaluationFailed(f"{value} is beyond {type_}")
    return made


def _to_number(value: Value, read: Callable[[str], Value]) -> Value:
    if type(value) is str:
        if not is_numeric(value):
            return MISSING
        try:
            value = number(read(value))
        except ValueError as error:
            raise EvaluationFailed(str(error)) from None
    elif type(value) is bool:
        value = int(value)
    return value if is_number(value) else MISSING


def _rounded(value: Value, precision: int, places: int) -> Value:
    """Round to DECIMAL(precision, places). Raises EvaluationFailed on overflow."""
    if value is MISSING:
        return value
    try:
        found = Decimal(digits_of(value)).quantize(Decimal(1).scaleb(-places), context=_ROUNDING)
    except ArithmeticError as error:
        raise EvaluationFailed(f"a number has more than {_ROUNDING.prec} digits") from error
    if found.copy_abs() >= 10 ** (precision - places):
        raise EvaluationFailed(f"{value} is beyond DECIMAL({precision}, {places})")
    return as_type(type(value), found)


def _to_text(value: Value, length: int | None) -> Value:
    if type(value) is bool:
        value = "true" if value else "false"
    elif is_number(value) or type(value) is Timestamp:
        value = str(value)
    if type(value) is not str:
        return MISSING
    return text(value if length is None else value[:length])


def _to_boolean(value: Value) -> Value:
    if type(value) is str:
        return {"true": True, "false": False}.get(value.lower(), MISSING)
    return bool(value) if type(value) is bool or is_number(value) else MISSING


def _to_time(value: Value, *, is_date: bool) -> Value:
    if type(value) is str:
        try:
            value = Timestamp.parse(value)
        except ValueError:
            return MISSING
    if type(value) is not Timestamp:
        return MISSING
    if is_date:
        return Timestamp(value.year, value.month, value.day, precision="day", is_date=True)
    return value if not value.is_date else Timestamp(value.year, value.month, value.day)
