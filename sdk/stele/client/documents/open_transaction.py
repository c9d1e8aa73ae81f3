"""Open transactions: reads and writes on one state, committed together."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, nullcontext, suppress
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import pairwise
from types import TracebackType
from typing import Any, NamedTuple

import msgspec

from stele.client.documents.updates import change_body, unsignable
from stele.client.encoding import encode_json, parameter_members
from stele.client.errors import (
    CommittedEarlier,
    ConditionFailed,
    Forbidden,
    Invalid,
    NotFound,
    OutcomeUnknown,
    Problem,
    SteleError,
    TransactionEnded,
    Unavailable,
    VerificationFailed,
    error_of,
    parse_problem,
)
from stele.client.limits import (
    ABORT_TIMEOUT_S,
    ATTEMPT_TIMEOUT_S,
    PAGE_SIZE_DEFAULT,
    PAGE_SIZE_MAX,
    PROOFS_AT_ONCE,
    QUERY_TIMEOUT_S,
    RERUN_WAIT_INITIAL_S,
    RERUN_WAIT_MAX_S,
)
from stele.client.models import Delete, Json, Operation, Put, QueryRows, TransactionDocument
from stele.client.results.rows import (
    Rows,
    decode_exactly,
    may_have_long_numbers,
    rows_of,
    typed_document,
    types_in,
)
from stele.client.session import document_path, table_path
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.format.errors import InvalidName
from stele.format.names import check_document_key
from stele.query.syntax.tokens import DEFINING, first_word, may_change
from stele.rules.declaration import Declaration
from stele.wire.documents import TransactionPage
from stele.wire.ledgers import TableInfo
from stele.wire.transactions import Begun, Committed, SessionCommitted

ANY_KEY = "-"
"""A key to ask for, whether it exists or not, when only the table matters."""

BUFFERED_PUTS_MAX = 16
BUFFERED_PUT_SIZE_BYTES_MAX = 2_048
"""The puts that wait for the next statement or the commit. Others are sent at once."""

_BUFFERED_LEVELS_MAX = 50
_READ_SEQ = "Stele-Read-Seq"


class _RunAgain(SteleError):
    """`transact` must begin another transaction at once."""


class Looked(NamedTuple):
    """What is proved of a key: whether its table exists, its stored document, and the table's declaration."""

    exists: bool
    data: dict[str, Any] | None
    declaration: Declaration | None = None


@dataclass
class Habits:
    """What the runs of `transact` on one Ledger have shown.

    `needs_snapshot`: a function uses `id` or `read_seq`, so transactions must begin first, and keep their
    snapshot. `writable`: the tables that have taken a put, so that further ones can wait for the commit.
    """

    needs_snapshot: bool = False
    writable: set[str] = field(default_factory=set)


