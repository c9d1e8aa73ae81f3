"""Note the rows of FOR UPDATE and FOR SHARE, which the node locks before it answers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from stele.format.limits import TRANSACTION_ROWS_ASSURED
from stele.query.execute.run import RunContext
from stele.query.postgres.scopes import column_key, read, result_columns
from stele.query.syntax import tree
from stele.query.values.model import Value
from stele.query.values.routines import LOCKING, Routine


class Lock(NamedTuple):
    """A lock on each row of a query. The hidden `column` has the row's key in `table`."""

    column: str
    table: str
    is_shared: bool
    may_wait: bool


def note_locks(locks: Sequence[Lock], context: RunContext, row: Value) -> None:
    if len(context.locks) < TRANSACTION_ROWS_ASSURED:
        context.locks += [(table, row[key], is_shared, may_wait) for key, table, is_shared, may_wait in locks]


def locking(subquery: tree.Source, columns: int, locks: Sequence[Lock]) -> tree.Select:
    """Build a query that locks the rows of a subquery, and has its first `columns`."""

    def first_column(context: RunContext, row: Value) -> Value:
        note_locks(locks, context, row)
        return row.get(column_key(0))

    first = tree.Call.of(Routine(LOCKING, first_column, "context"), (read(subquery),))
    others = [read(subquery, column_key(place)) for place in range(1, columns)]
    return tree.Select(result_columns([first, *others]), subquery)
