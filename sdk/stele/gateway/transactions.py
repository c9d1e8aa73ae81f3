"""PostgreSQL's transaction states and savepoints, on a transaction of the ledger."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing

from pygwire import TransactionStatus

from stele.client.errors import SteleError, TransactionEnded
from stele.client.queries.postgres import (
    Part,
    PostgresStatements,
    PostgresTransaction,
    Statement,
    sqlstate_of,
)
from stele.client.session import idempotency_key_of
from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.gateway.advisory_locks import AdvisoryLocks
from stele.gateway.cancellation import Cancellation
from stele.gateway.errors import LIMIT_EXCEEDED, NOT_SUPPORTED, Refusal, refusal_of
from stele.gateway.parts import ADVICE, FAILED_TRANSACTION, Tally
from stele.gateway.prepared import StatementRegistry
from stele.gateway.savepoints import Savepoint, Savepoints, too_many_savepoints
from stele.gateway.settings import COMMIT_IN_PARTS, OF_TRANSACTION, Settings
from stele.query.syntax.tokens import DEFINING, first_word
from stele.wire.ledgers import TableInfo
from stele.wire.postgres import LOCK_NOT_AVAILABLE, SERIALIZATION_FAILURE, Description, Waits

NO_TRANSACTION = "25P01"
IN_TRANSACTION = "25001"
ALONE_WAITS_S = (0.5, 1.0, 2.0, 4.0, 12.0)
"""The waits of a write outside a transaction for its rows. It can be cancelled only between them."""

_NOW_US = Statement("SELECT (extract(epoch FROM now()) * 1000000)::bigint")


class Transactions:
    """Tracks a connection's transaction state, and decides when to commit.

    Outside a BEGIN block, the statements up to the next ReadyForQuery are an implicit transaction. Methods
    raise Refusal and SteleError.
    """

    def __init__(
        self,
        statements: PostgresStatements,
        settings: Settings,
        cancellation: Cancellation,
        registry: StatementRegistry,
        locks: AdvisoryLocks,
        notify: Callable[[str, str, str], None],
    ) -> None:
        self._statements, self._settings, self._cancellation = statements, settings, cancellation
        self._registry, self._locks, self._notify = registry, locks, notify
        self._settings_before = settings.values
        self._savepoints = Savepoints()
        self._not_undone = ""
        """Why a rollback to a savepoint has left writes. The transaction can then only be rolled back."""
        self._open: PostgresTransaction | None = None
        """The open ledger transaction, begun on first use.

        It is cleared before its commit or abort is awaited, so it ends only once.
        """
        self.status = TransactionStatus.IDLE
        self._uncommitted = Tally()
        self.committed = Tally()
        """The writes that stele.commit_in_parts has committed. Kept after a failed commit, for its error."""
        self.has_defined = False
        """Whether the open ledger transaction may have definitions, which only it can show."""
        self._tables: list[TableInfo] | None = None
        """Its tables, until its next definition or rollback to a savepoint."""
        self._alone_wait_s: float | None = None
        statements.waits = self._waits

    def _waits(self) -> Waits:
        timeout_s = self._alone_wait_s or self._settings.duration_s("lock_timeout")
        return Waits(timeout_s, self._settings.keeps_snapshot)

    @property
    def in_block(self) -> bool:
        return self.status is not TransactionStatus.IDLE

    @property
    def has_begun(self) -> bool:
        """Whether a statement has run in the ledger's transaction."""
        return self._open is not None or self.committed.statements > 0

    @property
    def writes(self) -> int:
        """The number of statements whose writes wait for the commit."""
        return self._uncommitted.statements

    @property
    def open_id(self) -> str | None:
        return None if self._open is None else self._open.id

    def of_ledger(self) -> PostgresTransaction:
        self._open = self._open or self._statements.begin()
        return self._open

    def _take_open(self) -> PostgresTransaction | None:
        ended, self._open = self._open, None
        self._locks.keep_transaction(is_kept=False)
        self.has_defined, self._tables = False, None
        return ended

    async def pending_tables(self) -> list[TableInfo] | None:
        """The tables with the transaction's definitions. None if it has none."""
        if self.has_defined and self._tables is None:
            self._tables = await self.of_ledger().tables()
        return self._tables

    def check_not_failed(self) -> None:
        if self.status is TransactionStatus.ERROR_TRANSACTION:
            raise Refusal(
                FAILED_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            )

    def check_takes_statements(self) -> None:
        """Raise Refusal unless the transaction may still read or write the ledger."""
        if self._not_undone:
            raise _refusal_of_rollback(self._not_undone)

    def check_in_block(self, command: str) -> None:
        if not self.in_block:
            raise Refusal(NO_TRANSACTION, f"{command} can only be used in transaction blocks")

    def begin(self) -> None:
        self.status = TransactionStatus.IN_TRANSACTION

    def set_modes(self, modes: Mapping[str, str]) -> None:
        for name, value in modes.items():
            self.set(name, value)

    def set(self, name: str, text: str | None, *, is_local: bool = False) -> None:
        """Change a setting. After the first query, a transaction's modes can only change to read-only."""
        before = self._settings.values
        self._settings.set(name, text, is_local=is_local)
        if self.has_begun and name.lower() in OF_TRANSACTION:
            change = name.lower(), self._settings[name.lower()]
            if change not in (("transaction_read_only", "on"), (change[0], before.current[change[0]])):
                raise Refusal(IN_TRANSACTION, f"{name} must be set before any query")

    async def end(self, *, commit: bool, chain: bool = False) -> bool:
        """Commit or roll back the explicit or implicit transaction. Returns whether it has committed."""
        failure = self._failure_of_commit() if commit else None
        commit = commit and failure is None and self.status is not TransactionStatus.ERROR_TRANSACTION
        self._statements.now_us = None
        values, settings = self._settings.values, self._settings
        await self._registry.close_portals_of_transaction(keeps_held=commit)
        ended = self._take_open()
        self._savepoints, self._not_undone = Savepoints(), ""
        self.status, self._uncommitted = TransactionStatus.IDLE, Tally()
        settings.roll_back(self._settings_before)
        settings.end_transaction(settings.values)
        if ended is not None and commit:
            self._cancellation.begin_commit()
            await ended.commit()
        elif ended is not None:
            await ended.abort()
        await self._locks.release_of_transaction()  # After a failed commit, `fail` does this.
        if failure is not None:
            raise failure
        self.committed = Tally()  # After a failed commit, `fail` does this, when the error has its text.
        if commit:
            settings.end_transaction(values)
            self._registry.keep_cursors()
        self._settings_before = settings.values
        if chain:
            self.begin()
            self.set_modes({name: values.current[name] for name in OF_TRANSACTION})
        return commit

    def _failure_of_commit(self) -> Refusal | None:
        """The error of COMMIT. As in PostgreSQL, there is none after a failure that the program has seen."""
        if self._not_undone:
            return _refusal_of_rollback(self._not_undone)
        if self._savepoints.has_overflowed:
            return too_many_savepoints()
        has_failed = self.status is TransactionStatus.ERROR_TRANSACTION
        return None if has_failed else self._registry.held_failure()

    async def fix_time(self) -> None:
        """Pin now() to the cluster's time, so that it is the same across stele.commit_in_parts' commits."""
        if self._settings.commits_in_parts and self._statements.now_us is None:
            [[now_us]] = [
                row async for part in (self._open or self._statements).run(_NOW_US) for row in part.rows
            ]
            self._statements.now_us = int(str(now_us))

    async def describe(self, statement: Statement) -> Description:
        text, _, parameter_types, time_zone, _ = statement
        source = self.of_ledger() if self.has_defined else self._statements
        return await source.describe(text, parameter_types, time_zone=time_zone)

    async def run_alone(self, write: Statement) -> Part:
        """Commit a statement as a transaction of its own."""
        # All attempts have one key, because a proxy may have repeated a request, which then waits for itself.
        key, left_s = idempotency_key_of(None), self._settings.duration_s("lock_timeout") or math.inf
        for wait_s in ALONE_WAITS_S:
            self._alone_wait_s = min(wait_s, left_s)
            try:
                with self._cancellation.committing(is_last=True):
                    [part] = [each async for each in self._statements.run(write, idempotency_key=key)]
            except SteleError as error:
                if sqlstate_of(error) != LOCK_NOT_AVAILABLE or (left_s := left_s - wait_s) <= 0:
                    raise
            else:
                return part
            finally:
                self._alone_wait_s = None
            await asyncio.sleep(0)  # A cancellation takes effect here.
        raise Refusal(SERIALIZATION_FAILURE, "a row stayed locked for too long: run the transaction again")

    def keep_open(self) -> None:
        """Let a transaction that locks rows last as long as its connection."""
        self._locks.keep_transaction(is_kept=True)

    async def lock(self, query: Statement) -> AsyncGenerator[Part, None]:
        """Run a query that locks rows, so that a rollback to a savepoint releases them."""
        self.keep_open()
        number = self._savepoints.number_to_set(self._written)
        async with aclosing(self.of_ledger().run(query, savepoint=number)) as parts:
            async for part in parts:
                if number is not None:
                    self._savepoints.mark(number, self._uncommitted.copy())
                    number = None
                yield part

    async def write(self, statement: Statement, *, is_insert: bool = False) -> Part:
        """Run a write statement in the transaction, and return its result.

        With the setting stele.commit_in_parts, a transaction that would exceed its size limit is committed
        first, and the write runs in a new transaction.
        """
        is_full = self._uncommitted.counts["INSERT"] >= TRANSACTION_ROWS_MAX
        if is_full and self._settings.commits_in_parts and is_insert:
            await self.commit_part()  # An attempt that fails would use up numbers of identity columns.
        had_statements = self._open is not None
        try:
            return await self._write(statement)
        except SteleError as error:
            if error.slug != "transaction-too-large" or not had_statements:
                raise
            if not self._settings.commits_in_parts:
                raise _refusal_of_size(error) from error
            await self.make_room(error)
            return await self._write(statement)

    async def _write(self, statement: Statement) -> Part:
        number = self._savepoints.number_to_set(self._written)
        [part] = [each async for each in self.of_ledger().run(statement, savepoint=number)]
        if number is not None:
            self._savepoints.mark(number, self._uncommitted.copy())
        self._uncommitted.note(part.tag or "")
        if first_word(statement.text) in DEFINING:
            self.has_defined, self._tables = True, None
        return part

    async def write_together(self, writes: Sequence[Statement]) -> list[Part | SteleError | Refusal]:
        """As `PostgresTransaction.run_writes`. The write before these has set any savepoint."""
        found: list[Part | SteleError | Refusal] = [*await self.of_ledger().run_writes(writes)]
        for each in found:
            if isinstance(each, Part):
                self._uncommitted.note(each.tag or "")
            elif isinstance(each, SteleError) and each.slug == "transaction-too-large":
                found[-1] = _refusal_of_size(each)
        return found

    async def write_part(self, statement: Statement) -> Part:
        """Commit the transaction so far, and then this statement by itself. For stele.commit_in_parts."""
        await self.commit_part()
        with self._cancellation.committing():
            [part] = [each async for each in self._statements.run(statement)]
            written = Tally()
            written.note(part.tag or "")
            self._note_committed(written)
        return part

    async def make_room(self, too_large: SteleError) -> None:
        """Commit the transaction so far, after a write has exceeded a limit. For stele.commit_in_parts."""
        try:
            await self.commit_part()
        except TransactionEnded:  # Some limits end the transaction.
            raise too_large from None

    async def commit_part(self) -> None:
        """Commit the transaction so far. For stele.commit_in_parts."""
        await asyncio.sleep(0)  # An interruption that has waited for the last commit gets its turn.
        ended = self._take_open()
        written, self._uncommitted = self._uncommitted, Tally()
        if ended is None:
            return
        with self._cancellation.committing(), self._savepoints.ending_part():
            try:
                await (ended.commit() if written.statements else ended.abort())
            except TransactionEnded:
                raise
            except SteleError as error:  # The commit failed, not the next statement: callers must not retry.
                raise refusal_of(error) from error
            self._note_committed(written)

    def _note_committed(self, written: Tally) -> None:
        """Count an intermediate commit's writes. Send a NOTICE if it is the first."""
        if written.statements and not self.committed.statements:
            self._notify("NOTICE", "00000", f"{COMMIT_IN_PARTS} has committed a part: {written}")
        self.committed.add(written)

    async def fail(self) -> None:
        """After an error, roll back an implicit transaction, or mark a BEGIN block as failed."""
        if not self.in_block:
            await self.end(commit=False)
            return
        self.status = TransactionStatus.ERROR_TRANSACTION
        await self._locks.release_of_transaction(self._savepoints.locks_count)
        if not self._savepoints and (ended := self._take_open()) is not None:
            await self._registry.close_portals_of_transaction(keeps_held=False)
            await ended.abort()

    def save(self, name: str) -> None:
        self.check_in_block("SAVEPOINT")
        portals_made, values = self._registry.portals_made, self._settings.values
        locks_count = self._locks.transaction_count
        self._savepoints.add(Savepoint(name, self._written, values, portals_made, locks_count))

    @property
    def _written(self) -> int:
        return self.committed.statements + self.committed.is_uncertain + self.writes

    def release(self, name: str) -> None:
        self.check_in_block("RELEASE SAVEPOINT")
        self._savepoints.release(name)

    async def roll_back_to(self, name: str) -> None:
        self.check_in_block("ROLLBACK TO SAVEPOINT")
        savepoint = self._savepoints.release_after(name)
        self._cancellation.disable()  # Libraries hide the errors of a rollback.
        await self._registry.close_portals_since(savepoint.portals_made)
        await self._undo_writes(savepoint)
        await self._locks.release_of_transaction(savepoint.locks_count)
        if self._not_undone and not savepoint.is_of_django:
            raise _refusal_of_rollback(self._not_undone)
        self.committed.failure = ""
        self._settings.roll_back(savepoint.settings)
        self.begin()

    async def _undo_writes(self, savepoint: Savepoint) -> None:
        """Undo the writes since a savepoint, or record why they stay."""
        reason: str | None = None
        if (mark := savepoint.mark) is not None:
            reason = await self.of_ledger().roll_back_to(mark.number)
            if reason is None:
                self._uncommitted, self._tables = mark.uncommitted, None
                self._savepoints.unmark(mark.number)
        if savepoint.writes != self._written:
            self._not_undone = self._not_undone or reason or f"{COMMIT_IN_PARTS} has ended a part since then"


def _refusal_of_size(error: SteleError) -> Refusal:
    return Refusal(LIMIT_EXCEEDED, f"{error}; split the transaction, or {ADVICE}")


def _refusal_of_rollback(reason: str) -> Refusal:
    return Refusal(
        NOT_SUPPORTED,
        f"ROLLBACK TO SAVEPOINT cannot undo the writes, so the whole transaction has failed: {reason}",
        H="Roll back the whole transaction.",
    )
