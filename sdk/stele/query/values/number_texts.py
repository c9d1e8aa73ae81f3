"""Find numbers that are stored as text, where treating them as text gives a plausible but wrong answer.

The messages quote no value, so that each arises once in a statement.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any

from stele.query.values.decimals import NUMBER_TYPES, DeclaredDecimal, as_number, decimal_in, is_numeric
from stele.query.values.functions import EXTREMES
from stele.query.values.model import Value, as_time
from stele.query.values.timestamps import Timestamp

COMPARED = "a text of digits is compared with a number, and never matches it: write CAST(… AS DECIMAL)"
MISORDERED = (
    "these values are texts, whose characters are in another order than their numbers: write "
    "CAST(… AS DECIMAL) for the order of numbers, or CAST(… AS STRING) for that of characters"
)
UNFIT = (
    "a declared decimal or time is compared with a value of another type, and never matches it: write a "
    "number as 1234.50, and a time as 2026-03-29 or 2026-03-29T09:00:00Z"
)

_REFUSING_TEXTS = NUMBER_TYPES - {DeclaredDecimal}


def is_number_text(value: Value) -> bool:
    return type(value) is str and is_numeric(value) is not None


def are_mixed(left: Value, right: Value) -> bool:
    """Whether a numeric string is compared with a number that is not a declared decimal."""
    if type(left) in _REFUSING_TEXTS:
        return is_number_text(right)
    return type(right) in _REFUSING_TEXTS and is_number_text(left)


def is_unfit(left: Value, right: Value) -> bool:
    """Whether one operand is a declared decimal or time, and the other an inconvertible string or number."""
    for own, other in ((left, right), (right, left)):
        if type(own) is DeclaredDecimal:
            return type(as_number(other)) is str
        if type(own) is Timestamp and own.is_declared:
            return type(as_time(other)) is str or type(other) in NUMBER_TYPES
    return False


def are_misordered(left: str, right: str) -> bool:
    """Whether two numeric strings sort differently as numbers, like "9" and "10"."""
    first = decimal_in(left)
    second = None if first is None else decimal_in(right)
    if first is None or second is None:
        return False
    return (first < second, first > second) != (left < right, left > right)


def is_wrong_extreme(function: str, found: Value, values: Sequence[Value]) -> bool:
    """Whether numeric strings may have made `found` a misleading MIN or MAX.

    Either `found` is a number among numeric strings, or a string that is not the numeric extreme.
    """
    if type(found) in NUMBER_TYPES:
        return str in map(type, values) and any(map(is_number_text, values))
    own = decimal_in(found) if type(found) is str else None
    if own is None:
        return False
    return bool(EXTREMES[function](_as_number(each) for each in _numbers(values)) != own)


def witnesses_of_order(function: str, values: Sequence[Value]) -> list[Value]:
    """Reduce `values` to the few needed to warn that MIN or MAX compared numbers as text ("9" > "10").

    Keeps the numerically smallest or largest value, and one numeric string.
    """
    numbers = _numbers(values)
    extreme = [EXTREMES[function](numbers, key=_as_number)] if numbers else []
    return [*extreme, *islice(filter(is_number_text, values), 1)] if str in map(type, values) else extreme


def _numbers(values: Sequence[Value]) -> list[Value]:
    """The numbers and numeric strings among `values`."""
    return [
        each
        for each in values
        if type(each) in NUMBER_TYPES or (type(each) is str and decimal_in(each) is not None)
    ]


def _as_number(value: Value) -> Any:
    return decimal_in(value) if type(value) is str else value


def samples(elements: Sequence[Value]) -> list[Value]:
    """The first number and the first numeric string in `elements`, for `are_mixed`."""
    number = next((each for each in elements if type(each) in _REFUSING_TEXTS), None)
    return [each for each in (number, next(filter(is_number_text, elements), None)) if each is not None]
