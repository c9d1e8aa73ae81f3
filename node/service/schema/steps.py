"""Adds definitions to a transaction, after the checks with which its commit would refuse them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from msgspec.json import decode
from msgspec.structs import asdict, replace

from node.access.roles import require
from node.ledger.pending import Definition
from node.ledger.transaction import Transaction
from node.ledger.validation import rules_in
from node.problems import Problem
from node.service.referencing import check_targets, resolved
from node.service.schema.declaring import Checks, Declaring
from node.service.sender import Sender
from node.service.stored_names import check_unambiguous
from node.service.writer import Origin, Writer, creation, index_creation, refusal, same_index
from stele.format.errors import InvalidName
from stele.format.names import check_table_name, make_table_id
from stele.query.errors import QueryError
from stele.query.postgres.enums import enums_in
from stele.query.postgres.schema_steps import REFUSALS, Redeclare
from stele.query.syntax.declarations import creation_warnings
from stele.query.syntax.schema import CreateIndex, CreateTable, DropIndex, DropTable
from stele.rules.changes import check_step
from stele.rules.declaration import Declaration
from stele.rules.differences import comparable
from stele.rules.documents import rules_of
from stele.rules.errors import RuleBroken, Waiver
from stele.rules.index_layout import IndexInvalid, is_rekeyed
from stele.rules.keys import document_key
from stele.rules.names import check_name_free, name_protection
from stele.rules.references import keys_of, split_keys, with_keys
from stele.rules.sql import NO_SQL, TYPES_TABLE, ForeignKey
from stele.rules.table import IndexDefinition, Table, TableEntry
from stele.wire.ledgers import has_left
from stele.wire.postgres import IN_TRANSACTION
from storage import commands
from storage.apply.moving import stopped_by
from storage.capacity import table_refusal
from storage.errors import LedgerImporting, TableDropped, TableUnknown
from storage.index.definition import check as check_index
from storage.ledger_state import CATALOGUE_TABLE, TableState
from storage.outcomes import Refused
from storage.versions.command_versions import LATEST_VERSION
from storage.versions.legacy import legacy_at
from storage.view import TableInfo

Alter = Callable[[Declaration | None], Declaration | None]
"""Makes the new declaration from the current one. Raises QueryError and Problem."""


@dataclass
class Defining:
    """Adds the definitions of one request to a transaction, and collects their warnings.

    Its methods raise Problem, and what the transaction raises. The caller must then undo the request's steps.
    """

    writer: Writer
    declaring: Declaring
    sender: Sender
    transaction: Transaction
    is_postgres: bool = False
    awaits_builds: bool = True
    """Whether the sender expects a new index to be ready. Otherwise only a unique one is validated."""
    warnings: list[str] = field(default_factory=list)
    checks: Checks = field(default_factory=Checks)

    async def create_table(self, change: CreateTable) -> None:
        name, view = change.table, self.transaction.view
        self._begin(name)
        known = view.table(name)
        if change.tags:
            raise Problem("query-invalid", "only clients of Amazon QLDB can create tables with tags")
        check_name(check_table_name, name)
        if change.is_optional and known is not None and known.state == "active":
            self.compare(change)
            return
        seq, declaration = self.transaction.provisional_seq(), resolved(view, name, change.declaration)
        entry = TableEntry(
            name,
            "active",
            holds=() if known is None else known.entry.holds,
            declaration=declaration,
            write_once_seq=seq if change.write_once else None,
            sql=change.sql,
        )
        with _as_refusal():
            if known is None or known.state == "dropped":
                self._check_name_free(name)
            self._check(known, entry, seq)
        self._add(_creation(view.ledger, entry, self._origin()), entry, seq)

    def _check_name_free(self, name: str) -> None:
        """Raise RuleBroken if a new table would hide a protected one, even one that the transaction drops."""
        now_us, protected = (
            self.writer.stamps.now_us(),
            self.writer.store.protected_tables(self._ledger, name),
        )
        for each in self.transaction.pending.tables.values():
            if each.name.lower() == name.lower() and (kept := name_protection(each.definition, now_us, True)):
                protected[each.name] = kept
        check_name_free(name, protected, now_us)

    def compare(self, change: CreateTable) -> None:
        """Warn if the table that CREATE TABLE IF NOT EXISTS has found differs from the statement's."""
        if (info := self.transaction.view.table(change.table)) is not None:
            write_once = info.entry.write_once_seq is not None
            self.warnings += creation_warnings(
                change, comparable(info.entry), write_once, is_postgres=self.is_postgres
            )

    async def drop_table(self, change: DropTable, table_id: str = "") -> None:
        """Drop a table. With `table_id`, only that table, and not a later one with its name."""
        self._begin(change.table)
        known = self.transaction.view.table(change.table)
        if change.is_optional and (known is None or known.state == "dropped"):
            return
        if not self.is_postgres:
            check_unambiguous(self.transaction.view, self.sender.principal, table_id or change.table)
        if known is not None and table_id not in ("", known.id):
            raise TableDropped(change.table, replaced=True)
        info = self._active(change.table)
        entry = replace(_continued(info), state="dropped")
        self._check(info, entry, self.transaction.provisional_seq())
        command = commands.DropTable(self._ledger, info.name, *self._origin(), self._stored_id(info))
        self._add(command, entry, info.created_seq)

    async def create_index(self, change: CreateIndex) -> None:
        self._begin(change.table)
        check_name(check_index, change.name, change.fields)
        if change.provable and self.awaits_builds:
            raise send_alone("CREATE PROVABLE INDEX")
        known = same_index(self.transaction.view, change.table, change)
        if known is not None and known.state == "failed":
            await self.drop_index(DropIndex(change.table, change.name))
        elif known is not None and change.is_optional:
            return
        info, seq = self._active(change.table), self.transaction.provisional_seq()
        index = IndexDefinition(change.name, seq, change.fields, change.unique)
        entry = replace(_continued(info), indexes=(*info.entry.indexes, index))
        self._check(info, entry, seq)
        command = index_creation(self._ledger, info.name, change, self._origin())
        self._add(replace(command, table_id=self._stored_id(info)), entry, info.created_seq)
        await self._build_at_commit(entry, index)

    async def drop_index(self, change: DropIndex, created_seq: int | None = None) -> None:
        """Drop an index. With `created_seq`, only the index that this block created."""
        self._begin(change.table)
        known = self.transaction.view.table(change.table)
        found = [each for each in (known.entry.live_indexes if known else ()) if each.name == change.index]
        if change.is_optional and not found:
            return
        info = self._active(change.table)
        if not found:
            raise Problem("index-unknown", f"table {info.name!r} has no index {change.index!r}")
        seq = found[0].created_seq
        if created_seq not in (None, seq):
            detail = (
                f"index {change.index!r} of block {created_seq} was dropped; block {seq} has created another "
                "one of that name"
            )
            raise Problem("index-unknown", detail)
        indexes = tuple([each for each in info.entry.indexes if each not in found])
        entry = replace(_continued(info), indexes=indexes)
        self._check(info, entry, self.transaction.provisional_seq())
        stored = self._stored_id(info), seq if seq <= self.transaction.read_seq else None
        command = commands.DropIndex(self._ledger, info.name, change.index, *self._origin(), *stored)
        self._add(command, entry, info.created_seq)
        if entry.sql is not None:  # A later index with this name must not inherit a label or comment.
            kept = entry.sql.without_index(change.index)
            await self._declare(Redeclare(info.name, entry.declaration, entry.declaration, None, sql=kept))

    async def alter(
        self, table: str, alter: Alter, write_once: bool | None, keys: tuple[ForeignKey, ...] | None = None
    ) -> None:
        """Change a table's declaration. If `write_once` is None, that setting is kept.

        References that match `keys`, by default the table's own, get their actions.
        """
        self._begin(table)
        entry = self._active(table).entry
        sql = entry.sql or NO_SQL
        try:
            known = sql if keys is None else replace(sql, foreign_keys=keys)
            after, sql = split_keys(alter(with_keys(entry)), known)
        except QueryError as error:
            raise Problem("query-invalid", str(error)) from error
        await self._declare(Redeclare(table, entry.declaration, after, None, write_once, sql.pruned(after)))

    async def redeclare(self, step: Redeclare) -> None:
        """Add a step of ALTER TABLE in PostgreSQL's dialect."""
        self._begin(step.table)
        entry = self._active(step.table).entry
        if entry.write_once_seq is not None or entry.rules:
            step = step.protecting()
        try:
            await self._declare(step)
        except Problem as problem:
            found = REFUSALS.get(problem.members.get("rule", ""))
            if found is None:
                problem.detail += step.advice if problem.slug == "constraint-violation" else ""
                raise
            sqlstate, reason = found
            detail = f"table {step.table!r} was not changed: {reason}"
            raise Problem("query-invalid", detail, sqlstate=sqlstate) from problem

    async def _declare(self, step: Redeclare) -> None:
        transaction, info = self.transaction, self._active(step.table)
        if self.writer.store.machine.ledgers[self._ledger].row.importing:
            raise LedgerImporting(self._ledger)
        before, seq = _continued(info), transaction.provisional_seq()
        is_write_once = before.write_once_seq is not None if step.write_once is None else step.write_once
        entry = replace(
            before,
            declaration=resolved(transaction.view, info.name, step.after),
            write_once_seq=(before.write_once_seq or seq) if is_write_once else None,
            sql=before.sql if step.sql is None else step.sql.stored,
        )
        if entry == before:
            return
        self._check(info, entry, seq)
        self._derive_keys(before, entry)
        tested = replace(entry, declaration=step.tested or entry.declaration)
        if not step.widens and _obeyed(tested) != _obeyed(before) and not (entry.sql or NO_SQL).is_converting:
            await self.declaring.validate(
                self.sender, transaction, before, tested, added=step.added, request=self.checks
            )
        states = {each.name: each.state for each in transaction.view.indexes(info.name)}
        command = commands.DeclareTable(
            self._ledger,
            info.name,
            *self._origin(),
            self._stored_id(info),
            entry.declaration,
            is_write_once,
            before.declaration,
            None,
        )
        if entry.sql != before.sql:
            command = commands.AlterTable(**asdict(command), sql=entry.sql, replaced_sql=before.sql)
        self._add(self._merged(command, entry), entry, info.created_seq)
        for index in entry.indexes:
            is_kept = states.get(index.name, "failed") != "failed"
            if is_kept and is_rekeyed(index.fields, before.declaration, entry.declaration):
                await self._build_at_commit(entry, index)

    def _merged(self, command: commands.DeclareTable, entry: TableEntry) -> Definition:
        """Join a change with the previous step if that has created or altered the table, to save a block."""
        last = self.transaction.take_definition(entry.name, (commands.CreateTable, commands.DeclareTable))
        if isinstance(last, commands.CreateTable):
            return _creation(self._ledger, entry, self._origin())
        if isinstance(last, commands.AlterTable):
            merged = {"sql": entry.sql, "replaced_sql": last.replaced_sql, "replaced": last.replaced}
            return commands.AlterTable(**asdict(command) | merged)
        return (
            replace(command, replaced=last.replaced) if isinstance(last, commands.DeclareTable) else command
        )

    def _derive_keys(self, before: TableEntry, after: TableEntry) -> None:
        """Move the rows of a table that the transaction has created to the keys of a new primary key."""
        transaction, table = self.transaction, after.name
        key = (after.declaration or Declaration()).primary_key
        if not transaction.is_new(table) or key in ((), (before.declaration or Declaration()).primary_key):
            return
        rows = {old: row for old, row in transaction.copy_writes([table]).get(table, {}).items() if row}
        keys = {old: document_key(after.declaration, decode(row)) or old for old, row in rows.items()}
        if len({*keys.values()}) < len(keys):
            detail = f"table {table!r} was not changed, because two rows would have the same primary key"
            raise Problem("unique-violation", detail, table=table)
        if before.declaration and before.declaration.primary_key:
            return  # The present key forbids other keys, which the validation reports.
        moved = [old for old in rows if keys[old] != old]
        for old in moved:
            transaction.write(table, old, None)
        for old in moved:
            transaction.write(table, keys[old], rows[old])

    async def _build_at_commit(self, entry: TableEntry, index: IndexDefinition) -> None:
        validation = None
        if index.unique or self.awaits_builds:
            validation = await self.declaring.validate(
                self.sender, self.transaction, entry, entry, index, request=self.checks
            )
        self.transaction.pending = self.transaction.pending.with_index(entry.name, index.name, validation)

    @property
    def _ledger(self) -> str:
        return self.transaction.view.ledger

    def _begin(self, table: str) -> None:
        """Check that the sender may define a table now, and make its entry a condition of the commit."""
        require(self.sender.principal, "define", self._ledger, table)
        self.writer.store.check_identity(self._ledger, self.transaction.view.ledger_id)
        state = self.writer.store.machine.ledgers[self._ledger]
        if state.row.move is not None and has_left(state.row.move):
            raise refusal(stopped_by(state.name, state.row.move))
        if state.row.importing and self.sender.import_id() != state.row.id:
            raise LedgerImporting(state.name)
        self.transaction.remember_key(CATALOGUE_TABLE, table)

    def _active(self, table: str) -> TableInfo:
        info = self.transaction.view.table(table)
        if info is None:
            raise TableUnknown(table)
        if info.state == "dropped":
            raise TableDropped(table)
        return info

    def _check(self, known: TableInfo | None, entry: TableEntry, seq: int) -> None:
        """Raise Problem if a rule or a limit refuses `entry` as the table's next one, in block `seq`."""
        view, before = self.transaction.view, None if known is None else Table(known.id, known.entry)
        with _as_refusal():
            if entry.declaration is not None:
                rules_of(entry.declaration)
            after = Table(make_table_id(entry.name, entry.created_seq or seq), entry)
            check_step(before, after, seq, Waiver.NONE)
            if known is None or entry.is_creation or entry.label != known.entry.label:
                self._check_label(entry)
        declared = None if known is None or entry.is_creation else with_keys(known.entry)
        check_targets(view, self.sender.principal, declared, entry)
        for each in keys_of(entry):
            self.transaction.remember_key(CATALOGUE_TABLE, each.table)
        if enums_in([entry.sql or NO_SQL]):
            self.transaction.remember_key(CATALOGUE_TABLE, TYPES_TABLE)
        state = self.writer.store.machine.ledgers[view.ledger]
        if refused := table_refusal(state, entry, seq, legacy_at(LATEST_VERSION)):
            raise refusal(refused)

    def _check_label(self, entry: TableEntry) -> None:
        """Raise Problem or RuleBroken unless the sender may give a table this label."""
        require(self.sender.principal, "define", self._ledger, entry.label)
        self.writer.store.check_label(self._ledger, entry.name, entry.label, self.writer.stamps.now_us())

    def _add(self, command: Definition, entry: TableEntry, number: int) -> None:
        self.writer.committer.admit(command)
        row = self.writer.store.machine.ledgers[self._ledger].row
        self.writer.sessions.end_turns(self.transaction)  # A turn would advance its snapshot.
        self.transaction.define(command, TableState(entry.name, number, row, entry))

    def _origin(self) -> Origin:
        """The origin of a step. The commit gives it its transaction id and time."""
        return self.writer.origin(b"", 0, self.sender.principal.name, self.transaction.view.ledger_id)

    def _stored_id(self, info: TableInfo) -> str:
        return "" if self.transaction.is_new(info.name) else info.id


