"""Powers and logarithms of numeric values, rounded to the scales that PostgreSQL 15 chooses.

A result has about 16 significant digits, and at least the scale of its arguments.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import MAX_EMAX, MIN_EMIN, Context, Decimal

from stele.query.postgres.floats import UNDEFINED_POWER, logarithm
from stele.query.postgres.numeric import EXACT, nonzero, result_scale, rounded
from stele.query.postgres.sqlstates import Failed, unsupported_value

_WEIGHT_MAX = 1000
_GUARD_DIGITS = 20
_ESTIMATE = Context(prec=_GUARD_DIGITS, Emin=MIN_EMIN, Emax=MAX_EMAX)
_LN_10 = _ESTIMATE.ln(10)
_INT4_MAX = 2**31 - 1


def _computed(compute: Callable[[Context], Decimal], weight: int, scale: int) -> Decimal:
    """Compute and round a result of about 10^`weight`, with only the precision that it needs."""
    if weight > _WEIGHT_MAX:
        raise unsupported_value(f"a power of more than {_WEIGHT_MAX} digits")
    if weight + scale < -_GUARD_DIGITS:
        return rounded(Decimal(0), scale)
    context = Context(prec=max(weight + scale, 1) + _GUARD_DIGITS, Emin=MIN_EMIN, Emax=MAX_EMAX)
    return rounded(compute(context), scale)


def _weight_of_exp(exponent: Decimal) -> int:
    return int(_ESTIMATE.divide(exponent, _LN_10))


def _weight_of_ln(value: Decimal) -> int:
    """PostgreSQL's estimate of the decimal exponent of ln(value). Raises Failed unless value is positive."""
    estimate = logarithm(_ESTIMATE.ln, value)
    if Decimal("0.9") <= value <= Decimal("1.1"):
        return EXACT.subtract(value, 1).adjusted() if estimate else 0
    return max(estimate.adjusted(), 0)


def exp(value: Decimal) -> Decimal:
    weight = _weight_of_exp(value)
    return _computed(lambda context: context.exp(value), weight, result_scale(weight, value))


def ln(value: Decimal) -> Decimal:
    weight = _weight_of_ln(value)
    return _computed(lambda context: context.ln(value), weight, result_scale(weight, value))


def log(base: Decimal, value: Decimal) -> Decimal:
    weight = _weight_of_ln(value) - _weight_of_ln(base)
    return _computed(
        lambda context: context.divide(context.ln(value), nonzero(context.ln(base))),
        weight,
        result_scale(weight, base, value),
    )


def power(base: Decimal, exponent: Decimal) -> Decimal:
    is_whole = exponent == exponent.to_integral_value()
    if (base < 0 and not is_whole) or (not base and exponent < 0):
        raise Failed("2201F", UNDEFINED_POWER)
    has_fixed_scale = is_whole and -_INT4_MAX - 1 <= exponent <= _INT4_MAX
    if not base:
        return rounded(Decimal(not exponent), result_scale(0, base) if has_fixed_scale else result_scale(0))
    weight = _weight_of_exp(_ESTIMATE.multiply(_ESTIMATE.ln(base.copy_abs()), exponent))
    scale = result_scale(0, base) if has_fixed_scale else result_scale(weight, base, exponent)
    return _computed(lambda context: context.power(base, exponent), weight, scale)
