"""Take the beginning of an order from an index, and sort only the first rows and their ties.

An index on `created` serves `ORDER BY created DESC, id LIMIT 20`: a run reads groups of documents with equal
`created` until it has 20 rows (ordered_reading.py). Each group has the order of the planned access path, so
rows that tie in all of ORDER BY keep their order, too. NULLS FIRST or LAST reads the nulls separately.

MIN and MAX of one field read the first known value at each end of the index.

The rewrite does not apply if a skipped row could raise an error, or to the past.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby
from typing import NamedTuple

from stele.query.bind.scope import Scope
from stele.query.execute.run import Documents, Row
from stele.query.plan.access_path import Access, by_each, order_of
from stele.query.plan.index_reading import IndexedTable, documents_of, in_order_of, narrowed, place_in_order
from stele.query.plan.ordered_reading import GiveUp, Spend
from stele.query.plan.terms import KEY, Term, Terms, is_quoted
from stele.query.syntax.schema import Index
from stele.query.syntax.tree import Sort
from stele.query.values.order import ABSENT, BOOLEAN, order_key
from stele.query.values.ranges import ANY, Span

SORTS_MAX = 4
"""The most expressions of ORDER BY that are matched with an index."""

# These spans have a lower bound, so that a read under a budget does not count as a scan.
_KNOWN, _UNKNOWN, _BOTH = Span((BOOLEAN,), (ABSENT,)), Span((ABSENT,), ANY.high), Span((BOOLEAN,), ANY.high)


class IndexOrder(NamedTuple):
    """An index whose order is the beginning of a query's. `spans` divide the values of its first sort key."""

    access: Access
    spans: tuple[Span, ...]
    planned: Access
    needs_ties: bool

    @classmethod
    def of(
        cls,
        planned: Access,
        indexes: Sequence[Index],
        terms: Terms,
        found: Sequence[Term],
        sorts: Sequence[Sort],
        scope: Scope,
    ) -> IndexOrder | None:
        """Choose the index that serves the most conditions in `found`, and then the most `sorts`."""
        first, later = sorts[0], sorts[1:SORTS_MAX]
        plain = replace(first, nulls_first=None, is_implied=False)
        orders = [order_of(terms, (plain, *later[:n]), scope, may_stop=True) for n in range(len(later) + 1)]
        candidates = [
            (score, len(access.order), access, access.order[0].path == order.fields[0].path)
            for order in filter(None, orders)
            for access, score in by_each(indexes, found, order)
            if access.order and access.order[0].path != KEY
        ]
        if not candidates:
            return None
        _, _, access, is_by_first = max(candidates, key=lambda each: each[:2])
        spans: tuple[Span, ...] = (_KNOWN,) if first.is_implied else (_BOTH,)
        if is_by_first and first.nulls_first not in (None, first.descending):
            if is_quoted(access.order[0].steps):  # An index ignores the case of names.
                return None
            spans = (_UNKNOWN, _KNOWN) if first.nulls_first else (_KNOWN, _UNKNOWN)
        # Where texts stand for times, values that tie can differ.
        return cls(access, spans, planned, not first.is_implied or terms.sort_key is not order_key)

    def groups(self, table: IndexedTable, row: Row, spend: Spend) -> Iterator[Documents]:
        """Yield the groups of documents that tie in the index's part of the order."""
        if table.expect is None:  # Warnings depend on the pages read.
            raise GiveUp
        place, is_checked = partial(place_in_order, self.access), self.access.order[0].is_checked

        def read(span: Span) -> Documents:
            for each in documents_of(table, narrowed(self.access, span), row):
                spend(1)
                if is_checked and row[0].doubts_order:
                    raise GiveUp
                if span is _BOTH or span.low <= place(each)[0] < span.high:
                    yield each

        for span in self.spans:
            if self.needs_ties:
                yield from (in_order_of(self.planned, tied) for _, tied in groupby(read(span), place))
            else:
                yield from ([each] for each in read(span))
