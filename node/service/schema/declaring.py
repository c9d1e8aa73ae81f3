"""Validates a table's documents for a definition: at the statement, and again at the commit."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from weakref import WeakSet

from msgspec import UNSET, structs

from node import limits
from node.ledger.pending import Validated, WrittenView
from node.ledger.transaction import Transaction
from node.ledger.validation import (
    UNIQUE_VALUES_MAX,
    Duplicate,
    InvalidDocument,
    Oversized,
    TooManyValues,
    Validation,
    rules_in,
)
from node.problems import Problem
from node.service.sender import Sender
from node.service.writer import Writer
from stele.rules.declaration import Declaration
from stele.rules.table import IndexDefinition, TableEntry
from storage.limits import INDEX_VALUES_SIZE_BYTES_MAX

CHECK_TIMEOUT_S = 20.0
"""How long one request may validate a table's documents. Repeating the request resumes the validation."""

VALIDATIONS_KEPT_MAX = 32
"""The most validations of uncommitted definitions that a leader keeps for resuming."""

UNIQUE_VALUES_TOTAL_MAX = 3 * UNIQUE_VALUES_MAX
"""The most values that all validations of unique indexes keep together, also for open transactions."""


def check_deadline_s() -> float:
    """The end of the time for the validations of a request that begins now."""
    return asyncio.get_running_loop().time() + CHECK_TIMEOUT_S


@dataclass
class Checks:
    """The validations of one request. If it fails, its repetition resumes all of them."""

    deadline_s: float = field(default_factory=check_deadline_s)
    validations: list[Validation] = field(default_factory=list)


