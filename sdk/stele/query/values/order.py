"""The order and equality of values.

Comparisons, ORDER BY, MIN and MAX, grouping, joins and index ranges all derive from `order_key`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from operator import ge, gt, le, lt
from typing import Any

from stele.query.values.model import (
    MISSING,
    NUMBER_TYPES,
    Bag,
    Binary,
    Double,
    Exact,
    Value,
    as_time,
    plain,
    time_in,
    unknown,
)
from stele.query.values.timestamps import Timestamp

BOOLEAN, NUMBER, TIME, TEXT, ARRAY, OBJECT, BAG, ABSENT = range(8)
_SCALAR_KINDS = {bool: BOOLEAN, Timestamp: TIME, str: TEXT} | dict.fromkeys(NUMBER_TYPES, NUMBER)
SCALARS = frozenset(_SCALAR_KINDS.values())
"""The types of scalars, as in the first part of `order_key`."""


def order_key(value: Value) -> tuple[Any, ...]:
    """Sort key for values of all types.

    The order is: booleans, numbers, times, texts, arrays, objects, bags, unknown ones. It is hashable, and
    the same for values that are equal in collections, GROUP BY and DISTINCT.
    """
    kind = type(value)
    if kind is str:
        return TEXT, value
    if kind is int or kind is float or kind is Decimal or kind is Double:
        return NUMBER, value
    if value is None or value is MISSING:
        return (ABSENT,)
    if kind is bool:
        return BOOLEAN, value
    if kind is dict:
        return OBJECT, tuple(sorted((name, order_key(each)) for name, each in value.items()))
    if kind is Bag:
        return BAG, tuple(sorted(map(order_key, value)))
    if kind is Timestamp:
        return TIME, value.instant_ns
    if kind is Exact:
        return order_key(value.plain)
    return ARRAY, tuple(map(order_key, value))


def equals(left: Value, right: Value) -> Value:
    """`=`: NULL when either side is unknown. Values of different types are unequal."""
    if type(left) is Exact or type(right) is Exact:
        return equals(plain(left), plain(right))
    if left is None or right is None or left is MISSING or right is MISSING:
        return MISSING if left is MISSING and right is MISSING else None
    if type(left) is type(right) and type(left) in (str, int, float, bool):
        return left == right
    return order_key(left) == order_key(right)


def _ordering(compare: Callable[[Value, Value], bool]) -> Binary:
    def decide(left: Value, right: Value) -> Value:
        if type(left) is type(right) and type(left) in (int, str, float):
            return compare(left, right)
        if left is None or right is None or left is MISSING or right is MISSING:
            return unknown(left, right)
        if type(left) is Timestamp and type(right) is str:
            right = time_in(right)
        elif type(right) is Timestamp and type(left) is str:
            left = time_in(left)
        kind = _SCALAR_KINDS.get(type(left))
        if kind is None or kind != _SCALAR_KINDS.get(type(right)):
            return MISSING
        return compare(order_key(left)[1], order_key(right)[1])

    return decide


def _differs(left: Value, right: Value) -> Value:
    same = equals(left, right)
    return not same if type(same) is bool else same


def same(left: Value, right: Value) -> Value:
    """`=`, also for a text and a time."""
    if type(left) is type(right) and type(left) in (str, int, float, bool):
        return left == right
    return equals(*alike(left, right))


def alike(*values: Value) -> Sequence[Value]:
    """Convert texts that are compared with a time."""
    types = set(map(type, values))
    return [*map(as_time, values)] if Timestamp in types and str in types else values


def as_times(left: Value, right: Value) -> tuple[Value, Value]:
    """Two texts as times if both are some, because their formats and time zones may differ."""
    if type(left) is str and type(right) is str and left[:1].isdigit() and right[:1].isdigit():
        times = time_in(left), time_in(right)
        if type(times[0]) is Timestamp and type(times[1]) is Timestamp:
            return times
    return left, right


def unique(values: Iterable[Value]) -> Iterator[Value]:
    """The first of each set of equal values."""
    seen: set[Any] = set()
    for each in values:
        key = order_key(each)
        if key not in seen:
            seen.add(key)
            yield each


def _with_times(compare: Binary) -> Binary:
    return lambda left, right: compare(*as_times(left, right))


MIRRORED = {"=": "=", "<": ">", ">": "<", "<=": ">=", ">=": "<="}
"""The operator for swapped operands."""

_ORDERINGS = {"<": _ordering(lt), ">": _ordering(gt), "<=": _ordering(le), ">=": _ordering(ge)}
ION_COMPARISONS: dict[str, Binary] = {
    **_ORDERINGS,
    "=": equals,
    "<>": _differs,
    "IS DISTINCT FROM": lambda left, right: order_key(left) != order_key(right),
}
JSON_COMPARISONS: dict[str, Binary] = {
    **{operator: _with_times(compare) for operator, compare in _ORDERINGS.items()},
    "=": same,
    "<>": lambda left, right: _differs(*alike(left, right)),
    "IS DISTINCT FROM": lambda left, right: ION_COMPARISONS["IS DISTINCT FROM"](*alike(left, right)),
}
