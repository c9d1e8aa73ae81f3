"""Nested loop joins, with three ways to find the right rows for a left row."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import Any, NamedTuple

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Evaluate, Row, Rows, Run, Table
from stele.query.values.model import Value, is_known, is_number
from stele.query.values.number_texts import ANY_SHAPE, is_number_text, number_shape
from stele.query.values.order import TAKING_TEXTS, TEXT, Key, as_typed, order_key, sort_key
from stele.query.values.timestamps import Timestamp

_kind = itemgetter(0)

_Kinds = tuple[int, ...] | None


class _HashTable(NamedTuple):
    """The hash table of a join. `rows` groups the right-side rows by join key.

    `by_kind` groups them by the key's types, or under None if the key raised an error. `take_texts` has the
    parts of the key in which some value is a time or a declared decimal, which can equal a string.
    """

    rows: dict[object, list[Row]]
    by_kind: dict[_Kinds, list[Row]]
    take_texts: frozenset[int]


class Bound(NamedTuple):
    """A join condition `right <operator> left`. `name` labels the right expression in EXPLAIN.

    `checks_texts`: numeric strings that sort differently as numbers are an error.
    """

    operator: str
    left: Evaluate
    right: Evaluate
    name: str
    checks_texts: bool = False


class _SortedRows(NamedTuple):
    """The right rows of a range join, sorted by join key.

    `failed` has the rows whose key raised an error. `types` are the types of the keys. `has_times` is true if
    some key is a time, or a time string that must be normalized to sort by instant. `shapes` are those
    of the numeric strings.
    """

    keys: list[tuple[Any, ...]]
    rows: list[Row]
    failed: list[Row]
    types: set[type]
    has_times: bool
    shapes: set[str]


class Computed:
    """Evaluates the right side again for each left row."""

    def __init__(self, rights: Rows) -> None:
        self._rights = rights

    def of(self, left: Row) -> Iterable[Row]:
        """Evaluate the join's right side for `left`, yielding only the right side's part of each row."""
        width = len(left)
        return (each[width:] for each in self._rights(left))

    def all(self, left: Row) -> Iterable[Row]:
        return self.of(left)


class Kept:
    """Caches the right side of a join, which does not depend on the left row.

    Given equality conditions (`sides`), this is a hash join. Given inequalities on one right-side expression
    (`bounds`), it searches a sorted copy. With `finds_other_types`, it also returns rows whose key has a
    different type, so that evaluating the join condition on them raises a type error.
    """

    looked_up: Callable[[Row], Iterable[Row] | None] | None = None
    """Finds a row's matches without the hash table, until it returns None."""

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
        if self.looked_up and id(self) not in left[0].built and (few := self.looked_up(left)) is not None:
            return few
        hashed = self._hashed(left)
        if hashed.take_texts or not TAKING_TEXTS.isdisjoint(map(type, values)):
            places = hashed.take_texts | _taking_texts(values)
            values, hashed = _converted(values, places), self._hashed(left, places)
        keys = tuple(map(order_key, values))
        found, own = hashed.rows.get(keys, ()), _kinds(keys)
        if len(hashed.by_kind) == 1 and own in hashed.by_kind:
            return found
        others = [rows for kinds, rows in hashed.by_kind.items() if kinds != own]
        return chain(found, *others) if others else found

    def _within(self, left: Row, values: Sequence[Value]) -> Iterable[Row]:
        copy = self._sorted(left, order_key)
        kinds = {order_key(each)[0] for each in values}
        types = copy.types.union(map(type, values))
        are_scalars = all(type(each) in (str, bool, Timestamp) or is_number(each) for each in values)
        if not are_scalars or len(kinds) > 1 or (str in types and not TAKING_TEXTS.isdisjoint(types)):
            return self.all(left)
        if self._bounds[0].checks_texts and copy.shapes:
            shapes = copy.shapes.union(map(number_shape, filter(is_number_text, values)))
            if any(map(is_number_text, values)) and (len(shapes) > 1 or ANY_SHAPE in shapes):
                return self.all(left)
        (kind,) = kinds
        others: Iterable[Row] = ()
        if self._finds_other_types:
            keys, rows = copy.keys, copy.rows
            others = chain(rows[: bisect_left(keys, (kind,))], rows[bisect_left(keys, (kind + 1,)) :])
        found = self._between(copy, values, order_key)
        if kind == TEXT and (copy.has_times or any(sort_key(each) != order_key(each) for each in values)):
            # Search in both string and time order. The dialect's condition then filters the rows.
            by_instant = self._between(self._sorted(left, sort_key), values, sort_key)
            found = [*{id(each): each for each in (*by_instant, *found)}.values()]
        return chain(found, copy.failed, others)

    def _between(self, copy: _SortedRows, values: Sequence[Value], key: Key) -> list[Row]:
        """Binary-search `copy` for rows that meet the join's inequalities.

        `values` has the left-side value of each inequality. All must have the same type.
        """
        kind = key(values[0])[0]
        start, end = bisect_left(copy.keys, (kind,)), bisect_left(copy.keys, (kind + 1,))
        for bound, each in zip(self._bounds, values, strict=True):
            place = (bisect_right if bound.operator in ("<=", ">") else bisect_left)(copy.keys, key(each))
            start, end = (start, min(end, place)) if bound.operator[0] == "<" else (max(start, place), end)
        return copy.rows[start:end]

    def _sorted(self, left: Row, key: Key) -> _SortedRows:
        run, place = left[0], (id(self), key)
        found: _SortedRows | None = run.built.get(place)
        if found is not None:
            return found
        side = self._bounds[0].right
        entries: list[tuple[tuple[Any, ...], Row, Value]] = []
        failed: list[Row] = []
        for each in self.all(left):
            try:
                value = side((*left, *each))
            except EvaluationFailed:
                failed.append(each)
                continue
            if is_known(value):
                entries.append((key(value), each, value))
        entries.sort(key=itemgetter(0))
        keys, rows, values = ([each[part] for each in entries] for part in range(3))
        has_times = any(type(each) is str and sort_key(each)[1] != each for each in values)
        shapes = {number_shape(value) for _, _, value in entries if is_number_text(value)}
        found = run.built[place] = _SortedRows(keys, rows, failed, set(map(type, values)), has_times, shapes)
        return found

    def _hashed(self, left: Row, converts: frozenset[int] = frozenset()) -> _HashTable:
        """Build the hash table, once per run.

        In the parts `converts` of the key, strings are hashed as the times or numbers that they spell. The
        join checks each match again.
        """
        run, place = left[0], (id(self), converts)
        found: _HashTable | None = run.built.get(place)
        if found is not None:
            return found
        take_texts: frozenset[int] = frozenset()
        hashed: dict[object, list[Row]] = {}
        by_kind: dict[_Kinds, list[Row]] = {}
        for each in self.all(left):
            try:
                values = [side.right((*left, *each)) for side in self._sides]
            except EvaluationFailed:
                by_kind.setdefault(None, []).append(each)
                continue
            if all(map(is_known, values)):
                if not TAKING_TEXTS.isdisjoint(map(type, values)):
                    take_texts |= _taking_texts(values)
                keys = tuple(map(order_key, _converted(values, converts) if converts else values))
                hashed.setdefault(keys, []).append(each)
                if self._finds_other_types:
                    by_kind.setdefault(_kinds(keys), []).append(each)
        found = run.built[place] = _HashTable(hashed, by_kind, take_texts)
        return found


