"""The number that a cell of a sheet stands for, without the errors of binary arithmetic. Pure."""

from __future__ import annotations

from decimal import Decimal

DIGITS_SHOWN = 15
"""The precision of spreadsheets. Further digits of a formula's result are noise, as in 0.1 + 0.2."""

_ERROR_SHARE_MAX = 1e-12
"""The tolerated float error in a formula's result, relative to its largest input; enough for long sums."""

_DECIMALS = (2, 3, 4)
_ZEROS_MIN = 4
"""How many zeros must precede trailing digits for these to count as float error: 1.2500003 is 1.25."""

_REMAINDER_BITS_MAX = 40
"""The limit of significant bits up to which a tiny value counts as a rounding error.

Subtracting nearly equal floats leaves few significant bits. A truly small number has more.
"""


def is_computed(value: float) -> bool:
    """Whether a number has more digits than a spreadsheet lets its user enter."""
    return float(f"{value:.{DIGITS_SHOWN}g}") != value


def amount_near(value: float, largest: float) -> Decimal | None:
    """Remove the rounding error from a computed value: 1000.10 - 1000 gives 0.1.

    `largest` bounds the numbers that `value` was computed from, and so the tolerated error. Returns None if
    no number with at most four decimals is close enough.
    """
    for decimals in _DECIMALS:
        rounded = round(value, decimals)
        if abs(value - rounded) <= min(largest * _ERROR_SHARE_MAX, 10 ** -(decimals + _ZEROS_MIN)):
            is_small = not rounded and value.as_integer_ratio()[0].bit_length() > _REMAINDER_BITS_MAX
            return None if is_small else Decimal(f"{rounded:.{DIGITS_SHOWN}g}")
    return None
