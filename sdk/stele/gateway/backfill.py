"""Gives the rows of a table the defaults of some columns, in commits of a few rows each."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from stele.client.errors import SteleError
from stele.client.models import Document
from stele.gateway.errors import Refusal
from stele.gateway.session import Session
from stele.query.execute.run import RunContext
from stele.query.postgres.new_columns import default_values
from stele.query.postgres.sqlstates import Failed, Invalid
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Field, quoted
from stele.wire.ledgers import TableInfo

BATCH_ROWS_MAX = 200
"""Other clients' writes wait while a node applies a batch."""

_SCAN_ROWS = 1_000
_TOO_MUCH = ("query-too-large", "transaction-too-large", "body-too-large", "condition-failed")


async def check_updatable(session: Session, table: TableInfo, advice: str) -> None:
    """Raise Refusal if a table's rules forbid the updates of a fill."""
    approvals = await session.ledger.approval_rules(table.name, verify=False)
    if table.write_once_seq is not None:
        reason = "is write-once"
    elif any(each.operation == "put" for each in approvals.rules):
        reason = "needs approvals"
    else:
        return
    raise Refusal("42501", f"table {table.name!r} {reason}, so its rows cannot be filled: {advice}")


async def defaults_of(session: Session, fields: Sequence[Field]) -> Iterator[dict[str, Any]]:
    """The columns' values for one row after another, in their stored form. Raises Refusal."""
    await session.transactions.fix_time()
    now, user = Timestamp.at(session.statements.now_us or 0), await session.statements.principal()
    context = RunContext(now=now, user=user, ledger=session.database)
    values = partial(default_values, fields, context, session.settings["TimeZone"])
    try:
        next(values())
    except (Failed, Invalid) as error:
        raise Refusal(error.sqlstate, str(error)) from error
    return values()


async def pages_of(session: Session, table: str) -> AsyncGenerator[list[Document], None]:
    """Scan a table. Each page shows the present, so the scan may take any time."""
    after = None
    while page := [each async for each in session.ledger.scan(table, after=after, limit=_SCAN_ROWS)]:
        yield page
        after = page[-1].key


@dataclass
class Backfill:
    """Fills columns where they are null. Methods raise Refusal and SteleError."""

    session: Session
    table: str
    fields: Sequence[Field]
    values: Iterator[dict[str, Any]]
    added_seq: int | None = None
    """The block after which the columns were added. A later write's explicit null stays if it is allowed."""

    async def run(self) -> int:
        """Go through the table once, and return the number of updated rows."""
        count, size = 0, BATCH_ROWS_MAX
        async for page in pages_of(self.session, self.table):
            rest = [(each, values) for each in page if (values := self._lacking(each))]
            while rest:
                try:
                    count += await self.session.transactions.update_part(partial(self._update, rest[:size]))
                except SteleError as error:
                    if error.slug not in _TOO_MUCH or len(rest[:size]) == 1:
                        raise
                    size = len(rest[:size]) // 2
                else:
                    rest, size = rest[size:], min(size + 1 + size // 8, BATCH_ROWS_MAX)
        return count

    def _lacking(self, row: Document) -> dict[str, Any]:
        """The values that a row needs."""
        is_later = self.added_seq is not None and row.seq > self.added_seq
        names = [
            each.name
            for each in self.fields
            if row.data.get(each.name) is None
            and (each.not_null or not is_later or each.name not in row.data)
        ]
        values = next(self.values) if names else {}
        return {name: values[name] for name in names if values.get(name) is not None}

    async def _update(self, rows: Sequence[tuple[Document, Mapping[str, Any]]]) -> int:
        """Update rows by their keys, which only PartiQL can do for every table."""
        assignments, parameters = [], list[object]()
        for name in [each.name for each in self.fields]:
            # A concurrent write may have set the column since the scan, even to null.
            column = f"r.{quoted(name)}"
            is_unset = f"{column} IS MISSING OR ({column} IS NULL AND k IN ?)"
            value = "COALESCE(?[CAST(k AS STRING)], NULL)"
            assignments.append(f"{column} = CASE WHEN {is_unset} THEN {value} ELSE {column} END")
            parameters.append([row.key for row, _ in rows if name in row.data])
            parameters.append({row.key: values[name] for row, values in rows if name in values})
        text = f"UPDATE {quoted(self.table)} AS r BY k SET {', '.join(assignments)} WHERE k IN ?"  # noqa: S608
        return len(await self.session.ledger.query(text, *parameters, [row.key for row, _ in rows]))
