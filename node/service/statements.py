"""Runs PartiQL statements, and commits those that write."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from msgspec.json import decode
from msgspec.structs import replace

from node import limits
from node.access.roles import Principal
from node.ledger.committer import Submit
from node.ledger.transaction import Key, Transaction
from node.ledger.transaction_size import new_read_set
from node.problems import Problem, idempotency_key_refused
from node.query.execution import codec_named
from node.query.messages import Answer, StatementRequest, Write
from node.service.key_actions import KeyActions
from node.service.query_progress import Report
from node.service.query_workers import QueryWorkers, TakeRows
from node.service.referencing import acted_tables, check_actions
from node.service.refreshing import Refreshing
from node.service.schema.changes import OVERTAKEN, SchemaChanges, row_of, show_block
from node.service.schema.claims import SchemaClaims
from node.service.sender import Sender
from node.service.stale_values import without_stale_values
from node.service.statement_reads import NamedReads, StatementReads
from node.service.statement_runs import run_statement, run_whole
from node.service.stored_names import check_written_fields
from node.service.stored_refusals import with_names
from node.service.views import Views
from node.service.writer import (
    CONFLICTS,
    Signatures,
    Writer,
    check_permissions,
    committed,
    explained,
    refusal,
)
from stele.format.canonical import canonicalize
from stele.format.names import table_name
from stele.query.plan.past import Past
from stele.query.postgres import tokens as postgres_tokens
from stele.query.postgres.schema_steps import SchemaSteps, Truncate
from stele.query.syntax.parser import parse
from stele.query.syntax.schema import (
    AlterTable,
    Table,
)
from stele.query.syntax.tokens import first_word, may_change
from stele.query.syntax.tree import Delete, Insert, Update
from stele.rules.errors import RuleBroken
from stele.rules.references import erased_key_taken
from stele.rules.table import TableEntry
from stele.wire.ledgers import has_left
from stele.wire.postgres import Description, LastNumbers, command_tag
from storage.apply.moving import stopped_by
from storage.errors import LedgerImporting
from storage.limits import OPERATIONS_PER_TRANSACTION_MAX
from storage.outcomes import Committed, LedgerChanged, Outcome, Refused
from storage.view import View

STATEMENT_RUNS_UNLOCKED = 2
"""How many attempts of a writing statement may conflict before the next attempt locks its tables."""

_is_key_of_earlier_client = re.compile(
    r"expires-[0-9]{4}-[0-9]{2}-[0-9]{2}-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
).fullmatch
"""Matches the idempotency keys of clients of protocol version 4. Those clients also send keys with schema
statements, but never retry such statements.
"""


class Done(NamedTuple):
    """The result of a statement.

    `lines` are the encoded rows. `seq` is the block that the statement committed, or else the block it read.
    `repeated`: an earlier request with the same idempotency key committed that block. `reads` has the keys of
    the documents read, by table, if requested. `erased` counts the erased documents in a query's tables.
    `tag` is PostgreSQL's command tag, such as "UPDATE 3", and is empty in other dialects.
    """

    lines: bytes
    seq: int
    repeated: bool = False
    reads: dict[str, list[str]] | None = None
    warnings: tuple[str, ...] = ()
    erased: int | None = None
    tag: str = ""
    numbers: LastNumbers | None = None
    """The numbers that the statement has taken from counters."""


class Commit(NamedTuple):
    """Where and how to commit a statement. `digest` identifies the request that has `idempotency_key`."""

    ledger: str
    ledger_id: bytes
    signed: Signatures
    idempotency_key: str | None
    digest: bytes
    context: bytes = b""


class Runs:
    """Counts the runs of a statement that concurrent writes disturb, and limits them."""

    def __init__(self) -> None:
        self.count = 0
        self.tables_to_lock: Collection[str] = ()
        self.tables_locked: Collection[str] = ()
        self._last_from_s = asyncio.get_running_loop().time() + limits.STATEMENT_RERUNS_TIMEOUT_S

    @contextmanager
    def running(self, transaction: Transaction) -> Iterator[None]:
        """Count one attempt of a statement, and choose the tables that the next attempt locks.

        After STATEMENT_RUNS_UNLOCKED attempts, these are the tables that this attempt read, unless this
        attempt ran longer than a lock may last.
        """
        clock = asyncio.get_running_loop().time
        began_s = clock()
        self.count += 1
        yield
        is_worth = self.count >= STATEMENT_RUNS_UNLOCKED and clock() - began_s < limits.TABLE_LOCK_S_MAX
        self.tables_to_lock = transaction.tables_read if is_worth else ()

    @property
    def are_over(self) -> bool:
        is_late = asyncio.get_running_loop().time() > self._last_from_s
        return is_late or self.count >= limits.STATEMENT_RUNS_MAX


@dataclass
class Statements:
    """Runs statements, supplying each with the tables that its client may access and with size limits."""

    views: Views
    writer: Writer
    workers: QueryWorkers
    schema: SchemaChanges

    def __post_init__(self) -> None:
        self._claims = SchemaClaims(self.views)

    async def query(
        self, sender: Sender, view: View, ask: StatementRequest, *, names_reads: bool = False
    ) -> Done:
        """Run a query, and return all rows at once. Raises Problem, and what reading raises."""
        if names_reads:
            return await self._query_with_keys(NamedReads(sender, self.views, view), _in_one_page(ask))
        reads = StatementReads(sender, self.views, view)
        with reads.tables(ask.statement, is_pinned=False) as tables:
            ask = replace(_in_one_page(ask), tables=tables, ledger_id=view.ledger_id, prefers_speed=True)
            found = await run_whole(self.workers, reads, ask, suggests_tables=True)
            erased = await reads.erased(found.sources)
            await reads.check()
        return Done(found.lines, view.seq, warnings=found.warnings, erased=erased, tag=found.tag)

    async def _query_with_keys(self, reads: NamedReads, ask: StatementRequest) -> Done:
        with reads.tables() as tables:
            reads.keys = {each.name: {} for each in tables if not each.is_dropped}
            # A count or sum must read the documents, too.
            ask = replace(ask, tables=[*map(_without_totals, tables)], ledger_id=reads.view.ledger_id)
            found = await run_whole(self.workers, reads, ask)
            erased = await reads.erased(found.sources)
            await reads.check()
        keys = {table: [*read] for table, read in reads.keys.items()}
        return Done(
            found.lines, reads.view.seq, reads=keys, warnings=found.warnings, erased=erased, tag=found.tag
        )

    async def describe(self, sender: Sender, view: View, ask: StatementRequest) -> bytes:
        """The JSON of a Description of a statement in PostgreSQL's dialect. Raises Problem."""
        return (await self.query(sender, view, replace(ask, describes=True))).lines

    async def canonical(
        self, reads: StatementReads, ask: StatementRequest, take: TakeRows
    ) -> tuple[Done, Sequence[Past] | None]:
        """Run a query whose result replicas will sign, and pass its rows to `take`.

        Returns (result without rows, tables read). Unless `ask` sets `rows_max`, the rows must fit in a page.
        """
        ask = _in_one_page(ask) if ask.rows_max is None else ask
        with reads.tables() as tables:
            if ask.scans:
                tables = [replace(each, indexes=(), documents=0, is_counted=False) for each in tables]
            ledger_id = b"" if ask.scans else reads.view.ledger_id
            ask = replace(ask, tables=tables, ledger_id=ledger_id, is_cosigned=True, prefers_speed=True)
            found = await run_statement(self.workers, reads, ask, take)
            await take(found.lines)
            erased = await reads.erased(found.sources)
            await reads.check()
        return Done(b"", reads.view.seq, warnings=found.warnings, erased=erased), found.sources

    async def stream(
        self,
        sender: Sender,
        view: View,
        ask: StatementRequest,
        take: TakeRows,
        transaction: Transaction | None = None,
        report: Report | None = None,
    ) -> Done:
        """Run a query, and stream any number of rows to `take` as they are found.

        In PostgreSQL's dialect, the last batch is returned instead, so that a short result needs no stream.
        """
        reads = StatementReads(sender, self.views, view, transaction)
        ask = ask if transaction is None else self._in_transaction(transaction, ask)

        async def take_permitted(lines: bytes) -> None:
            await reads.check()
            await take(lines)

        async def report_permitted(count: int) -> None:
            await reads.check()
            if report is not None:
                await report(count)

        with reads.tables(ask.statement, is_pinned=False) as tables:
            ask = replace(ask, tables=tables, ledger_id=view.ledger_id, prefers_speed=transaction is None)
            found = await run_statement(
                self.workers, reads, ask, take_permitted, report and report_permitted, suggests_tables=True
            )
            if ask.postgres is None:
                await take_permitted(found.lines)
            erased, last = await reads.erased(found.sources), b""
            if ask.postgres is not None:
                await reads.check()
                last = found.lines
        if transaction is not None:
            _record(transaction, ask, found)
        return Done(last, view.seq, warnings=found.warnings, erased=erased, tag=found.tag)

    def _in_transaction(self, transaction: Transaction, ask: StatementRequest) -> StatementRequest:
        if ask.postgres is None:
            return ask
        now_us = self.writer.stamps.now_us()
        transaction.postgres_now_us = transaction.postgres_now_us or ask.now or now_us
        return replace(ask, now=transaction.postgres_now_us, statement_us=now_us)

    async def run_in(self, sender: Sender, transaction: Transaction, ask: StatementRequest) -> Done:
        """Run a statement in an open transaction.

        Raises Problem, and what the transaction raises. A failed statement has written nothing, unless the
        transaction itself has become too large.
        """
        ask = self._in_transaction(transaction, ask)
        found = await self._run(sender, transaction, ask)
        if found.schema_change is not None:
            return await self._define(sender, transaction, ask, found)
        return await self._result_in_transaction(sender, transaction, found)

    async def _define(
        self, sender: Sender, transaction: Transaction, ask: StatementRequest, found: Answer
    ) -> Done:
        """Add the steps of a CREATE, ALTER or DROP to a transaction."""

        def run(statement: str, former: TableEntry | None = None) -> Awaitable[Answer]:
            postgres = ask.postgres and replace(ask.postgres, parameter_types=())
            step = replace(ask, statement=statement, parameters=[], postgres=postgres, waits=None)
            return self._run(sender, transaction, step, former)

        change = found.schema_change
        warnings = () if change is None else await self.schema.define(sender, transaction, change, run)
        lines = found.lines if found.tag else b""
        return Done(lines, transaction.read_seq, warnings=tuple(warnings), tag=found.tag)

    def _defined(self, read: View, done: Done, table: str, seq: int) -> Done:
        """The result of a lone definition that block `seq` has committed, with the table's id in PartiQL."""
        view = self.views.store.view_if_present(read.ledger, seq)
        info = None if view is None or done.tag else view.table(table)
        return done._replace(lines=done.lines if info is None else row_of("tableId", info.id), seq=seq)

    async def _result_in_transaction(self, sender: Sender, transaction: Transaction, found: Answer) -> Done:
        erased = await StatementReads(sender, self.views, transaction.view, transaction).erased(found.sources)
        return Done(
            found.lines,
            transaction.read_seq,
            warnings=found.warnings,
            erased=erased,
            tag=found.tag,
            numbers=found.numbers,
        )

    async def evaluate(
        self,
        reads: StatementReads,
        tables: list[Table],
        ask: StatementRequest,
        *,
        suggests_tables: bool = False,
    ) -> Answer:
        """Compute a statement's rows and writes, without applying the writes.

        The caller must authenticate the client again, and then apply the writes.
        """
        ask = replace(
            ask,
            tables=tables,
            writes_max=OPERATIONS_PER_TRANSACTION_MAX,
            writes_size_bytes_max=limits.TRANSACTION_SIZE_BYTES_MAX,
            ledger_id=reads.view.ledger_id,
        )
        found = await run_whole(self.workers, reads, ask, suggests_tables=suggests_tables)
        if (notes := reads.sender.read_notes) is not None:
            await notes.flush()  # Before the changes, which a refusal could not undo.
        if reads.transaction is not None:
            keys = KeyActions(self.writer, reads.sender.principal, reads.transaction)
            found = await _with_key_actions(keys, found, is_postgres=ask.postgres is not None)
            _check_keys_free(reads.transaction, found.writes)
            check_written_fields(reads.transaction.view, found.writes)
            if found.writes:
                hash_of = partial(codec_named(ask.codec).hash, {})
                writes = without_stale_values(self.views.store, reads.transaction, found.writes, hash_of)
                found = replace(found, writes=writes)
            if not found.writes and reads.transaction.replayed_seq is None:
                self._check_live(reads, ask)
        return found

    def _check_live(self, reads: StatementReads, ask: StatementRequest) -> None:
        """Refuse a writing statement if the ledger has moved to another cluster or is being imported.

        The state machine checks this too, but never sees a statement that changes nothing.
        """
        state = self.views.store.machine.ledgers.get(reads.view.ledger)
        if state is None or not (state.row.importing or has_left(state.row.move)):
            return
        if first_word(ask.statement) == "CREATE":
            return  # Readers start with IF NOT EXISTS. `apply` refuses what would be new.
        if (may_change if ask.postgres is None else postgres_tokens.may_change)(ask.statement):
            if state.row.move is not None:
                raise refusal(stopped_by(state.name, state.row.move))
            if reads.sender.import_id() != state.row.id:
                raise LedgerImporting(state.name)

    def _refreshing(self, sender: Sender, transaction: Transaction) -> Refreshing:
        evaluate, apply = partial(self._evaluate_in, sender), partial(self._apply, sender)
        return Refreshing(self.writer, sender, transaction, evaluate, apply)

    async def _run(
        self,
        sender: Sender,
        transaction: Transaction,
        ask: StatementRequest,
        former: TableEntry | None = None,
    ) -> Answer:
        if ask.waits is not None and transaction.may_move:
            return await self._refreshing(sender, transaction).run(ask, ask.waits)
        read = partial(self._evaluate_in, sender, transaction, ask, former)
        found = await self.writer.read_in_turn(
            transaction, sender.principal, read, unless_gone=sender.unless_gone
        )
        await self._apply(sender, transaction, ask, found)
        return found

    async def _evaluate_in(
        self,
        sender: Sender,
        transaction: Transaction,
        ask: StatementRequest,
        former: TableEntry | None = None,
    ) -> Answer:
        reads = StatementReads(sender, self.views, transaction.view, transaction, self.schema.counters)
        with reads.tables(ask.statement) as tables:
            if former is not None:
                return await self.evaluate(reads, _converting(tables, former), _in_one_page(ask))
            return await self.evaluate(reads, tables, _in_one_page(ask), suggests_tables=True)

    async def _apply(
        self, sender: Sender, transaction: Transaction, ask: StatementRequest, found: Answer
    ) -> None:
        await sender.check()
        check_permissions(sender.principal, transaction)
        if ask.postgres is not None:
            _check_write_once(transaction, found.writes)
            check_actions(transaction, found.writes)
        if found.schema_change is not None:
            return
        with nullcontext() if ask.postgres is None else transaction.unless_full():
            for each in found.writes:
                transaction.write(each.table, each.key, each.document)
            for table in found.restarted:
                await self.schema.counters.restart_all(transaction, table)
            _record(transaction, ask, found)

    async def commit_open(
        self, sender: Sender, tx: bytes, transaction: Transaction, signed: Signatures, context: bytes
    ) -> Outcome | None:
        """As `SchemaChanges.commit_open`. After a conflict, a gateway's transaction is refreshed."""
        refreshing = self._refreshing(sender, transaction)

        async def refresh() -> bool:
            before_seq = transaction.read_seq
            is_moved = await refreshing.refresh() and transaction.read_seq > before_seq
            if is_moved:
                await KeyActions(self.writer, sender.principal, transaction).before_commit()
            return is_moved

        may_repeat = transaction.may_move and transaction.script.steps and not signed
        return await self.schema.commit_open(
            sender, tx, transaction, signed, context, refresh if may_repeat else None
        )

    async def commit(self, sender: Sender, ask: StatementRequest, wanted: Commit) -> Done:
        """Run a statement, and commit its writes as one block.

        If a conflicting write was committed meanwhile, the statement is rerun, a few times at most. Raises
        NotLeader, Problem (condition-failed also for other changes than were signed), and what reading,
        committing and the transaction raise.
        """
        ledger, ledger_id, signed, repeat_key, digest, context = wanted
        runs, tx = Runs(), b""
        while True:
            async with self._submitting(sender.principal, ledger, runs) as submit, AsyncExitStack() as stack:
                await self.views.reads.strong()
                if ledger_id:
                    self.views.store.check_identity(ledger, ledger_id)
                before = None if repeat_key is None else self.views.store.repeated(ledger, repeat_key, digest)
                if isinstance(before, Refused):
                    raise refusal(before)
                if before is not None:
                    return await self._repeated(sender, ledger, before, ask)
                # Under a lock, the holder of a turn could not commit.
                view, read_set = self.views.store.view(ledger), new_read_set(self.views.store)
                key = None if repeat_key is None or ask.waits is None else Key(repeat_key, digest)
                transaction = Transaction(view, queues=not runs.tables_to_lock, key=key, reads=read_set)
                stack.callback(self.writer.sessions.end_turns, transaction)
                sender.shows(transaction.view.ledger_id, transaction.read_seq)
                with runs.running(transaction):
                    found = await self._run(sender, transaction, ask)
                if found.schema_change is not None:
                    if repeat_key is not None and not _is_key_of_earlier_client(repeat_key):
                        raise idempotency_key_refused("a statement that creates or drops")
                    if context:
                        raise Problem("invalid-header", "CREATE, ALTER and DROP take no context")
                    await stack.enter_async_context(
                        self._claims.held(sender.principal, ledger, ask.statement)
                    )
                    read, change = transaction.view, found.schema_change
                    if made := await self.schema.online(sender, read, change):
                        warnings = change.warnings if isinstance(change, SchemaSteps) else ()
                        lines = found.lines if found.tag else b""
                        return self._defined(read, Done(lines, 0, warnings=warnings, tag=found.tag), *made)
                    done = await self._define(
                        sender, transaction, self._in_transaction(transaction, ask), found
                    )
                    if transaction.only_reads:
                        table = change.table if isinstance(change, AlterTable) else ""
                        return self._defined(read, done, table, done.seq)
                else:
                    # In Stele's dialect, the answer of a write has no count of erased documents.
                    done = await self._result_in_transaction(
                        sender, transaction, found if found.tag else replace(found, sources=None)
                    )
                if transaction.only_reads and not signed:
                    return done
                check_permissions(sender.principal, transaction)
                if (
                    signed
                    and {(each.table, each.key) for each in found.writes if not each.is_action}
                    != signed.keys()
                ):
                    raise refusal(_SIGNED_OTHERS)
                stamp = sender.stamp(self.writer.next_attempt(ledger, tx) if tx else None)
                tx, conflicts = stamp[0], CONFLICTS
                if transaction.pending.steps:
                    locked = submit if runs.tables_locked else None
                    command, outcome = await self.schema.commit(sender, transaction, stamp, {}, locked=locked)
                    conflicts |= OVERTAKEN
                else:
                    await KeyActions(self.writer, sender.principal, transaction).before_commit()
                    draft = transaction.draft(sender.principal.name, self.writer.stamps, signed)
                    draft = replace(draft, idempotency_key=repeat_key, request_digest=digest)
                    command, outcome = await self.writer.write(
                        draft, stamp, context=context, turn=transaction, submit=submit
                    )
                    outcome = (
                        explained(outcome, command, transaction) if isinstance(outcome, Refused) else outcome
                    )
            if isinstance(outcome, Refused) and outcome.reason in _SIGNED_OTHERWISE:
                raise refusal(replace(outcome, reason=_SIGNED_OTHERS.reason))
            if not isinstance(outcome, Refused) or outcome.reason not in conflicts:
                break
            if runs.are_over:
                detail = (
                    f"concurrent writes changed what the statement reads, {runs.count} times: "
                    f"{outcome.detail}; retry it, or let it read fewer documents"
                )
                outcome = replace(outcome, detail=detail)
                break
        if isinstance(outcome, Refused) and ask.postgres is not None:
            raise with_names(self.writer.problem_of(command, outcome), self.views.store, ledger)
        if isinstance(self.writer.accepted(command, outcome), LedgerChanged):  # Another request has made it.
            return done._replace(seq=self.views.store.view(ledger).seq)
        block = committed(outcome)
        show_block(self.writer, sender, transaction.view, block)
        if block.repeated:
            return await self._repeated(sender, ledger, block, ask)
        if transaction.pending.tables:
            return self._defined(transaction.view, done, next(iter(transaction.pending.tables)), block.seq)
        return done._replace(seq=block.seq)

    def _submitting(self, by: Principal, ledger: str, runs: Runs) -> AbstractAsyncContextManager[Submit]:
        """Return a context manager that yields the commit function for a statement's next attempt.

        After repeated conflicts, it locks the statement's tables. It locks only tables that `by` may write,
        so that read access is not enough to delay other writers.
        """
        committer = self.writer.committer
        tables = [each for each in runs.tables_to_lock if by.may("write", ledger, each)]
        runs.tables_locked = tables
        return committer.locked(ledger, tables) if tables else nullcontext(committer.submit)

    async def _repeated(self, sender: Sender, ledger: str, first: Committed, ask: StatementRequest) -> Done:
        """The answer to a repeated request: the keys that its block has written.

        Raises Problem for a statement with RETURNING.
        """
        journal = self.views.store.journal(ledger)
        leaves = journal.own_leaves(journal.block(first.seq))
        if ask.postgres is not None or acted_tables(self.views.store.view(ledger), leaves):
            return await self._replayed(sender, ledger, first, ask)
        # In a thread, because a statement may be long.
        tree = (await asyncio.to_thread(parse, ask.statement)).tree
        if isinstance(tree, (Insert, Update, Delete)) and tree.returning is not None:
            raise _already_committed(first)
        rows = [row_of("documentId", each.key) for each in leaves]
        return Done(b"".join(rows), first.seq, repeated=True)

    async def _replayed(self, sender: Sender, ledger: str, first: Committed, ask: StatementRequest) -> Done:
        """Rebuild the response to a retried PostgreSQL statement that has already committed as `first`.

        The command tag is derived from the committed block. For the rows of RETURNING, and in either dialect
        if foreign keys may have acted, the statement runs again on the state before that block, without
        committing. Raises Problem if that run would write something else, as with now().
        """
        store = self.views.store
        journal = store.journal(ledger)
        leaves = journal.own_leaves(journal.block(first.seq))
        replay, after = Transaction(store.view(ledger, first.seq - 1)), store.view(ledger, first.seq)
        replay.replayed_seq = first.seq
        try:
            if ask.postgres is not None and not acted_tables(after, leaves):
                description = decode(await self.describe(sender, replay.view, ask), type=Description)
                if not description.columns:
                    op = "delete" if description.command == "DELETE" else "put"
                    tag = command_tag(description.command, sum(each.op == op for each in leaves))
                    unknown = LastNumbers({}, "") if description.command == "INSERT" else None
                    return Done(b"[]\n", first.seq, repeated=True, tag=tag, numbers=unknown)
            found = await self._run(sender, replay, ask)
        except Problem as error:
            if error.kind.retryable or error.status == 401:
                raise
            raise _already_committed(first) from error
        if not replay.writes_same(after, [(table_name(each.table), each.key) for each in leaves]):
            raise _already_committed(first)
        return (await self._result_in_transaction(sender, replay, found))._replace(
            seq=first.seq, repeated=True
        )


