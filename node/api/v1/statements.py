"""Runs PartiQL statements in transactions, and commits those that write."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import NamedTuple, assert_never

from msgspec.structs import replace

from node import limits
from node.api.edge.answers import WholeAnswer, answer, encode
from node.api.edge.connection import unless_client_leaves
from node.api.edge.failures import refusal
from node.api.edge.gate import Gate, require
from node.api.edge.parameters import LedgerQuery
from node.api.edge.preconditions import idempotency_key, idempotency_key_refused, request_digest
from node.api.edge.problems import Problem
from node.api.edge.route import NDJSON, Call
from node.api.v1.query_workers import QueryWorkers
from node.api.v1.schemas import QueryAnswer, QueryBody, StatementBody
from node.api.v1.statement_reads import StatementReads
from node.api.v1.views import Views
from node.api.v1.writes import (
    CONFLICTS,
    REPLAYED,
    Definition,
    Writer,
    committed,
    explained,
    signatures_of,
)
from node.ledger.committer import Submit
from node.ledger.transaction import Transaction
from node.query.worker import Answer, Ask
from stele.format.canonical import canonicalize
from stele.format.errors import InvalidName
from stele.format.names import check_table_name
from stele.query.parser import parse
from stele.query.schema import CreateIndex, CreateTable, DropIndex, DropTable, SchemaChange, UndropTable
from stele.query.tree import Delete, Insert, Update
from storage import commands
from storage.index.definition import IndexInvalid
from storage.index.definition import check as check_index
from storage.journal.blocks import decode_leaf
from storage.limits import OPERATIONS_PER_TRANSACTION_MAX
from storage.outcomes import Committed, Refused

_is_key_of_earlier_client = re.compile(
    r"expires-[0-9]{4}-[0-9]{2}-[0-9]{2}-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
).fullmatch
"""Clients of protocol version 4 send such keys also with schema statements, but never repeat these."""


class Done(NamedTuple):
    """The result of a statement.

    `lines` are the rows, a line of JSON each. `seq` is the block that the statement created, or else read.
    `repeated`: an earlier request with the same idempotency key has created it.
    """

    lines: bytes
    seq: int
    repeated: bool = False

    def answer(self, reads: dict[str, list[str]] | None = None) -> WholeAnswer[QueryAnswer]:
        # The JSON of a row has no line feeds.
        rows = self.lines[:-1].replace(b"\n", b",")
        named = b"" if reads is None else b',"reads":' + encode(reads)
        return self._marked(answer(b'{"rows":[%b],"read_seq":%d%b}' % (rows, self.seq, named)))

    def answer_in_lines(self) -> WholeAnswer[QueryAnswer]:
        count = self.lines.count(b"\n")
        body = rows_in_lines(self.lines) + b'{"rows":%d,"read_seq":%d}\n' % (count, self.seq)
        return self._marked(WholeAnswer(body, 200, {"Content-Type": NDJSON}))

    def _marked(self, response: WholeAnswer[QueryAnswer]) -> WholeAnswer[QueryAnswer]:
        if self.repeated:
            response.headers[REPLAYED] = "true"
        return response


def rows_in_lines(lines: bytes) -> bytes:
    return b'{"row":' + lines[:-1].replace(b"\n", b'}\n{"row":') + b"}\n" if lines else b""


class Runs:
    """Counts the runs of a statement that concurrent writes disturb, and limits them."""

    def __init__(self) -> None:
        self.count = 0
        self.tables_to_lock: Collection[str] = ()
        self._last_from_s = asyncio.get_running_loop().time() + limits.STATEMENT_RERUNS_TIMEOUT_S

    @contextmanager
    def running(self, transaction: Transaction) -> Iterator[None]:
        """Count a run, and decide on the lock for the next one: it is useless if a run outlasts it."""
        clock = asyncio.get_running_loop().time
        began_s = clock()
        self.count += 1
        yield
        is_worth = (
            self.count >= limits.STATEMENT_RUNS_UNLOCKED and clock() - began_s < limits.TABLE_LOCK_S_MAX
        )
        self.tables_to_lock = transaction.tables_read if is_worth else ()

    @property
    def are_over(self) -> bool:
        is_late = asyncio.get_running_loop().time() > self._last_from_s
        return is_late or self.count >= limits.STATEMENT_RUNS_MAX


@dataclass
class Statements:
    """Runs statements in transactions."""

    views: Views
    writer: Writer
    workers: QueryWorkers
    gate: Gate

    async def run_in(self, transaction: Transaction, call: Call, asked: QueryBody) -> bytes:
        """Run a statement in a transaction; return its rows, a line of JSON each.

        Raises Problem, and what the transaction raises. A failed statement has written nothing, unless the
        transaction itself has become too large.
        """
        lines, found = await self._run(transaction, call, asked)
        if found.schema_change is not None:
            raise Problem("query-invalid", "CREATE and DROP cannot be part of a transaction: send them alone")
        return lines

    async def _run(self, transaction: Transaction, call: Call, asked: QueryBody) -> tuple[bytes, Answer]:
        reads = StatementReads(call, self.views, transaction.view, transaction)
        pieces: list[bytes] = []

        async def take(lines: bytes) -> None:
            pieces.append(lines)

        with reads.tables() as tables:
            ask = Ask(
                asked.statement,
                list(asked.parameters),
                tables,
                limits.QUERY_ROWS_MAX,
                limits.PAGE_SIZE_BYTES_MAX,
                OPERATIONS_PER_TRANSACTION_MAX,
                limits.TRANSACTION_SIZE_BYTES_MAX,
                ledger_id=transaction.view.ledger_id,
                strict=asked.strict,
                now=asked.now_us if isinstance(asked, StatementBody) else None,
                new_keys=asked.new_keys if isinstance(asked, StatementBody) else (),
            )
            async with unless_client_leaves(call):
                found = await self.workers.answer(ask, reads.page, take)
        await self.gate.check(call)
        check_permissions(call, transaction)
        for each in found.writes:
            transaction.write(each.table, each.key, each.document)
        transaction.add_statement(found.statement, canonicalize([asked.statement, *asked.parameters]))
        return b"".join(pieces), found

    async def commit(self, call: Call, query: LedgerQuery, asked: StatementBody, canonical: bytes) -> Done:
        """Run a statement, and commit its writes as one block.

        `canonical` is the request's body. If a conflicting write was committed meanwhile, the statement is
        rerun, a few times at most. Raises NotLeader, Problem (condition-failed also for other changes than
        were signed), and what reading, committing and the transaction raise.
        """
        ledger = call.names[0]
        repeat_key = idempotency_key(call)
        digest = b"" if repeat_key is None else request_digest(call, canonical)
        runs, is_stamped, signed = Runs(), False, signatures_of(asked.signed)
        while True:
            async with self._submitting(call, runs) as submit:
                await self.views.reads.strong()
                if query.wanted_ledger:
                    self.views.store.check_identity(ledger, query.wanted_ledger)
                before = None if repeat_key is None else self.views.store.repeated(ledger, repeat_key, digest)
                if isinstance(before, Refused):
                    raise refusal(before)
                if before is not None:
                    return await self._repeated(call, before, asked)
                transaction = Transaction(self.views.store.view(ledger))
                call.shows(transaction.view.ledger_id, transaction.read_seq)
                with runs.running(transaction):
                    lines, found = await self._run(transaction, call, asked)
                if found.schema_change is not None:
                    if repeat_key is not None and not _is_key_of_earlier_client(repeat_key):
                        raise idempotency_key_refused("a statement that creates or drops")
                    return await self._define(call, query, found.schema_change)
                if transaction.only_reads and not signed:
                    return Done(lines, transaction.read_seq)
                check_permissions(call, transaction)
                if signed and transaction.written != signed.keys():
                    raise refusal(_SIGNED_OTHERS)
                tx, at_us = self.writer.stamp_again(call) if is_stamped else self.writer.stamp(call)
                is_stamped = True
                command = replace(
                    transaction.command(tx, at_us, call.principal.name, self.writer.stamps, signed),
                    idempotency_key=repeat_key,
                    request_digest=digest,
                )
                outcome = await submit(command)
            if isinstance(outcome, Refused) and outcome.reason in _SIGNED_OTHERWISE:
                raise refusal(replace(outcome, reason=_SIGNED_OTHERS.reason))
            if not isinstance(outcome, Refused) or outcome.reason not in CONFLICTS:
                break
            if runs.are_over:
                detail = (
                    f"concurrent writes changed what the statement reads, {runs.count} times: "
                    f"{explained(outcome, command).detail}; retry it, or let it read fewer documents"
                )
                outcome = replace(outcome, detail=detail)
                break
        block = committed(self.writer.accepted(command, outcome))
        self.writer.shown(call, block)
        return await self._repeated(call, block, asked) if block.repeated else Done(lines, block.seq)

    def _submitting(self, call: Call, runs: Runs) -> AbstractAsyncContextManager[Submit]:
        """The context of a statement's next run, which locks its tables after repeated conflicts.

        A sender cannot delay the writes to tables that it may only read.
        """
        ledger, committer = call.names[0], self.writer.committer
        tables = [each for each in runs.tables_to_lock if call.principal.may("write", ledger, each)]
        return committer.locked(ledger, tables) if tables else nullcontext(committer.submit)

    async def _repeated(self, call: Call, first: Committed, asked: QueryBody) -> Done:
        """The answer to a repeated request: the keys that its block has written.

        Raises Problem for a statement with RETURNING.
        """
        # In a thread, because a statement may be long.
        tree = (await asyncio.to_thread(parse, asked.statement)).tree
        if isinstance(tree, (Insert, Update, Delete)) and tree.returning is not None:
            detail = (
                f"an earlier request has committed this statement as block {first.seq}, and rows of "
                "RETURNING are sent only once: read the documents"
            )
            raise Problem("already-committed", detail, tx=first.tx.hex())
        leaves = self.views.store.journal(call.names[0]).block(first.seq).leaves
        return Done(
            b"".join([_row("documentId", decode_leaf(each).key) for each in leaves]), first.seq, repeated=True
        )

    async def _define(self, call: Call, query: LedgerQuery, change: SchemaChange) -> Done:
        """Execute a CREATE or DROP. Raises Problem."""
        ledger, stamps = call.names[0], self.writer.stamps
        if isinstance(change, UndropTable) and "@" not in change.table_id:
            dropped = self.views.store.view(ledger).table(change.table_id)
            change = change if dropped is None else UndropTable(dropped.id)
        table = change.table_id.partition("@")[0] if isinstance(change, UndropTable) else change.table
        require(call.principal, "define", ledger, table)
        tx, at_us = self.writer.stamp(call)
        by, salt, ledger_id = call.principal.name, stamps.salt(), query.wanted_ledger
        command: Definition
        match change:
            case CreateTable(tags=tags):
                if tags:
                    raise Problem("query-invalid", "only clients of Amazon QLDB can create tables with tags")
                check_name(check_table_name, table)
                command = commands.CreateTable(ledger, table, tx, at_us, by, salt, ledger_id)
            case DropTable():
                command = commands.DropTable(ledger, table, tx, at_us, by, salt, ledger_id)
            case UndropTable(table_id):
                self.views.store.view(ledger).check_table(table_id)
                command = commands.UndropTable(ledger, table, table_id, tx, at_us, by, salt, ledger_id)
            case CreateIndex(_, name, fields, unique):
                check_name(check_index, name, fields)
                command = commands.CreateIndex(
                    ledger, table, name, fields, unique, tx, at_us, by, salt, ledger_id
                )
            case DropIndex(_, name):
                command = commands.DropIndex(ledger, table, name, tx, at_us, by, salt, ledger_id)
            case _:
                assert_never(change)
        if isinstance(command, commands.CreateIndex):
            await self._drop_failed(call, command)
        outcome = await self.writer.define(call, command)
        is_optional = isinstance(change, (CreateTable, DropTable)) and change.is_optional
        if is_optional and isinstance(outcome, Refused) and outcome.reason in _DONE_MEANWHILE:
            return Done(b"", self.views.store.view(ledger).seq)
        block = committed(self.writer.accepted(command, outcome))
        if isinstance(command, commands.CreateIndex) and command.unique:
            await self._build(call, command, block.seq)
        view = self.writer.shown(call, block)
        info = None if view is None else view.table(table)
        return Done(b"" if info is None else _row("tableId", info.id), block.seq)

    async def _build(self, call: Call, command: commands.CreateIndex, created_seq: int) -> None:
        """Wait until a new unique index is ready.

        Raises Problem if documents have equal values, after it has dropped the index, and if building takes
        long.
        """
        state, detail = "building", ""
        try:
            async with asyncio.timeout(limits.QUERY_TIMEOUT_S):
                while state == "building":
                    await asyncio.sleep(limits.INDEX_POLL_S)
                    indexes = self.views.store.view(command.ledger).indexes(command.table)
                    found = [each for each in indexes if each.created_seq == created_seq]
                    state, detail = (found[0].state, found[0].detail) if found else ("dropped", "")
        except TimeoutError:
            raise Problem(
                "index-building",
                f"index {command.index!r} is still being built, which fails if documents have equal values: "
                "`stele index list` shows its state",
            ) from None
        if state != "failed":
            return
        await self._drop(call, command, created_seq)
        if not call.principal.may("read", command.ledger, command.table):
            detail = "documents have equal values"
        raise Problem("unique-violation", f"index {command.index!r} was not created: {detail}")

    async def _drop_failed(self, call: Call, command: commands.CreateIndex) -> None:
        """Drop the failed index of an earlier attempt, which stays if the leader was lost meanwhile."""
        view = self.views.store.view(command.ledger)
        table = view.table(command.table)
        for each in view.indexes(command.table) if table is not None and table.state == "active" else ():
            is_same = (each.name, each.fields, each.unique) == (command.index, command.fields, command.unique)
            if is_same and each.state == "failed":
                await self._drop(call, command, each.created_seq)

    async def _drop(self, call: Call, command: commands.CreateIndex, created_seq: int) -> None:
        """Drop the index that block `created_seq` has defined."""
        stamps = self.writer.stamps
        at_us = stamps.now_us()
        drop = commands.DropIndex(
            command.ledger,
            command.table,
            command.index,
            stamps.transaction_id(at_us),
            at_us,
            command.by,
            stamps.salt(),
            command.ledger_id,
            created_seq=created_seq,
        )
        self.writer.accepted(drop, await self.writer.define(call, drop))


_SIGNED_OTHERS = Refused(
    "condition-failed",
    "the statement now changes other documents than were signed: evaluate and sign it again",
)
_SIGNED_OTHERWISE = ("version-mismatch", "signature-invalid")
"""Refusals of signatures for another version or content."""

_DONE_MEANWHILE = ("table-exists", "table-unknown", "table-dropped")
"""Refusals that IF [NOT] EXISTS ignores: another request was faster."""


def check_permissions(call: Call, transaction: Transaction) -> None:
    """Raise Problem (forbidden) if a permission was revoked since it was used."""
    ledger = call.names[0]
    for table in transaction.tables_written:
        require(call.principal, "write", ledger, table)
    for table in transaction.tables_read:
        if not call.principal.may("write", ledger, table):
            require(call.principal, "read", ledger, table)


def check_name(check: Callable[..., object], *named: object) -> None:
    """Raise Problem (query-invalid) for invalid names."""
    try:
        check(*named)
    except (InvalidName, IndexInvalid) as error:
        raise Problem("query-invalid", str(error)) from error


def _row(name: str, value: str) -> bytes:
    return b'{"%b":%b}\n' % (name.encode(), encode(value))
