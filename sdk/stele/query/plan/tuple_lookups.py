"""Look up a list of tuples one by one, instead of all combinations of their columns' values."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Row, Unbound
from stele.query.plan.terms import Term, Tuples
from stele.query.values.indexed import IndexField
from stele.query.values.order import order_key
from stele.query.values.ranges import Range

TUPLE_RANGES_MAX = 100_000
"""Maximum index ranges for a list of tuples. Beyond that, its columns are looked up as separate lists."""

Ranges = Callable[[Row, Sequence[IndexField]], list[Range]]
"""Computes the ranges to read of an index with these fields."""


def shared_tuples(terms: Sequence[Term]) -> Tuples | None:
    """The first list of tuples that has several of the `terms` as its columns, or None."""
    lists = [each.column.tuples for each in terms if each.column]
    return next((each for each in lists if lists.count(each) > 1), None)


def for_each_tuple(terms: Sequence[Term], row: Row) -> Iterator[Sequence[Term]]:
    """Yield the terms as they are for each of their shared tuples, or once if they share none."""
    tuples = shared_tuples(terms)
    if tuples is None:
        yield terms
        return
    columns = [each.column if each.column and each.column.tuples is tuples else None for each in terms]
    for values in tuples(row):
        yield [column.term(values) if column else term for term, column in zip(terms, columns, strict=True)]


def by_tuples(equal: Sequence[Term], ranges_of: Callable[[Sequence[Term]], Ranges]) -> Ranges:
    """The ranges of the equalities `equal`, without the combinations that no tuple has."""
    combined = ranges_of(equal)

    def find(row: Row, fields: Sequence[IndexField]) -> list[Range]:
        found: dict[tuple[object, ...], Range] = {}
        try:
            for terms in for_each_tuple(equal, row):
                found |= {
                    (order_key([*each.equal]), each.span): each for each in ranges_of(terms)(row, fields)
                }
                if len(found) > TUPLE_RANGES_MAX:
                    return combined(row, fields)
        except (EvaluationFailed, Unbound):
            return combined(row, fields)
        return [found[each] for each in sorted(found)]

    return combined if shared_tuples(equal) is None else find