class Transaction:
    """Reads one state of the ledger, including its own writes.

    Made by Ledger.transact and Ledger.begin. `id` is the id of the transaction, `read_seq` the block whose
    state it reads. `committed` has the result of the commit; it is None before, and for a read-only
    transaction. Reads are not verified. In `transact`, the state advances while the transaction waits for a
    contended document, unless the function uses `read_seq`; it then runs again once. The replay of an
    idempotency key has the `id` and the result of the first commit.

    After Unavailable or TransactionEnded, the transaction cannot be committed any more.
    """

    def __init__(
        self,
        call: Callable[[Request], Awaitable[Answer]],
        ledger_path: str,
        begun: Begun | Habits,
        written: Callable[[int], None],
        sign: Callable[[Sequence[tuple[Operation, int | None]]], Awaitable[list[dict[str, Any]]]]
        | None = None,
        *,
        typed: bool = True,
    ) -> None:
        """`written` is called with the block that the commit makes. With Habits, it has not begun yet.

        `sign` makes the signatures with which the writes are committed. It gets each with the block as of
        which its document was proved, None for a write that does not depend on it. `typed` is as for Client.
        """
        self._habits = begun if isinstance(begun, Habits) else None
        self._id, self._read_seq = ("", -1) if isinstance(begun, Habits) else (begun.session, begun.read_seq)
        self._beginning = asyncio.Lock()
        self._takes_puts = False
        """Whether the leader accepts puts with a query or the commit."""
        self._buffered: dict[tuple[str, str], bytes] = {}
        self._is_running = True
        self._key: str | None = None
        self._first: Committed | None = None
        """In a replay, what the idempotency key has committed."""
        self.committed: Committed | None = None
        self.failure: SteleError | None = None
        """Why the transaction cannot be committed. Nothing was written, and running it again may help."""
        self.look: Callable[[str, str, int], Awaitable[Looked]] | None = None
        """Proves whether a table exists as of a block, and the content of a document in it.

        For statements that are signed.
        """
        self.commit_again: Callable[[dict[str, Any]], Awaitable[None]] | None = None
        """Commits the signed writes after a conflict, if what has changed does not matter for them.

        Takes them with the values that another evaluation of the statement needs.
        """
        self._is_aborted = False
        self._turn = asyncio.Lock()
        """Serializes writes and statements, because a signed statement takes many requests."""
        self._is_partial = False
        """Whether a signed statement has made only some of its writes."""
        self._ledger_path = ledger_path
        self._typed = typed
        self._send = call
        self._written = written
        self._sign = sign
        self._writes: dict[tuple[str, str], Operation] = {}
        """The writes to sign, by table and key."""
        self._proved_keys: set[tuple[str, str]] = set()
        self._evaluated: dict[str, Any] = {}
        """The time and the new keys of the last statement that was evaluated here."""

    @property
    def id(self) -> str:
        if not self._id:
            self._require_snapshot()
        return self._id if self._first is None else self._first.tx

    @property
    def read_seq(self) -> int:
        self._require_snapshot()
        return self._read_seq

    @read_seq.setter
    def read_seq(self, seq: int) -> None:
        self._read_seq = seq

    def _require_snapshot(self) -> None:
        """Make `transact` run its function again, in a transaction that has begun and keeps its snapshot."""
        if self._habits is not None and self._is_running:
            self._habits.needs_snapshot = True
            self.failure = _RunAgain("the transaction runs again, because it needs its id or read_seq")
            raise self.failure

    @property
    def path(self) -> str:
        """The path of the transaction's requests, once it has begun."""
        return f"{self._ledger_path}/sessions/{self._id}"

    async def __aenter__(self) -> Transaction:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await self._end(error)
        except SteleError as refusal:
            if refusal is not self.failure:
                self._check_no_replay(f"its writes were not confirmed ({refusal})", refusal)
            raise
        if isinstance(error, Exception) and error is not self.failure:
            self._check_no_replay(f"raised {type(error).__name__}", error)
        elif error is None and self._is_aborted:
            self._check_no_replay("aborted", None)

    def _check_no_replay(self, what: str, cause: Exception | None) -> None:
        """Raise CommittedEarlier in a replay, so that its caller does not take the transaction for failed."""
        if self._first is not None:
            error = CommittedEarlier(
                f"the idempotency key has committed block {self._first.seq}. The function ran again on the "
                f"state before that block, and {what}. See `committed` for what was written"
            )
            error.committed, error.idempotency_key, error.may_have_happened = self._first, self._key, True
            raise error from cause

    async def _end(self, error: BaseException | None) -> None:
        self._is_running = False
        if isinstance(self.failure, _RunAgain):
            await self.abort()
            if error is None or isinstance(error, Exception):  # The function may have wrapped it.
                raise self.failure
        elif error is None:
            if not self._is_aborted:
                await self.commit()
        elif self.failure is None and not isinstance(error, GeneratorExit):
            # Also after a cancellation or an interrupt. These must not wait for a hung node, and a failed
            # abort must not replace `error`: the transaction expires anyway.
            with suppress(TimeoutError, SteleError):
                async with asyncio.timeout(ABORT_TIMEOUT_S):
                    await self.abort()

    async def get(self, table: str, key: str) -> TransactionDocument:
        """A document. Raises NotFound, also for a deleted one."""
        return await self._get(table, key, typed=self._typed)

    async def _get(self, table: str, key: str, *, typed: bool) -> TransactionDocument:
        suffix = document_path("", table, key)
        answer = None if self._id else await self._begin({"get": {"table": table, "key": key}})
        if answer is None:
            await self._flush((table, key))
            answer = await self._call("GET", self.path + suffix)
        return typed_document(answer.decode(TransactionDocument), types_in(answer) if typed else None)

    async def put(self, table: str, key: str, data: Json) -> None:
        """Write a document."""
        async with self._turn:
            await self._put(table, key, data)

    async def _put(self, table: str, key: str, data: Json) -> None:
        body = encode_json(data, "data")
        suffix, habits = document_path("", table, key), self._habits
        if habits is not None and table in habits.writable and self._may_buffer(data, body):
            self._check_not_aborted()
            await self._flush((table, key))  # The node must see both writes of a key.
            self._buffered[table, key] = body
            return
        await self._flush((table, key))
        await self._call("PUT", self.path + suffix, body)
        if habits is not None:
            habits.writable.add(table)
        if self._sign is not None:
            self._writes[table, key] = Put(table, key, msgspec.Raw(body))

    def _may_buffer(self, data: Json, body: bytes) -> bool:
        """Whether a put is small, and certain to be accepted, so that no error comes late."""
        return (
            self._takes_puts
            and type(data) is dict
            and len(self._buffered) < BUFFERED_PUTS_MAX
            and len(body) <= BUFFERED_PUT_SIZE_BYTES_MAX
            and body.count(b"{") + body.count(b"[") <= _BUFFERED_LEVELS_MAX
            and not may_have_long_numbers(body)
        )

    async def _flush(self, only: tuple[str, str] | None = None) -> None:
        """Begin the transaction, and send the buffered puts, or that of one document."""
        if not self._id:
            await self._begin({})
        if not self._buffered or (only is not None and only not in self._buffered):
            return
        async with self._beginning:
            for place in [each for each in self._buffered if only in (None, each)]:
                await self._call("PUT", document_path(self.path, *place), self._buffered[place])
                del self._buffered[place]

    def _puts(self) -> dict[str, Any]:
        """The member of a request that has the buffered puts."""
        puts = [
            {"table": table, "key": key, "data": msgspec.Raw(body)}
            for (table, key), body in self._buffered.items()
        ]
        return {"puts": puts} if puts else {}

    async def begin_with_key(self, key: str) -> None:
        """Begin a run of `transact`, as a replay if the key has committed a transaction.

        Raises IdempotencyKeyReused, IdempotencyKeyExpired, and Invalid if the leader is too old.
        """
        if self._sign is not None or (self._habits is not None and self._habits.needs_snapshot):
            self._habits = None
        path, body = f"{self._ledger_path}/sessions", encode_json({"queues": self._habits is not None})
        answer = await self._send(Request("POST", path, body=body, idempotency_key=key, only_reads=True))
        begun = answer.decode(Begun)
        self._id, self._read_seq, self._takes_puts = begun.session, begun.read_seq, True
        if begun.idempotency_key != key:
            await self.abort()
            raise Invalid("the leader ignores the idempotency key of a transaction: upgrade the nodes")
        self._key, self._first = key, begun.committed
        if self._first is not None:
            self._sign = None  # A replay writes nothing.
            self._written(self._first.seq)

    async def _begin(self, first_read: dict[str, Any]) -> Answer | None:
        """Begin the transaction. Returns the response to its first read, unless that is still to be made."""
        async with self._beginning:
            if self._id:
                return None
            body = encode_json({"queues": True, **first_read})
            # A repeated request begins another transaction, so a statement that writes can be repeated.
            timeout_s = QUERY_TIMEOUT_S if "statement" in first_read else ATTEMPT_TIMEOUT_S
            answer = await self._call("POST", f"{self._ledger_path}/sessions", body, timeout_s=timeout_s)
            begun = answer.decode(Begun)
            self._id, self._read_seq = begun.session, begun.read_seq
        self._takes_puts = bool(begun.result or begun.problem)  # Nodes of earlier versions ignore the body.
        if begun.problem:
            raise error_of(parse_problem(answer.status, bytes(begun.problem), ""))
        return Answer(answer.status, answer.headers, bytes(begun.result)) if begun.result else None

    async def update(
        self,
        table: str,
        key: str,
        *,
        add: Mapping[str, Decimal | int | float | str] | None = None,
        set: Mapping[str, Any] | None = None,
        remove: Sequence[str] = (),
    ) -> TransactionDocument:
        """Change some fields as Ledger.update, and return the new document. This reads the document, too."""
        if self._sign is not None:
            raise unsignable()
        suffix, body = document_path("", table, key), change_body(add, set, remove)
        async with self._turn:
            await self._flush((table, key))
            answer = await self._call("PATCH", self.path + suffix, body, repeat=False)
        return typed_document(answer.decode(TransactionDocument), types_in(answer) if self._typed else None)

    async def delete(self, table: str, key: str) -> None:
        """Delete a document. Raises NotFound when it does not exist."""
        async with self._turn:
            await self._delete(table, key)

    async def _delete(self, table: str, key: str) -> None:
        await self._flush((table, key))
        try:
            await self._call("DELETE", document_path(self.path, table, key))
        except NotFound as error:
            if not error.may_have_happened:
                raise
        if self._sign is not None:
            self._writes[table, key] = Delete(table, key)

    async def scan(
        self, table: str, *, prefix: str = "", after: str | None = None, limit: int | None = None
    ) -> AsyncGenerator[TransactionDocument, None]:
        """Documents in key order.

        `prefix` selects keys that begin with it, `after` is exclusive. The commit then fails if any key with
        `prefix` has changed, including newly created ones.
        """
        async with aclosing(self._scan(table, prefix, after or "", limit, typed=self._typed)) as documents:
            async for document in documents:
                yield document

    async def _scan(
        self, table: str, prefix: str, after: str, left: int | None, *, typed: bool
    ) -> AsyncGenerator[TransactionDocument, None]:
        query = {"prefix": prefix, "after": after}
        while left is None or left > 0:
            await self._flush()
            query["limit"] = str(min(left or PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX))
            answer = await self._call("GET", table_path(self.path, table) + "/documents", query=query)
            page = answer.decode(TransactionPage)
            for document in page.documents:
                yield typed_document(document, page.types if typed else None)
            if page.next is None:
                return
            query["after"] = page.next
            left = None if left is None else left - len(page.documents)

    async def query(self, statement: str, *parameters: object) -> Rows:
        """Run a PartiQL statement and return its rows.

        `parameters` replace the question marks. If the ledger has a signer, INSERT, UPDATE and DELETE are
        evaluated here, so that only their own changes are signed. They then read the whole table, unless the
        statement states the keys.
        """
        async with self._turn:
            if self._sign is not None and may_change(statement) and first_word(statement) not in DEFINING:
                return await self._change(statement, parameters)
            return await self._query(statement, parameters)

    async def _query(self, statement: str, parameters: Sequence[object] = ()) -> Rows:
        answer = await self.send_statement({"statement": statement, **parameter_members(parameters)})
        return rows_of(decode_exactly(answer.body, QueryRows), typed=self._typed)

    async def send_statement(self, members: dict[str, Any]) -> Answer:
        """Send the body of a statement's request, for other dialects; `query` is the usual way."""
        answer = None if self._id else await self._begin(members if members["statement"] else {})
        if answer is None:
            # No flush may follow the statement: it would undo its writes.
            async with self._beginning if self._buffered else nullcontext():
                body = encode_json(members | self._puts())
                # Not retried: the statement may write.
                answer = await self._call(
                    "POST", f"{self.path}/query", body, repeat=False, timeout_s=QUERY_TIMEOUT_S
                )
                self._buffered.clear()
        return answer

    async def _change(self, statement: str, parameters: Sequence[object]) -> Rows:
        """Evaluate a statement that writes, and write its changes. Returns as `query`."""
        # Importing the evaluator takes a tenth of a second.
        from stele.client.documents.signed_statements import Read, operations_of, tables_named

        taken: dict[tuple[str, str], Problem] = {}

        async def get(table: str, key: str) -> Read | None:
            try:
                check_document_key(key)
            except InvalidName:
                return None
            try:
                data = (await self._get(table, key, typed=False)).data
            except NotFound as error:
                data = None
                if error.problem is not None and error.problem.rule == "key":
                    taken[table, key] = error.problem
            data = await self._proved(table, key, data)
            return None if data is None else (key, data)

        async def page(table: str, after: str) -> list[Read]:
            found = [each async for each in self._scan(table, "", after, PAGE_SIZE_MAX, typed=False)]
            keys = [after.encode(), *(each.key.encode() for each in found)]
            if any(key >= following for key, following in pairwise(keys)):
                raise VerificationFailed(f"the server repeats or reorders documents of {table!r}")
            proved: list[Read] = []
            for start in range(0, len(found), PROOFS_AT_ONCE):
                part = found[start : start + PROOFS_AT_ONCE]
                contents = await asyncio.gather(*[self._proved(table, each.key, each.data) for each in part])
                for each, data in zip(part, contents, strict=True):
                    if data is None:
                        raise VerificationFailed(f"the server invents a document {each.key!r} of {table!r}")
                    proved.append((each.key, data))
            return proved

        tables = await self._query(
            "SELECT VALUE name FROM information_schema.user_tables WHERE status = 'ACTIVE'"
        )
        declarations = {
            name: await self._declaration(name, is_shown=name in tables)
            for name in tables_named(statement, tables)
        }
        changes, now, new_keys = await operations_of(
            statement, parameters, tables, get, page, declarations, typed=self._typed
        )
        for each, _ in changes:
            if problem := taken.get((each.table, each.key)):
                raise Invalid(problem.detail)
        self._evaluated = {"now": now, "new_keys": new_keys}
        was_partial = self._is_partial
        for each, _ in changes:
            if isinstance(each, Put):
                await self._put(each.table, each.key, each.data)
            else:
                await self._delete(each.table, each.key)
            self._is_partial = True
        self._is_partial = was_partial
        return Rows(row for _, row in changes)

    async def _declaration(self, table: str, *, is_shown: bool) -> Declaration | None:
        """The declaration of a table. With a trust policy, it is proved, as is whether the table exists."""
        if self.look is not None:
            exists, _, declaration = await self.look(table, ANY_KEY, self.read_seq)
            if exists != is_shown:
                raise VerificationFailed(f"the server {'hides' if exists else 'invents'} table {table!r}")
            return declaration
        if not is_shown:
            return None
        path, query = table_path(self._ledger_path, table), {"as_of_seq": str(self.read_seq)}
        return (await self._call("GET", path, query=query)).decode(TableInfo).declaration

    async def _proved(self, table: str, key: str, shown: dict[str, Any] | None) -> dict[str, Any] | None:
        """The content of a document in this transaction, None without one.

        With a trust policy, it is that of the own write, or proved. Otherwise it is what the server has
        `shown`.
        """
        if self.look is None:
            return shown
        own = self._writes.get((table, key))
        if own is None:
            self._proved_keys.add((table, key))
            return (await self.look(table, key, self.read_seq)).data
        return msgspec.json.decode(encode_json(own.data)) if isinstance(own, Put) else None

    async def commit(self) -> None:
        """Commit all writes in one block, unless anything that was read has changed.

        Raises ConditionFailed and TransactionEnded, after which nothing was written, OutcomeUnknown, and
        Invalid after `abort`, or after a signed statement that failed between its writes.
        """
        async with self._turn:
            await self._commit()

    async def _commit(self) -> None:
        self._check_not_aborted()
        if self.failure is not None:
            raise self.failure
        if self._first is not None and self.committed is not None:
            return  # The node keeps no outcome of a replay.
        if self._is_partial:
            await self.abort()
            raise Invalid("a statement failed after some of its writes, so the transaction wrote nothing")
        self._is_running = False
        if not self._id:
            await self._begin({})
        body, signed = encode_json(self._puts()) if self._buffered else None, list[dict[str, Any]]()
        try:
            if self._sign is not None and self._writes:
                writes = [
                    (each, self.read_seq if place in self._proved_keys else None)
                    for place, each in self._writes.items()
                ]
                signed = await self._sign(writes)
                body = encode_json({"signed": signed})
            response = await self._send(Request("POST", f"{self.path}/commit", body=body))
            answer = response.decode(SessionCommitted)
        except (ConditionFailed, TransactionEnded) as error:
            self.failure = error
            if not signed or self.commit_again is None or isinstance(error, TransactionEnded):
                raise
            # Otherwise, it would never be committed if others write to the table all the time.
            try:
                await self.commit_again({**self._evaluated, "signed": signed})
            except (ConditionFailed, Invalid):  # Invalid: the node is of an older version.
                raise error from None
            return
        except OutcomeUnknown as error:
            error.tx, error.idempotency_key = self.id, self._key
            raise
        except (NotFound, Forbidden):
            if self._habits is not None:
                self._habits.writable.clear()
            raise
        if (read_seq := response.headers.get(_READ_SEQ, "")).isdecimal():
            self._read_seq = int(read_seq)
        if answer.seq is not None and answer.at is not None:
            self.committed = Committed(answer.tx, answer.seq, answer.at, answer.revisions)
            self._written(answer.seq)

    async def abort(self) -> None:
        """End the transaction without writing.

        In `transact`, the work is not run again, and its result is returned. An abandoned transaction expires
        after a minute.
        """
        self._is_aborted = True
        if not self._id:
            return
        with suppress(TransactionEnded, Unavailable):
            await self._send(Request("DELETE", self.path, repeat=False, only_reads=True))

    def _check_not_aborted(self) -> None:
        if self._is_aborted:
            raise Invalid("the transaction was aborted: begin another one")

    async def _call(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        *,
        query: dict[str, str] | None = None,
        repeat: bool = True,
        timeout_s: float = ATTEMPT_TIMEOUT_S,
    ) -> Answer:
        self._check_not_aborted()
        # Nothing is written before the commit, so a lost answer leaves no unknown outcome.
        request = Request(
            method, path, query, body, repeat=repeat, attempt_timeout_s=timeout_s, only_reads=True
        )
        try:
            return await self._send(request)
        except (Unavailable, TransactionEnded) as error:
            self.failure = error
            raise