def _taking_texts(values: Sequence[Value]) -> frozenset[int]:
    return frozenset([place for place, each in enumerate(values) if type(each) in TAKING_TEXTS])


def _converted(values: Sequence[Value], places: frozenset[int]) -> list[Value]:
    return [as_typed(each) if place in places else each for place, each in enumerate(values)]


def _kinds(keys: tuple[tuple[Any, ...], ...]) -> tuple[int, ...]:
    return tuple(map(_kind, keys))


class LookedUp:
    """Looks up the right side by key or index for each left row.

    When the lookups have cost as much as a full scan, it switches to the hash join `kept`, whose rows
    must have the order of the lookups.
    """

    def __init__(self, lookups: Computed, kept: Kept, table: str) -> None:
        self._lookups = lookups
        self._kept = kept
        self._table = table

    def of(self, left: Row) -> Iterable[Row]:
        run: Run = left[0]
        count = run.built[id(self)] = run.built.get(id(self), 0) + 1
        table = run.tables[self._table]
        looks_up = isinstance(table, Table) and table.is_worth_looking_up(count)
        return (self._lookups if looks_up else self._kept).of(left)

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
        beginning = (*row, *left_nulls)
        # Here the right side depends only on an outer query. Read it once: matches are tracked by id().
        fixed = [*matches.all(beginning)] if keeps_right and isinstance(matches, Computed) else None
        for left in lefts(row):
            is_matched = False
            for right in matches.of(left) if fixed is None else fixed:
                both = (*left, *right)
                if condition is None or condition(both) is True:
                    is_matched = True
                    if keeps_right:
                        matched.add(id(right))
                    yield both
            if keeps_left and not is_matched:
                yield (*left, *right_nulls)
        if keeps_right:
            for right in matches.all(beginning) if fixed is None else fixed:
                if id(right) not in matched:
                    yield (*beginning, *right)

    return rows
