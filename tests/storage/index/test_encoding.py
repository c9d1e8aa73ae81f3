"""Index keys sort as ORDER BY sorts, and each comparison of a query is one range of them."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from stele.format.index_keys import KeyTooLarge, Range, between, encode, equal, present
from stele.format.limits import INTEGER_MAX
from stele.query.values.order import order_key

TEXTS = st.text(st.sampled_from("\x00\x01\x02aZ\u00ff\ud7ff\uffff\U0001f600"), max_size=3) | st.text(
    max_size=5
)
NUMBERS = (
    st.integers(-3, 3)
    | st.integers(-INTEGER_MAX, INTEGER_MAX)
    | st.floats(allow_nan=False, allow_infinity=False)
)
SCALARS = st.none() | st.booleans() | NUMBERS | TEXTS
VALUES = st.recursive(
    SCALARS, lambda each: st.lists(each, max_size=3) | st.dictionaries(TEXTS, each, max_size=3), max_leaves=5
)
PAIRS = st.tuples(VALUES, VALUES)


def is_in(found: Range, values: tuple[Any, ...]) -> bool:
    return found.low <= encode(values) and (not found.high or encode(values) < found.high)


@given(PAIRS, PAIRS)
@example((-0.0, None), (0, None))
@example(("a", 1), ("a\x00", 0))
@example(([1], 0), ([1, None], 0))
@example(({}, 0), ({"": None}, 0))
def test_keys_sort_as_the_values_do(one: tuple[Any, Any], other: tuple[Any, Any]) -> None:
    wanted = [order_key(each) for each in one], [order_key(each) for each in other]
    found = encode(one), encode(other)
    assert (found[0] < found[1], found[0] == found[1]) == (wanted[0] < wanted[1], wanted[0] == wanted[1])


@given(PAIRS, VALUES)
def test_equal_fields_are_one_range(pair: tuple[Any, Any], wanted: Any) -> None:
    assert is_in(equal([wanted]), pair) == (order_key(pair[0]) == order_key(wanted))
    assert is_in(equal([]), pair)


@given(VALUES, VALUES, SCALARS.filter(lambda value: value is not None), st.booleans())
def test_a_bound_keeps_to_its_type(first: Any, value: Any, bound: Any, included: bool) -> None:
    same_type = order_key(value)[0] == order_key(bound)[0]
    greater, less = order_key(value) > order_key(bound), order_key(value) < order_key(bound)
    equals = order_key(value) == order_key(bound)
    above = between([first], low=bound, with_low=included)
    assert is_in(above, (first, value)) == (same_type and (greater or (included and equals)))
    below = between([first], high=bound, with_high=included)
    assert is_in(below, (first, value)) == (same_type and (less or (included and equals)))


@given(NUMBERS, NUMBERS, NUMBERS)
def test_two_bounds(value: float, low: float, high: float) -> None:
    assert is_in(between([], low, high), (value,)) == (low <= value <= high)


@given(VALUES)
def test_unknown_values_come_last(value: Any) -> None:
    assert is_in(present([1]), (1, value)) == (value is not None)


def test_a_value_that_json_does_not_have_is_refused() -> None:
    with pytest.raises(TypeError, match="set has no place in an index"):
        encode([{1}])


@pytest.mark.parametrize(
    "value", [[0] * 200 + [object()], [[[0] * 50] * 3, object()], {str(n): object() for n in range(1_025)}]
)
def test_values_that_are_too_large_are_not_read_to_their_end(value: object) -> None:
    """A document of 1 MiB may have 500,000 values, and every node encodes them."""
    with pytest.raises(KeyTooLarge):
        encode([value], 1_024)
