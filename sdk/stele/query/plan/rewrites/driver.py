"""Apply the rewrites of the syntax tree to a SELECT, just before it is planned.

Each rule runs once, in the order of `_RULES`, and returns its argument if it does not apply. The planner
comes here for each subquery too, after the query around it.
"""

from __future__ import annotations

from collections.abc import Callable

from stele.query.bind.dialect import Rewrite
from stele.query.bind.scope import Scope
from stele.query.plan.rewrites.merged_subquery import merged_subqueries
from stele.query.plan.rewrites.pushed_conditions import pushed_conditions
from stele.query.plan.rewrites.pushed_limit import pushed_limit
from stele.query.plan.sources import SourcePlanner
from stele.query.plan.tie_order import with_sorted_ties
from stele.query.syntax.tree import Select

Rule = Callable[[Select, Scope, SourcePlanner], Select]
"""Takes a query, the scope around it, and the planner, which knows the dialect and the tables."""

_RULES: tuple[tuple[Rewrite, Rule], ...] = (
    (Rewrite.MERGED_SUBQUERY, merged_subqueries),
    (Rewrite.PUSHED_CONDITIONS, pushed_conditions),
    (Rewrite.PUSHED_LIMIT, pushed_limit),
)


def rewritten(node: Select, scope: Scope, planner: SourcePlanner) -> Select:
    node = with_sorted_ties(node) if planner.dialect.has_resolved_names else node
    for rewrite, rule in _RULES:
        if rewrite in planner.dialect.rewrites:
            node = rule(node, scope, planner)
    return node
