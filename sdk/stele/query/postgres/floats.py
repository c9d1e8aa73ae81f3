"""PostgreSQL's real and double precision, without NaN and infinity.

A real is held as the float with its exact value. Documents hold whole floats as integers, so any argument may
be an int.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Sequence
from decimal import ROUND_DOWN, ROUND_HALF_EVEN, ROUND_UP, Context, Decimal
from functools import partial, reduce
from typing import TypeVar

from stele.query.postgres.numeric import EXACT, NOT_FINITE, SPACES, nonzero
from stele.query.postgres.sqlstates import OUT_OF_RANGE, Failed, invalid_text, unsupported_value
from stele.query.postgres.types import Type
from stele.query.values.decimals import DIGITS_MAX, is_numeric

DIGITS = {"float4": 6, "float8": 15}
"""The significant digits that each float type keeps in a cast to numeric.

A float with more integer digits than this is printed with an exponent.
"""

UNDEFINED_POWER = "the power of zero or of a negative number is undefined here"

_Number = TypeVar("_Number", float, Decimal)
_SINGLE = struct.Struct("f")
_BITS = {"float4": 24, "float8": 53}
_EXPONENT_MIN = {"float4": -149, "float8": -1074}
_FIXED_EXPONENT_MIN = -4
_SHORTEST_DIGITS_MAX = 17


def checked(value: float, may_be_zero: bool = True) -> float:
    if math.isinf(value) or not (value or may_be_zero):
        raise Failed(OUT_OF_RANGE, f"value out of range: {'overflow' if value else 'underflow'}")
    return value


def _single(value: float) -> float:
    try:
        return float(_SINGLE.unpack(_SINGLE.pack(value))[0])
    except OverflowError:
        return math.inf


def real(value: float) -> float:
    """Round to single precision. Raises Failed on overflow or underflow."""
    return checked(_single(value), not value)


def _shortest(name: str, value: float) -> Decimal:
    """The shortest decimal strictly nearer to `value` than to adjacent floats. `repr` also allows ties."""
    if not value or (name == "float8" and abs(value) < 1 << _BITS[name]):
        return Decimal(repr(value))
    fraction, exponent = math.frexp(abs(value))
    step = max(exponent - _BITS[name], _EXPONENT_MIN[name])
    exact, above = Decimal(abs(value)), EXACT.divide(Decimal(math.ldexp(1, step)), 2)
    below = EXACT.divide(above, 2) if fraction == 0.5 and step > _EXPONENT_MIN[name] else above
    low, high = EXACT.subtract(exact, below), EXACT.add(exact, above)
    candidates = (
        Context(prec=digits, rounding=rounding).plus(exact)
        for digits in range(1, _SHORTEST_DIGITS_MAX + 1)
        for rounding in (ROUND_HALF_EVEN, ROUND_UP, ROUND_DOWN)
    )
    return next(each for each in candidates if low < each < high).copy_sign(Decimal(value))


def write(name: str, value: float) -> str:
    digits = _shortest(name, float(value)).normalize(EXACT)
    if _FIXED_EXPONENT_MIN <= digits.adjusted() < DIGITS[name]:
        return f"{digits:f}"
    return f"{digits.scaleb(-digits.adjusted(), EXACT):f}e{digits.adjusted():+03}"


def read(name: str, text: str) -> float:
    digits = text.strip(SPACES)
    if NOT_FINITE(digits) or len(digits) > DIGITS_MAX:
        raise unsupported_value("NaN, infinity or a number of this length")
    if not is_numeric(digits):
        raise invalid_text(str(Type(name)), text)
    found = checked(float(digits), not digits.lower().partition("e")[0].strip("+-0."))
    return found if name == "float8" else nearest_real(digits, found)


def nearest_real(exact: str | int, near: float) -> float:
    """Round `exact`, whose nearest double is `near`, to single precision without double rounding."""
    up, down = math.nextafter(near, math.inf), math.nextafter(near, -math.inf)
    if near and _single(up) != _single(down) and Decimal(exact) != Decimal(near):
        near = up if Decimal(exact) > Decimal(near) else down
    return real(near)


ARITHMETIC: dict[str, Callable[[float, float], float]] = {
    "+": lambda left, right: checked(float(left) + right),
    "-": lambda left, right: checked(float(left) - right),
    "*": lambda left, right: checked(float(left) * right, not left or not right),
    "/": lambda left, right: checked(float(left) / nonzero(right), not left),
}


def power(base: float, exponent: float) -> float:
    try:
        return checked(math.pow(base, exponent), not base)
    except OverflowError:
        return checked(math.inf)
    except ValueError:
        raise Failed("2201F", UNDEFINED_POWER) from None


def exponential(value: float) -> float:
    try:
        return checked(math.exp(value), may_be_zero=False)
    except OverflowError:
        return checked(math.inf)


def logarithm(compute: Callable[[_Number], _Number], value: _Number) -> _Number:
    if value <= 0:
        raise Failed("2201E", f"cannot take logarithm of {'a negative number' if value else 'zero'}")
    return compute(value)


def _arc(compute: Callable[[float], float], value: float) -> float:
    if abs(value) > 1:
        raise Failed(OUT_OF_RANGE, "input is out of range")
    return compute(value)


def _cotangent(value: float) -> float:
    if not value or math.isinf(found := 1 / math.tan(value)):
        raise unsupported_value("NaN or infinity")
    return found


TRIGONOMETRY: dict[str, Callable[[float], float]] = {
    "sin": math.sin,
    "cos": math.cos,
    "tan": math.tan,
    "cot": _cotangent,
    "asin": partial(_arc, math.asin),
    "acos": partial(_arc, math.acos),
    "atan": math.atan,
    "degrees": lambda value: ARITHMETIC["/"](value, math.pi / 180),
    "radians": lambda value: ARITHMETIC["*"](value, math.pi / 180),
}


def whole(rounding: Callable[[float], int], value: float) -> float:
    return math.copysign(rounding(value), value)


def mean(values: Sequence[float]) -> float:
    variance(values, is_sample=False, is_root=False)  # PostgreSQL computes it too, and fails if it overflows.
    return reduce(ARITHMETIC["+"], values, 0.0) / len(values)


def variance(values: Sequence[float], *, is_sample: bool, is_root: bool) -> float | None:
    """The variance or its root, by the algorithm of Youngs and Cramer, as in PostgreSQL."""
    if len(values) <= is_sample:
        return None
    total = squares = 0.0
    for count, value in enumerate(values, 1):
        total = checked(total + value)
        if count > 1:
            distance = float(value) * count - total
            squares = checked(squares + distance * distance / (count * (count - 1)))
    found = squares / (len(values) - is_sample)
    return math.sqrt(found) if is_root else found
