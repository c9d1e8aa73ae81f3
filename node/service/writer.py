"""Commits the commands of clients, and finds their outcome.

Handlers describe a write of documents as a draft: a `Transact` without id, time and context. `Writer.write`
does the rest. Callers that must act between its two steps call `prepare` and `submit_prepared` themselves.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Literal, Protocol, TypeVar

from msgspec import UNSET
from msgspec.structs import astuple, replace

from consensus.errors import ConsensusError
from node.access.roles import NODE, Principal, require, require_for_condition
from node.ledger.applied import News
from node.ledger.chains import CURRENT_LINK
from node.ledger.closed_periods import why_closed
from node.ledger.committer import CommitError, Committer, CommitUnknown, Submit
from node.ledger.ledger_acts import LedgerActs
from node.ledger.reads import Reads
from node.ledger.sessions import Sessions
from node.ledger.transaction import Key, Transaction
from node.ledger.transaction_size import new_read_set
from node.ledger.turns import TURN_WAIT_S_MAX
from node.ledger.validation import InvalidDocument, Validation
from node.problems import Problem
from node.service.authors import principal_in
from node.service.referencing import check_targets, concealed, resolved
from node.stamps import Stamps
from stele.format.limits import TRANSACTION_ROWS_ASSURED
from stele.format.names import table_name
from stele.rules.declaration import Declaration
from stele.rules.references import keys_of, references_of
from stele.rules.system import CONTEXTS_TABLE
from stele.rules.table import TableEntry
from storage.apply.machine import LedgerAct
from storage.commands import (
    Command,
    CreateDeclaredTable,
    CreateIndex,
    CreateProvableIndex,
    CreateSystemTable,
    CreateTable,
    DeclareTable,
    DropIndex,
    DropTable,
    Operation,
    SignedOperation,
    Transact,
    UndropTable,
    UndropWithIndexes,
)
from storage.errors import LedgerImporting, LedgerUnknown
from storage.index.reading import IndexInfo
from storage.ledger_state import CATALOGUE_TABLE
from storage.outcomes import KEY_OF_UNKNOWN_REQUEST, Committed, Outcome, Refused, StepRefused, Violated
from storage.store import Store
from storage.view import View

FORWARDED_IDS_MAX = 65_536
"""How many forwarded transactions' ids a leader remembers. It exceeds the number of pending commits."""

TURNS_PER_READ_MAX = 4
"""How often one read of a transaction may queue for a contended document and then be retried."""

COMMIT_ATTEMPTS_MAX = 16
"""How often the commit of a transaction is submitted, if a refresh resolves each conflict."""

VALIDATION_RESTARTS_MAX = 3
"""The most restarts of a restored table's validation. Deletes in a referenced table cause a restart."""

T = TypeVar("T")
Definition = CreateTable | DropTable | UndropTable | CreateIndex | DropIndex
Stamp = tuple[bytes, int]
"""The id and time of a transaction."""

Turn = Literal["shared"] | Transaction | None
"""How a write waits for access to contended keys.

"shared": the write depends on no reads, and shares access with other such writes.
A Transaction: the write depends on that transaction's reads, and queues as that transaction.
None: the write does not wait.
"""

Origin = tuple[bytes, int, str, bytes, bytes]
"""The fields of every change of a table: transaction id, time, author, salt, and required ledger id."""

Signatures = Mapping[tuple[str, str], tuple[bytes, SignedOperation]]
"""Salts and signatures of a transaction's writes, by table and key."""

CONFLICTS = frozenset(("condition-failed", "read-too-old", "overloaded"))
"""Refusals after which a new transaction may succeed."""

# Replicas store the text of a refusal, so it cannot be reworded in the state machine.
_KEY_FORGOTTEN = (
    "the ledger has forgotten idempotency keys with this expiry date, so a request with this key may have "
    "been carried out: look, and use a new key if there was none; if the key is new, correct the client's "
    "clock, or, if the nodes' clocks were ahead, give a key that does not expire"
)
_REFUSALS = {
    "document-missing": "not-found",
    "table-exists": "condition-failed",
    "revision-unknown": "not-found",
    "index-invalid": "invalid-field",
    "malformed": "invalid-field",
    "transaction-id-used": "invalid-header",
}
"""Maps the state machine's refusal reasons to the API's error names, where the two differ."""


