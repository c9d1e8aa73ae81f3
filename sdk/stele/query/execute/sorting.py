"""Sort rows by several keys, as ORDER BY."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from stele.query.syntax.tree import Sort
from stele.query.values.order import order_key

Keyed = tuple[list[Any], Any]
"""The sort keys, and the value."""

_ABSENT_KEY = order_key(None)

_SORTED_AT_ONCE = 1_000
"""Rows to collect before dropping those beyond LIMIT."""


def sort(found: list[Keyed], order: Sequence[Sort]) -> None:
    """The sort is stable, so the last key is sorted first."""
    for place in reversed(range(len(order))):
        sort = order[place]
        found.sort(key=lambda each: each[0][place], reverse=sort.descending)
        if sort.nulls_first is not None:
            found.sort(key=lambda each: (each[0][place] == _ABSENT_KEY) != sort.nulls_first)


ROWS_MAX = 1 << 60
"""Larger values of LIMIT and OFFSET mean the same. Python's iterators need a machine word."""


def ordered(
    rows: Iterable[Any],
    value: Callable[[Any], Any],
    keys: Sequence[Callable[[Any], Any]],
    order: Sequence[Sort],
    end: int | None,
) -> list[Any]:
    """The values of the rows, sorted in memory by `keys`, up to `end`. Keeps little more than these."""
    found: list[Keyed] = []
    for each in rows:
        found.append(([order_key(key(each)) for key in keys], value(each)))
        if end is not None and len(found) >= 2 * end + _SORTED_AT_ONCE:
            sort(found, order)
            del found[end:]
    sort(found, order)
    return [each for _, each in found[:end]]