class Reruns:
    """Retry policy for failed transactions. No run starts after `timeout_s`."""

    def __init__(self, timeout_s: float) -> None:
        self._until_s = time.monotonic() + timeout_s
        self._count = 0

    def wait_s(self, failure: SteleError | None, error: SteleError) -> float:
        """The delay before the next run.

        Raises `error` if it is not the `failure` of the transaction, or if the time is over: then as
        Unavailable if the transaction has ended without a conflict.
        """
        if error is failure and isinstance(error, _RunAgain):
            return 0.0
        wait_s = self.next_wait_s() if error is failure else None
        if wait_s is not None:
            return wait_s
        if error is failure and isinstance(error, TransactionEnded):
            detail = (
                f"the time for the transaction is over, and nothing was written; its last run failed: {error}"
            )
            raise Unavailable(detail, problem=error.problem) from error
        if error is failure and isinstance(error, ConditionFailed):
            error.args = (
                f"other writes conflicted with each of {self._count} attempts: {error}. Nothing was written; "
                "try again when the others pause, or with a longer timeout",
            )
        raise error

    def next_wait_s(self) -> float | None:
        """The delay before the next run, or None if the time is over.

        It is random and grows, so that one of several conflicting clients succeeds.
        """
        longest_s = min(RERUN_WAIT_MAX_S, RERUN_WAIT_INITIAL_S * 2.0**self._count)
        self._count += 1
        return None if time.monotonic() + longest_s > self._until_s else random.uniform(0, longest_s)
