"""PostgreSQL's integers and numeric: ranges, rounding and the scales of results."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_UP, Context, Decimal
from functools import reduce
from typing import Any, cast

from stele.query.postgres.sqlstates import (
    DIVISION_BY_ZERO,
    OUT_OF_RANGE,
    Failed,
    invalid_text,
    unsupported_value,
)
from stele.query.postgres.types import Type
from stele.query.values.decimals import DIGITS_MAX, DeclaredDecimal, is_numeric

SPACES = " \t\n\r\v\f"
BITS = {"int2": 16, "int4": 32, "int8": 64}
NOT_FINITE = re.compile(r"[+-]?(?:nan|inf|infinity)", re.ASCII | re.IGNORECASE).fullmatch

EXACT = Context(prec=5 * DIGITS_MAX, Emin=MIN_EMIN, Emax=MAX_EMAX, rounding=ROUND_HALF_UP)
"""A decimal context with enough precision for arithmetic on two numbers within the DIGITS_MAX limit."""

_SIGNIFICANT_DIGITS = 16
"""The minimum number of significant digits in an inexact result."""

_SCALE_MAX = 1000
"""The maximum scale of an inexact result."""

_GROUP_DIGITS = 4
"""Decimal digits per base-10,000 digit of PostgreSQL's numeric. Its result scales depend on this base."""

_ROUNDING_PLACES_MAX = 2000
_TOO_LONG = f"a number with more than {DIGITS_MAX} digits before or after the point"
_is_integer = re.compile(r"([+-]?)0*([0-9]+)").fullmatch


def in_range(name: str) -> Callable[[int], int]:
    """Return a function that raises Failed for a value outside the integer type `name`."""
    bound = 1 << BITS[name] - 1

    def checked(value: int) -> int:
        if -bound <= value < bound:
            return value
        raise Failed(OUT_OF_RANGE, f"{Type(name)} out of range")

    return checked


def read_integer(name: str, text: str) -> int:
    found = _is_integer(text.strip(SPACES)) if len(text) <= DIGITS_MAX else None
    if found is None:
        raise invalid_text(str(Type(name)), text)
    return in_range(name)(int(found[1] + found[2]))


def nonzero(divisor: Any) -> Any:
    if not divisor:
        raise Failed(DIVISION_BY_ZERO, "division by zero")
    return divisor


def truncated_quotient(left: int, right: int) -> int:
    whole: int = abs(left) // abs(nonzero(right))
    return whole if (left < 0) == (right < 0) else -whole


def integer_remainder(left: int, right: int) -> int:
    return left - right * truncated_quotient(left, right)


def shifted(name: str, shift: Callable[[int, int], int], value: int, count: int) -> int:
    """Shift an integer of the type `name`. Bits that leave it are lost."""
    if not 0 <= count < BITS[name]:  # PostgreSQL's result depends on the processor.
        raise unsupported_value(f"shifting {Type(name)} by {count} bits")
    bound = 1 << BITS[name] - 1
    return (shift(value, count) + bound) % (2 * bound) - bound


def scale_of(value: Decimal) -> int:
    return max(0, -cast("int", value.as_tuple().exponent))


def numeric(value: Decimal | int) -> Decimal:
    """Make a range-checked numeric value, without negative zero. The exponent must not be positive."""
    made = DeclaredDecimal(value)
    if not -DIGITS_MAX < made.adjusted() < DIGITS_MAX:
        raise unsupported_value(_TOO_LONG)
    return made if made else DeclaredDecimal(made.copy_abs())


def product(left: Decimal, right: Decimal) -> Decimal:
    found = EXACT.multiply(left, right)
    if len(str(found)) > 2 * DIGITS_MAX:
        raise unsupported_value(_TOO_LONG)
    return numeric(found)


def read_numeric(text: str) -> Decimal:
    digits = text.strip(SPACES)
    if NOT_FINITE(digits):
        raise unsupported_value("NaN or infinity")
    if len(digits) > DIGITS_MAX:
        raise unsupported_value(_TOO_LONG)
    if not is_numeric(digits):
        raise invalid_text("numeric", text)
    if not (exponent := digits.lower().partition("e")[2]):
        return numeric(Decimal(digits))
    if abs(int(exponent)) > DIGITS_MAX:
        raise unsupported_value(_TOO_LONG)
    value = Decimal(digits)
    return numeric(value.quantize(Decimal((0, (1,), -scale_of(value))), context=EXACT))


def rounded(value: Decimal, places: int = 0, rounding: str = ROUND_HALF_UP) -> Decimal:
    if abs(places) > _ROUNDING_PLACES_MAX:
        raise unsupported_value(f"rounding to more than {_ROUNDING_PLACES_MAX} places")
    found = value.quantize(Decimal((0, (1,), -places)), rounding, EXACT)
    return numeric(found if places >= 0 else found.quantize(1, context=EXACT))


def fitted(precision: int, scale: int, value: Decimal) -> Decimal:
    """A value as numeric(precision, scale)."""
    found = rounded(value, scale)
    if found and found.adjusted() >= precision - scale:
        raise Failed(
            OUT_OF_RANGE,
            f"numeric field overflow: a field with precision {precision}, scale {scale} must round to an "
            f"absolute value less than 10^{precision - scale}",
        )
    return found


def _leading(value: Decimal) -> tuple[int, int]:
    """The (exponent, value) of a number's leading digit in base 10,000: 123456 gives (1, 12)."""
    weight = value.adjusted() // _GROUP_DIGITS if value else 0
    return weight, int(value.copy_abs().scaleb(-weight * _GROUP_DIGITS, EXACT))


def result_scale(weight: int, *arguments: Decimal) -> int:
    """The scale of an inexact result of about 10^`weight`."""
    return min(max(0, _SIGNIFICANT_DIGITS - weight, *map(scale_of, arguments)), _SCALE_MAX)


def quotient(left: Decimal, right: Decimal) -> Decimal:
    """Divide, and round to the scale that PostgreSQL's `select_div_scale` chooses."""
    (weight, first), (other_weight, other_first) = _leading(left), _leading(nonzero(right))
    weight -= other_weight + (first <= other_first)
    scale = result_scale(weight * _GROUP_DIGITS, left, right)
    longer = EXACT.divide_int(left.scaleb(scale + 1, EXACT), right)
    return rounded(longer.scaleb(-scale - 1, EXACT), scale)


def check_root(value: Decimal | float) -> None:
    if value < 0:
        raise Failed("2201F", "cannot take square root of a negative number")


def square_root(value: Decimal, scale: int | None = None) -> Decimal:
    check_root(value)
    if scale is None:
        digits = _leading(value)[0] * _GROUP_DIGITS // 2 + 1
        scale = result_scale(digits, value)
    longer = math.isqrt(int(value.scaleb(2 * scale + 2, EXACT)))
    return rounded(Decimal(longer).scaleb(-scale - 1, EXACT), scale)


def variance(values: Sequence[Any], *, is_sample: bool, is_root: bool) -> Decimal | None:
    """The variance, or with `is_root` the standard deviation."""
    count = len(values)
    if count <= is_sample:
        return None
    total = reduce(EXACT.add, values, Decimal(0))
    squares = reduce(EXACT.add, map(EXACT.multiply, values, values))
    spread = EXACT.subtract(EXACT.multiply(count, squares), EXACT.multiply(total, total))
    if spread <= 0:
        return numeric(0)
    found = quotient(numeric(spread), Decimal(count * (count - is_sample)))
    return square_root(found, scale_of(found)) if is_root else found
