"""Evaluate a condition inside the subquery in FROM that it filters, and before GROUP BY if it tests keys.

    SELECT … FROM (A UNION ALL B) x WHERE x.a = 1  →  SELECT … FROM (A WHERE a = 1 UNION ALL B WHERE a = 1) x
    SELECT … GROUP BY a HAVING a = 1               →  SELECT … WHERE a = 1 GROUP BY a

- The condition reads only that subquery. Both are harmless (failures.py).
- No part of the subquery has DISTINCT, LIMIT or OFFSET.
- In a join, `x.a = y.a AND y.a = 1` also gives `x.a = 1`. Only ON and such equalities enter the right side of
  a LEFT JOIN.
- A condition on a group's key applies no function to it, which could tell 1.0 from 1.00.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stele.query.bind.clauses import aggregates_of
from stele.query.bind.scope import Scope
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.plan.rewrites.substitution import all_of, reads_only, stays_small, substituted
from stele.query.plan.sources import SourcePlanner
from stele.query.syntax.tree import (
    Aggregate,
    Call,
    Join,
    Name,
    Node,
    Operation,
    Path,
    Select,
    SetOperation,
    Source,
    has_query,
    names_in,
    outermost,
    terms_of,
)


def pushed_conditions(node: Select, scope: Scope, planner: SourcePlanner) -> Select:
    binder = planner.binder
    if not binder.dialect.has_resolved_names:
        return node
    if node.group and node.having is not None and is_harmless(node, binder):
        keys = [each.expression for each in node.group]
        early = [each for each in terms_of(node.having) if _tests_keys(each, keys)]
        late = [each for each in terms_of(node.having) if each not in early]
        node = replace(node, where=all_of(node.where, *early), having=all_of(*late))
    if node.source is None or not has_query(node.source) or not is_harmless(node.source, binder):
        return node
    terms = terms_of(node.where)
    source, entered = _entered(node.source, [each for each in terms if is_harmless(each, binder)])
    return replace(node, source=source, where=all_of(*[each for each in terms if each not in entered]))


def _tests_keys(condition: Node, keys: Sequence[Node]) -> bool:
    return not has_query(condition) and all(
        each in keys or not (any(names_in(each)) or any(outermost(each, Aggregate)))
        for each in outermost(condition, (Name, Path, Call, Aggregate))
    )


def _entered(node: Source | Join, terms: Sequence[Node]) -> tuple[Source | Join, list[Node]]:
    """FROM with the conditions inside its subqueries, and those conditions that need no further test."""
    if isinstance(node, Source):
        own = [each for each in terms if reads_only(each, node)]
        may_enter = own and stays_small(tuple(own), node.expression)
        query = _filtered(node.expression, own, node) if may_enter else None
        return (node, []) if query is None else (replace(node, expression=query), own)
    if node.kind not in ("inner", "left"):
        return node, []
    on = terms_of(node.condition)
    implied = [*on, *_implied([*terms, *on])]
    left, _ = _entered(node.left, [*terms, *implied] if node.kind == "inner" else terms)
    right, _ = _entered(node.right, [*terms, *implied] if node.kind == "inner" else implied)
    return replace(node, left=left, right=right), []


def _implied(terms: Sequence[Node]) -> Iterator[Node]:
    """Yield `a = 1` for `a = b` and `b = 1`."""
    equalities = [each.operands for each in terms if isinstance(each, Operation) and each.operator == "="]
    pairs = [pair for each in equalities for pair in (each, each[::-1]) if isinstance(pair[0], Path)]
    constants = {column: value for column, value in pairs if not (any(names_in(value)) or has_query(value))}
    return (Operation("=", (column, constants[other])) for column, other in pairs if other in constants)


def _filtered(query: Node, terms: Sequence[Node], source: Source) -> Node | None:
    """The rows of `query` that meet the conditions on `source`; None if these cannot enter."""
    match query:
        case SetOperation("union", keep_all=True):
            left, right = _filtered(query.left, terms, source), _filtered(query.right, terms, source)
            return None if left is None or right is None else replace(query, left=left, right=right)
        case Select(distinct=False, limit=None, offset=None):
            own = substituted(tuple(terms), source, query)
            if query.group is None and not aggregates_of(query):
                return replace(query, where=all_of(query.where, *own))
            return replace(query, having=all_of(query.having, *own))
    return None
