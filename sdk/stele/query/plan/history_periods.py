"""Read only the revisions of a history that were written in some blocks, or its newest revisions.

The plan stays that of a scan, with its filter and its sort. The node leaves out revisions, and keeps the
order of the others. It finds their documents in the journal if that costs less than the scan.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import NamedTuple

from stele.format.limits import INTEGER_MAX
from stele.query.bind.scope import Scope
from stele.query.execute.run import Row
from stele.query.plan.journal import allowed_spans
from stele.query.plan.past import Period
from stele.query.plan.revision_order import BLOCK_PATH, TIME_PATH, uses_only_metadata
from stele.query.plan.terms import Condition, Term, Terms
from stele.query.syntax.tree import Operation, Sort, has_query
from stele.query.values import ranges
from stele.query.values.indexed import Contents, IndexField
from stele.query.values.model import Value
from stele.query.values.names import fold
from stele.query.values.order import NUMBER, TIME
from stele.query.values.ranges import Bound, Span
from stele.query.values.timestamps import EPOCH_NS


class _Blocks(IndexField):
    """The field of block numbers. Unlike an index, it does not round a bound to a float."""

    def compared(self, operator: str, value: Value) -> list[Span]:
        return [ranges.compared(operator, value)]


_HELD: dict[tuple[str, ...], tuple[IndexField, int]] = {
    BLOCK_PATH: (_Blocks("", lambda _: Contents(kinds=1 << NUMBER)), NUMBER),
    TIME_PATH: (IndexField("time", lambda _: Contents()), TIME),
}
_BOUNDS = {"<": 1, "<=": 1, "=": 1, ">=": 1, ">": 1, "BETWEEN": 2}
"""The number of terms of each comparison."""


class PeriodReading(NamedTuple):
    """The `terms` on a revision's block and time. With a `limit`, only so many of the newest are needed."""

    terms: Sequence[Term]
    limit: Callable[[Row], int | None] | None

    @classmethod
    def of(
        cls,
        terms: Terms,
        where: Sequence[Condition],
        sorts: Sequence[Sort],
        scope: Scope,
        limit: Callable[[Row], int | None] | None,
    ) -> PeriodReading:
        found = [[] if has_query(each.node) else terms.of([each]) for each in where]
        found = [[each for each in own if _path(each.path) in _HELD and not each.slots] for own in found]
        # The node counts the revisions within the bounds, so no other condition may drop any.
        are_bounds = all(
            isinstance(node, Operation) and _BOUNDS.get(node.operator) == len(own)
            for (node, _), own in zip(where, found, strict=True)
        )
        field = terms.field(sorts[0].expression, scope) if sorts and sorts[0].descending else None
        is_newest = field is not None and field.is_exact and _path(field.names) in _HELD
        may_end = is_newest and are_bounds and uses_only_metadata(terms, where, sorts, scope)
        return cls([term for each in found for term in each], limit if may_end else None)

    @property
    def text(self) -> str:
        """The access for EXPLAIN."""
        conditions = " AND ".join([each.text for each in self.terms])
        return "JOURNAL" + f" ({conditions})" * bool(conditions) + " UP TO LIMIT" * bool(self.limit)

    def period(self, row: Row) -> Period:
        are_exact = all(_spans([each], _path(each.path), row) != [ranges.ANY] for each in self.terms)
        return Period(
            *self._bounds(BLOCK_PATH, lambda seq: (NUMBER, seq), row),
            *self._bounds(TIME_PATH, lambda time_us: (TIME, EPOCH_NS + time_us * 1000), row),
            self.limit(row) if self.limit and are_exact else None,
        )

    def _bounds(self, path: tuple[str, ...], key: Callable[[int], Bound], row: Row) -> tuple[int, int]:
        span = ranges.hull(_spans(self.terms, path, row))
        first, end = (bisect_left(range(INTEGER_MAX), each, key=key) for each in span)
        return first, end - 1


def _spans(terms: Sequence[Term], path: tuple[str, ...], row: Row) -> list[Span]:
    return allowed_spans(terms, path, *_HELD[path], row)


def _path(names: Sequence[str]) -> tuple[str, ...]:
    return tuple(map(fold, names))
