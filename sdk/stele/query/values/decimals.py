"""Numbers beyond int and float, and conversions that lose no digit.

A float means the decimal that `repr` prints. A `Decimal` is exact, and its subclass says where it came from,
which decides how it is returned and stored.
"""

from __future__ import annotations

import math
import re
from decimal import Decimal
from typing import Any

from stele.format.limits import INTEGER_MAX
from stele.query.errors import EvaluationFailed

DIGITS_MAX = 4000
"""Maximum digits of a number. Python refuses to format integers with more than 4,300."""

_FLOAT_DIGITS = 15
"""A decimal with at most this many digits survives a round trip through float."""

is_numeric = re.compile(r"[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?", re.ASCII).fullmatch
"""Whether a text is a number."""


class Wide(Decimal):
    """An exact result from JSON numbers that has more digits than a float holds."""

    __slots__ = ()


class Approximate(Decimal):
    """An intermediate result, rounded to a float at the end of its expression.

    It has more digits than a float holds. Multiplying by a non-integer can produce such a result, and so can
    arithmetic on a float that was already rounded.
    """

    __slots__ = ()


class DeclaredDecimal(Decimal):
    """The value of a field that is declared DECIMAL, or computed from one. In JSON it is a text."""

    __slots__ = ()


class IonNumber(Decimal):
    """A number with an Amazon Ion type, which a JSON document records in its metadata member `$ion`.

    `stored` is (JSON value, type annotation in `$ion`) as read from the document; None for a computed number.
    """

    stored: tuple[Any, str | None] | None = None


class IonDecimal(IonNumber):
    """An Amazon Ion decimal in a query over JSON documents, or a result computed from such a decimal."""


class Double(IonNumber):
    """A float of Ion. Arithmetic with it rounds, unless the other operand is a decimal."""

    @classmethod
    def of(cls, value: float) -> Double:
        return cls(repr(float(value)))


DECIMAL_TYPES = (DeclaredDecimal, IonDecimal, Decimal, Double, Approximate, Wide)
"""A result has the first of these types that an operand has."""

NUMBER_TYPES = frozenset((int, float, *DECIMAL_TYPES))


def digits_of(value: Any) -> Any:
    """Convert a float to the Decimal of its `repr`. Other numbers are unchanged."""
    return Decimal(repr(value)) if type(value) is float else value


def float_of(value: Decimal) -> float | None:
    """Convert a decimal to a float; None if that would lose digits."""
    text = str(value)
    found = float(text)
    if len(text) <= _FLOAT_DIGITS and "E" not in text:
        return found
    return found if Decimal(repr(found)) == value else None


def is_rounded(value: Any) -> bool:
    """Whether a number is Approximate, or a float with over 15 significant digits."""
    if type(value) is not float:
        return type(value) is Approximate
    text = repr(abs(value))
    return (
        len(text) > _FLOAT_DIGITS and len(text.partition("e")[0].replace(".", "").strip("0")) > _FLOAT_DIGITS
    )


def json_number(value: Decimal) -> int | float | None:
    """Convert a decimal to an int or float for a document; None if it does not fit."""
    found = float_of(value)
    if found is None or abs(found) > INTEGER_MAX:
        return None
    return int(found) if found.is_integer() else found


def narrowed(value: Decimal) -> int | float | Wide:
    """Convert a result to a float if that loses no digit, else to an int or Wide.

    Raises EvaluationFailed if it is out of range.
    """
    found = float_of(value)
    if found is not None:
        return found
    if math.isinf(float(value)) or not is_bounded(value):
        raise EvaluationFailed("a number is too large, or has too many decimals")
    whole, _, fraction = f"{value:f}".partition(".")
    fraction = fraction.rstrip("0")
    return Wide(f"{whole}.{fraction}") if fraction else int(whole)


def is_bounded(value: Decimal) -> bool:
    """Whether a number is short enough to be written without an exponent."""
    return -DIGITS_MAX < value.adjusted() < DIGITS_MAX


def decimal_in(text: str) -> Decimal | None:
    """Parse a decimal; None if the text is not a number or exceeds DIGITS_MAX."""
    if len(text) > DIGITS_MAX or not is_numeric(text):
        return None
    try:
        found = Decimal(text)
    except ArithmeticError:  # The exponent is beyond Python's.
        return None
    return found if is_bounded(found) else None


def as_number(value: Any) -> Any:
    """Convert a numeric string to a DeclaredDecimal. Other values are unchanged."""
    found = decimal_in(value) if type(value) is str else None
    return value if found is None else DeclaredDecimal(found)


def decimal_text(value: Decimal) -> str:
    """Format a decimal with its scale, without an exponent or a negative zero."""
    return f"{value if value else value.copy_abs():f}"
