"""Executes the statements that create, alter and drop tables and indexes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, assert_never

from msgspec.json import encode

from node import limits
from node.access.roles import require
from node.problems import Problem
from node.service.index_builds import IndexBuild
from node.service.schema.counters import Counters
from node.service.schema.declaring import Declaring, with_fitting_defaults
from node.service.schema_checks import PartlyDefined, check_steps
from node.service.sender import Sender
from node.service.views import Views
from node.service.writer import (
    Definition,
    Origin,
    Writer,
    committed,
    creation,
    index_creation,
    same_index,
)
from stele.format.errors import InvalidName
from stele.format.names import check_table_name, is_table_id, table_name
from stele.query.postgres.schema_steps import Redeclare, Restart, SchemaSteps, Step
from stele.query.syntax.declarations import alteration_warnings, altered, creation_warnings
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
from stele.rules.index_layout import IndexInvalid
from storage import commands
from storage.index.definition import check as check_index
from storage.outcomes import Committed, Refused
from storage.view import View

_DONE_MEANWHILE = ("table-exists", "table-unknown", "table-dropped", "index-unknown")
"""Errors that IF [NOT] EXISTS ignores, because a concurrent request has already made the same change."""


class Defined(NamedTuple):
    """A schema statement's result: the row with the table's id, if any, and the block after the change."""

    lines: bytes
    seq: int


@dataclass
class SchemaChanges:
    """Executes one statement, and collects its warnings."""

    views: Views
    writer: Writer
    declaring: Declaring
    counters: Counters
    warnings: list[str] = field(default_factory=list)

    def _compare(self, view: View, change: CreateTable, is_postgres: bool) -> None:
        if (info := view.table(change.table)) is not None:
            write_once = info.entry.write_once_seq is not None
            self.warnings += creation_warnings(change, info.declaration, write_once, is_postgres=is_postgres)

    async def _define_all(self, sender: Sender, read: View, ledger_id: bytes, change: SchemaSteps) -> Defined:
        """Execute the steps of a statement in PostgreSQL's dialect. Raises Problem."""
        seq = read.seq
        self.warnings += change.warnings
        if change.ignored is not None:
            self._compare(read, change.ignored, is_postgres=True)
        for step in change.steps:
            require(sender.principal, "define", read.ledger, step.table)
            if isinstance(step, CreateIndex):
                check_name(check_index, step.name, step.fields)
        if len(change.steps) > 1:
            self._check_all(sender, read, change.steps)
        if change.needs_counters:  # Refused until all nodes know counters.
            await self.counters.prepare(read)
        for count, step in enumerate(change.steps):
            try:
                seq = await self._commit_step(sender, read, ledger_id, step)
            except Exception as error:
                if not count:
                    raise
                raise PartlyDefined(change.steps, count, error) from error
        return Defined(b"", seq)

    def _check_all(self, sender: Sender, read: View, steps: Sequence[Step]) -> None:
        """Raise the error with which a rule, a limit or the leader would refuse any of the steps."""
        ledger, store = read.ledger, self.views.store
        store.check_identity(ledger, read.ledger_id)
        check_steps(store.machine.ledgers[ledger], steps)
        origin = self.writer.origin(*self.writer.new_stamp(), sender.principal.name, read.ledger_id)
        for step in steps:
            if isinstance(step, Redeclare):
                declared = step.after, bool(step.write_once), step.before, None
                self.writer.committer.admit(commands.DeclareTable(ledger, step.table, *origin, "", *declared))
            elif not isinstance(step, Restart):
                self.writer.committer.admit(command_of(ledger, step, origin))

    async def _commit_step(self, sender: Sender, read: View, ledger_id: bytes, step: Step) -> int:
        if isinstance(step, Restart):
            await self.counters.restart(read, step.table, step.column, step.number)
            return self.views.store.view(read.ledger).seq
        if isinstance(step, Redeclare):
            return await self._redeclare(sender, read.ledger, ledger_id, step)
        if isinstance(step, CreateIndex):
            origin = self.writer.origin(*self.writer.new_stamp(), sender.principal.name, ledger_id)
            return (await self._create_index(sender, read, step, origin, waits=True)).seq
        return (await self.define(sender, read, ledger_id, step, is_postgres=True)).seq

    async def _redeclare(self, sender: Sender, ledger: str, ledger_id: bytes, step: Redeclare) -> int:
        store, table = self.views.store, step.table
        info, approvals = store.view(ledger).table(table), store.table_rules(ledger, table).approvals
        if (info and info.entry.write_once_seq is not None) or (approvals and approvals.rules):
            step = step.protecting()
        try:
            return await self.declaring.declare(
                sender, ledger, ledger_id, table, step.applied, step.write_once, step.tested, step.sql
            )
        except Problem as problem:
            found = step.refusal(problem.members.get("rule", ""), problem.members.get("field", ""))
            if found is None:
                raise
            sqlstate, reason = found
            detail = f"table {table!r} was not changed: {reason}"
            raise Problem("query-invalid", detail, sqlstate=sqlstate) from problem

    async def define(
        self,
        sender: Sender,
        read: View,
        ledger_id: bytes,
        change: SchemaChange | SchemaSteps,
        *,
        is_postgres: bool = False,
    ) -> Defined:
        """Execute a CREATE or DROP. Raises Problem."""
        if isinstance(change, SchemaSteps):
            return await self._define_all(sender, read, ledger_id, change)
        ledger = read.ledger
        if isinstance(change, UndropTable) and not is_table_id(change.table_id):
            dropped = self.views.store.view(ledger).table(change.table_id)
            change = change if dropped is None else UndropTable(dropped.id)
        table = changed_table(change)
        require(sender.principal, "define", ledger, table)
        if isinstance(change, AlterTable):
            return await self.alter(sender, ledger, ledger_id, change)
        origin = self.writer.origin(*sender.stamp(), sender.principal.name, ledger_id)
        match change:
            case CreateTable(tags=tags):
                if tags:
                    raise Problem("query-invalid", "only clients of Amazon QLDB can create tables with tags")
                check_name(check_table_name, table)
            case UndropTable(table_id):
                self.views.store.view(ledger).check_table(table_id)
            case CreateIndex(_, name, fields):
                check_name(check_index, name, fields)
                return await self._create_index(sender, read, change, origin)
        command = command_of(ledger, change, origin)
        outcome = await self.writer.define(command, sender.principal, sender.import_id())
        is_optional = isinstance(change, (CreateTable, DropTable, DropIndex)) and change.is_optional
        if is_optional and isinstance(outcome, Refused) and outcome.reason in _DONE_MEANWHILE:
            if isinstance(change, CreateTable):
                self._compare(self.views.store.view(ledger), change, is_postgres)
            return Defined(b"", self.views.store.view(ledger).seq)
        return self._defined(sender, read, table, committed(self.writer.accepted(command, outcome)))

    def _defined(self, sender: Sender, read: View, table: str, block: Committed) -> Defined:
        view = show_block(self.writer, sender, read, block)
        info = None if view is None else view.table(table)
        return Defined(b"" if info is None else row_of("tableId", info.id), block.seq)

    async def alter(self, sender: Sender, ledger: str, ledger_id: bytes, change: AlterTable) -> Defined:
        """Execute an ALTER TABLE, which checks the table's documents first. Raises Problem."""

        def alter(before: Declaration | None) -> Declaration | None:
            after = with_fitting_defaults(before, altered(before, change))
            self.warnings = alteration_warnings(change, before, after)
            return after

        seq = await self.declaring.declare(sender, ledger, ledger_id, change.table, alter, change.write_once)
        info = self.views.store.view(ledger, seq).table(change.table)
        return Defined(b"" if info is None else row_of("tableId", info.id), seq)

    async def _create_index(
        self, sender: Sender, read: View, change: CreateIndex, origin: Origin, *, waits: bool = False
    ) -> Defined:
        ledger, store = read.ledger, self.views.store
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
            return Defined(b"", store.view(ledger).seq)
        block = committed(self.writer.accepted(command, outcome))
        if waits:
            await build.wait(block.seq, limits.QUERY_TIMEOUT_S)
        return self._defined(sender, read, change.table, block)