@dataclass
class Declaring:
    """Runs validations. Its methods raise Problem, and what reading raises."""

    writer: Writer

    def __post_init__(self) -> None:
        self._unfinished: dict[object, Validation] = {}
        self._unique = WeakSet[Validation]()

    async def validate(
        self,
        sender: Sender,
        transaction: Transaction,
        before: TableEntry,
        tested: TableEntry,
        index: IndexDefinition | None = None,
        added: tuple[str, ...] = (),
        request: Checks | None = None,
    ) -> Validation:
        """Check the snapshot and the buffered writes against the rules that `tested` adds, or an index."""
        pending, base = transaction.pending, transaction.snapshot
        validation = Validation(transaction.view, rules_in(before), tested, index=index, added=added)
        validation.written = written = transaction.copy_writes([tested.name, *validation.targets])
        view = WrittenView(base, pending, written, base.seq)
        request = request or Checks()
        names = tested.name, *sorted(validation.targets)
        validation.subject = subject = (
            base.ledger_id,
            *[None if transaction.is_new(each) else view.id_of(each) for each in names],
            *[(each.name, each.declaration, each.sql) for each in (before, tested)],
            added,
            index and (index.name, index.fields, index.unique),
            *[hash(frozenset(written.get(each, {}).items())) for each in names],
        )
        if (kept := self._unfinished.pop(subject, None)) is not None and kept.seq <= base.seq:
            validation = kept
        request.validations.append(validation)
        try:
            with self._explained(sender, validation, view.ledger):
                async with sender.unless_gone():
                    await self._check_own(validation, view)
                    while not validation.is_done(view):
                        await self._step(validation, view, request.deadline_s)
        except Problem:
            self.keep(request.validations)
            raise
        transaction.pending = replace(
            pending, validated=(*pending.validated, Validated(validation, pending, written))
        )
        return validation

    async def catch_up(
        self, sender: Sender, transaction: Transaction, deadline_s: float, *, is_first: bool
    ) -> None:
        """Validate the writes that others have committed since the last validation.

        An index is checked against all of the transaction's writes, and other rules against the writes
        before their definition. Call it first without the lock of the tables, and then with it.
        """
        store, ledger, final = self.writer.store, transaction.view.ledger, transaction.pending
        for validation, pending, written in final.validated:
            if validation.index is not None:
                if final.indexes.get((validation.table, validation.index.name)) is not validation:
                    continue
                pending, written = final, transaction.copy_writes([validation.table])
                validation.subject = None if written else validation.subject
            own_restarts = -1 if is_first and validation.index else validation.restarts
            with self._explained(sender, validation, ledger):
                while True:
                    store.check_identity(ledger, transaction.view.ledger_id)
                    view = WrittenView(store.view(ledger), pending, written, transaction.read_seq)
                    if own_restarts != validation.restarts:
                        own_restarts = validation.restarts
                        await self._check_own(validation, view)
                    if validation.is_done(view):
                        break
                    await self._step(validation, view, deadline_s)

    def keep(self, validations: Sequence[Validation]) -> None:
        """Keep validations of a definition that was not committed, so that its repetition resumes them."""
        self._unfinished |= {each.subject: each for each in validations if each.subject is not None}
        while len(self._unfinished) > VALIDATIONS_KEPT_MAX:
            del self._unfinished[next(iter(self._unfinished))]

    async def _check_own(self, validation: Validation, view: WrittenView) -> None:
        own = view.own(validation.table)
        for start in range(0, len(own), limits.QUERY_PAGE_ROWS):
            async with self.writer.reads.slice():
                validation.check(view, own[start : start + limits.QUERY_PAGE_ROWS])

    async def _step(self, validation: Validation, view: WrittenView, deadline_s: float) -> None:
        async with self.writer.reads.slice():
            validation.step(view, self.writer.store.journal(view.ledger), view.id_of(validation.table))
        if validation.index is not None and validation.is_unique:
            self._check_memory(validation, validation.index)
        if not validation.is_done(view) and asyncio.get_running_loop().time() > deadline_s:
            detail = (
                f"not all documents of table {validation.table!r} are checked yet, and nothing was changed: "
                "repeat the request, which continues the check"
            )
            raise Problem("check-incomplete", detail)

    def _check_memory(self, validation: Validation, index: IndexDefinition) -> None:
        def is_full() -> bool:
            return sum(each.unique_values for each in self._unique) > UNIQUE_VALUES_TOTAL_MAX

        self._unique.add(validation)
        if is_full():
            self._unfinished.clear()
        if is_full():
            raise TooManyValues(index.name)

    @contextmanager
    def _explained(self, sender: Sender, validation: Validation, ledger: str) -> Iterator[None]:
        """Convert validation errors to Problem. Only readers of the table are shown keys."""
        table = validation.table
        unchanged = f"table {table!r} was not changed"

        def document(key: str) -> str:
            return f"document {key!r}" if sender.principal.may("read", ledger, table) else "a document"

        try:
            yield
        except InvalidDocument as invalid:
            validation.subject, cause = None, invalid.cause
            detail = f"{unchanged}, because {document(invalid.key)} does not fit: {cause.fact}"
            raise Problem(
                "constraint-violation",
                detail,
                field=cause.field,
                rule=cause.rule,
                table=table,
                constraint=cause.foreign_key or UNSET,
            ) from invalid
        except Duplicate as duplicate:
            validation.subject, named = None, " and ".join(map(repr, duplicate.keys))
            what = f"documents {named}" if sender.principal.may("read", ledger, table) else "two documents"
            detail = (
                f"{unchanged}, because {what} would have equal values in unique index {duplicate.index!r}"
            )
            raise Problem("unique-violation", detail, table=table, constraint=duplicate.index) from duplicate
        except Oversized as error:
            validation.subject = None
            detail = (
                f"{unchanged}, because the values of {document(error.key)} take more than the "
                f"{INDEX_VALUES_SIZE_BYTES_MAX} bytes that index {error.index!r} holds: shorten them first"
            )
            raise Problem("index-value-too-large", detail, table=table, constraint=error.index) from error
        except TooManyValues as error:
            validation.subject = None
            detail = (
                f"{unchanged}: this change can check unique index {error.args[0]!r} for up to "
                f"{UNIQUE_VALUES_MAX} documents, or fewer with long keys. Stop the writes, which could add "
                "duplicates meanwhile. Then drop the index if it exists, make the other changes, and create "
                "the index again with a CREATE UNIQUE INDEX outside a transaction"
            )
            raise Problem("rule-refused", detail, limit=UNIQUE_VALUES_MAX) from error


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
    return structs.replace(after, fields=tuple(fields))
