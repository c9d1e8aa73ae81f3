"""Window frames: the rows around the current one, as in `ROWS BETWEEN 6 PRECEDING AND CURRENT ROW`."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple

from stele.query.bind.scope import Scope
from stele.query.execute.compiler import Compiler
from stele.query.execute.run import Row
from stele.query.syntax.tree import Frame, FrameBound, Literal_, Sort, Window
from stele.query.values.arithmetic import SIGNS
from stele.query.values.decimals import digits_of
from stele.query.values.model import is_number, shown
from stele.query.values.order import ABSENT, NUMBER

Span = tuple[int, int]
"""A half-open range of row positions."""

Frames = Callable[["Partition"], Sequence[Span]]
"""The frame of each row of a partition."""

_Bound = Callable[["Partition", int], Span]
"""Given a row's position, returns the span of rows at one bound of its frame."""


class Partition(NamedTuple):
    """The rows of a partition in order.

    `keys` are their sort keys. Rows with equal ones are peers, and `group_of` has the number of their group.
    """

    rows: Sequence[Row]
    keys: Sequence[Sequence[Any]]
    groups: Sequence[Span]
    group_of: Sequence[int]


def partition(rows: Sequence[Row], keys: Sequence[Sequence[Any]]) -> Partition:
    groups: list[Span] = []
    group_of: list[int] = []
    for number, (_, peers) in enumerate(groupby(keys)):
        begin = len(group_of)
        group_of += [number for _ in peers]
        groups.append((begin, len(group_of)))
    return Partition(rows, keys, groups, group_of)


def compile_frames(node: Window, scope: Scope, compiler: Compiler) -> Frames:
    """Compile a window's frame clause. Raises QueryInvalid."""
    # Without a frame: all peers, and all rows before them.
    frame = node.frame or Frame("RANGE", FrameBound(None), FrameBound(Literal_(0)))
    start, end = (_bound(each, frame.unit, node, scope, compiler) for each in (frame.start, frame.end))

    def frames(whole: Partition) -> Sequence[Span]:
        count = len(whole.rows)
        found = [(start(whole, place)[0], end(whole, place)[1]) for place in range(count)]
        return [(low := min(max(first, 0), count), max(low, min(after, count))) for first, after in found]

    return frames


def _bound(node: FrameBound, unit: str, window: Window, scope: Scope, compiler: Compiler) -> _Bound:
    if node.distance is None:
        return lambda whole, place: (0, len(whole.rows))
    if isinstance(node.distance, Literal_) and node.distance.value == 0 and unit != "ROWS":
        return lambda whole, place: whole.groups[whole.group_of[place]]
    if unit == "RANGE" and len(window.order) != 1:
        raise compiler.binder.wrong(
            "RANGE with a distance needs ORDER BY with one number; or write ROWS", node
        )
    distance = compiler.operand(node.distance, Scope(scope.tables))  # It is the same for all rows.

    def signed(whole: Partition) -> Any:
        found = distance(whole.rows[0])
        if (is_number(found) if unit == "RANGE" else type(found) is int) and found >= 0:
            return found if node.is_following else SIGNS["-"](0, found)
        needed = "a number" if unit == "RANGE" else "a whole number"
        message = f"the distance of a frame is {needed} of 0 or more, and got {shown(found)}"
        raise compiler.binder.failed(message, node)

    if unit == "RANGE":
        return partial(_by_value, signed, window.order[0])
    return partial(_by_row if unit == "ROWS" else _by_group, signed)


def _by_row(distance: Callable[[Partition], int], whole: Partition, place: int) -> Span:
    found = place + distance(whole)
    return found, found + 1


def _by_group(distance: Callable[[Partition], int], whole: Partition, place: int) -> Span:
    number = whole.group_of[place] + distance(whole)
    if number < 0:
        return 0, 0
    count = len(whole.rows)
    return whole.groups[number] if number < len(whole.groups) else (count, count)


def _by_value(distance: Callable[[Partition], Any], order: Sort, whole: Partition, place: int) -> Span:
    """A RANGE bound: the rows whose sort key is `distance` from that of the row at `place`.

    If that row's key is not a number, the bound is its peer group.
    """
    (key,) = whole.keys[place]
    if key[0] != NUMBER:
        return whole.groups[whole.group_of[place]]

    def place_of(number: Any) -> tuple[Any, ...]:
        exact = Decimal(digits_of(number))
        return 1, exact.copy_negate() if order.descending else exact

    def rank(keys: Sequence[Any]) -> tuple[Any, ...]:
        """A row's key for binary search. Non-numbers go to the end at which ORDER BY puts them."""
        kind, *value = keys[0]
        if kind == NUMBER:
            return place_of(value[0])
        is_before = (kind < NUMBER) != order.descending
        if kind == ABSENT and order.nulls_first is not None:
            is_before = order.nulls_first
        return (0,) if is_before else (2,)

    wanted = 1, SIGNS["+"](place_of(key[1])[1], distance(whole))
    return bisect_left(whole.keys, wanted, key=rank), bisect_right(whole.keys, wanted, key=rank)
