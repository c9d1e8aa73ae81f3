"""Changes the types of columns in PostgreSQL's dialect, and converts the rows that need it."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Protocol, cast

from msgspec.structs import replace

from node.access.roles import require
from node.ledger.transaction import TransactionFull
from node.problems import Problem
from node.service.schema.steps import Defining
from stele.format.limits import TRANSACTION_ROWS_ASSURED
from stele.query.postgres.schema_steps import VALUELESS, Convert
from stele.query.syntax.schema import DropIndex
from stele.rules.sql import NO_SQL
from stele.rules.table import TableEntry
from stele.wire.postgres import QUERY_CANCELED
from storage.view import TableInfo

_TOO_LARGE = (
    "its rows need new revisions, which exceed the limits of a transaction. Stop the writes. Add a column of "
    f"the new type, and fill it with UPDATEs of {TRANSACTION_ROWS_ASSURED} rows each. Then drop the old "
    "column, rename the new one, and give it the default, constraints and indexes. For a primary key, copy "
    "the rows to a new table instead"
)


class RunStatement(Protocol):
    """Runs a statement of PostgreSQL's dialect in the transaction. It reads one table as `former`."""

    def __call__(self, statement: str, former: TableEntry | None = None) -> Awaitable[object]: ...


async def convert(defining: Defining, step: Convert, run: RunStatement) -> None:
    """Add the steps of a change of types. Raises as `Defining`."""
    change, view = step.change, defining.transaction.view
    if step.may_be_free:
        try:
            return await defining.redeclare(change)
        except Problem as problem:
            if problem.members.get("rule") not in ("type", VALUELESS):
                raise
    require(defining.sender.principal, "read", view.ledger, change.table)
    require(defining.sender.principal, "write", view.ledger, change.table)
    former = cast("TableInfo", view.table(change.table)).entry
    for each in step.indexes:  # The old values may not fit them, or may collide with new ones.
        await defining.drop_index(DropIndex(each.table, each.name))
    # The UPDATE checks each row that it changes, and its scan conflicts with all concurrent writes.
    await defining.redeclare(replace(change, sql=replace(change.sql or NO_SQL, is_converting=True)))
    try:
        await run(step.statement, former)
    except (Problem, TransactionFull) as error:
        if isinstance(error, Problem) and (
            error.slug != "query-too-large" or error.members.get("sqlstate") == QUERY_CANCELED
        ):
            raise
        raise Problem("query-too-large", f"table {former.label!r} was not changed: {_TOO_LARGE}") from error
    await defining.redeclare(replace(change, tested=None))
    for each in step.indexes:
        await defining.create_index(each)
