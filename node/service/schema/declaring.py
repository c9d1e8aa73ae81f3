"""Changes the declaration of a table online: checks its documents first, and then commits one block."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from msgspec.structs import asdict, replace

from node.access.roles import require
from node.problems import Problem
from node.service.constraint_validation import (
    UNIQUE_VALUES_MAX,
    Duplicate,
    InvalidDocument,
    TooManyValues,
    Validation,
    unique_indexes,
)
from node.service.referencing import check_targets, resolved
from node.service.sender import Sender
from node.service.writer import Writer
from stele.query.errors import QueryError
from stele.rules.declaration import Declaration
from stele.rules.sql import Sql
from stele.rules.table import TableEntry
from storage.commands import AlterTable, DeclareTable
from storage.errors import LedgerImporting, TableDropped, TableUnknown
from storage.outcomes import Committed, Outcome, Refused
from storage.view import TableInfo, View

CHECK_TIMEOUT_S = 20.0
"""How long one request may validate a table's documents against a new declaration.

Repeating the request resumes the validation.
"""

VALIDATIONS_KEPT_MAX = 2
"""The most unfinished validations of tables that a leader keeps for resuming."""

Alter = Callable[[Declaration | None], Declaration | None]
"""Makes the new declaration from the current one. Raises QueryError and Problem."""


@dataclass
class Declaring:
    writer: Writer

    def __post_init__(self) -> None:
        self._unfinished: dict[object, Validation] = {}

    async def declare(
        self,
        sender: Sender,
        ledger: str,
        ledger_id: bytes,
        table: str,
        alter: Alter,
        write_once: bool | None,
        tested: Declaration | None = None,
        sql: Sql | None = None,
    ) -> int:
        """Change a table's declaration; return the number of a block as of which it applies.

        If `write_once` is None, that setting is kept. Existing documents are checked against `tested` if it
        is given, else against the new declaration. Raises Problem, and what reading and committing raise.
        """
        require(sender.principal, "define", ledger, table)
        await self.writer.reads.strong()
        ledger_id = ledger_id or self.writer.store.id_of(ledger)
        deadline_s = asyncio.get_running_loop().time() + CHECK_TIMEOUT_S
        tx, at_us = sender.stamp()
        while True:
            view, info = self._table(ledger, ledger_id, table)
            try:
                wanted = resolved(view, table, alter(info.declaration))
            except QueryError as error:
                raise Problem("query-invalid", str(error)) from error
            is_write_once = info.entry.write_once_seq is not None if write_once is None else write_once
            after = replace(info.entry, declaration=wanted, sql=info.entry.sql if sql is None else sql.stored)
            if after == info.entry and is_write_once == (info.entry.write_once_seq is not None):
                return view.seq
            check_targets(view, sender.principal, info.declaration, after)
            origin = self.writer.origin(tx, at_us, sender.principal.name, ledger_id)
            command = DeclareTable(
                ledger, table, *origin, info.id, wanted, is_write_once, info.declaration, None
            )
            if after.sql != info.entry.sql:
                command = AlterTable(**asdict(command), sql=after.sql, replaced_sql=info.entry.sql)
            if _without_defaults(tested or wanted) == _without_defaults(info.declaration):
                outcome = await self.writer.committer.submit(command)
            else:
                entry = replace(after, declaration=tested or wanted)
                with _explained(sender, ledger, table):
                    outcome = await self._check_and_commit(sender, command, entry, deadline_s)
            if not (isinstance(outcome, Refused) and outcome.reason == "condition-failed"):
                done = self.writer.accepted(command, outcome)
                return done.seq if isinstance(done, Committed) else self.writer.store.view(ledger).seq
            _check_in_time(table, deadline_s)

    def _table(self, ledger: str, ledger_id: bytes, table: str) -> tuple[View, TableInfo]:
        store = self.writer.store
        store.check_identity(ledger, ledger_id)
        if (described := store.ledger(ledger)) is not None and described.importing:
            raise LedgerImporting(ledger)
        view = store.view(ledger)
        info = view.table(table)
        if info is None:
            raise TableUnknown(table)
        if info.state == "dropped":
            raise TableDropped(table)
        return view, info

    async def _check_and_commit(
        self, sender: Sender, command: DeclareTable, tested: TableEntry, deadline_s: float
    ) -> Outcome:
        ledger, table = command.ledger, command.table
        view = self.writer.store.view(ledger)
        indexes = _unique_numbers(view, table)
        subject = command.ledger_id, command.table_id, command.replaced, tested.declaration, indexes
        validation = self._unfinished.pop(subject, None)
        validation = validation or Validation(view, command.replaced, tested)
        try:
            async with sender.unless_gone():
                await self._validate(validation, command, deadline_s)
            await sender.check()
            require(sender.principal, "define", ledger, table)
            async with self.writer.committer.locked(ledger, [table, *validation.targets]) as submit:
                view = await self._validate(validation, command, deadline_s)
                if _unique_numbers(view, table) != indexes:
                    return Refused("condition-failed", "another unique index has to be checked")
                outcome = await submit(replace(command, checked_seq=validation.seq))
        except Problem:
            self._keep(subject, validation)
            raise
        if isinstance(outcome, Refused):
            self._keep(subject, validation)
        return outcome

    async def _validate(self, validation: Validation, command: DeclareTable, deadline_s: float) -> View:
        """Check all documents against the new declaration; return the view as of which they are valid."""
        while True:
            async with self.writer.reads.slice():
                view, info = self._table(command.ledger, command.ledger_id, command.table)
                if info.id != command.table_id:
                    raise TableDropped(command.table, replaced=True)
                validation.step(view, self.writer.store.journal(command.ledger), info.id)
            if validation.is_done(view):
                return view
            _check_in_time(command.table, deadline_s)

    def _keep(self, subject: object, validation: Validation) -> None:
        self._unfinished[subject] = validation
        if len(self._unfinished) > VALIDATIONS_KEPT_MAX:
            del self._unfinished[next(iter(self._unfinished))]


def with_fitting_defaults(before: Declaration | None, after: Declaration | None) -> Declaration | None:
    """`after` without the defaults that its new types cannot take, which would fail every INSERT."""
    if (
        before is None
        or after is None
        or not any(each.plain_default for each in {*after.fields} - {*before.fields})
    ):
        return after
    # Imported on demand: not all nodes need it, and it loads slowly.
    from stele.query.postgres.columns import without_unfit_default

    fields = [each if each in before.fields else without_unfit_default(each) for each in after.fields]
    return replace(after, fields=tuple(fields))


def _without_defaults(declaration: Declaration | None) -> Declaration | None:
    """The part of a declaration that documents must obey."""
    if declaration is None:
        return None
    return replace(declaration, fields=tuple([replace(each, default="") for each in declaration.fields]))


def _unique_numbers(view: View, table: str) -> tuple[int, ...]:
    return tuple([each.created_seq for each in unique_indexes(view, table)])


def _check_in_time(table: str, deadline_s: float) -> None:
    if asyncio.get_running_loop().time() > deadline_s:
        detail = (
            f"not all documents of table {table!r} are checked yet, and nothing was changed: repeat the "
            "request, which continues the check"
        )
        raise Problem("check-incomplete", detail)


@contextmanager
def _explained(sender: Sender, ledger: str, table: str) -> Iterator[None]:
    """Convert validation errors to Problem. Only readers of the table are shown keys."""
    unchanged = f"table {table!r} was not changed"
    try:
        yield
    except InvalidDocument as invalid:
        cause = invalid.cause
        what = f"document {invalid.key!r}" if sender.principal.may("read", ledger, table) else "a document"
        detail = f"{unchanged}, because {what} does not fit: {cause.fact}"
        raise Problem(
            "constraint-violation", detail, field=cause.field, rule=cause.rule, table=table
        ) from invalid
    except Duplicate as duplicate:
        named = " and ".join(map(repr, duplicate.keys))
        what = f"documents {named}" if sender.principal.may("read", ledger, table) else "two documents"
        detail = f"{unchanged}, because {what} would have equal values in unique index {duplicate.index!r}"
        raise Problem("unique-violation", detail, table=table, constraint=duplicate.index) from duplicate
    except TooManyValues as error:
        detail = (
            f"{unchanged}: unique index {error.args[0]!r} would get other keys, which can be checked for "
            f"up to {UNIQUE_VALUES_MAX} documents, or fewer with long keys. Stop the writes, which could "
            "add duplicates meanwhile. Then drop the index, alter the table, and create the index again"
        )
        raise Problem("rule-refused", detail, limit=UNIQUE_VALUES_MAX) from error
