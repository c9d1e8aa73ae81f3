"""Merge a subquery in FROM, or a query of WITH, into the query around it, if it only filters and projects.

    SELECT x.a FROM (SELECT a FROM t WHERE b) x WHERE x.a = 1  →  SELECT a FROM t WHERE b AND a = 1

- The subquery has no DISTINCT, groups, windows, LIMIT or OFFSET. It is harmless (failures.py), except for a
  WHERE that still meets the same rows.
- Its ORDER BY passes to a query that reads nothing else, or is dropped if that only counts.
- In a join, no aggregate may depend on the order of the rows. On the right of a LEFT JOIN, its columns must
  be null without a row. Its own join stays whole unless it is the first source.
- A query of WITH that is used twice is left alone, because both copies have the same variables.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from stele.query.bind.clauses import aggregates_of
from stele.query.bind.scope import Scope
from stele.query.plan.key_order import depends_on_order
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.plan.rewrites.substitution import all_of, stays_small, substituted, without_constants
from stele.query.plan.sources import SourcePlanner
from stele.query.plan.used_fields import only_reads
from stele.query.syntax.tree import (
    Join,
    Literal_,
    Name,
    Node,
    Path,
    Select,
    Source,
    Window,
    has_query,
    outermost,
    own_parts,
    sources_in,
)

MERGES_MAX = 16
"""Each merge copies the query."""


def merged_subqueries(node: Select, scope: Scope, planner: SourcePlanner) -> Select:
    for _ in range(MERGES_MAX if planner.dialect.has_resolved_names else 0):
        merges = (_merged(node, *each, scope, planner) for each in _subqueries(node.source))
        if (found := next(filter(None, merges), None)) is None:
            break
        node = found
    return node


def _subqueries(node: Source | Join | None) -> Iterator[tuple[Source, Select]]:
    """The subqueries without further clauses, at the places where they can be merged."""
    match node:
        case Source(Select(tuple(), Source() | Join()) as inner):
            is_plain = inner == Select(inner.columns, inner.source, where=inner.where, order=inner.order)
            if is_plain and not aggregates_of(inner):
                yield node, inner
        case Join("inner" | "left" as kind, left, right):
            yield from _subqueries(left)
            for source, inner in _subqueries(right) if isinstance(right, Source) else ():
                if isinstance(inner.source, Source) and (kind == "inner" or only_reads(inner.columns)):
                    yield source, inner


def _merged(
    node: Select, source: Source, inner: Select, scope: Scope, planner: SourcePlanner
) -> Select | None:
    aggregates, windows = aggregates_of(node), [*own_parts((node.columns, node.order), Window)]
    is_grouped, is_alone = bool(aggregates) or node.group is not None, node.source is source
    is_counted = is_grouped and not node.group and all(each.function == "COUNT" for each in aggregates)
    if inner.order and not (is_alone and (is_counted or not (is_grouped or windows or node.distinct))):
        return None
    if not is_alone and (planner.compiler.feeds_order or depends_on_order((*aggregates, *windows))):
        return None
    # After GROUP BY, a subquery finds only those keys that are stored fields.
    if is_grouped and has_query((node.columns, node.having, node.order)):
        return None
    if node.limit is not None or (inner.order and not is_counted):
        affected: Node | None = node
    else:
        affected = replace(inner, where=None) if is_alone and node.where is None else node.source
    if not is_harmless(affected, planner.binder) or not _is_separable(node, source, inner, scope):
        return None
    if not stays_small(node, inner):
        return None
    joined, where = _spliced(node.source, source, inner)
    found: Select = substituted(replace(node, source=joined), source, inner)
    if any(isinstance(each.expression, Literal_) for each in found.group or ()):
        return None
    order = without_constants(found.order if is_counted else found.order + inner.order)
    return replace(found, where=all_of(where, found.where), order=order)


def _is_separable(node: Select, source: Source, inner: Select, scope: Scope) -> bool:
    """Whether the subquery's row is read only by its columns, and its variables occur nowhere else."""
    own = {source.at, *[each.at for each in outermost(inner.source, Source)]}
    origins = [each.at for each in sources_in(node)]
    origins += [each.origin for level in scope.levels for each in level if each.origin is not None]
    is_whole = any(
        isinstance(each, Name) and each.origin == source.at for each in outermost(node, (Name, Path))
    )
    return not is_whole and sum(each in own for each in origins) == len(own)


def _spliced(node: Any, source: Source, inner: Select) -> tuple[Any, Node | None]:
    """FROM with the subquery's sources in its place, and the condition that WHERE must add."""
    if not isinstance(node, Join) or inner.source is None:
        return inner.source, inner.where
    if node.right is not source:
        left, where = _spliced(node.left, source, inner)
        return replace(node, left=left), where
    return replace(node, right=inner.source, condition=all_of(node.condition, inner.where)), None
