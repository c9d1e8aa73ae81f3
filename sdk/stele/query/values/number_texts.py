"""Find values that sort in a plausible but wrong order: numbers that are stored as texts, and mixed types."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from stele.query.values.decimals import decimal_in, is_numeric
from stele.query.values.model import Value, shown
from stele.query.values.order import ABSENT, ARRAY, BAG, BOOLEAN, NUMBER, OBJECT, SCALARS, TEXT, sort_key
from stele.query.values.wrong_types import WrongValue, way_out

_Key = tuple[Any, ...]

_KINDS = {
    BOOLEAN: "a boolean",
    NUMBER: "a number",
    TEXT: "a text",
    ARRAY: "an array",
    OBJECT: "an object",
    BAG: "a bag",
}
DIGITS_AS_ZEROS = str.maketrans("123456789", "0" * 9)

ANY_SHAPE = "*"


def is_number_text(value: Value) -> bool:
    return type(value) is str and is_numeric(value) is not None


def number_shape(text: str) -> str:
    """Mask the digits of a numeric string. Strings of one shape, except ANY_SHAPE, sort as their numbers."""
    shape = text.translate(DIGITS_AS_ZEROS)
    return ANY_SHAPE if shape.lstrip("+").strip("0.") else shape


def check_pair(left: str, right: str) -> None:
    """Raise WrongValue if two numeric strings sort differently as numbers, like "9" and "10"."""
    first = decimal_in(left)
    second = None if first is None else decimal_in(right)
    if first is None or second is None or (first < second, first > second) == (left < right, left > right):
        return
    raise WrongValue(
        f"{shown(left)} and {shown(right)} are texts, whose characters are in another order than their "
        "numbers: write CAST(… AS DECIMAL) for the order of numbers, or CAST(… AS STRING) for that of "
        "characters",
        sort_key(left),
    )


def check_kinds(keys: Iterable[_Key]) -> None:
    """Raise WrongValue if the sort keys are of values that have no common order."""
    by_kind = {each[0]: each for each in keys if each[0] != ABSENT}
    if len(by_kind) > 1:
        other, own = min(by_kind), by_kind[max(by_kind)]
        value = shown(own[1]) if own[0] in SCALARS else "a value"
        raise WrongValue(
            f"{value} is {_KINDS[own[0]]}, which has no order with {_KINDS[other]}. {way_out(own[1])}", own
        )


def check_sorted_texts(keys: Iterable[_Key]) -> None:
    """Raise WrongValue if the numeric strings among sorted keys are not in the order of their numbers."""
    before = None
    for each in keys:
        if each[0] == TEXT and is_numeric(each[1]):
            if before is not None and before != each[1]:
                check_pair(before, each[1])
            before = each[1]


def check_extreme(found: Value, values: Sequence[Value], *, is_greatest: bool) -> None:
    """Raise WrongValue if `found` is a numeric string, and another of the values is beyond its number."""
    if is_number_text(found):
        for each in _numeric_extreme(values, is_greatest=is_greatest):
            if decimal_in(each) != decimal_in(found):
                check_pair(found, each)


def one_of_each_type(values: Sequence[Value]) -> list[Value]:
    """A value of each type among `values`; none if they have only one type."""
    return [*{type(each): each for each in values}.values()] if len({*map(type, values)}) > 1 else []


def witnesses_of_order(values: Sequence[Value], *, is_greatest: bool) -> list[Value]:
    """Reduce `values` to the few that the checks of MIN or MAX need."""
    texts = _numeric_extreme(values, is_greatest=is_greatest) if str in map(type, values) else []
    return [*one_of_each_type(values), *texts]


def _numeric_extreme(values: Sequence[Value], *, is_greatest: bool) -> list[str]:
    """The string with the smallest or greatest number; none without numeric strings."""
    numbers = [
        (number, each) for each in values if type(each) is str and (number := decimal_in(each)) is not None
    ]
    return [(max if is_greatest else min)(numbers)[1]] if numbers else []