class IndexSettings(Protocol):
    """What defines an index, in a request, a statement or the catalogue."""

    @property
    def name(self) -> str: ...
    @property
    def fields(self) -> Sequence[str]: ...
    @property
    def unique(self) -> bool: ...
    @property
    def provable(self) -> bool: ...
    @property
    def sum(self) -> str | None: ...


@dataclass
class Writer:
    """Commits commands, and lets each transaction id be used once."""

    store: Store
    committer: Committer
    stamps: Stamps
    reads: Reads
    sessions: Sessions
    upkeep_news: News

    def __post_init__(self) -> None:
        self._forwarded: dict[bytes, bool] = {}
        """Recent transaction ids chosen by other nodes, so that none is used twice.

        The value is True if `resolve_outcome` has answered that the transaction will never commit.
        """
        self.acts = LedgerActs(self.store, self.committer, self.stamps, self.reads)

    def new_stamp(self) -> Stamp:
        at_us = self.stamps.now_us()
        return self.stamps.transaction_id(at_us), at_us

    async def write(
        self, draft: Transact, stamp: Stamp, *, context: bytes, turn: Turn, submit: Submit | None = None
    ) -> tuple[Transact, Outcome]:
        """Add id, time and context to a transaction, and commit it.

        Returns the command and its outcome, also if it was refused.
        """
        command = await self.prepare(draft, stamp, context=context)
        return command, await self.submit_prepared(command, turn=turn, submit=submit)

    async def prepare(self, draft: Transact, stamp: Stamp, *, context: bytes) -> Transact:
        """Add the transaction id, the time and the application's context to a draft command.

        Waits only if the ledger's contexts table must be created, and may then raise as `make_system_table`.
        """
        (tx, at_us), system = stamp, draft.system
        if context:
            await self.make_system_table(draft.ledger, CONTEXTS_TABLE, b"")
            system += (Operation("put", CONTEXTS_TABLE, tx.hex(), context, self.stamps.salt()),)
        return replace(draft, tx=tx, at=at_us, system=system)

    async def submit_prepared(
        self, command: Transact, *, turn: Turn, submit: Submit | None = None
    ) -> Outcome:
        """Commit a prepared transaction; return its outcome, also if it was refused.

        `turn` says how the transaction queues for contended documents.

        The holder of a table lock passes its own `submit`. Raises what Committer.submit raises.
        """
        submit, turns = submit or self.committer.submit, self.sessions.turns
        if (link := CURRENT_LINK.get()) is not None:
            await link.wait_to_queue(command)
        if isinstance(turn, Transaction):  # It took its turns when it read.
            if turn.waiter is not None:
                turn.waiter.is_committing = True
            try:
                outcome = await self._unless_abandoned(submit, command)
            finally:
                self.sessions.end_turns(turn)
            if isinstance(outcome, Refused):
                await self.sessions.refuse(turn, command, outcome.condition)
            return outcome
        if turn is None or not turns:
            return await self._unless_abandoned(submit, command)
        async with turns.shared([command]):
            return await self._unless_abandoned(submit, command)

    def submit_once(self, command: Transact | DeclareTable, submit: Submit | None) -> asyncio.Future[Outcome]:
        """Submit a command without waiting for turns. The holder of a table lock passes its own `submit`."""
        return self._unless_abandoned(submit or self.committer.submit, command)

    def _unless_abandoned(
        self, submit: Submit, command: Transact | Definition | DeclareTable
    ) -> asyncio.Future[Outcome]:
        """Submit a command. Raises Problem if `resolve_outcome` has promised that it never commits."""
        if self._forwarded.get(command.tx):
            detail = "the transaction was reported as not committed while it waited: send it again"
            raise Problem("condition-failed", detail)
        return submit(command)

    async def submit_batch(self, commands: Sequence[Transact]) -> list[Outcome | Exception]:
        """Commit prepared transactions in order; return each outcome or error.

        The whole batch waits once for contended documents. It shares access to them with other writes that
        depend on no reads.

        Raises NotLeader if nothing was proposed, so that the request is forwarded.
        """
        async with self.sessions.turns.shared(commands):
            waiting: list[asyncio.Future[Outcome] | Exception] = []
            for command in commands:
                try:
                    waiting.append(self.committer.submit(command))
                except (CommitError, ConsensusError) as error:
                    if isinstance(error, ConsensusError) and not waiting:
                        raise
                    waiting.append(error)
            found: list[Outcome | Exception] = []
            for each in waiting:
                try:
                    found.append(each if isinstance(each, Exception) else await each)
                except (CommitError, ConsensusError) as error:
                    found.append(error)
            return found

    def origin(self, tx: bytes, at_us: int, by: str, ledger_id: bytes) -> Origin:
        return tx, at_us, by, self.stamps.salt(), ledger_id

    def reserve(self, ledger: str, tx: bytes) -> bool:
        """Reserve a transaction id that this node did not generate; False if the id is already used."""
        return self._take(tx) and not self._is_recorded(ledger, tx)

    def next_attempt(self, ledger: str, refused_tx: bytes) -> bytes:
        """Reserve the id for another attempt after a refusal.

        The new id is derived from the previous one, so that `resolve_outcome` finds it. Raises Problem
        (condition-failed) if `resolve_outcome` has reported meanwhile that there will be no further attempt.
        """
        tx = _next_attempt_id(refused_tx)
        if not self.reserve(ledger, tx):
            raise Problem("condition-failed", "a concurrent write changed what the statement reads")
        return tx

    def _take(self, tx: bytes) -> bool:
        """Reserve a transaction id in memory; return False if it is already reserved.

        The oldest ids are evicted, because their transactions can be looked up in the store.
        """
        if tx in self._forwarded:
            return False
        if len(self._forwarded) >= FORWARDED_IDS_MAX:
            del self._forwarded[next(iter(self._forwarded))]
        self._forwarded[tx] = False
        return True

    def _is_recorded(self, ledger: str, tx: bytes) -> bool:
        try:
            return self.store.transaction(ledger, tx) is not None
        except LedgerUnknown:
            return False

    async def resolve_outcome(self, ledger: str, tx: bytes, principal: str) -> Committed | Refused | None:
        """The outcome of a transaction; None if it never was and never will be committed.

        If `principal` still has the transaction open, it is aborted. Raises SessionUnknown if another
        principal has it open, LedgerUnknown, and what Reads.strong and Committer.settle raise.
        """
        found = await self._resolve_attempt(ledger, tx, principal)
        while isinstance(found, Refused) and found.reason in CONFLICTS:
            tx = _next_attempt_id(tx)
            later = await self._resolve_attempt(ledger, tx, principal)
            if later is None:
                break
            found = later
        return found

    async def _resolve_attempt(self, ledger: str, tx: bytes, principal: str) -> Committed | Refused | None:
        await self.reads.strong()
        # The transaction may be the one that creates the ledger.
        asked = self.store.ledger(ledger)
        found = None if asked is None else self.store.transaction(ledger, tx)
        if found is None:
            # A request with this id may still be in transit from another node, or its session open here.
            # Neither may commit any more.
            self.sessions.end_own(tx, ledger, principal)
            self._take(tx)
            self._forwarded[tx] = True
            # It may be in the log without being committed yet. Once a later entry is applied, it either was
            # applied before, or never will be.
            await self.committer.settle()
            if asked is not None:
                self.store.check_identity(ledger, asked.id)
            found = self.store.transaction(ledger, tx)
        return found

    async def submit(self, command: Command) -> Outcome:
        """Commit a command; return its outcome.

        Raises Problem if it was refused, and what Committer.submit raises.
        """
        return self.accepted(command, await self.committer.submit(command))

    async def act(self, command: LedgerAct, by: str) -> Outcome:
        """Commit a command that creates, imports, configures, moves or drops a ledger.

        Records `by` as the author. Raises as `submit` does.
        """
        return self.accepted(command, await self.acts.submit(command, by))

    async def submit_step(self, command: Command, check: Callable[[], None]) -> Outcome:
        """Commit a command of background work, paced so that clients' writes go first.

        `check` is called after the wait. Raises as `submit` does.
        """
        return self.accepted(command, await self.committer.commit_step(command, check=check))

    async def define(self, command: Definition, principal: Principal, import_id: bytes | None) -> Outcome:
        """Commit a change of tables or indexes; return its outcome, also if it was refused.

        Raises LedgerImporting during an import, unless `import_id` names it; LedgerUnknown; Problem
        (forbidden); and what Reads.strong and Committer.submit raise.
        """
        await self.reads.strong()  # After a change of leader, the store may lag behind.
        info = self.store.ledger(command.ledger)
        if info is None:
            raise LedgerUnknown(command.ledger)
        if command.ledger_id == b"":
            # A later ledger with this name may be importing.
            command = replace(command, ledger_id=info.id)
        if info.importing and command.ledger_id == info.id:
            if import_id != info.id:
                raise LedgerImporting(command.ledger)
            require(principal, "define", command.ledger)  # As for the import itself.
        if isinstance(command, CreateTable | UndropTable) and command.ledger_id == info.id:
            refused = self.store.name_refusal(command, self.stamps.now_us())
            if refused is not None:
                return refused
            if isinstance(command, UndropTable):
                return await self._undrop(self._with_indexes(command), principal)
            if isinstance(command, CreateDeclaredTable) and references_of(command.declaration):
                view = self.store.view(command.ledger)
                wanted = resolved(view, command.table, command.declaration)
                if (found := view.table(command.table)) is None or found.state == "dropped":
                    created = TableEntry(command.table, "active", declaration=wanted)
                    check_targets(view, principal, None, created)
                command = replace(command, declaration=wanted)
        return await self._unless_abandoned(self.committer.submit, command)

    async def _undrop(self, command: UndropTable, principal: Principal) -> Outcome:
        """Restore a table, if the documents that it references still exist. Raises Problem."""
        ledger, table = command.ledger, command.table
        view = self.store.view(ledger)
        info = view.table(table)
        is_dropped = info is not None and (info.id, info.state) == (command.table_id, "dropped")
        if not (info and is_dropped and keys_of(info.entry)):
            return await self._unless_abandoned(self.committer.submit, command)
        restored = replace(info.entry, state="active")
        check_targets(view, principal, None, restored)
        last = self.store.view(ledger, self.store.dropped_seq(ledger, table) - 1)
        validation = Validation(view, None, restored, last)

        async def validate() -> None:
            while not validation.is_done(self.store.view(ledger)):
                if validation.restarts > VALIDATION_RESTARTS_MAX:
                    raise Problem("condition-failed", "a referenced table keeps losing keys: try again")
                async with self.reads.slice():
                    self.store.check_identity(ledger, command.ledger_id)
                    validation.step(self.store.view(ledger), self.store.journal(ledger), command.table_id)

        try:
            await validate()
            async with self.committer.locked(ledger, validation.targets) as submit:
                await validate()
                checked = replace(UndropWithIndexes(*astuple(command)), checked_seq=validation.seq)
                return await self._unless_abandoned(submit, checked)
        except InvalidDocument as invalid:
            cause = invalid.cause
            what = f"document {invalid.key!r}" if principal.may("read", ledger, table) else "a document"
            detail = f"table {table!r} was not restored, because {what} does not fit: {cause.fact}"
            raise Problem("constraint-violation", detail, field=cause.field, rule=cause.rule) from invalid

    async def make_system_table(self, ledger: str, table: str, ledger_id: bytes) -> None:
        """Create a system table unless the ledger has it. `ledger_id` may be empty.

        Raises Problem, also if a user's table has the name, and what `define` raises.
        """
        if self.store.has_system_table(ledger, table):
            return
        origin = self.origin(*self.new_stamp(), NODE.name, ledger_id)
        outcome = await self.define(CreateSystemTable(ledger, table, *origin), NODE, None)
        if not isinstance(outcome, Refused) or self.store.has_system_table(ledger, table):
            return
        if outcome.reason in ("table-exists", "write-once"):
            taken = self.store.view(ledger).table(table)
            is_for_good = outcome.reason == "write-once" or (taken is not None and taken.entry.write_once_seq)
            advice = (
                "it is write-once, so use another ledger"
                if is_for_good
                else "copy its documents to another table, then drop it. UNDROP cannot bring it back later"
            )
            raise Problem("rule-refused", f"a user's table has the reserved name {table!r}: {advice}")
        raise refusal(outcome)

    def _with_indexes(self, command: UndropTable) -> UndropTable:
        """A command that also restores the unique and provable indexes which ended with the table."""
        ledger, table, _, _, at_us, by, _, ledger_id = fields = astuple(command)
        indexes = [
            index_creation(
                ledger, table, each, self.origin(self.stamps.transaction_id(at_us), at_us, by, ledger_id)
            )
            for each in self.store.indexes_at_drop(ledger, table)
            if each.unique or each.provable
        ]
        return replace(UndropWithIndexes(*fields), indexes=tuple(indexes)) if indexes else command

    async def read_in_turn(
        self,
        transaction: Transaction,
        principal: Principal,
        read: Callable[[], Awaitable[T]],
        *,
        wait_s_max: float = TURN_WAIT_S_MAX,
        unless_gone: Callable[[], AbstractAsyncContextManager[None]],
    ) -> T:
        """Run a transaction's read, and queue for any contended document or range that it reads.

        After a wait, `read` is called again on the newest state, so its only effect must be to add to the
        read set. It queues only in tables that `principal` may write, so that read access is not enough to
        delay other writers. `wait_s_max` limits the sum of the transaction's waits. `unless_gone` ends a
        wait when the client leaves, so that no turn is spent on a dead client.
        """
        turns, ledger = self.sessions.turns, transaction.view.ledger
        for _ in range(TURNS_PER_READ_MAX):
            waiter = transaction.waiter
            if waiter is None or not turns or not waiter.may_wait(wait_s_max):
                break
            if transaction.reads.entries > TRANSACTION_ROWS_ASSURED:
                break  # Each read would copy and compare the whole read set.
            before = transaction.reads.copy()
            found = await read()
            earlier = before.conditions()
            added = set(transaction.reads.conditions()).difference(earlier)
            subject = turns.needed(
                waiter, ledger, [each for each in added if principal.may("write", ledger, each.table)]
            )
            if subject is None:
                return found
            async with unless_gone():
                await turns.take(waiter, subject, wait_s_max)
            view = transaction.view
            checked = Transact(ledger, b"", 0, "", (), earlier, view.seq, ledger_id=view.ledger_id)
            conflict = self.store.machine.read_conflict(checked)
            if conflict is not None:  # It can no longer commit a write, so others need not wait for it.
                turns.note_conflict(checked, conflict.condition)
                self.sessions.end_turns(transaction)
                return found
            newest, key = self.store.view(ledger), transaction.key
            if key is not None and self.store.repeated(ledger, key.text, key.digest) is not None:
                self.sessions.end_turns(transaction)  # It must not see what its own key has committed.
                return found
            is_redefined = newest.table_use(CATALOGUE_TABLE).last_seq > view.seq
            if not transaction.may_move or (is_redefined and (earlier or not transaction.only_reads)):
                return found  # Its earlier reads and writes rely on the definitions of its snapshot.
            if newest.seq == view.seq and turns.needed(waiter, ledger, added) is None:
                return found
            transaction.restart(newest, before)
        return await read()

    async def commit(self, command: Command) -> Committed:
        """Commit a command that creates a block. Raises as `submit` does."""
        return committed(await self.submit(command))

    def accepted(self, command: Command, outcome: Outcome) -> Outcome:
        """Raise Problem if the command was refused; else return the outcome."""
        if isinstance(outcome, Refused):
            raise self.problem_of(command, outcome)
        return outcome

    def problem_of(self, command: Command, refused: Refused) -> Problem:
        if refused.reason == "quota-exceeded" and (state := self.store.machine.ledgers.get(command.ledger)):
            refused = replace(refused, detail=why_closed(state) or refused.detail)
        # A repeated refusal is recorded under the id of the first one, so name this id only if it is known.
        tx = command.tx if isinstance(command, Transact) else None
        known = tx is not None and self._is_recorded(command.ledger, tx)
        return refusal(refused, tx if known else None)

    def begin(self, tx: bytes, ledger: str, principal: str, key: Key | None, *, queues: bool) -> Transaction:
        """Open a transaction on the newest state.

        If the idempotency key has already committed a block, open a replay on the state before that block.
        Raises Problem if another write has used the key or it has expired, and what Sessions.begin raises.
        """
        view = self.store.view(ledger)
        first = None if key is None else self._first_outcome(ledger, principal, key)
        if isinstance(first, Refused):
            raise refusal(first)
        if key is not None and first is not None:
            # Transactions are serializable, so the committed run has read the state before its block.
            view, queues = self.store.view(ledger, first.seq - 1), False
            key = key._replace(committed_seq=first.seq)
        return self.sessions.begin(tx, principal, view, new_read_set(self.store), queues=queues, key=key)

    def _first_outcome(self, ledger: str, principal: str, key: Key) -> Committed | Refused | None:
        """The outcome of an earlier use of an idempotency key, for this principal; None if unused."""
        found = self.store.repeated(ledger, key.text, key.digest)
        if found != KEY_OF_UNKNOWN_REQUEST:
            return found
        # A move, import or erasure has emptied the digest. A replay needs none: it compares the writes.
        first = self.store.repeated(ledger, key.text, b"")
        if not isinstance(first, Committed):
            return found
        journal = self.store.journal(ledger)
        block = journal.block(first.seq)
        return first if journal.own_leaves(block) and principal_in(block.information) == principal else found

    def _replayed(self, transaction: Transaction, seq: int) -> Committed:
        """Return a retried transaction's original commit, `seq`. Raises Problem if their writes differ."""
        ledger = transaction.view.ledger
        journal = self.store.journal(ledger)
        block = journal.block(seq)
        documents = [(table_name(leaf.table), leaf.key) for leaf in journal.own_leaves(block)]
        if not transaction.writes_same(self.store.view(ledger, seq), documents):
            detail = f"the idempotency key has committed block {seq}, whose writes differ or are erased"
            raise Problem("idempotency-key-reused", detail)
        commit = block.commit()
        return Committed(seq, commit.at, commit.tx, (), repeated=True)

    async def commit_open(
        self,
        tx: bytes,
        transaction: Transaction,
        principal: Principal,
        signed: Signatures,
        context: bytes = b"",
        refresh: Callable[[], Awaitable[bool]] | None = None,
    ) -> Outcome | None:
        """Commit and end an open transaction; return its outcome, or None if it has only read.

        After a conflict, the commit is repeated if `refresh` has moved the transaction to the newest block.
        A replay gets the outcome of the first commit. Raises Problem (forbidden, idempotency-key-reused), and
        what Committer.submit raises.
        """
        check_permissions(principal, transaction)
        if transaction.key is not None and transaction.key.committed_seq is not None:
            self.sessions.end(tx)
            return self._replayed(transaction, transaction.key.committed_seq)
        if transaction.only_reads:
            self.sessions.end(tx)
            return None
        ledger, attempt, outcome = transaction.view.ledger, tx, None
        if transaction.waiter is not None:
            transaction.waiter.is_committing = True
        try:
            for left in reversed(range(COMMIT_ATTEMPTS_MAX)):
                draft = transaction.draft(principal.name, self.stamps, signed, self.store.view(ledger))
                stamp = attempt, self.stamps.now_us()
                submit = self.committer.submit_sealed if transaction.is_proved else None
                command, outcome = await self.write(draft, stamp, context=context, turn=None, submit=submit)
                is_conflict = isinstance(outcome, Refused) and outcome.reason in CONFLICTS
                if not (is_conflict and left and refresh and await refresh()):
                    break
                attempt = self.next_attempt(ledger, attempt)
            self.sessions.end_turns(transaction)
            if isinstance(outcome, Refused):
                await self.sessions.refuse(transaction, command, outcome.condition)
        except BaseException as error:
            self.sessions.end_turns(transaction)
            if outcome is not None or isinstance(error, CommitUnknown | asyncio.CancelledError):
                self.sessions.end(tx)  # Otherwise, the client may repeat its request.
            raise
        self.sessions.end(tx)
        return explained(outcome, command, transaction) if isinstance(outcome, Refused) else outcome

    def view_after(self, ledger: str, block: Committed) -> View | None:
        """The ledger as of a committed block; None if it was deleted meanwhile."""
        return self.store.view_if_present(ledger, block.seq)