_SIGNED_OTHERS = Refused(
    "condition-failed",
    "the statement now changes other documents than were signed: evaluate and sign it again",
)
_SIGNED_OTHERWISE = ("version-mismatch", "signature-invalid")
"""Refusal reasons that mean the write differs from what was signed, in document version or content."""


async def _with_key_actions(keys: KeyActions, found: Answer, *, is_postgres: bool) -> Answer:
    """A statement's answer with the writes that foreign keys add, or those of TRUNCATE."""
    change = found.schema_change
    if not isinstance(change, SchemaSteps) or change.key_command is None:
        return (
            replace(found, writes=await keys.completed(found.writes, is_postgres=is_postgres))
            if found.writes
            else found
        )
    found = replace(found, schema_change=None)
    if isinstance(change.key_command, Truncate):
        writes, restarted = await keys.truncate(change.key_command)
        return replace(found, writes=writes, restarted=restarted)
    await keys.set_constraints(change.key_command)
    return found


def _already_committed(first: Committed) -> Problem:
    detail = (
        f"an earlier request has committed this statement as block {first.seq}, and rows of "
        "RETURNING are sent only once: read the documents"
    )
    return Problem("already-committed", detail, tx=first.tx.hex())


def _check_keys_free(transaction: Transaction, writes: Iterable[Write]) -> None:
    """Raise Problem if a write reuses the key of an erased document in a referenced table.

    Only INSERT can write over an erased document.
    """
    if transaction.replayed_seq is not None:  # These writes are committed.
        return
    for each in writes:
        if each.document is not None and transaction.is_key_taken(each.table, each.key):
            raise Problem("query-invalid", erased_key_taken(each.table, each.key), rule="key")


