"""Commits a transaction that has definitions."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import nullcontext
from dataclasses import dataclass

from msgspec.structs import astuple, replace

from node import limits
from node.access.roles import require
from node.ledger.committer import Submit
from node.ledger.pending import Definition, Writes
from node.ledger.transaction import Transaction
from node.problems import Problem
from node.service.index_builds import await_builds
from node.service.key_actions import KeyActions
from node.service.schema.contexts import with_placed_context
from node.service.schema.declaring import Declaring, check_deadline_s
from node.service.sender import Sender
from node.service.writer import Signatures, Stamp, Writer, check_permissions, explained
from storage.commands import Command, CreateIndex, DeclareTable, Step, Steps, Transact
from storage.errors import LedgerImporting
from storage.ledger_state import CATALOGUE_TABLE
from storage.outcomes import Committed, LedgerChanged, Outcome, Refused


@dataclass
class Committing:
    """The commit of one transaction."""

    writer: Writer
    declaring: Declaring
    sender: Sender
    transaction: Transaction

    async def commit(
        self, stamp: Stamp, signed: Signatures, context: bytes, locked: Submit | None = None
    ) -> tuple[Command, Outcome]:
        """Commit all steps or none. Returns the command and its outcome, also if it was refused.

        A caller that holds a lock of tables passes its `locked` submit. Raises Problem if a concurrent write
        breaks a new rule, and what reading and committing raise.
        """
        writer, transaction = self.writer, self.transaction
        until_s = asyncio.get_running_loop().time() + limits.QUERY_TIMEOUT_S
        if signed and any(isinstance(each, Writes) for each in transaction.pending.steps):
            raise Problem("unsupported", "signed writes must follow all definitions of their transaction")
        await KeyActions(writer, self.sender.principal, transaction).before_commit()
        for table in transaction.tables_written:
            transaction.remember_key(CATALOGUE_TABLE, table)
        draft = transaction.draft(self.sender.principal.name, writer.stamps, signed)
        if transaction.only_defines:
            context = b""  # A context describes documents, and is stored in their block.
        draft = await writer.prepare(replace(draft, table_ids=()), stamp, context=context)
        validations = [each.validation for each in transaction.pending.validated]
        try:
            command, outcome = await self.commit_draft(draft, locked)
        except Problem:
            if draft.tx not in writer.sessions:  # An open transaction may go on with its validations.
                self.declaring.keep(validations)
            raise
        if isinstance(outcome, Refused):
            self.declaring.keep(validations)
            return command, explained(outcome, draft, transaction)
        if isinstance(command, Steps | CreateIndex):
            # Statements know only the indexes that are ready.
            left_s = until_s - asyncio.get_running_loop().time()
            await await_builds(writer, command.ledger, transaction.pending.indexes, left_s)
        return command, outcome

    async def commit_draft(self, draft: Transact, locked: Submit | None = None) -> tuple[Command, Outcome]:
        """Finish the validations, and commit the steps with the transaction's prepared command."""
        sender, transaction, deadline_s = self.sender, self.transaction, check_deadline_s()
        if conflict := self._conflict(draft):
            return draft, conflict
        await self.declaring.catch_up(sender, transaction, deadline_s, is_first=True)
        await sender.check()
        self._check_permissions()
        validations = [each.validation for each in transaction.pending.validated]
        tables = {name for each in validations for name in (each.table, *each.targets)}
        needs_lock = locked is None and any(map(transaction.snapshot.table, tables))
        lock = self.writer.committer.locked(draft.ledger, tables) if needs_lock else nullcontext(locked)
        async with lock as submit:
            if conflict := self._conflict(draft):
                return draft, conflict
            checked_seq = self.writer.store.view(draft.ledger).seq
            await self.declaring.catch_up(sender, transaction, deadline_s, is_first=False)
            command = self._command(draft, checked_seq, tables)
            outcome = await self._submit(command, submit)
        # These transactions have no idempotency key, so `repeated` means that their steps cancel out.
        is_void = isinstance(outcome, Committed) and outcome.repeated
        return command, LedgerChanged(created=False) if is_void else outcome

    def _conflict(self, draft: Transact) -> Refused | None:
        """The refusal if something that the transaction has read is no longer current."""
        return self.writer.store.machine.read_conflict(replace(draft, operations=(), signed=(), system=()))

    def _check_permissions(self) -> None:
        check_permissions(self.sender.principal, self.transaction)
        for table in self.transaction.pending.tables:
            require(self.sender.principal, "define", self.transaction.view.ledger, table)

    def _command(self, draft: Transact, checked_seq: int, tables: Collection[str]) -> Steps | Definition:
        """The command with all steps. A single definition needs no run, and so no upgraded cluster."""
        transaction, stamps = self.transaction, self.writer.stamps
        steps: list[Step] = [
            transaction.draft_of(each, stamps) if isinstance(each, Writes) else each
            for each in transaction.pending.steps
        ]
        steps += transaction.counter_steps(stamps)
        only = steps[0]
        is_single = len(steps) == 1 and not (draft.operations or draft.information or transaction.tables_read)
        if is_single and isinstance(only, DeclareTable):
            return replace(only, tx=draft.tx, at=draft.at, checked_seq=checked_seq if tables else None)
        # Only a run refuses other writes until a new unique index is built.
        has_unique = any(each and each.is_unique for each in transaction.pending.indexes.values())
        if is_single and isinstance(only, Definition) and not has_unique:
            return replace(only, tx=draft.tx, at=draft.at)
        checked = {"checked_seq": checked_seq, "checked_tables": tuple(sorted(tables))}
        return with_placed_context(replace(Steps(*astuple(draft)), steps=tuple(steps), **checked))

    async def _submit(self, command: Steps | Definition, submit: Submit | None) -> Outcome:
        writer, sender = self.writer, self.sender
        if isinstance(command, DeclareTable):
            return await writer.submit_once(command, submit)
        if not isinstance(command, Steps):
            return await writer.define(command, sender.principal, sender.import_id())
        if (info := writer.store.ledger(command.ledger)) is not None and info.importing:
            raise LedgerImporting(command.ledger)
        return await writer.submit_once(command, submit)
