"""Snapshots of the database at a known position in its WAL, and reading their tables one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, closing
from typing import NamedTuple

import psycopg2
from psycopg2.extensions import connection as Connection

from stele.runner.retries import DatabaseDown
from stele.source import slots
from stele.source.catalogue import Catalogue, Definition, Scope, read_catalogue
from stele.source.database import blocking, connect, query
from stele.source.pgoutput import Texts
from stele.source.reasons import between
from stele.source.state import Followed
from stele.source.tables import Table, identifier
from stele.source.texts import copied_texts
from stele.source.yielding import yielding

POLL_S = 0.25

_BEGIN = (
    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT %s; SET lock_timeout = '1s'"
)
_BLOCKER = """
SELECT waiting.transactionid::text, holder.pid, datname, usename, application_name FROM pg_locks waiting
JOIN pg_locks holder ON holder.transactionid = waiting.transactionid AND holder.mode = 'ExclusiveLock'
LEFT JOIN pg_stat_activity activity ON activity.pid = holder.pid
WHERE waiting.pid = %s AND NOT waiting.granted
"""
_OF_ONE_TABLE = ("3F000", "42501", "42703", "42809", "42P01", "55P03")
"""SQLSTATEs that affect only one table: it is locked, or has changed since the snapshot."""

OnBlocked = Callable[[str, int], Awaitable[None]]
"""A callback for when an open transaction delays a snapshot.

It gets the transaction's description, and an LSN that the snapshot will come after.
"""


class Unread(DatabaseDown):
    """One table cannot be read in this snapshot. The others can."""


class _Lines(NamedTuple):
    """A file for `copy_expert`, which writes one row at a time."""

    write: Callable[[bytes], None]


class Snapshot:
    """A view of the database at `lsn`. `present` is a second connection, outside the snapshot."""

    def __init__(self, connection: Connection, present: Connection, lsn: int, catalogue: Catalogue) -> None:
        self.connection, self.lsn, self.catalogue = connection, lsn, catalogue
        self._present = present

    def table(self, entry: Followed) -> Table:
        """Describe the mirrored PostgreSQL table `entry` as of this snapshot.

        Raises Unread if the table is gone, or its definition has changed so that it must be compared again.
        """
        if entry.oid in self.catalogue.tables and entry.shape is not None:
            table = self.catalogue.table(entry)
            if between(entry.shape, self.catalogue.shape(table)) is None:
                return table
        raise Unread("its definition has just changed")

    def new_partitions(self, entry: Followed) -> list[Definition]:
        """The newly attached partitions, if reading only them is enough to resynchronize the table.

        Returns [] if the whole table must be read.
        """
        reason = entry.reason
        # Without the excluded columns, rows of two partitions can be equal.
        if not (reason and reason.only_adds_partitions) or (entry.is_insert_only and entry.excluded):
            return []
        found = [each for each in self.catalogue.partitions(entry.oid) if each.oid in reason.partitions]
        may_read = all(each.may_read and each.may_use_schema and not each.has_row_security for each in found)
        return found if may_read else []

    def read(self, entry: Followed, add: Callable[[Texts], None], *, with_partitions: bool = False) -> None:
        """Call `add` with each row of a table. Raises Unread and Yielded.

        `with_partitions` appends the partition's OID to each row. Locks only this table, during the read.
        """
        connection, table = self.connection, self.table(entry)
        names = [identifier(each.name) for each in table.columns] + ["tableoid"] * with_partitions
        parts = [f"ONLY {each.sql_name}" for each in self.new_partitions(entry)]
        parts = parts or [table.sql_name if table.is_partitioned else f"ONLY {table.sql_name}"]
        rows = " UNION ALL ".join(f"SELECT {', '.join(names)} FROM {each}" for each in parts)  # noqa: S608
        lines = _Lines(lambda line: add(copied_texts(line, table.encoding)))
        query(connection, "SAVEPOINT reading")
        try:
            # Lock, then check: names resolve in the current catalogue, not in the snapshot, and TRUNCATE or a
            # rewrite makes a table look empty.
            query(connection, f"{rows} LIMIT 0")
            self._check_unchanged(entry, table)
            with connection.cursor() as cursor:
                cursor.copy_expert(f"COPY ({rows}) TO STDOUT", lines)
            # Partitions and types can change in spite of the lock.
            self._check_unchanged(entry, table)
        except psycopg2.Error as error:
            if error.pgcode not in _OF_ONE_TABLE:
                raise
            self._unlock()
            raise Unread(error.diag.message_primary or "") from None
        except Unread:
            self._unlock()
            raise
        self._unlock()

    def _unlock(self) -> None:
        query(self.connection, "ROLLBACK TO reading; RELEASE reading")

    def _check_unchanged(self, entry: Followed, table: Table) -> None:
        now = read_catalogue(self._present, Scope(oids=[entry.oid], excluded=entry.excluded))
        found = now.table(entry) if entry.oid in now.tables else None
        if (
            found is None
            or found.sql_name != table.sql_name
            or now.shape(found) != self.catalogue.shape(table)
            or any(now.tables[each.oid].sql_name != each.sql_name for each in self.new_partitions(entry))
        ):
            raise Unread("it was altered or rewritten after the snapshot")


@asynccontextmanager
async def snapshot(
    dsn: str, present: Connection, scope: Callable[[], Scope], on_blocked: OnBlocked, slot: str | None = None
) -> AsyncIterator[Snapshot]:
    """Create the replication slot `slot` (None: a temporary slot), and yield its exported snapshot.

    PostgreSQL first waits for all transactions that have written, in any of its databases. `present` is a
    connection outside the snapshot. Reading the snapshot raises Yielded if it blocks another session.
    """
    with ExitStack() as stack:
        with closing(await asyncio.to_thread(connect, dsn, replication=True)) as replication:
            pid = replication.get_backend_pid()
            creating = asyncio.create_task(blocking(replication, slots.create_slot, slot))
            try:
                while not (await asyncio.wait([creating], timeout=POLL_S))[0]:
                    # If a blocker is still open after this LSN is read, the snapshot will be later.
                    lsn = await blocking(present, slots.newest_lsn)
                    if blocker := await blocking(present, _blocker, pid):
                        await on_blocked(blocker, lsn)
            finally:
                creating.cancel()
                await asyncio.gather(creating, return_exceptions=True)
            lsn, name = creating.result()
            connection = stack.enter_context(yielding(dsn))
            query(connection, _BEGIN, name)
        yield Snapshot(connection, present, lsn, await blocking(connection, read_catalogue, scope()))


def _blocker(connection: Connection, pid: int) -> str | None:
    for xid, holder, database, role, application in query(connection, _BLOCKER, pid):
        if holder is None:
            return f"the prepared transaction {xid}"
        session = f"database {database!r}, role {role!r}, application {application!r}"
        return f"transaction {xid} of pid {holder} ({session})"
    return None
