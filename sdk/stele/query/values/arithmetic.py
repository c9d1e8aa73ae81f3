"""Arithmetic: operators, sums, averages and rounding, for numbers of JSON and of Ion."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_UP, Context, Decimal, Inexact, InvalidOperation, Rounded
from functools import reduce
from operator import add, mul, sub
from typing import Any, cast

from stele.query.errors import EvaluationFailed
from stele.query.values.model import (
    MISSING,
    Binary,
    Double,
    Value,
    as_time,
    as_whole,
    is_number,
    plain,
    unknown,
)
from stele.query.values.timestamps import Timestamp

DIGITS_MAX = 4000
"""Digits of a number. Python refuses to write integers with more than 4,300."""

_WHOLE_MAX = 10**DIGITS_MAX
_TOO_LONG = f"a number would have more than {DIGITS_MAX} digits"

EXACT = Context(prec=DIGITS_MAX, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[InvalidOperation, Rounded])
"""For arithmetic with decimals. It fails where it would have to round."""

QUOTIENT_DIGITS = 38
"""Digits to which an infinite quotient of decimals is rounded, unless the dividend has more."""

_DIGITS = Context(prec=100, Emin=MIN_EMIN, Emax=MAX_EMAX)
_ROUNDING = Context(prec=EXACT.prec, Emin=EXACT.Emin, Emax=EXACT.Emax)

_BY_ZERO = "division by zero; divide by NULLIF(…, 0) to get NULL instead"


def number(value: Any) -> Value:
    """Check a result. Raises EvaluationFailed if it is infinite or has too many digits."""
    if type(value) is int:
        if -_WHOLE_MAX < value < _WHOLE_MAX:
            return value
        raise EvaluationFailed(_TOO_LONG)
    if isinstance(value, Decimal) or math.isfinite(value):
        return value
    raise EvaluationFailed("a number is too large")


def whole(value: Any, to_whole: Callable[[Any], int] = int) -> int:
    """Convert a number to an integer. Raises EvaluationFailed if that has too many digits."""
    if isinstance(value, Decimal) and value.adjusted() >= DIGITS_MAX:
        raise EvaluationFailed(_TOO_LONG)
    return to_whole(value)


def _arithmetic(
    operate: Callable[[float, float], float], exactly: Callable[[Any, Any], Decimal], *, divides: bool = False
) -> Binary:
    """An operator. `exactly` computes it for decimals."""

    def compute(left: Value, right: Value) -> Value:
        if is_number(left) and is_number(right):
            if divides and right == 0:
                raise EvaluationFailed(_BY_ZERO)
            try:
                if isinstance(left, Decimal) or isinstance(right, Decimal):
                    return _with_decimals(operate, exactly, left, right)
                return number(operate(left, right))
            except Rounded as error:
                raise EvaluationFailed(_TOO_LONG) from error
            except (OverflowError, ArithmeticError) as error:
                raise EvaluationFailed("a number is too large") from error
        known = [each for each in (left, right) if each is not None and each is not MISSING]
        return MISSING if any(not is_number(each) for each in known) else unknown(left, right)

    return compute


def _with_decimals(
    operate: Callable[[float, float], float],
    exactly: Callable[[Any, Any], Decimal],
    left: Value,
    right: Value,
) -> Value:
    """The result is a float if one operand is, and the other one is no decimal."""
    if Decimal not in (type(left), type(right)):
        return Double.of(number(operate(float(left), float(right))))
    return exactly(*[Decimal(repr(each)) if type(each) is float else each for each in (left, right)])


def _divide(left: float, right: float) -> float:
    """Divide. Two integers give an integer, as in SQL."""
    if type(left) is int and type(right) is int:
        quotient = abs(left) // abs(right)
        return quotient if (left < 0) == (right < 0) else -quotient
    return left / right


def divide_decimals(left: Decimal | int, right: Decimal | int) -> Decimal:
    digits = len(Decimal(left).as_tuple().digits)
    context = Context(prec=digits + QUOTIENT_DIGITS, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[InvalidOperation])
    quotient = context.divide(left, right)
    if context.flags[Inexact]:
        context.prec = max(digits, QUOTIENT_DIGITS)
        quotient = context.divide(left, right)
    return quotient


def remainder(left: Any, right: Any) -> Any:
    """The remainder, with the sign of the dividend."""
    if type(left) is int and type(right) is int:
        rest = abs(left) % abs(right)
        return -rest if left < 0 else rest
    return math.fmod(left, right)


def _in_decimals(
    operate: Callable[[float, float], float], exactly: Callable[[Decimal, Decimal], Decimal]
) -> Callable[[Any, Any], Any]:
    """Compute with the digits of floats rather than their binary values, so that 19.99 * 100 is 1999."""

    def compute(left: float, right: float) -> float:
        if type(left) is int and type(right) is int:
            return operate(left, right)
        return float(exactly(Decimal(repr(left)), Decimal(repr(right))))

    return compute


def _with_dates(operator: str, compute: Binary) -> Binary:
    """`+` or `-`, also for dates and days: a date plus a whole number, or the days between two dates.

    Dates can be texts, and the result is one, as in documents. Raises EvaluationFailed for other times.
    """

    def computed(left: Value, right: Value) -> Value:
        found = compute(left, right)
        if found is not MISSING or not {type(left), type(right)} & {str, Timestamp}:
            return found
        sides = [as_whole(as_time(each)) for each in (left, right)]
        if operator == "+" and type(sides[1]) is Timestamp:
            sides.reverse()
        moment, other = sides
        if other is None or moment is None:
            return None if Timestamp in (type(moment), type(other)) else MISSING
        if type(moment) is not Timestamp or type(other) not in (int, Timestamp):
            return MISSING
        if type(other) is int and moment.precision == "day":
            try:
                return moment.plus("day", other if operator == "+" else -other).in_json
            except (ValueError, OverflowError) as error:
                raise EvaluationFailed(f"a date is out of range: {error}") from error
        if type(other) is Timestamp and operator == "-" and moment.precision == other.precision == "day":
            return other.until(moment, "day")
        raise EvaluationFailed(
            f"{operator} takes dates and whole numbers of days, as in CURRENT_DATE - 30: write {operator} "
            "INTERVAL '30 days' for another time or unit, and DATE_DIFF(day, start, due) for the days "
            "between two times"
        )

    return computed


def _divide_fields(left: float, right: float) -> float:
    """Divide numbers of documents, where 5 may be 5.0: decimals are not cut off."""
    if type(left) is int and type(right) is int:
        return _divide(left, right) if left % right == 0 else left / right
    return float(_DIGITS.divide(Decimal(repr(left)), Decimal(repr(right))))


ION_ARITHMETIC = {
    "+": _arithmetic(add, EXACT.add),
    "-": _arithmetic(sub, EXACT.subtract),
    "*": _arithmetic(mul, EXACT.multiply),
    "/": _arithmetic(_divide, divide_decimals, divides=True),
    "%": _arithmetic(remainder, EXACT.remainder, divides=True),
}
JSON_ARITHMETIC = {
    "+": _with_dates("+", _arithmetic(_in_decimals(add, _DIGITS.add), EXACT.add)),
    "-": _with_dates("-", _arithmetic(_in_decimals(sub, _DIGITS.subtract), EXACT.subtract)),
    "*": _arithmetic(_in_decimals(mul, _DIGITS.multiply), EXACT.multiply),
    "/": _arithmetic(_divide_fields, divide_decimals, divides=True),
    "%": _arithmetic(_in_decimals(remainder, _DIGITS.remainder), EXACT.remainder, divides=True),
}


def rounded(value: Any, places: int = 0) -> Value:
    """Round half away from zero, as in SQL."""
    exact = value if isinstance(value, Decimal) else Decimal(repr(value))
    if places > 0 and -cast("int", exact.as_tuple().exponent) <= places:
        return value
    try:
        found = exact.quantize(Decimal((0, (1,), -places)), ROUND_HALF_UP, _ROUNDING)
    except InvalidOperation:
        raise EvaluationFailed(f"ROUND: {value} has too many digits") from None
    return number(whole(found)) if places <= 0 else type(value)(found)


def sum_of(values: Sequence[Any]) -> Value:
    if not all(map(is_number, values)):
        values = [*map(plain, values)]
        if not all(map(is_number, values)):
            return MISSING
    types = set(map(type, values))
    if Decimal in types:
        return reduce(ION_ARITHMETIC["+"], values)
    if not types.isdisjoint((float, Double)):
        try:
            if Double in types:
                return Double.of(number(math.fsum(values)))
            # As decimals, so that 10.1 + 9.2 + 5 is 24.3.
            return number(float(reduce(_DIGITS.add, [Decimal(repr(each)) for each in values])))
        except OverflowError as error:
            raise EvaluationFailed("a sum is too large") from error
    return number(sum(values))


def average(values: Sequence[Any]) -> Value:
    total = sum_of(values)
    return MISSING if total is MISSING else mean(total, len(values))


def mean(total: Any, count: int) -> Value:
    if isinstance(total, Decimal):
        return ION_ARITHMETIC["/"](total, count)
    try:
        return total / count
    except OverflowError as error:
        raise EvaluationFailed("an average is too large") from error