def creation(
    ledger: str, table: str, origin: Origin, declaration: Declaration | None, *, write_once: bool
) -> CreateTable:
    """Build the command that creates a table."""
    if declaration is None and not write_once:
        return CreateTable(ledger, table, *origin)
    return CreateDeclaredTable(ledger, table, *origin, declaration, write_once)


def index_creation(ledger: str, table: str, index: IndexSettings, origin: Origin) -> CreateIndex:
    """Build the command that creates an index."""
    common = ledger, table, index.name, tuple(index.fields), index.unique, *origin
    return CreateProvableIndex(*common, sum=index.sum) if index.provable else CreateIndex(*common)


def same_index(view: View, table: str, wanted: IndexSettings) -> IndexInfo | None:
    """The table's index with this name and definition, if there is one."""

    def settings(index: IndexSettings) -> object:
        return index.name, tuple(index.fields), index.unique, index.provable, index.sum

    found = view.table(table)
    indexes = view.indexes(table) if found is not None and found.state == "active" else ()
    return next((each for each in indexes if settings(each) == settings(wanted)), None)


def check_permissions(principal: Principal, transaction: Transaction) -> None:
    """Raise Problem (forbidden) unless the principal may still commit these writes and reads."""
    ledger = transaction.view.ledger
    for table in transaction.tables_written:
        require(principal, "write", ledger, table)
    with_ranges = transaction.reads.tables_with_ranges
    for table in transaction.tables_read:
        require_for_condition(principal, ledger, table, is_range=table in with_ranges)


