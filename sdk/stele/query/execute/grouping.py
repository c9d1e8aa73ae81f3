"""GROUP BY and aggregates.

Each group buffers its values, and periodically flushes them to accumulators. An accumulator reduces them to a
few values with the same aggregate, so flushing does not change results or errors.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple, Protocol

from stele.query.bind import overloads
from stele.query.bind.binder import Binder
from stele.query.execute.run import Evaluate, Row
from stele.query.syntax.tree import Aggregate
from stele.query.values.arithmetic import RunningSum, mean
from stele.query.values.functions import EXTREMES
from stele.query.values.model import MISSING, Bag, Value, object_of
from stele.query.values.number_texts import witnesses_of_order
from stele.query.values.order import TEXT, order_key

COLLECTED_ROWS = 262_144
"""The number of rows that all groups together buffer between flushes."""

COLLECTED_ROWS_OF_GROUP_MIN = 4
COLLECTED_ROWS_OF_GROUP_MAX = 512

Compute = Callable[[list[Value], Row], Value]
"""A function (values other than NULL and MISSING, enclosing query's row) -> aggregate result."""


class Accumulator(Protocol):
    def add(self, values: list[Value]) -> None:
        """Add one or more non-null values. The caller reuses the list."""
        ...

    def result(self, row: Row) -> Value: ...


class Aggregation(NamedTuple):
    """A compiled aggregate.

    `argument` is None for COUNT(*). Without an `accumulator`, a group keeps all its values.
    """

    compute: Compute
    argument: Evaluate | None
    accumulator: Callable[[], Accumulator] | None = None


class _Group:
    __slots__ = ("accumulators", "inputs", "keys", "members", "rows")

    def __init__(self, keys: Sequence[Value], aggregates: Sequence[Aggregation]) -> None:
        self.keys = keys
        self.rows = 0
        self.inputs: list[tuple[Evaluate, list[Value]]] = [
            (each.argument, []) for each in aggregates if each.argument is not None
        ]
        self.accumulators: Sequence[Accumulator | None] = ()
        self.members: Bag | None = None


class Grouping:
    """Groups rows and computes aggregates. `members` are the names and slots of GROUP AS."""

    def __init__(
        self,
        keys: Sequence[Evaluate],
        aggregates: Sequence[Aggregation],
        members: Sequence[tuple[str, int]] | None,
    ) -> None:
        self._keys = keys
        self._aggregates = aggregates
        self._of_values = [each for each in aggregates if each.argument is not None]
        self._members = members

    def rows(self, row: Row, rows: Iterable[Row]) -> Iterator[Row]:
        for group in self._groups(rows):
            members = [] if self._members is None else [group.members or Bag()]
            keys = [None if each is MISSING else each for each in group.keys]
            yield (*row, *keys, *self._results(group, row), *members)

    def _groups(self, rows: Iterable[Row]) -> Iterable[_Group]:
        keys, members = self._keys, self._members
        is_single = len(keys) == 1
        keys_of: Evaluate = keys[0] if is_single else lambda row: [key(row) for key in keys] if keys else ""
        identity_of: Callable[[Any], object] = _identity if is_single else _identities
        # Without GROUP BY there is always one group, possibly empty.
        groups: dict[object, _Group] = {} if keys else {"": _Group((), self._aggregates)}
        collected_max = COLLECTED_ROWS_OF_GROUP_MAX
        for each in rows:
            own = keys_of(each)
            identity = own if type(own) is str else identity_of(own)
            group = groups.get(identity)
            if group is None:
                group = groups[identity] = _Group([own] if is_single else own, self._aggregates)
                share = max(COLLECTED_ROWS // len(groups), COLLECTED_ROWS_OF_GROUP_MIN)
                collected_max = min(share, COLLECTED_ROWS_OF_GROUP_MAX)
            for argument, values in group.inputs:
                value = argument(each)
                if value is not None and value is not MISSING:
                    values.append(value)
            if members is not None:
                group.members = group.members or Bag()
                group.members.append(object_of((name, each[slot]) for name, slot in members))
            group.rows += 1
            if not group.rows % collected_max:
                self._accumulate(group)
        return groups.values()

    def _accumulate(self, group: _Group) -> None:
        if not group.accumulators:
            group.accumulators = [each.accumulator and each.accumulator() for each in self._of_values]
        for accumulator, (_, values) in zip(group.accumulators, group.inputs, strict=True):
            if accumulator is not None and values:
                accumulator.add(values)
                values.clear()

    def _results(self, group: _Group, row: Row) -> Iterator[Value]:
        if group.accumulators:
            self._accumulate(group)
        inputs, accumulators = iter(group.inputs), iter(group.accumulators)
        for compute, argument, _ in self._aggregates:
            if argument is None:
                yield group.rows
            else:
                (_, values), accumulator = next(inputs), next(accumulators, None)
                yield compute(values, row) if accumulator is None else accumulator.result(row)


def _identity(value: Value) -> object:
    """The hash key of a group: the text of a string or Ion symbol, else `order_key`."""
    key = order_key(value)
    return key[1] if key[0] == TEXT else key


def _identities(values: Sequence[Value]) -> object:
    return tuple([each if type(each) is str else _identity(each) for each in values])


def accumulator_of(binder: Binder, node: Aggregate, compute: Compute) -> Callable[[], Accumulator] | None:
    """Return a factory of accumulators that compute the aggregate incrementally.

    Returns None if the aggregate needs all values at once, or if the statement uses Ion values.
    """
    function = node.function
    if binder.dialect.has_exact_values or function == "STRING_AGG":
        return None
    if node.routine is not None:
        return None if node.routine.fold is None else partial(_FoldAccumulator, node.routine.fold, compute)
    if node.distinct:
        return None if function in EXTREMES else partial(_Distinct, compute)
    if function == "COUNT":
        return _Count
    if function in ("SUM", "AVG"):
        of_terms = overloads.aggregating(binder, "SUM", node, distinct=False)
        return partial(_Sum, of_terms, compute, is_mean=function == "AVG")
    of_values = overloads.aggregating(binder, function, node, distinct=False)
    if function in EXTREMES and binder.dialect.refuses_wrong_types:
        witnesses = partial(witnesses_of_order, is_greatest=function == "MAX")
        return partial(_FoldAccumulator, lambda values: [of_values(values), *witnesses(values)], compute)
    return partial(_FoldAccumulator, lambda values: [of_values(values)], compute)


class _Count:
    __slots__ = ("_count",)

    def __init__(self) -> None:
        self._count = 0

    def add(self, values: list[Value]) -> None:
        self._count += len(values)

    def result(self, row: Row) -> Value:
        return self._count


class _Sum:
    __slots__ = ("_compute", "_count", "_is_mean", "_of_terms", "_sum")

    def __init__(self, of_terms: Callable[[list[Value]], Value], compute: Compute, *, is_mean: bool) -> None:
        self._of_terms = of_terms
        self._compute = compute
        self._is_mean = is_mean
        self._count = 0
        self._sum = RunningSum()

    def add(self, values: list[Value]) -> None:
        self._count += len(values)
        self._sum.add(values)

    def result(self, row: Row) -> Value:
        terms = self._sum.terms()
        total = self._of_terms(terms)
        if total is MISSING:
            return self._compute(terms, row)  # The terms are then values of wrong types.
        return mean(total, self._count) if self._is_mean and self._count else total


class _FoldAccumulator:
    """An accumulator that uses `fold` to reduce its values to a shorter, equivalent list."""

    __slots__ = ("_compute", "_fold", "_values")

    def __init__(self, fold: Callable[[list[Value]], list[Value]], compute: Compute) -> None:
        self._fold = fold
        self._compute = compute
        self._values: list[Value] = []

    def add(self, values: list[Value]) -> None:
        self._values = self._fold(self._values + values)

    def result(self, row: Row) -> Value:
        return self._compute(self._values, row)


class _Distinct:
    __slots__ = ("_compute", "_values")

    def __init__(self, compute: Compute) -> None:
        self._compute = compute
        self._values: dict[object, Value] = {}

    def add(self, values: list[Value]) -> None:
        self._values.update({each if type(each) is str else _identity(each): each for each in values})

    def result(self, row: Row) -> Value:
        return self._compute([*self._values.values()], row)
