"""Sort a join's first table, and join only the rows that LIMIT needs.

ORDER BY and WHERE must read only that table, and each join must keep its rows: a LEFT JOIN, or a NOT NULL
field that equals the other table's primary key. A stable sort before the join gives the order of one after
it. If rows are lost nevertheless, for example to an erased parent, a further pass sorts more of them.

With GROUP BY the first table's primary key, as in Django's `annotate(Count(…))`, each group comes from one
of its rows. So groups are computed one after the other, and conditions may read any table.

The rewrite does not apply if a skipped row could raise an error.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter

from stele.query.bind.dialect import Rewrite
from stele.query.bind.scope import Scope, bound
from stele.query.execute.compiler import of_parts
from stele.query.execute.grouping import Grouping
from stele.query.execute.run import Row, Rows
from stele.query.execute.sorting import Bounds, ordered
from stele.query.plan.ordered_reading import Ends
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.plan.rewrites.join_partners import sources_of
from stele.query.plan.sources import Found, SourcePlanner, Wishes, table_of
from stele.query.plan.used_fields import completed
from stele.query.syntax import tree
from stele.query.syntax.tree import Join, Node, Operation, Select, Sort, Source, outermost, terms_of
from stele.rules.declaration import Declaration, Field

PASS_GROWTH = 16
"""Each pass sorts this many times the rows of the one before."""


@dataclass(frozen=True)
class Page:
    """The first rows of the table `first` in an `order`, of those that meet its own `conditions`."""

    planner: SourcePlanner
    first: Source
    conditions: Sequence[Node]
    order: tuple[Sort, ...]
    bounds: Bounds

    @classmethod
    def of(
        cls,
        planner: SourcePlanner,
        node: Select,
        scope: Scope,
        bounds: Callable[[], Bounds | None],
        *,
        is_grouped: bool,
    ) -> Page | None:
        """`node` has resolved columns in GROUP BY and ORDER BY."""
        rewrite = Rewrite.GROUPED_PAGE if is_grouped else Rewrite.LIMIT_BEFORE_JOIN
        if rewrite not in planner.dialect.rewrites or not (node.source and node.limit) or scope.width > 1:
            return None
        inner, first = bound(node.source, scope.nested()), next(outermost(node.source, Source))
        own = [each for each in terms_of(node.where) if sources_of(each, inner) in (set(), {first.at})]
        if sources_of(node.order, inner) not in ({first.at}, set()) or node.distinct or node.group_name:
            return None
        if any(outermost(node.order, tree.Aggregate)):
            return None
        keys = [each.expression for each in ((node.group or ()) if is_grouped else node.order)]
        # A client that verifies PartiQL has no indexes. Of tied rows, it may take one that was not joined.
        needs_key = is_grouped or not planner.dialect.has_resolved_names
        if not keys or (needs_key and not _has_key(planner, first, keys, inner)):
            return None
        keeps_rows = len(own) == len(terms_of(node.where)) and _keeps_rows(planner, node.source, inner)
        found = bounds() if (is_grouped or keeps_rows) and is_harmless(node, planner.binder) else None
        return found and cls(planner, first, own, node.order, found)

    @property
    def ends(self) -> Ends:
        return Ends(self.order[:1], self.order, may_skip=True)

    def planned(self, found: Found, first: Source, scope: Scope, inner: Scope, wishes: Wishes) -> Found:
        if first.at == self.first.at and not found.is_ordered:
            found = self._sorted(found, inner)
        return found._replace(rows=completed(found.rows, scope.width))

    def _sorted(self, found: Found, inner: Scope) -> Found:
        compiler = self.planner.compiler
        if not self.order:
            return found._replace(is_ordered=True)
        is_met = of_parts([compiler.condition(each, inner) for each in self.conditions])
        keys = [compiler.sort_key(each.expression, inner) for each in self.order]
        self.planner.steps.sort(self.order, keeps_all=False)

        def meeting(row: Row) -> Iterator[Row]:
            return filter(is_met, found.rows(row))

        def first_rows(row: Row, wanted: int) -> list[Row]:
            some = meeting if found.in_order is None else found.in_order.first_rows(meeting, lambda _: wanted)
            return ordered(some(row), lambda each: each, keys, self.order, wanted)

        def rows(row: Row) -> Iterator[Row]:
            done, wanted = 0, (self.bounds(row)[1] or 0) + 1  # A group ends when the next one begins.
            while len(sorted_rows := first_rows(row, wanted)) == wanted:
                yield from sorted_rows[done:]
                done, wanted = wanted, wanted * PASS_GROWTH
            yield from sorted_rows[done:]

        return found._replace(rows=rows, is_ordered=True, in_order=None)


def by_document(grouping: Grouping, rows: Rows, slot: int) -> Rows:
    """Group the `rows` of each document in `slot` as soon as they end."""

    def groups(row: Row) -> Iterator[Row]:
        for _, own in groupby(rows(row), itemgetter(slot)):
            yield from grouping.rows(row, own)

    return groups


def _keeps_rows(planner: SourcePlanner, node: Source | Join, scope: Scope) -> bool:
    match node:
        case Join("left"):
            return _keeps_rows(planner, node.left, scope)
        case Join("inner", left, Source() as right, Operation("=", sides)):
            fields = [one for each in outermost(left, Source) for one in _fields(planner, each, sides, scope)]
            is_to_key = any(each.not_null for each in fields) and _has_key(planner, right, sides, scope)
            return is_to_key and _keeps_rows(planner, left, scope)
    return isinstance(node, Source)


def _has_key(planner: SourcePlanner, source: Source, nodes: Sequence[Node], scope: Scope) -> bool:
    """Whether expressions include all fields of a table's primary key."""
    declared = planner.binder.declarations.get(table_of(source, scope) or "", Declaration())
    names = {each.name for each in _fields(planner, source, nodes, scope)}
    return bool(declared.primary_key) and names.issuperset(declared.primary_key)


def _fields(planner: SourcePlanner, source: Source, nodes: Sequence[Node], scope: Scope) -> Iterator[Field]:
    """The declared fields of a table that are among expressions."""
    declared = planner.binder.declarations.get(table_of(source, scope) or "", Declaration())
    for node in nodes:
        match node:
            case tree.Path(steps=(tree.Field(name),)) if sources_of(node, scope) == {source.at}:
                yield from (each for each in declared.fields if name.matches(each.name))
