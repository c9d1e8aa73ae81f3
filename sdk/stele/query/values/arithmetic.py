"""Arithmetic on JSON and Amazon Ion numbers: operators, sums, averages and rounding.

Division, ROUND and operations on Ion floats round their own results. Other operators are exact. For an
expression over JSON numbers, `nearest` rounds only the final result.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Sequence
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_UP, Context, Decimal, Inexact, InvalidOperation, Rounded
from functools import reduce
from operator import add, mul, sub, truediv
from typing import Any, cast

from stele.format.limits import INTEGER_MAX
from stele.query.errors import EvaluationFailed
from stele.query.values.decimals import (
    DECIMAL_TYPES,
    NUMBER_TYPES,
    Approximate,
    DeclaredDecimal,
    Double,
    IonDecimal,
    Wide,
    as_number,
    digits_of,
    float_of,
    is_bounded,
    is_numeric,
    is_rounded,
    narrowed,
)
from stele.query.values.decimals import DIGITS_MAX as DIGITS_MAX
from stele.query.values.model import MISSING, Binary, Value, as_time, as_whole, is_number, plain, unknown
from stele.query.values.static_types import Type
from stele.query.values.timestamps import Timestamp

_WHOLE_MAX = 10**DIGITS_MAX
_TOO_LONG = f"a number would have more than {DIGITS_MAX} digits"

EXACT = Context(prec=DIGITS_MAX, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[InvalidOperation, Rounded])
"""For arithmetic with decimals. It fails where it would have to round."""

QUOTIENT_DIGITS = 38
"""Digits to which an infinite quotient of decimals is rounded, unless the dividend has more."""

_DIGITS = Context(prec=100, Emin=MIN_EMIN, Emax=MAX_EMAX)
_ROUNDING = Context(prec=EXACT.prec, Emin=EXACT.Emin, Emax=EXACT.Emax)

_OF_JSON = frozenset((int, float, Approximate, Wide))
_OF_AMOUNTS = frozenset(((DeclaredDecimal,) * 2, (DeclaredDecimal, int), (int, DeclaredDecimal)))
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


def whole(value: Any, rounding: Callable[[Any], int] = int) -> int:
    """Convert a number to an integer. Raises EvaluationFailed if that has too many digits."""
    if isinstance(value, Decimal) and value.adjusted() >= DIGITS_MAX:
        raise EvaluationFailed(_TOO_LONG)
    return rounding(digits_of(value))


def _result_type(types: Collection[type]) -> type[Decimal]:
    """The result type of arithmetic on operands of `types`, which are not all int."""
    for each in DECIMAL_TYPES:
        if each in types:
            return each
    return Wide


def as_type(kind: type, value: Decimal) -> Value:
    """Convert an exact result to `kind`. Raises EvaluationFailed if it has too many digits."""
    if kind is Wide:
        return narrowed(value)
    if kind in (DeclaredDecimal, IonDecimal) and not is_bounded(value):
        raise EvaluationFailed(_TOO_LONG)
    return kind(value)


def _of_json_numbers(exact: Decimal, operands: Sequence[Any], *, is_product: bool = False) -> Value:
    """Choose the type for the `exact` result of arithmetic on JSON numbers.

    The result is a float if that loses no digit. The operands must not all be int.
    """
    found = float_of(exact)
    if found is not None:
        return found
    if not is_product and not any(map(is_rounded, operands)):
        return narrowed(exact)
    number(float(exact))
    return Approximate(exact)


def nearest(type_: Type, value: Value) -> Value:
    """Round an expression's final result to a float, if the result is approximate.

    `type_` is the inferred type of the expression. Only results from JSON numbers alone are rounded.
    """
    kind = type(value)
    if kind is Approximate:
        return narrowed(value) if type_.is_cast else float(value)
    if not type_.is_approximate or type_.is_cast:
        return value
    is_long = kind is Wide or (kind is int and type_.kind == "FLOAT" and abs(value) > INTEGER_MAX)
    return number(float(Decimal(value))) if is_long else value


def _arithmetic(
    of_integers: Binary,
    of_floats: Binary,
    exactly: Callable[[Any, Any], Decimal],
    *,
    of_json: Binary | None = None,
    divides: bool = False,
) -> Binary:
    """Build a binary operator that dispatches on the numeric types of its operands.

    `of_floats` handles Ion floats, and `exactly` decimals. `of_json` handles JSON numbers, which otherwise
    count as decimals.
    """

    def compute(left: Value, right: Value) -> Value:
        types = type(left), type(right)
        is_amount = types in _OF_AMOUNTS
        if not is_amount and not NUMBER_TYPES.issuperset(types):
            if DeclaredDecimal in types and is_number(as_number(left)) and is_number(as_number(right)):
                return compute(as_number(left), as_number(right))
            known = [each for each in (left, right) if each is not None and each is not MISSING]
            return MISSING if any(not is_number(each) for each in known) else unknown(left, right)
        if divides and right == 0:
            raise EvaluationFailed(_BY_ZERO)
        try:
            if is_amount:
                return as_type(DeclaredDecimal, exactly(left, right))
            if types == (int, int):
                return number(of_integers(left, right))
            kind = Wide if _OF_JSON.issuperset(types) else _result_type(types)
            if kind is Double:
                return Double.of(number(of_floats(float(left), float(right))))
            if of_json is not None and kind is Wide:
                return of_json(left, right)
            exact = exactly(digits_of(left), digits_of(right))
            return exact if kind is Wide else as_type(kind, exact)
        except Rounded as error:
            raise EvaluationFailed(_TOO_LONG) from error
        except (OverflowError, ArithmeticError) as error:
            raise EvaluationFailed("a number is too large") from error

    return compute


def _divide(left: int, right: int) -> int:
    """Divide integers, truncating toward zero as in SQL."""
    quotient = abs(left) // abs(right)
    return quotient if (left < 0) == (right < 0) else -quotient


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


def _of_json(of_integers: Binary, exactly: Callable[[Any, Any], Decimal], *, divides: bool = False) -> Binary:
    """Build an operator that treats floats as decimals, so that 19.99 * 100 is 1999."""
    is_product = of_integers is mul

    def of_json(left: Value, right: Value) -> Value:
        exact = exactly(digits_of(left), digits_of(right))
        return _of_json_numbers(exact, (left, right), is_product=is_product)

    return _arithmetic(of_integers, of_integers, exactly, of_json=of_json, divides=divides)


def _with_dates(operator: str, compute: Binary) -> Binary:
    """Extend `+` or `-` to dates: `date ± days` and `date - date`.

    A date may be a string. A resulting date is a string too, unless it comes from a declared field. Raises
    EvaluationFailed for times other than dates.
    """

    def computed(left: Value, right: Value) -> Value:
        found = compute(left, right)
        if found is not MISSING or not {type(left), type(right)} & {str, Timestamp}:
            return found
        sides = [as_whole(as_time(each)) for each in (left, right)]
        sides = [each.as_date or each if type(each) is Timestamp else each for each in sides]
        if operator == "+" and type(sides[1]) is Timestamp:
            sides.reverse()
        moment, other = sides
        if other is None or moment is None:
            return None if Timestamp in (type(moment), type(other)) else MISSING
        if type(moment) is not Timestamp or type(other) not in (int, Timestamp):
            return MISSING
        if type(other) is int and moment.precision == "day":
            try:
                later = moment.plus("day", other if operator == "+" else -other)
            except (ValueError, OverflowError) as error:
                raise EvaluationFailed(f"a date is out of range: {error}") from error
            return later if later.is_declared else later.in_json
        if type(other) is Timestamp and operator == "-" and moment.precision == other.precision == "day":
            return other.until(moment, "day")
        raise EvaluationFailed(
            f"{operator} takes dates and whole numbers of days, as in CURRENT_DATE - 30: write {operator} "
            "INTERVAL '30 days' for another time or unit, and DATE_DIFF(day, start, due) for the days "
            "between two times"
        )

    return computed


def _divide_fields(left: int, right: int) -> float:
    """Divide JSON integers without truncating, because a stored 5 may have been 5.0."""
    return left // right if left % right == 0 else left / right


def _nearest_quotient(left: Value, right: Value) -> Value:
    return number(float(_DIGITS.divide(digits_of(left), digits_of(right))))


ION_ARITHMETIC = {
    "+": _arithmetic(add, add, EXACT.add),
    "-": _arithmetic(sub, sub, EXACT.subtract),
    "*": _arithmetic(mul, mul, EXACT.multiply),
    "/": _arithmetic(_divide, truediv, divide_decimals, divides=True),
    "%": _arithmetic(remainder, remainder, EXACT.remainder, divides=True),
}
SIGNS = {"+": _of_json(add, EXACT.add), "-": _of_json(sub, EXACT.subtract)}
"""`+` and `-` for numbers only. Both dialects compute unary `-x` as `0 - x`."""

JSON_ARITHMETIC = {
    **{operator: _with_dates(operator, compute) for operator, compute in SIGNS.items()},
    "*": _of_json(mul, EXACT.multiply),
    "/": _arithmetic(_divide_fields, truediv, divide_decimals, of_json=_nearest_quotient, divides=True),
    "%": _of_json(remainder, EXACT.remainder, divides=True),
}


def rounded(value: Any, places: int = 0) -> Value:
    """Round half away from zero, as in SQL. A declared decimal is padded to `places`."""
    exact, is_declared = Decimal(digits_of(value)), type(value) is DeclaredDecimal
    if places > 0 and -cast("int", exact.as_tuple().exponent) <= places and not is_declared:
        return value
    try:
        found = exact.quantize(Decimal((0, (1,), -places)), ROUND_HALF_UP, _ROUNDING)
    except (InvalidOperation, OverflowError):
        raise EvaluationFailed(f"ROUND: {value} has too many digits") from None
    return number(whole(found)) if places <= 0 and not is_declared else as_type(type(value), found)


def to_whole(value: Any, rounding: Callable[[Any], int]) -> Value:
    """Compute CEIL or FLOOR. A declared decimal keeps its type."""
    found = number(whole(value, rounding))
    return DeclaredDecimal(found) if type(value) is DeclaredDecimal else found


def sum_of(values: Sequence[Any]) -> Value:
    types = set(map(type, values))
    if not NUMBER_TYPES.issuperset(types):
        values = [*map(plain, values)]
        types = set(map(type, values))
        if not NUMBER_TYPES.issuperset(types):
            return MISSING
    if types <= {int}:
        return number(sum(values))
    kind = _result_type(types)
    try:
        if kind is Double:
            return Double.of(number(math.fsum(values)))
        exact = reduce(EXACT.add, map(digits_of, values))
        return _of_json_numbers(exact, values) if kind in _OF_JSON else as_type(kind, exact)
    except Rounded as error:
        raise EvaluationFailed(_TOO_LONG) from error
    except ArithmeticError as error:
        raise EvaluationFailed("a sum is too large") from error


class RunningSum:
    """An incremental sum: `sum_of(terms())` equals `sum_of` of all values added."""

    __slots__ = ("_exact", "_floats", "_has_failed", "_is_rounded", "_types", "_wrong")

    def __init__(self) -> None:
        self._types: frozenset[type] = frozenset()
        self._exact: list[Any] = []
        self._floats: list[Any] = []
        """Partial sums in binary floating point, used if any value is a Double."""
        self._is_rounded = self._has_failed = False
        self._wrong: Sequence[Value] = ()
        """The first value that is not a number, and the first numeric string."""

    def add(self, values: Sequence[Any]) -> None:
        types = frozenset(map(type, values))
        if not NUMBER_TYPES.issuperset(types):
            wrong = [*self._wrong, *[each for each in values if not is_number(each)]]
            self._wrong = [wrong[0], *[each for each in wrong if type(each) is str and is_numeric(each)][:1]]
        if self._wrong:
            return
        self._types = self._types | types if types - self._types else self._types
        is_binary = _result_type(self._types) in (Double, Approximate, Wide)
        if is_binary and not self._is_rounded and not types <= {int}:
            self._is_rounded = any(map(is_rounded, values))
        self._exact += map(digits_of, values) if float in types else values
        self._floats += values if is_binary else ()
        if self._has_failed:
            return
        try:
            self._exact = [sum(self._exact) if self._types <= {int} else reduce(EXACT.add, self._exact)]
            self._floats = _binary_sum(self._floats) if is_binary else []
        except ArithmeticError:
            self._has_failed = True  # A later value may change the result type, so keep all further terms.

    def terms(self) -> list[Value]:
        if self._wrong or self._types <= {int}:
            return [*self._wrong] or self._exact
        kind = _result_type(self._types)
        if kind is Double:
            return [*map(Double, self._floats)]
        kind = Approximate if kind is Wide and self._is_rounded else kind
        return [kind(self._exact[0]), *self._exact[1:]]


def _binary_sum(values: list[Any]) -> list[float]:
    """Reduce `values` to a few floats with exactly the same sum. Raises OverflowError."""
    found = [math.fsum(values)]
    while found[-1]:
        if not math.isfinite(found[-1]):
            raise OverflowError
        found.append(math.fsum([*values, *[-each for each in found]]))
    return found


def average(values: Sequence[Any]) -> Value:
    total = sum_of(values)
    return MISSING if total is MISSING else mean(total, len(values))


def mean(total: Any, count: int) -> Value:
    return JSON_ARITHMETIC["/"](total, count)
