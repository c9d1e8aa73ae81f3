"""Ranges of values, in the order of an index or of a table's keys.

A bound is a tuple comparable with `order_key`: `(kind,)` sorts before all values of a type, and a
value's key with `True` appended sorts right after the value. A range of one type thus contains no other type.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date
from typing import Any, NamedTuple

from stele.query.values.model import Value
from stele.query.values.order import ABSENT, TEXT, order_key
from stele.query.values.timestamps import DAY_NS, Timestamp

Bound = tuple[Any, ...]


class Span(NamedTuple):
    """The values with `low <= order_key(value) < high`."""

    low: Bound
    high: Bound


ANY = Span((), (ABSENT + 1,))
KNOWN = Span((), (ABSENT,))
"""The values other than null and missing."""


class Range(NamedTuple):
    """A range of an index.

    The first fields of its entries equal `equal`, and the next field is in `span`. Document keys are treated
    as an index with one field.
    """

    equal: tuple[Value, ...] = ()
    span: Span = ANY


def compared(operator: str, value: Value) -> Span:
    """The span of all `x` of the type of `value` with `x < value`, or `<=`, `>`, `>=`."""
    key = order_key(value)
    bound = (*key, True) if operator in ("<=", ">") else key
    return Span(key[:1], bound) if operator[0] == "<" else Span(bound, (key[0] + 1,))


def others(values: Iterable[Value]) -> list[Span]:
    """The ranges of all non-null values of other types than `values`; of all types if `values` are mixed."""
    kinds = {order_key(each)[0] for each in values} - {ABSENT}
    if len(kinds) > 1:
        return [KNOWN]
    return [span for kind in kinds for span in (Span((), (kind,)), Span((kind + 1,), (ABSENT,)))]


def like_type(value: Value) -> Span:
    """The span of all values with the type of `value`."""
    kind = order_key(value)[0]
    return Span((kind,), (kind + 1,))


def no_times() -> list[Span]:
    """The index ranges that cannot hold time strings: other types, and strings without a leading digit."""
    return [*others([""]), compared("<", "0"), compared(">=", ":")]


def beginning_with(prefix: str) -> Span:
    """The strings with this prefix."""
    low = order_key(prefix)
    for place in reversed(range(len(prefix))):
        code = ord(prefix[place]) + 1
        if code <= 0x10FFFF:
            # Skip surrogates, which UTF-8 does not have.
            following = chr(0xE000 if code == 0xD800 else code)
            return Span(low, order_key(prefix[:place] + following))
    return Span(low, (low[0] + 1,))


def times(value: Timestamp, *, later: bool) -> list[Span]:
    """Index ranges that cover every time string after `value` if `later`, otherwise before `value`.

    They allow for local dates that differ from the UTC date, and for short forms such as "2026T".
    """
    ordinal = value.instant_ns // DAY_NS
    day, before, after = (
        date.fromordinal(min(max(each, 1), date.max.toordinal()))
        for each in (ordinal, ordinal - 1, ordinal + 1)
    )
    if later:
        return [compared(">=", before.isoformat())]
    until = Span((TEXT,), beginning_with(after.isoformat()).high)
    return [until, *(beginning_with(day.isoformat()[:length] + "T") for length in (4, 7))]


def near_times(first: Timestamp, last: Timestamp) -> list[Span]:
    """The index ranges of the time strings within about a day of the interval from `first` to `last`.

    Only for these strings can text order and time order disagree about a bound. The ranges are date prefixes,
    so they omit other strings that begin with digits, such as numeric keys.
    """
    ordinals = range(first.instant_ns // DAY_NS - 1, last.instant_ns // DAY_NS + 2)
    days = [date.fromordinal(min(max(each, 1), date.max.toordinal())).isoformat() for each in ordinals]
    return union(beginning_with(each) for day in days for each in (day, f"{day[:4]}T", f"{day[:7]}T"))


def exactly(value: Value) -> Span:
    """The span of one value; for an array, an object or null, that of the whole type."""
    key = order_key(value)
    if value is None or isinstance(value, (list, dict)):
        return like_type(value)
    return Span(key, (*key, True))


def hull(spans: Sequence[Span]) -> Span:
    """The smallest span that contains several sorted ones."""
    return Span(spans[0].low, max(each.high for each in spans)) if spans else Span((), ())


def union(spans: Iterable[Span]) -> list[Span]:
    """Merge spans into sorted ones that do not overlap."""
    found: list[Span] = []
    for each in sorted(spans):
        if each.low >= each.high:
            continue
        if found and each.low <= found[-1].high:
            found[-1] = Span(found[-1].low, max(found[-1].high, each.high))
        else:
            found.append(each)
    return found


def intersection(left: Sequence[Span], right: Sequence[Span]) -> list[Span]:
    return union(Span(max(a.low, b.low), min(a.high, b.high)) for a in left for b in right)