def show_block(writer: Writer, sender: Sender, read: View, block: Committed) -> View | None:
    """Return a view of the ledger after `block`; None if the ledger was deleted.

    Also records the block number of the view `read`, which the response reports to the client.
    """
    view = writer.view_after(read.ledger, block)
    if view is not None:
        sender.shows(view.ledger_id, read.seq)
    return view


def changed_table(change: SchemaChange) -> str:
    return table_name(change.table_id) if isinstance(change, UndropTable) else change.table


def command_of(ledger: str, change: SchemaChange, origin: Origin) -> Definition:
    """The command for a schema change. Raises Problem for ALTER TABLE: see `SchemaChanges.alter`."""
    match change:
        case AlterTable():
            raise Problem("query-invalid", "ALTER TABLE cannot be part of a transaction: send it alone")
        case CreateTable(table=table, sql=sql) if sql is not None:
            return commands.CreateSqlTable(ledger, table, *origin, change.declaration, change.write_once, sql)
        case CreateTable(table=table):
            return creation(ledger, table, origin, change.declaration, write_once=change.write_once)
        case DropTable(table=table):
            return commands.DropTable(ledger, table, *origin)
        case CreateIndex(table=table):
            return index_creation(ledger, table, change, origin)
        case DropIndex(table=table, index=index):
            return commands.DropIndex(ledger, table, index, *origin)
        case UndropTable(table_id):
            return commands.UndropTable(ledger, changed_table(change), table_id, *origin)
        case _:
            assert_never(change)


def check_name(check: Callable[..., object], *named: object) -> None:
    """Call the name validator `check(*named)`, and convert its error to Problem (query-invalid)."""
    try:
        check(*named)
    except (InvalidName, IndexInvalid) as error:
        raise Problem("query-invalid", str(error)) from error


def row_of(name: str, value: str) -> bytes:
    return b'{"%b":%b}\n' % (name.encode(), encode(value))
