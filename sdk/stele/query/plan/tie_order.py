"""Sort the rows that ORDER BY leaves tied by the columns that the query reads, if it reads a subquery.

Rewrites let another index find a subquery's rows, so this order holds with and without them. An ORDER BY of
the subquery comes first. No rewrite enters a subquery with LIMIT. For dialects with resolved names.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from stele.query.bind.clauses import aggregates_of
from stele.query.plan.rewrites.substitution import reads_only, without_constants
from stele.query.syntax.tree import Join, Path, Select, SetOperation, Sort, Source, outermost


def with_sorted_ties(node: Select) -> Select:
    queries = [each.expression for each in outermost(node.source, Source)]
    is_open = any(isinstance(each, Select | SetOperation) and each.limit is None for each in queries)
    return _sorted(node) if is_open and (node.order or node.limit or node.where) else node


def _sorted(node: Any) -> Any:
    match node:
        case Select(order=()) | Select(source=Source(Select(order=[_, *_], limit=None, distinct=False))):
            return replace(node, source=_sorted(node.source))
        case Select():
            sources, given = [*outermost(node.source, Source)], [each.expression for each in node.order]
            read = [one for one in outermost(node.columns, Path) if any(reads_only(one, s) for s in sources)]
            keys = [one.expression for one in node.group or ()] if node.group or aggregates_of(node) else read
            added = tuple([Sort(each) for each in dict.fromkeys(keys) if each not in given])
            return replace(node, order=node.order + without_constants(added))
        case Source(Select(limit=None, distinct=False) | SetOperation(limit=None)):
            return replace(node, expression=_sorted(node.expression))
        case Join() | SetOperation():
            return replace(node, left=_sorted(node.left), right=_sorted(node.right))
    return node
