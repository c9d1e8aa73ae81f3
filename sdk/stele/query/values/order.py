"""The order and equality of values.

Equality, grouping and joins derive from `order_key`. So do `<`, ORDER BY, MIN and MAX over Ion. Over JSON,
where texts stand for times, these four derive from `sort_key`.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from operator import ge, gt, le, lt
from typing import Any

from stele.format.limits import INTEGER_MAX
from stele.query.values.decimals import NUMBER_TYPES, DeclaredDecimal, as_number, digits_of, float_of
from stele.query.values.model import MISSING, Bag, Binary, Exact, Value, as_time, plain, time_in, unknown
from stele.query.values.timestamps import Timestamp, shortest_utc

Key = Callable[[Value], tuple[Any, ...]]

BOOLEAN, NUMBER, TIME, TEXT, ARRAY, OBJECT, BAG, OTHER, ABSENT = range(9)
_SCALAR_KINDS = {bool: BOOLEAN, Timestamp: TIME, str: TEXT} | dict.fromkeys(NUMBER_TYPES, NUMBER)
SCALARS = frozenset(_SCALAR_KINDS.values())
"""The types of scalars, as in the first part of `order_key`."""

TAKING_TEXTS = frozenset((Timestamp, DeclaredDecimal))
"""The types that are stored as strings. Comparisons convert a string operand to these types."""

_FLOAT_WHOLE_MAX = float(INTEGER_MAX)
_in_utc = re.compile(
    r"\d{4}-(?:0[1-9]|1[0-2])-(?:0[1-9]|1\d|2[0-8])T(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{1,9})?Z",
    re.ASCII,
).fullmatch
"""Fast path: matches UTC times up to day 28, which are valid in every month."""


class Opaque(ABC):
    """A value of a dialect's own type. The engine only groups and sorts it."""

    __slots__ = ()

    @abstractmethod
    def order_key(self) -> tuple[Any, ...]: ...

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Opaque) and self.order_key() == other.order_key()

    def __hash__(self) -> int:
        return hash(self.order_key())


class _DecimalKey(Decimal):
    """A Decimal for sort keys, which compares with a float's `repr`, not its binary value."""

    __slots__ = ()
    __hash__ = Decimal.__hash__

    def __eq__(self, other: object) -> bool:
        return Decimal.__eq__(self, digits_of(other))

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __lt__(self, other: Any) -> bool:
        return Decimal.__lt__(self, digits_of(other))

    def __le__(self, other: Any) -> bool:
        return Decimal.__le__(self, digits_of(other))

    def __gt__(self, other: Any) -> bool:
        return Decimal.__gt__(self, digits_of(other))

    def __ge__(self, other: Any) -> bool:
        return Decimal.__ge__(self, digits_of(other))


def order_key(value: Value) -> tuple[Any, ...]:
    """Sort key for values of all types.

    The order is: booleans, numbers, times, texts, arrays, objects, bags, unknown ones. It is hashable, and
    the same for values that are equal in collections, GROUP BY and DISTINCT. A number in it is an int, a
    float that stands for its shortest digits, or a Decimal.
    """
    kind = type(value)
    if kind is str:
        return TEXT, value
    if kind is int or (kind is float and -_FLOAT_WHOLE_MAX <= value <= _FLOAT_WHOLE_MAX):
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
    if isinstance(value, Decimal | float):
        # Use the equal float if there is one, so that equal numbers have equal hashes.
        found = None if isinstance(value, float) else float_of(value)
        return NUMBER, _DecimalKey(digits_of(value)) if found is None or abs(found) > INTEGER_MAX else found
    if kind is not list and isinstance(value, Opaque):
        return value.order_key()
    return ARRAY, tuple(map(order_key, value))