def _check_write_once(transaction: Transaction, writes: Iterable[Write]) -> None:
    """Raise Problem if a write violates a write-once table, without waiting for the commit.

    The query engine checks the other constraints.
    """
    try:
        for each in writes:
            transaction.check_write_once(each.table, each.key, each.document)
    except RuleBroken as error:
        raise Problem(error.code, str(error), table=each.table) from error


def _record(transaction: Transaction, ask: StatementRequest, found: Answer) -> None:
    """Add a statement to the transaction, to be recorded in the journal at its commit."""
    members = {} if ask.types is None else {"types": ask.types}
    members |= {} if ask.postgres is None else ask.postgres.members()
    sent = {"statement": ask.statement, **members} if members else ask.statement
    transaction.add_statement(found.statement, canonicalize([sent, *ask.parameters]))


def _converting(tables: Iterable[Table], former: TableEntry) -> list[Table]:
    """The tables for an UPDATE that reads one of them with its `former` types."""
    return [
        replace(each, entry=former, converted=each.entry) if each.name == former.name else each
        for each in tables
    ]


def _without_totals(table: Table) -> Table:
    indexes = tuple([replace(each, provable=False, sum=None) for each in table.indexes])
    return replace(table, indexes=indexes, is_counted=False)


def _in_one_page(ask: StatementRequest) -> StatementRequest:
    return replace(ask, rows_max=limits.QUERY_ROWS_MAX, size_bytes_max=limits.PAGE_SIZE_BYTES_MAX)
