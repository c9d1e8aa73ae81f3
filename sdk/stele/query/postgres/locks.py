"""Note the rows of FOR UPDATE and FOR SHARE, which the node locks before it answers.

A query has the keys of its rows in hidden columns. A subquery in FROM without LIMIT or OFFSET hands them to
the query around it, whose conditions then apply first. The last query that has the keys notes them.
"""

from __future__ import annotations

from collections.abc import Sequence

from stele.format.limits import TRANSACTION_ROWS_ASSURED
from stele.query.execute.run import RunContext
from stele.query.plan.rewrites.substitution import all_of
from stele.query.postgres.scopes import Lock, Namespace, column_key, read, result_columns
from stele.query.syntax import tree
from stele.query.values.model import Value
from stele.query.values.routines import LOCKING, Routine


def note_locks(locks: Sequence[Lock], context: RunContext, row: Value) -> None:
    """Note the locks of a row. A join may repeat the row, or lack it or some of its keys."""
    for column, table, is_shared, may_wait in locks if row else ():
        lock = table, (key := row.get(column)), is_shared, may_wait
        if key is not None and len(context.locks) < TRANSACTION_ROWS_ASSURED and lock not in context.locks:
            context.locks.append(lock)


def locking(subquery: tree.Source, columns: int, locks: Sequence[Lock]) -> tree.Select:
    """Build a query that locks the rows of a subquery, and has its first `columns`."""
    first = _noting(locks, read(subquery), read(subquery, column_key(0)))
    others = [read(subquery, column_key(place)) for place in range(1, columns)]
    return tree.Select(result_columns([first, *others]), subquery)


def locking_matches(where: tree.Node | None, names: Namespace) -> tree.Node | None:
    """Extend WHERE to note the locks that subqueries have handed over, for the rows that meet it."""
    rows = [each.row for each in names.ranges if each.row]  # A join tests early what reads only one source.
    for each in names.ranges:
        if each.row and each.locks:
            where = all_of(where, _noting([*each.locks.values()], each.row, tree.Literal_(True), *rows))
    return where


def _noting(locks: Sequence[Lock], row: tree.Node, result: tree.Node, *unused: tree.Node) -> tree.Node:
    def noted(context: RunContext, row: Value, result: Value, *unused: Value) -> Value:
        note_locks(locks, context, row)
        return result

    return tree.Call.of(Routine(LOCKING, noted, "context"), (row, result, *unused))