def _next_attempt_id(tx: bytes) -> bytes:
    """The id of the next attempt after the transaction with this id was refused."""
    number, random = int.from_bytes(tx, "big"), (1 << 62) - 1
    return (number & ~random | (number + 1) & random).to_bytes(16, "big")


def is_attempt(tx: bytes, first_tx: bytes) -> bool:
    """Whether an id is that of the open transaction `first_tx`, or of a later attempt to commit it."""
    for _ in range(COMMIT_ATTEMPTS_MAX):
        if tx == first_tx:
            return True
        first_tx = _next_attempt_id(first_tx)
    return False


def committed(outcome: Outcome) -> Committed:
    """Narrow an outcome to Committed. Raises TypeError for any other outcome."""
    if isinstance(outcome, Committed):
        return outcome
    raise TypeError(f"a transaction cannot have the outcome {type(outcome).__name__}")


def refusal(refused: Refused, tx: bytes | None = None) -> Problem:
    """The problem for a command that the state machine refused.

    `tx` is its transaction id, if its outcome can be looked up.
    """
    slug = _REFUSALS.get(refused.reason, refused.reason)
    if refused.reason == "document-missing" and refused.current_version is not None:
        slug = "gone"
    problem = Problem(
        slug,
        _KEY_FORGOTTEN if slug == "idempotency-key-expired" else refused.detail,
        tx=UNSET if tx is None else tx.hex(),
        condition=UNSET if refused.condition is None else refused.condition,
        current_version=UNSET if refused.current_version is None else refused.current_version,
        field=refused.field if isinstance(refused, Violated) else UNSET,
        rule=refused.rule if isinstance(refused, Violated) else UNSET,
        may_have_happened=True if refused == KEY_OF_UNKNOWN_REQUEST else UNSET,
    )
    if isinstance(refused, StepRefused):
        names = "table", "constraint", "field", "rule"
        problem.members |= {name: value for name in names if (value := getattr(refused, name))}
    return concealed(problem)


def explained(refused: Refused, command: Transact, transaction: Transaction) -> Refused:
    """Say how to avoid the conflict of a transaction that has read a whole table."""
    place = refused.condition
    if place is not None and command.conditions[place].table in transaction.hidden_tables:
        return replace(
            refused, detail="the rows that may reference a deleted row changed meanwhile: try again"
        )
    if refused.reason not in ("condition-failed", "version-mismatch") or place is None:
        return refused
    read = command.conditions[place]
    if read in transaction.counter_conditions.values():
        detail = "a counter was used and restarted or renamed at the same time: repeat the transaction"
        return replace(refused, reason="condition-failed", detail=detail)
    if read.table == CATALOGUE_TABLE and read.key is not None:
        detail = (
            f"the holds or the definition of table {read.key!r} changed during the transaction: repeat it"
        )
        return replace(refused, reason="condition-failed", detail=detail)
    if read.key is not None or read.index is not None or read.prefix or read.low or read.high:
        return refused
    detail = (
        f"table {read.table!r} changed after block {command.read_seq}, and the transaction had read it all: "
        "EXPLAIN names the index with which a query reads less"
    )
    return replace(refused, detail=detail)
