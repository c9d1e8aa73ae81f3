"""End the query of EXISTS at its first row, which needs no sort.

    EXISTS (SELECT … ORDER BY a)  →  EXISTS (SELECT … LIMIT 1)

The query must be harmless (failures.py). Under the same member of Rewrite, a table that is scanned more than
once is cached only as far as it is read (`Table.shared_documents`).
"""

from __future__ import annotations

from dataclasses import replace

from stele.query.bind.binder import Binder
from stele.query.bind.clauses import aggregates_of
from stele.query.bind.dialect import Rewrite
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.syntax.tree import Literal_, Node, Select, SetOperation


def up_to_first_row(query: Node, binder: Binder) -> Node:
    """A query that has a row exactly if `query` has one."""
    if Rewrite.EARLY_STOP not in binder.dialect.rewrites or not is_harmless(query, binder):
        return query
    match query:
        case SetOperation("union"):
            left, right = (up_to_first_row(each, binder) for each in (query.left, query.right))
            return replace(query, left=left, right=right)
        case Select() if not aggregates_of(query):
            return replace(query, order=(), limit=query.limit or Literal_(1))
    return query
