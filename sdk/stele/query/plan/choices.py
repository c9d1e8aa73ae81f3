"""Plan what a run may read instead of a table's access path."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from stele.query.bind.dialect import Rewrite
from stele.query.bind.scope import Scope
from stele.query.execute.run import Documents, Row, Table
from stele.query.plan.access_path import Access
from stele.query.plan.index_reading import in_order_of
from stele.query.plan.key_reading import KeyReading
from stele.query.plan.ordered_reading import Ends, OrderedReading
from stele.query.plan.rewrites.counted_choice import CountedChoice
from stele.query.plan.rewrites.incremental_sort import IndexOrder
from stele.query.plan.terms import Term, Terms
from stele.query.syntax.schema import Index, path_of
from stele.query.syntax.tree import Sort
from stele.query.values.projection import WHOLE, Projection


class Choices(NamedTuple):
    """A range or the order of the key, the first rows in order, and other indexes by their counts."""

    by_key: KeyReading | None = None
    in_order: OrderedReading | None = None
    counted: CountedChoice | None = None
    lookup: Access | None = None
    """The lookups of a join that this read replaces. The documents are sorted into their order."""

    @property
    def rivals(self) -> tuple[Access, ...]:
        return () if self.counted is None else self.counted.rivals

    @property
    def accesses(self) -> tuple[Access, ...]:
        """The reads of indexes that a run may choose."""
        ordered = self.in_order and self.in_order.access
        return (*self.rivals, ordered) if ordered and ordered.index else self.rivals

    def projection(self, access: Access, given: Projection) -> Projection:
        """Add the indexed fields, by which a run sorts documents before it filters them."""
        indexes = [each.index for each in (access, *self.accesses) if each.index and self.accesses]
        indexes += [access.index] if access.index and self.in_order else []
        indexes += [self.lookup.index] if self.lookup and self.lookup.index else []
        paths = {path_of(field)[:1] for each in indexes for field in each.fields}
        return Projection(*[each if each == WHOLE else each | paths for each in given])

    def documents(self, table: Table, row: Row, planned: Callable[[], Documents]) -> Documents:
        """The documents to filter. `planned` reads those of the access path."""

        def unordered() -> Documents:
            return self.counted.documents(table, row, planned()) if self.counted else planned()

        if self.lookup and table.size:  # A receipt's tables have no size, so their joins make no lookups.
            return in_order_of(self.lookup, unordered())
        return self.in_order.documents(table, row, unordered) if self.in_order else unordered()


class Chooser(NamedTuple):
    """Plans the choices beside `access`. `found` are the indexable conditions that need no other table."""

    access: Access
    indexes: Sequence[Index]
    terms: Terms
    found: Sequence[Term]
    scope: Scope
    rewrites: frozenset[Rewrite]

    def choices(self, by_key: KeyReading | None, ends: Ends, order: Sequence[Sort]) -> Choices:
        """`order` is the whole ORDER BY."""
        access, search = self.access, None
        if access.index is not None:
            search = CountedChoice.of(access, self.indexes, self.found)
        may_count = Rewrite.COUNTED_CHOICE in self.rewrites and not ends.has_let
        counted = search if may_count and search and search.rivals else None
        sorts = () if access.is_ordered or not ends.may_skip else ends.sorts
        if by_key and by_key.sorts and (search is None or (may_count and sorts)):
            paths = tuple([partial(by_key.groups, descending=each.descending) for each in by_key.sorts])
            return Choices(by_key, OrderedReading(paths, by_key.described, search), counted)
        if search is None and (by_key or access.fields):  # A range of keys cannot be counted.
            return Choices(by_key)
        return Choices(None, self._by_index(sorts, order[1:], search, may_count=may_count), counted)

    def _by_index(
        self, sorts: Sequence[Sort], later: Sequence[Sort], search: CountedChoice | None, *, may_count: bool
    ) -> OrderedReading | None:
        rewrite = Rewrite.INDEX_ENDS if sorts and sorts[0].is_implied else Rewrite.INCREMENTAL_SORT
        plan = partial(IndexOrder.of, self.access, self.indexes, self.terms, self.found, scope=self.scope)
        orders = [order for each in sorts if rewrite in self.rewrites and (order := plan((each, *later)))]
        if not orders:
            return None
        own = orders[0].access
        if search and all(each.conditions <= own.conditions for each in (search.planned, *search.rivals)):
            search = None
        if search and not may_count:
            return None
        return OrderedReading(tuple([each.groups for each in orders]), own, search)
