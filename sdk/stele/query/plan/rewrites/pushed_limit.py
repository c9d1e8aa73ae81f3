"""Let a subquery in FROM, or each part of its UNION ALL, end after the rows that LIMIT can reach.

    SELECT … FROM (A UNION ALL B) x ORDER BY x.a LIMIT 5 OFFSET 2
      →  SELECT … FROM (A ORDER BY a LIMIT 7 UNION ALL B ORDER BY a LIMIT 7) x ORDER BY x.a LIMIT 5 OFFSET 2

- The query reads only the subquery, and keeps each of its rows. It is harmless (failures.py).
- A part that has a LIMIT stays as it is.
- ORDER BY enters only where names are resolved, and not beside DISTINCT or OFFSET.
"""

from __future__ import annotations

from dataclasses import replace

from stele.query.bind.clauses import aggregates_of
from stele.query.bind.scope import Scope
from stele.query.execute.sorting import ROWS_MAX
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.plan.rewrites.substitution import reads_only, stays_small, substituted, without_constants
from stele.query.plan.sources import SourcePlanner
from stele.query.syntax.tree import Call, Node, Select, SetOperation, Sort, Source, has_query
from stele.query.values.model import Value
from stele.query.values.routines import Routine


def pushed_limit(node: Select, scope: Scope, planner: SourcePlanner) -> Select:
    source = node.source
    if node.limit is None or not (isinstance(source, Source) and has_query(source)):
        return node
    keeps_rows = node == Select(node.columns, source, order=node.order, limit=node.limit, offset=node.offset)
    if not keeps_rows or aggregates_of(node) or has_query((node.limit, node.offset)):
        return node
    is_movable = all(planner.dialect.has_resolved_names and reads_only(each, source) for each in node.order)
    if not (is_movable and stays_small(node.order, source.expression) and is_harmless(node, planner.binder)):
        return node
    bounds = (node.limit,) if node.offset is None else (node.limit, node.offset)
    query = _limited(source.expression, Call.of(_END, bounds), node.order, source)
    return replace(node, source=replace(source, expression=query))


def _limited(query: Node, count: Node, order: tuple[Sort, ...], source: Source) -> Node:
    """A query that has at least the first `count` rows of a harmless one, by an `order` of `source`."""
    match query:
        case SetOperation("union", keep_all=True):
            left, right = (_limited(each, count, order, source) for each in (query.left, query.right))
            return replace(query, left=left, right=right)
        case Select(limit=None) if not order:
            return replace(query, limit=count)
        case Select(limit=None, offset=None, distinct=False):
            order = without_constants(substituted(order, source, query))
            return replace(query, order=order + query.order, limit=count)
    return query


def _end(*bounds: Value) -> int:
    """The sum of LIMIT and OFFSET. An invalid one is left for its own query to report."""
    return sum(bounds) if all(type(each) is int and each >= 0 for each in bounds) else ROWS_MAX


_END = Routine("LIMIT + OFFSET", _end, "all")