def send_alone(what: str) -> Problem:
    detail = f"{what} cannot be part of a transaction: send it alone"
    return Problem("query-invalid", detail, sqlstate=IN_TRANSACTION)


def check_name(check: Callable[..., object], *named: object) -> None:
    """Call the name validator `check(*named)`, and convert its error to Problem (query-invalid)."""
    try:
        check(*named)
    except (InvalidName, IndexInvalid) as error:
        raise Problem("query-invalid", str(error)) from error


def _creation(ledger: str, entry: TableEntry, origin: Origin) -> commands.CreateTable:
    write_once = entry.write_once_seq is not None
    if entry.sql is not None:
        return commands.CreateSqlTable(ledger, entry.name, *origin, entry.declaration, write_once, entry.sql)
    return creation(ledger, entry.name, origin, entry.declaration, write_once=write_once)


def _continued(info: TableInfo) -> TableEntry:
    """A table's next entry, before any change."""
    return replace(info.entry, created_seq=info.created_seq, released_by=(), released_in=None)


def _obeyed(entry: TableEntry) -> Declaration:
    """The rules that a table's documents must obey, without defaults and the names of constraints."""
    found = rules_in(entry) or Declaration()
    return replace(
        found,
        fields=tuple([replace(each, default="") for each in found.fields]),
        checks=tuple([replace(each, name="") for each in found.checks]),
        references=tuple([replace(each, name="") for each in found.references]),
    )


@contextmanager
def _as_refusal() -> Iterator[None]:
    try:
        yield
    except RuleBroken as error:
        raise refusal(Refused(error.code, str(error))) from error
