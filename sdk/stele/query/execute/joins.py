"""Nested loop joins, with three ways to find the right rows for a left row."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import Any, NamedTuple

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Evaluate, Row, Rows, Run, Table
from stele.query.values import ranges
from stele.query.values.model import Value, as_time, is_known
from stele.query.values.order import TIME, order_key
from stele.query.values.timestamps import Timestamp

LOOKUP_DOCUMENTS = 16
"""A lookup by key or index costs about as much as scanning this many documents."""


_Kinds = tuple[int, ...] | None


class _Hashed(NamedTuple):
    """Rows by the values of their sides, and by the types of these; those for which one fails have None.

    `have_times`: a value is a time. Documents have texts for it.
    """

    rows: dict[object, list[Row]]
    by_kind: dict[_Kinds, list[Row]]
    have_times: bool


class Bound(NamedTuple):
    """A condition such as `right = left` or `right < left`. `name` is the name of the right side."""

    operator: str
    left: Evaluate
    right: Evaluate
    name: str


class _Sorted(NamedTuple):
    """Rows by the value of their side. `failed`: those for which it fails."""

    keys: list[tuple[Any, ...]]
    rows: list[Row]
    failed: list[Row]
    have_times: bool


class Computed:
    """Evaluates the right side again for each left row."""

    def __init__(self, rights: Rows) -> None:
        self._rights = rights

    def of(self, left: Row) -> Iterable[Row]:
        """The right rows, without the slots of the left row."""
        width = len(left)
        return (each[width:] for each in self._rights(left))

    def all(self, left: Row) -> Iterable[Row]:
        return self.of(left)


class Kept:
    """Reads the right side once per run, because it does not depend on the left row.

    With `sides`, it is a hash join on all of these. Otherwise it searches in a sorted copy for values within
    `bounds`, which have the same right side.

    `finds_other_types`: it also finds rows whose values have other types, for which the condition fails.
    """

    def __init__(
        self, rights: Rows, sides: Sequence[Bound], bounds: Sequence[Bound] = (), *, finds_other_types: bool
    ) -> None:
        self._rights = rights
        self._sides = sides
        self._bounds = bounds
        self._finds_other_types = finds_other_types

    def all(self, left: Row) -> list[Row]:
        run: Run = left[0]
        found: list[Row] | None = run.built.get(id(self))
        if found is None:
            width = len(left)
            found = run.built[id(self)] = [each[width:] for each in self._rights(left)]
        return found

    def of(self, left: Row) -> Iterable[Row]:
        if not self._sides and not self._bounds:
            return self.all(left)
        try:
            values = [side.left(left) for side in self._sides or self._bounds]
        except EvaluationFailed:
            return self.all(left)
        if not all(map(is_known, values)):
            return ()
        if not self._sides:
            return self._within(left, values)
        hashed = self._hashed(left)
        if hashed.have_times or any(type(each) is Timestamp for each in values):
            values = [*map(as_time, values)]
            hashed = self._hashed(left, as_times=True)
        keys = tuple(map(order_key, values))
        others = [rows for kinds, rows in hashed.by_kind.items() if kinds != _kinds(keys)]
        found = hashed.rows.get(keys, ())
        return chain(found, *others) if others else found

    def _within(self, left: Row, values: Sequence[Value]) -> Iterable[Row]:
        keys, rows, failed, have_times = self._sorted(left)
        kinds = {order_key(each)[0] for each in values}
        # A time is compared with texts.
        if have_times or not all(type(each) in (str, int, float, bool) for each in values) or len(kinds) > 1:
            return self.all(left)
        (kind,) = kinds
        others: Iterable[Row] = ()
        if self._finds_other_types:
            others = chain(rows[: bisect_left(keys, (kind,))], rows[bisect_left(keys, (kind + 1,)) :])
        times = [each for each in map(as_time, values) if type(each) is Timestamp]
        if not times:
            return chain(self._between(self._sorted(left), values), failed, others)
        if len(times) < len(values):
            return self.all(left)
        # Two texts are compared as times if both are some, and otherwise by their characters.
        parsed = self._sorted(left, as_times=True)
        return chain(self._between(parsed, times), self._between(parsed, values), failed, others)

    def _between(self, copy: _Sorted, values: Sequence[Value]) -> list[Row]:
        """The rows within the bounds, which have these values of one type."""
        spans = [
            ranges.compared(bound.operator, each) for bound, each in zip(self._bounds, values, strict=True)
        ]
        low, high = max(span.low for span in spans), min(span.high for span in spans)
        return copy.rows[bisect_left(copy.keys, low) : bisect_left(copy.keys, high)]

    def _sorted(self, left: Row, *, as_times: bool = False) -> _Sorted:
        """`as_times`: texts that are times are sorted as such."""
        run, place = left[0], (id(self), "sorted", as_times)
        found: _Sorted | None = run.built.get(place)
        if found is not None:
            return found
        side = self._bounds[0].right
        pairs: list[tuple[tuple[Any, ...], Row]] = []
        failed: list[Row] = []
        for each in self.all(left):
            try:
                value = side((*left, *each))
            except EvaluationFailed:
                failed.append(each)
                continue
            if is_known(value):
                pairs.append((order_key(as_time(value) if as_times else value), each))
        pairs.sort(key=itemgetter(0))
        keys = [key for key, _ in pairs]
        have_times = bisect_left(keys, (TIME,)) < bisect_left(keys, (TIME + 1,))
        found = run.built[place] = _Sorted(keys, [each for _, each in pairs], failed, have_times)
        return found

    def _hashed(self, left: Row, *, as_times: bool = False) -> _Hashed:
        """`as_times`: by times instead of texts. The condition is evaluated again on the rows found."""
        run, place = left[0], (id(self), as_times)
        found: _Hashed | None = run.built.get(place)
        if found is not None:
            return found
        have_times = False
        hashed: dict[object, list[Row]] = {}
        by_kind: dict[_Kinds, list[Row]] = {}
        for each in self.all(left):
            try:
                values = [side.right((*left, *each)) for side in self._sides]
            except EvaluationFailed:
                by_kind.setdefault(None, []).append(each)
                continue
            if all(map(is_known, values)):
                have_times = have_times or any(type(value) is Timestamp for value in values)
                keys = tuple(map(order_key, map(as_time, values) if as_times else values))
                hashed.setdefault(keys, []).append(each)
                if self._finds_other_types:
                    by_kind.setdefault(_kinds(keys), []).append(each)
        found = run.built[place] = _Hashed(hashed, by_kind, have_times)
        return found


def _kinds(keys: tuple[tuple[Any, ...], ...]) -> tuple[int, ...]:
    return tuple([key[0] for key in keys])


class LookedUp:
    """Looks up the right side by key or index for each left row.

    When the lookups have cost as much as a full scan, it switches to `kept`.
    """

    def __init__(self, lookups: Computed, kept: Kept, table: str) -> None:
        self._lookups = lookups
        self._kept = kept
        self._table = table

    def of(self, left: Row) -> Iterable[Row]:
        run: Run = left[0]
        count = run.built[id(self)] = run.built.get(id(self), 0) + 1
        table = run.tables[self._table]
        size = table.size if isinstance(table, Table) else 0
        return (self._lookups if count * LOOKUP_DOCUMENTS <= size else self._kept).of(left)

    def all(self, left: Row) -> Iterable[Row]:
        return self._kept.all(left)


Matches = Computed | Kept | LookedUp


def joined(
    kind: str, lefts: Rows, matches: Matches, condition: Evaluate | None, widths: tuple[int, int]
) -> Rows:
    """Join two sources.

    `widths` are the numbers of slots that each side adds to a row.
    """
    keeps_left, keeps_right = kind in ("left", "full"), kind in ("right", "full")
    left_nulls, right_nulls = ((None,) * width for width in widths)

    def rows(row: Row) -> Iterator[Row]:
        matched: set[int] = set()
        for left in lefts(row):
            is_matched = False
            for right in matches.of(left):
                both = (*left, *right)
                if condition is None or condition(both) is True:
                    is_matched = True
                    if keeps_right:
                        matched.add(id(right))
                    yield both
            if keeps_left and not is_matched:
                yield (*left, *right_nulls)
        if keeps_right:
            beginning = (*row, *left_nulls)
            for right in matches.all(beginning):
                if id(right) not in matched:
                    yield (*beginning, *right)

    return rows
