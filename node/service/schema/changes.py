"""The one path of schema changes: they are steps of a transaction, which may have no others."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import assert_never

from msgspec.json import encode

from node import limits
from node.access.roles import require
from node.ledger.committer import Submit
from node.ledger.transaction import Transaction
from node.problems import Problem
from node.service.index_builds import IndexBuild
from node.service.key_actions import KeyActions
from node.service.labelled_errors import labelled
from node.service.schema.committing import Committing
from node.service.schema.converting import RunStatement, convert
from node.service.schema.counters import Counters
from node.service.schema.declaring import Declaring, with_fitting_defaults
from node.service.schema.steps import Defining, check_name, send_alone
from node.service.sender import Sender
from node.service.writer import (
    Signatures,
    Stamp,
    Writer,
    committed,
    index_creation,
    same_index,
)
from stele.format.names import is_table_id, table_name
from stele.query.postgres.schema_steps import (
    ChangeTypes,
    Convert,
    Redeclare,
    Restart,
    Run,
    SchemaSteps,
    Step,
    Unused,
)
from stele.query.syntax.declarations import alteration_warnings, altered
from stele.query.syntax.schema import (
    AlterTable,
    CreateIndex,
    CreateTable,
    DropIndex,
    DropTable,
    SchemaChange,
    UndropTable,
)
from stele.rules.declaration import Declaration
from storage import commands
from storage.index.definition import check as check_index
from storage.ledger_state import CATALOGUE_TABLE
from storage.outcomes import Committed, Outcome, Refused
from storage.view import View

OVERTAKEN = frozenset(("condition-failed", "table-exists", "table-unknown", "table-dropped", "index-unknown"))
"""Refusals of a checked definition that mean a concurrent change. A new attempt sees that change."""


@dataclass
class SchemaChanges:
    """Changes tables and indexes. Its methods raise Problem, and what reading and committing raise."""

    writer: Writer

    def __post_init__(self) -> None:
        self.counters = Counters(self.writer)
        self._declaring = Declaring(self.writer)

    async def define(
        self,
        sender: Sender,
        transaction: Transaction,
        change: SchemaChange | SchemaSteps,
        run: RunStatement | None = None,
        *,
        awaits_builds: bool = True,
    ) -> list[str]:
        """Add all steps of a statement to a transaction, or none. Returns the statement's warnings."""
        if transaction.key is not None:
            raise Problem("invalid-header", "a transaction with an idempotency key cannot define tables")
        is_postgres = isinstance(change, SchemaSteps)
        defining = Defining(self.writer, self._declaring, sender, transaction, is_postgres, awaits_builds)
        if isinstance(change, SchemaSteps):
            defining.warnings += change.warnings
            if change.ignored is not None:
                defining.compare(change.ignored)
        steps = change.steps if isinstance(change, SchemaSteps) else (change,)
        with transaction.atomically():
            # Restarts come last, because nothing undoes them.
            for step in sorted(steps, key=lambda each: isinstance(each, Restart)):
                await KeyActions(self.writer, sender.principal, transaction).check_deferred()
                await self._add(defining, step, run)
        return defining.warnings

    async def _add(self, defining: Defining, step: SchemaChange | Step, run: RunStatement | None) -> None:
        transaction = defining.transaction
        match step:
            case CreateTable():
                await defining.create_table(step)
            case DropTable():
                await defining.drop_table(step)
            case CreateIndex():
                with labelled(transaction.view, defining.is_postgres):
                    await defining.create_index(step)
            case DropIndex():
                await defining.drop_index(step)
            case Redeclare():
                with labelled(transaction.view, defining.is_postgres):
                    await defining.redeclare(step)
            case AlterTable():
                await _alter(defining, step)
            case UndropTable():
                raise send_alone("UNDROP TABLE")
            case ChangeTypes():
                require(defining.sender.principal, "define", transaction.view.ledger)
                transaction.remember_keys(CATALOGUE_TABLE)
            case Unused():
                transaction.remember_keys(step.table)
                if step.is_blank:
                    await self.counters.require_unused(transaction, step.table)
            case Run() | Convert():
                if run is None:
                    raise TypeError("only a statement of PostgreSQL's dialect can run others")
                with labelled(transaction.view, defining.is_postgres):
                    await (run(step.statement) if isinstance(step, Run) else convert(defining, step, run))
            case Restart():
                require(defining.sender.principal, "define", transaction.view.ledger, step.table)
                await self.counters.restart(transaction, step.table, step.column, step.number)
            case _:
                assert_never(step)

    async def commit(
        self,
        sender: Sender,
        transaction: Transaction,
        stamp: Stamp,
        signed: Signatures,
        context: bytes = b"",
        locked: Submit | None = None,
    ) -> tuple[commands.Command, Outcome]:
        """Commit a transaction that has definitions. See `Committing.commit`."""
        committing = Committing(self.writer, self._declaring, sender, transaction)
        return await committing.commit(stamp, signed, context, locked)

    async def commit_draft(
        self, sender: Sender, transaction: Transaction, draft: commands.Transact
    ) -> Outcome:
        """As `commit`, for a command that the caller has prepared. It does not wait for new indexes."""
        _, outcome = await Committing(self.writer, self._declaring, sender, transaction).commit_draft(draft)
        return outcome

    async def commit_open(
        self,
        sender: Sender,
        tx: bytes,
        transaction: Transaction,
        signed: Signatures,
        context: bytes = b"",
        refresh: Callable[[], Awaitable[bool]] | None = None,
    ) -> Outcome | None:
        """Commit and end an open transaction, with or without definitions, as `Writer.commit_open`."""
        if not transaction.pending.steps:
            try:
                await KeyActions(self.writer, sender.principal, transaction).before_commit()
            except Problem:
                self.writer.sessions.end(tx)
                raise
            return await self.writer.commit_open(tx, transaction, sender.principal, signed, context, refresh)
        is_over = True
        transaction.savepoints.release(0)  # The validations now rely on all of its writes.
        try:
            stamp = tx, self.writer.stamps.now_us()
            _, outcome = await self.commit(sender, transaction, stamp, signed, context)
        except Problem as problem:
            is_over = problem.slug != "check-incomplete"  # A repeated commit continues the check.
            raise
        finally:
            if is_over:
                self.writer.sessions.end(tx)
        if isinstance(outcome, Refused) and outcome.reason in OVERTAKEN:
            return Refused("condition-failed", outcome.detail)
        return outcome if isinstance(outcome, Committed | Refused) else None

    async def alone(
        self, sender: Sender, ledger: str, ledger_id: bytes, define: Callable[[Defining], Awaitable[None]]
    ) -> bool:
        """Commit the steps that `define` adds, as a transaction of their own. False if it adds none.

        After a concurrent change, `define` is called again.
        """
        tx = b""
        for attempts_left in reversed(range(limits.STATEMENT_RUNS_MAX)):
            await self.writer.reads.strong()
            if ledger_id:
                self.writer.store.check_identity(ledger, ledger_id)
            transaction = Transaction(self.writer.store.view(ledger))
            await define(Defining(self.writer, self._declaring, sender, transaction))
            if not transaction.pending.steps:
                return False
            stamp = sender.stamp(self.writer.next_attempt(ledger, tx) if tx else None)
            command, outcome = await self.commit(sender, transaction, stamp, {})
            tx = stamp[0]
            if not (attempts_left and isinstance(outcome, Refused) and outcome.reason in OVERTAKEN):
                self.writer.accepted(command, outcome)
                break
        return True

    async def online(
        self, sender: Sender, read: View, change: SchemaChange | SchemaSteps
    ) -> tuple[str, int] | None:
        """Execute a lone statement that works in the background, and so outside a transaction.

        These are CREATE INDEX and UNDROP TABLE. Returns the table's name and the block after the change, or
        None for any other statement. The name is empty if nothing has changed.
        """
        steps = change.steps if isinstance(change, SchemaSteps) else (change,)
        match steps:
            case [CreateIndex() as step]:
                is_postgres = isinstance(change, SchemaSteps)
                with labelled(read, is_postgres):
                    return await self._create_index(sender, read, step, waits=is_postgres)
            case [UndropTable(table_id)]:
                dropped = None if is_table_id(table_id) else read.table(table_id)
                table_id = table_id if dropped is None else dropped.id
                require(sender.principal, "define", read.ledger, table_name(table_id))
                read.check_table(table_id)
                origin = self.writer.origin(*sender.stamp(), sender.principal.name, read.ledger_id)
                command = commands.UndropTable(read.ledger, table_name(table_id), table_id, *origin)
                outcome = await self.writer.define(command, sender.principal, sender.import_id())
                return command.table, committed(self.writer.accepted(command, outcome)).seq
        return None

    async def _create_index(
        self, sender: Sender, read: View, change: CreateIndex, *, waits: bool
    ) -> tuple[str, int]:
        ledger, store = read.ledger, self.writer.store
        require(sender.principal, "define", ledger, change.table)
        check_name(check_index, change.name, change.fields)
        origin = self.writer.origin(*sender.stamp(), sender.principal.name, read.ledger_id)
        command = index_creation(ledger, change.table, change, origin)
        build = IndexBuild(self.writer, sender, command)
        waits = waits or build.restricts_writes
        await build.drop_if_failed(same_index(store.view(ledger), change.table, change))
        outcome = await self.writer.define(command, sender.principal, sender.import_id())
        if change.is_optional and isinstance(outcome, Refused) and outcome.reason == "index-exists":
            known = same_index(store.view(ledger), change.table, change)
            if known is None:
                detail = f"index {change.name!r} exists with another definition: drop it, or use another name"
                raise Problem("index-exists", detail)
            if waits:
                await build.wait(known.created_seq, limits.QUERY_TIMEOUT_S)
            return "", store.view(ledger).seq
        block = committed(self.writer.accepted(command, outcome))
        if waits:
            await build.wait(block.seq, limits.QUERY_TIMEOUT_S)
        return change.table, block.seq


async def _alter(defining: Defining, change: AlterTable) -> None:
    def alter(before: Declaration | None) -> Declaration | None:
        after = with_fitting_defaults(before, altered(before, change))
        defining.warnings += alteration_warnings(change, before, after)
        return after

    await defining.alter(change.table, alter, change.write_once)


def show_block(writer: Writer, sender: Sender, read: View, block: Committed) -> View | None:
    """Return a view of the ledger after `block`; None if the ledger was deleted.

    Also records the block number of the view `read`, which the response reports to the client.
    """
    view = writer.view_after(read.ledger, block)
    if view is not None:
        sender.shows(view.ledger_id, read.seq)
    return view


def row_of(name: str, value: str) -> bytes:
    return b'{"%b":%b}\n' % (name.encode(), encode(value))