def sort_key(value: Value) -> tuple[Any, ...]:
    """As `order_key`, but times and time strings sort by instant, among the strings."""
    kind = type(value)
    if kind is str:
        return TEXT, sort_text(value) if "0" <= value < ":" else value
    if kind is int:
        return NUMBER, value
    if kind is Timestamp:
        return TEXT, value.in_utc
    return (ARRAY, tuple(map(sort_key, value))) if kind is list else order_key(value)


def sort_text(text: str) -> str:
    """Normalize a time string to UTC for sorting. Other strings are unchanged."""
    if text[4:5] not in ("-", "T") or len(text) == len("2026-12-22"):
        return text
    if _in_utc(text) and not text.startswith("0000"):
        return shortest_utc(text)
    found = time_in(text)
    return text if isinstance(found, str) else found.in_utc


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
        if type(left) is type(right):
            if type(left) in (int, str, float, DeclaredDecimal):
                return compare(left, right)
            if type(left) is Timestamp:
                return compare(left.instant_ns, right.instant_ns)
        if left is None or right is None or left is MISSING or right is MISSING:
            return unknown(left, right)
        kind = _SCALAR_KINDS.get(type(left))
        if kind is None or kind != _SCALAR_KINDS.get(type(right)):
            return MISSING
        if kind == NUMBER and float not in (type(left), type(right)):
            return compare(left, right)
        return compare(order_key(left)[1], order_key(right)[1])

    return decide


def _json_ordering(compare: Callable[[Value, Value], bool]) -> Binary:
    of_values = _ordering(compare)

    def decide(left: Value, right: Value) -> Value:
        kind = type(left)
        if kind is Timestamp:
            return of_values(left, as_time(right))
        if kind is not type(right):
            return (
                of_values(*alike(left, right))
                if kind is str or type(right) is str
                else of_values(left, right)
            )
        if kind is not str:
            return compare(left, right) if kind is int or kind is float else of_values(left, right)
        if "0" <= left < ":" and "0" <= right < ":":
            return compare(sort_text(left), sort_text(right))
        return compare(left, right)

    return decide


def _differs(left: Value, right: Value) -> Value:
    same = equals(left, right)
    return not same if type(same) is bool else same


def same(left: Value, right: Value) -> Value:
    """`=` over JSON, where a string can equal a time or a declared decimal."""
    if type(left) is type(right) and type(left) in (str, int, float, bool):
        return left == right
    return equals(*alike(left, right))


def alike(*values: Value) -> Sequence[Value]:
    """Parse the strings in `values` as times or numbers, if another value is a time or declared decimal."""
    types = set(map(type, values))
    if str not in types or TAKING_TEXTS.isdisjoint(types):
        return values
    return [*map(as_time if Timestamp in types else as_number, values)]


def as_typed(value: Value) -> Value:
    """Parse a string as a time or number if possible, so that it hashes like one."""
    return as_number(as_time(value)) if type(value) is str else value


def unique(values: Iterable[Value], key_of: Key = order_key) -> Iterator[Value]:
    """Drop duplicates, keeping the first of each."""
    seen: set[Any] = set()
    for each in values:
        key = key_of(each)
        if key not in seen:
            seen.add(key)
            yield each


MIRRORED = {"=": "=", "<": ">", ">": "<", "<=": ">=", ">=": "<="}
"""The operator for swapped operands."""

_ORDERINGS = {"<": lt, ">": gt, "<=": le, ">=": ge}
ION_COMPARISONS: dict[str, Binary] = {
    **{operator: _ordering(compare) for operator, compare in _ORDERINGS.items()},
    "=": equals,
    "<>": _differs,
    "IS DISTINCT FROM": lambda left, right: order_key(left) != order_key(right),
}
JSON_COMPARISONS: dict[str, Binary] = {
    **{operator: _json_ordering(compare) for operator, compare in _ORDERINGS.items()},
    "=": same,
    "<>": lambda left, right: _differs(*alike(left, right)),
    "IS DISTINCT FROM": lambda left, right: ION_COMPARISONS["IS DISTINCT FROM"](*alike(left, right)),
}
