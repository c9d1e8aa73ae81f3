"""Open transactions: reads and writes on one state, committed together."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, nullcontext, suppress
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import partial
from itertools import count, pairwise, repeat
from types import TracebackType
from typing import Any, NamedTuple, TypeVar

import msgspec

from stele.client.documents.outside_writes import ReadSet
from stele.client.documents.reruns import Reruns as Reruns
from stele.client.documents.sent import Op, Sent
from stele.client.documents.transaction_state import RunAgain, TransactionState
from stele.client.documents.updates import change_body, unsignable
from stele.client.encoding import detached, encode_json, is_model, parameter_members
from stele.client.errors import (
    CommittedEarlier,
    ConditionFailed,
    Conflict,
    Forbidden,
    Invalid,
    NotFound,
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
)
from stele.client.models import (
    Delete,
    Json,
    Key,
    Members,
    Operation,
    Put,
    QueryRows,
    TransactionDocument,
    key_text,
)
from stele.client.proofs.writes import WriteCheck
from stele.client.results.rows import (
    Rows,
    may_have_long_numbers,
    rows_of,
    typed_document,
    types_in,
)
from stele.client.session import document_path, table_path
from stele.client.tables.key_hints import hint_at_key
from stele.client.transport.http import Request
from stele.client.transport.response import Answer
from stele.format.errors import InvalidName
from stele.format.names import check_document_key
from stele.query.syntax.tokens import DEFINING, first_word, may_change
from stele.rules.declaration import Declaration
from stele.rules.initial_values import with_unseen
from stele.wire.documents import TransactionPage
from stele.wire.ledgers import TableInfo, TableList
from stele.wire.transactions import (
    PROPOSED_ID,
    BatchResults,
    Begun,
    Committed,
    SessionCommitted,
    transaction_id,
)

T = TypeVar("T")

Sign = Callable[[Sequence[tuple[Operation, int | None]]], Awaitable[list[dict[str, Any]]]]

ANY_KEY = "-"
"""A placeholder document key, for lookups that only verify a table's existence and declaration."""

BUFFERED_PUTS_MAX = 16
BUFFERED_PUT_SIZE_BYTES_MAX = 2_048
"""The largest single put that is buffered until the next statement or the commit, instead of sent at once."""

_BUFFERED_LEVELS_MAX = 50
_READ_SEQ = "Stele-Read-Seq"


class _Call:
    """Context manager that registers one read or write call with the TransactionState."""

    __slots__ = ("_key", "_state", "_writes")

    def __init__(self, state: TransactionState, *, writes: bool, key: Key | None = None) -> None:
        self._state, self._writes, self._key = state, writes, key

    def __enter__(self) -> None:
        self._state.begin_call()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._state.end_call(error, writes=self._writes)
        if error is not None:
            hint_at_key(error, self._key)


class ProvedLookup(NamedTuple):
    """The result of a verified lookup: whether the table `exists`, the document, and the declaration."""

    exists: bool
    data: dict[str, Any] | None
    declaration: Declaration | None = None


@dataclass
class TransactHints:
    """Hints from earlier runs of `transact` on one Ledger, which let later runs save requests.

    `needs_snapshot`: a callback has used `id` or `read_seq`, so transactions must begin before the callback
    runs, on a fixed snapshot. `writable`: tables where a put has succeeded, so later puts can be buffered.
    """

    needs_snapshot: bool = False
    writable: set[str] = field(default_factory=set)


class Transaction:
    """An open transaction: reads a consistent snapshot plus its own writes, and commits atomically.

    Made by Ledger.transact and Ledger.begin. `id` is the id of the transaction, `read_seq` the block whose
    state it reads. `committed` has the result of the commit; it is None before, and for a read-only
    transaction. Reads are not verified. In `transact`, the snapshot may move to a newer block while the
    transaction waits for a contended document, unless the callback uses `read_seq`. The replay of an
    idempotency key has the `id` and the result of the first commit.

    The transaction cannot be committed after Unavailable or TransactionEnded, or after a write that was
    cancelled, was not awaited, or has an unknown outcome. A write that was refused is merely left out. After
    the commit, reads and writes raise TransactionCommitted.
    """

    def __init__(
        self,
        call: Callable[[Request], Awaitable[Answer]],
        ledger_path: str,
        begun: Begun | TransactHints,
        written: Callable[[int], None],
        sign: Sign | None = None,
        *,
        typed: bool = True,
    ) -> None:
        """Set up a transaction. `written` is called with the number of the committed block.

        If `begun` is a TransactHints, the transaction has not begun on the server yet.

        `sign` signs the writes for the commit. It gets (write, seq) pairs: seq is the block at which the
        document was read and verified, or None for a blind write. `typed` is as for Client.
        """
        self._hints = begun if isinstance(begun, TransactHints) else None
        self._id, self._read_seq = (
            ("", -1) if isinstance(begun, TransactHints) else (begun.session, begun.read_seq)
        )
        self.state = TransactionState()
        self.reads = ReadSet()
        self.begun_seq = self._read_seq
        self._prepared: Begun | None = None
        self._proposed_id = ""
        """The transaction id that the client chose because `id` was read before the transaction began."""
        self._has_shown_seq = False
        self._steps = count(1)
        self._sending = asyncio.Lock()
        """Held while the transaction begins or sends a write, so that steps arrive in order."""
        self._defines = False
        """Whether it has sent a definition. The leader may then need several requests to check a table."""
        self._takes_puts = False
        """Whether the leader accepts buffered puts inside a query request or a commit request."""
        self._buffered: dict[tuple[str, str], bytes] = {}
        self._commit_body: bytes | None = None
        self._first: Committed | None = None
        """The original commit's result, if this transaction repeats an already committed idempotency key."""
        self.look: Callable[[str, str, int], Awaitable[ProvedLookup]] | None = None
        """`look(table, key, seq)` reads, with proofs, a document and whether its table exists at a block.

        The client uses it to evaluate the statements whose writes it signs.
        """
        self.commit_again: Callable[[dict[str, Any]], Awaitable[None]] | None = None
        """Callback that retries a signed statement after a commit conflict, by having a node re-evaluate it.

        It gets the writes' signatures and the statement's inputs, and succeeds only if the writes are equal.
        """
        self.check: WriteCheck | None = None
        """Verifies the commit of `transact(verify=True)`."""
        self._sent: dict[tuple[str, str], Sent] = {}
        self._calling = asyncio.Lock()
        """Serializes writes and statements, because a signed statement takes many requests."""
        self._ledger_path = ledger_path
        self._typed = typed
        self._send = call
        self._written = written
        self._sign = sign
        self._writes: dict[tuple[str, str], Operation] = {}
        """The writes to sign, by table and key."""
        self._proved_keys: set[tuple[str, str]] = set()
        self._evaluated: dict[str, Any] = {}
        """The timestamp and the generated document keys of the last statement that the client evaluated."""

    @property
    def committed(self) -> Committed | None:
        return self.state.committed

    @property
    def failure(self) -> SteleError | None:
        """Why the transaction cannot be committed. It has written nothing."""
        return self.state.failure

    @failure.setter
    def failure(self, error: SteleError) -> None:
        self.state.spoil(error)

    @property
    def id(self) -> str:
        self._use_prepared()
        if not self._id and not self._proposed_id and self._hints is not None:
            self._hints.needs_snapshot = True
            self._proposed_id = transaction_id(time.time_ns() // 1_000, secrets.randbits(80)).hex()
        return (self._id or self._proposed_id) if self._first is None else self._first.tx

    @property
    def read_seq(self) -> int:
        self._use_prepared()
        if self._hints is not None and self.state.phase in ("open", "spoiled"):
            self._hints.needs_snapshot = self._has_shown_seq = True
            if not self._id:
                raise self._run_again("it uses read_seq before its first request")
        return self._read_seq

    @read_seq.setter
    def read_seq(self, seq: int) -> None:
        self._read_seq = seq

    def _run_again(self, reason: str) -> SteleError:
        """Return an error to raise, which makes `transact` rerun its callback on a fixed snapshot."""
        error = self.state.spoil(RunAgain(f"transact runs a function again, because {reason}"))
        return self.failure or error

    async def prepare_snapshot(self) -> None:
        """Begin a fixed-snapshot transaction in advance, as the properties `id` and `read_seq` cannot await.

        If a request comes before either is read, the prepared transaction is aborted and a new one begins.
        """
        if not self._id and self._prepared is None:
            request = Request("POST", f"{self._ledger_path}/sessions", only_reads=True)
            self._prepared = (await self._send(request)).decode(Begun)

    def _use_prepared(self) -> None:
        if self._prepared is not None and self._hints is not None and not self._id:
            self._id = self._prepared.session
            self._read_seq = self.begun_seq = self._prepared.read_seq
            self._hints.needs_snapshot = True
            self._hints = self._prepared = None

    async def _check_shown_seq(self) -> None:
        """Force a rerun if the snapshot has advanced past the `read_seq` that the application read."""
        if self._has_shown_seq and self.state.phase == "open":
            self._has_shown_seq = False
            if (await self._query("SELECT 1")).read_seq != self._read_seq:
                self._run_again("it uses read_seq, and had to wait for a busy document")

    @property
    def session_id(self) -> str | None:
        """The id under which the leader has opened the transaction, if it has."""
        return self._id or None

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
            if not self.state.reason_to_rerun(refusal):
                self._check_no_replay(f"its writes were not confirmed ({refusal})", refusal)
            raise
        if isinstance(error, Exception) and not self.state.reason_to_rerun(error):
            self._check_no_replay(f"raised {type(error).__name__}", error)
        elif error is None and self.state.phase == "aborted":
            self._check_no_replay("aborted", None)
        elif error is None and self.check is not None:
            self.state.committed = await self.check.verified(self.committed, self.state.idempotency_key)

    def _check_no_replay(self, what: str, cause: Exception | None) -> None:
        """Raise CommittedEarlier if the idempotency key has already committed a transaction.

        Otherwise the caller would mistake a failed replay for a failed transaction.
        """
        if self._first is not None:
            error = CommittedEarlier(
                f"the idempotency key has committed block {self._first.seq}. The function ran again on the "
                f"state before that block, and {what}. See `committed` for what was written"
            )
            error.committed, error.may_have_happened = self._first, True
            error.idempotency_key = self.state.idempotency_key
            raise error from cause

    async def _end(self, error: BaseException | None) -> None:
        state = self.state
        try:
            if isinstance(error, Exception):
                await self._check_shown_seq()
            if isinstance(state.failure, RunAgain) and isinstance(error, Exception | None):
                raise state.failure  # The function may have caught or wrapped it.
            if error is None and state.phase != "aborted":
                await self.commit()
            elif error is not None and state.may_have_written:
                state.explain(error)
        finally:
            if state.phase in ("open", "spoiled") and not isinstance(error, GeneratorExit):
                state.abort()
                await self._release()

    async def _release(self) -> None:
        """Tell the leader that the transaction has ended. Raises nothing, because it expires anyway."""
        failure = self.failure
        if isinstance(failure, Unavailable) or (isinstance(failure, Conflict) and failure.problem):
            return  # The leader is out of reach, or has ended the transaction itself.
        # A cancellation or an interrupt must not wait for a hung node.
        with suppress(TimeoutError, SteleError):
            async with asyncio.timeout(ABORT_TIMEOUT_S):
                await self._send_abort()

    async def get(self, table: str, key: Key) -> TransactionDocument:
        """A document. Raises NotFound, also for a deleted one."""
        with _Call(self.state, writes=False, key=key):
            return await self._get(table, key_text(key), typed=self._typed)

    async def _get(self, table: str, key: str, *, typed: bool) -> TransactionDocument:
        suffix = document_path("", table, key)
        is_first_read = (table, key) not in self.reads.documents
        self.reads.documents.setdefault((table, key), False)
        answer = None if self._id else await self._begin({"get": {"table": table, "key": key}})
        if answer is None:
            await self._flush((table, key))
            answer = await self._request(Request("GET", self.path + suffix), _whole)
        self.reads.documents[table, key] |= is_first_read
        return _document(answer, typed=typed)

    async def put(self, table: str, key: Key, data: Json) -> None:
        """Write a document."""
        with _Call(self.state, writes=True, key=key):
            body = encode_json(data, "data")  # The caller may change `data` during the wait.
            async with self._calling:
                await self._put(table, key_text(key), data, body)

    async def _put(self, table: str, key: str, data: Json, body: bytes) -> None:
        suffix, hints = document_path("", table, key), self._hints
        may_buffer = hints is not None and table in hints.writable and self._may_buffer(data, body)
        await self._flush((table, key), writes=True)  # The node must see both writes of a key.
        if may_buffer:
            self.state.check_usable()
            self._buffered[table, key] = body
        else:
            async with self._sending:
                await self._step("PUT", suffix, body, Answer.check_empty)
        self._note_sent("put", table, key, body)
        if hints is not None:
            hints.writable.add(table)
        if self._sign is not None:
            self._writes[table, key] = Put(table, key, msgspec.Raw(body))

    def _note_sent(self, op: Op, table: str, key: str, body: bytes = b"") -> None:
        if self.check is not None:
            self._sent[table, key] = self._sent.get((table, key), Sent(table, key)).followed_by(op, body)

    def _refuse_if_verified(self) -> None:
        if self.check is not None:
            detail = "a statement's writes cannot be verified: use transaction.delete, put or update"
            raise self.state.spoil(Invalid(detail))

    def _may_buffer(self, data: Json, body: bytes) -> bool:
        """Whether a put is small, and certain to be accepted, so that no error comes late."""
        return (
            self._takes_puts
            and (type(data) is dict or (is_model(data) and body.startswith(b"{")))
            and len(self._buffered) < BUFFERED_PUTS_MAX
            and len(body) <= BUFFERED_PUT_SIZE_BYTES_MAX
            and body.count(b"{") + body.count(b"[") <= _BUFFERED_LEVELS_MAX
            and not may_have_long_numbers(body)
        )

    async def _flush(self, only: tuple[str, str] | None = None, *, writes: bool = False) -> None:
        """Begin the transaction if needed, and send all buffered puts, or just that for the document `only`.

        `writes` says that the calling operation is a write, which affects how a failure to begin is recorded.
        """
        if not self._id:
            await self._begin({}, writes=writes)
        if not self._buffered or (only is not None and only not in self._buffered):
            return
        async with self._sending:
            for place in [each for each in self._buffered if only in (None, each)]:
                await self._step("PUT", document_path("", *place), self._buffered[place], Answer.check_empty)
                del self._buffered[place]

    def _puts(self) -> dict[str, Any]:
        """The buffered puts as `{"puts": […]}` for a request body; empty if there are none."""
        puts = [
            {"table": table, "key": key, "data": msgspec.Raw(body)}
            for (table, key), body in self._buffered.items()
        ]
        return {"puts": puts} if puts else {}

    async def begin_with_key(self, key: str) -> None:
        """Begin the transaction with an idempotency key; replay it if the key has committed.

        Raises IdempotencyKeyReused, IdempotencyKeyExpired, and Invalid if the leader is too old.
        """
        if self._sign is not None or (self._hints is not None and self._hints.needs_snapshot):
            self._hints = None
        path, body = f"{self._ledger_path}/sessions", encode_json({"queues": self._hints is not None})
        answer = await self._send(Request("POST", path, body=body, idempotency_key=key, only_reads=True))
        begun = answer.decode(Begun)
        self._id, self._takes_puts = begun.session, True
        self._read_seq = self.begun_seq = begun.read_seq
        if begun.idempotency_key != key:
            await self.abort()
            raise Invalid("the leader ignores the idempotency key of a transaction: upgrade the nodes")
        self.state.idempotency_key, self._first = key, begun.committed
        if self._first is not None:
            self._sign = None  # A replay writes nothing.
            self._written(self._first.seq)

    async def _begin(self, first_read: dict[str, Any], *, writes: bool = False) -> Answer | None:
        """Begin the transaction. Return the response to `first_read`, or None if the caller must send it."""
        async with self._sending:
            if self._id:
                return None
            if self._prepared is not None:
                await self._release()
            body = encode_json({"queues": True, **first_read})
            # A repeated request begins another transaction, so a statement that writes can be repeated.
            timeout_s = QUERY_TIMEOUT_S if "statement" in first_read else ATTEMPT_TIMEOUT_S
            path = f"{self._ledger_path}/sessions"
            headers = {PROPOSED_ID: self._proposed_id} if self._proposed_id else None
            request = Request("POST", path, None, body, headers, attempt_timeout_s=timeout_s, only_reads=True)
            request = replace(request, checks_table=self._defines)
            answer, begun = await self._request(request, _begun, writes=writes)
            self._id = begun.session
            self._read_seq = self.begun_seq = begun.read_seq
        if self._proposed_id not in ("", self._id):
            raise self._run_again("the leader has not taken the id that it had seen")
        self._takes_puts = bool(begun.result or begun.problem)  # Nodes of earlier versions ignore the body.
        if begun.problem:
            raise error_of(parse_problem(answer.status, bytes(begun.problem), ""))
        return Answer(answer.status, answer.headers, bytes(begun.result)) if begun.result else None

    async def update(
        self,
        table: str,
        key: Key,
        *,
        add: Mapping[str, Decimal | int | float | str] | None = None,
        set: Members | None = None,
        remove: Sequence[str] = (),
    ) -> TransactionDocument:
        """Change some fields as Ledger.update, and return the new document. This reads the document, too."""
        key = key_text(key)
        with _Call(self.state, writes=True, key=key):
            if self._sign is not None:
                raise unsignable()
            suffix, body = document_path("", table, key), change_body(add, set, remove)
            self.reads.documents.setdefault((table, key), True)
            async with self._calling:
                await self._flush((table, key), writes=True)
                async with self._sending:
                    found = await self._step("PATCH", suffix, body, partial(_document, typed=self._typed))
                self._note_sent("update", table, key, body)
                return found

    async def delete(self, table: str, key: Key) -> None:
        """Delete a document. Raises NotFound when it does not exist."""
        with _Call(self.state, writes=True, key=key):
            async with self._calling:
                await self._delete(table, key_text(key))

    async def _delete(self, table: str, key: str) -> None:
        suffix = document_path("", table, key)
        self.reads.documents.setdefault((table, key), True)
        await self._flush(writes=True)  # The actions of foreign keys must see the earlier puts.
        async with self._sending:
            await self._step("DELETE", suffix, None, Answer.check_empty)
        self._note_sent("delete", table, key)
        if self._sign is not None:
            self._writes[table, key] = Delete(table, key)

    async def scan(
        self, table: str, *, prefix: str = "", after: Key | None = None, limit: int | None = None
    ) -> AsyncGenerator[TransactionDocument, None]:
        """Documents in key order.

        `prefix` selects keys that begin with it, `after` is exclusive. The commit then fails if any key with
        `prefix` has changed, including newly created ones.
        """
        call = _Call(self.state, writes=False)
        found = self._scan(table, prefix, key_text(after or ""), limit, typed=self._typed, call=call)
        async with aclosing(found) as documents:
            async for document in documents:
                yield document

    async def _scan(
        self, table: str, prefix: str, after: str, left: int | None, *, typed: bool, call: _Call | None = None
    ) -> AsyncGenerator[TransactionDocument, None]:
        query = {"prefix": prefix, "after": after}
        suffix = table_path("", table) + "/documents"
        self.reads.prefixes.add((table, prefix))
        while left is None or left > 0:
            query["limit"] = str(min(left or PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX))
            with call or nullcontext():
                await self._flush()
                answer = await self._request(Request("GET", self.path + suffix, query), _whole)
            page = answer.decode(TransactionPage)
            for document in page.documents:
                if len(self.reads.documents) < PAGE_SIZE_MAX:  # The prefix covers the others.
                    self.reads.documents.setdefault((table, document.key), True)
                yield typed_document(document, page.types if typed else None)
            if page.next is None:
                return
            query["after"] = page.next
            left = None if left is None else left - len(page.documents)

    async def query(self, statement: str, *parameters: object) -> Rows:
        """Run a PartiQL statement and return its rows.

        `parameters` replace the question marks. If the ledger has a signer, the client evaluates INSERT,
        UPDATE and DELETE itself, so that it never signs changes chosen by the server. Such a statement reads
        the whole table, unless it names the document keys.
        """
        writes = may_change(statement)
        with _Call(self.state, writes=writes):
            parameters = detached(parameters)
            async with self._calling:
                if self._sign is not None and writes and first_word(statement) not in DEFINING:
                    return await self._change(statement, parameters)
                return await self._query(statement, parameters)

    async def _query(self, statement: str, parameters: Sequence[object] = ()) -> Rows:
        self.reads.parameters.update([each for each in map(key_text, parameters) if type(each) is str])
        members = {"statement": statement, **parameter_members(parameters)}
        found = await self._statement(members, lambda answer: answer.decode_exactly(QueryRows))
        return rows_of(found, typed=self._typed)

    async def tables(self) -> list[TableInfo]:
        """List the tables as this transaction sees them. The ids of its new tables are provisional."""
        with _Call(self.state, writes=False):
            async with self._calling:
                if not self._id:
                    await self._begin({})
                request = self._request_to("GET", "/tables", None)
                return (await self._request(request, _whole)).decode(TableList).tables

    async def run_statement(self, members: dict[str, Any], kind: type[T]) -> T:
        """Low-level `query`, for other SQL dialects: send `members` as the request body; return a `kind`."""
        with _Call(self.state, writes=may_change(members["statement"])):
            return await self._statement(members, lambda answer: answer.decode(kind))

    async def run_writes(self, bodies: Sequence[object], kind: type[T]) -> tuple[list[T], SteleError | None]:
        """Low-level: send several bodies of `run_statement` in one request, without signatures.

        Returns the results of the first statements, and the error of the next one if it has failed.
        """
        with _Call(self.state, writes=True):
            self._refuse_if_verified()
            await self._flush(writes=True)
            async with self._sending:
                answer = await self._step("POST", "/statements", encode_json({"statements": bodies}), _whole)
            found, error = answer.decode(BatchResults), None
            if found.problem:
                error = error_of(parse_problem(answer.status, bytes(found.problem), ""))
                self.state.note_failed_request(error, writes=True)
            return [replace(answer, body=bytes(each)).decode(kind) for each in found.results], error

    async def send_rollback(self, savepoint: int) -> None:
        """Low-level: undo the writes since a savepoint that a statement of `run_statement` has set."""
        with _Call(self.state, writes=True):
            async with self._sending:
                await self._step(
                    "POST", "/rollback", encode_json({"savepoint": savepoint}), Answer.check_empty
                )

    async def send_statement(self, members: dict[str, Any]) -> Answer:
        """Send a statement with the request body `members`, and return the undecoded response."""
        with _Call(self.state, writes=may_change(members["statement"])):
            return await self._statement(members, _whole)

    async def _statement(self, members: dict[str, Any], read: Callable[[Answer], T]) -> T:
        statement = members["statement"]
        writes = may_change(statement)
        if writes:
            self._refuse_if_verified()
        self.reads.statements.add(statement)
        self._defines = self._defines or (writes and first_word(statement) in DEFINING)
        answer = None if self._id else await self._begin(members if statement else {}, writes=writes)
        if answer is not None:
            return read(answer)
        if not writes and not self._buffered:
            return await self._request(self._request_to("POST", "/query", encode_json(members)), read)
        async with self._sending:  # No flush may follow the statement: it would undo its writes.
            found = await self._step("POST", "/query", encode_json(members | self._puts()), read)
            self._buffered.clear()
        return found

    async def _change(self, statement: str, parameters: Sequence[object]) -> Rows:
        """Evaluate a statement that writes, and write its changes. Returns as `query`."""
        # Importing the evaluator takes a tenth of a second.
        from stele.client.documents.signed_statements import Read, operations_of, tables_named

        taken: dict[str, dict[str, Problem]] = defaultdict(dict)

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
                    taken[table][key] = error.problem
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
            statement,
            parameters,
            tables,
            get,
            page,
            declarations,
            typed=self._typed,
            taken_keys=lambda table: taken[table],
        )
        for each, _ in changes:
            if problem := taken[each.table].get(key_text(each.key)):
                raise Invalid(problem.detail)
        self._evaluated = {"now": now, "new_keys": new_keys}
        for written, (each, _) in enumerate(changes):
            try:
                if isinstance(each, Put):
                    await self._put(each.table, key_text(each.key), each.data, encode_json(each.data, "data"))
                else:
                    await self._delete(each.table, key_text(each.key))
            except Exception:
                if written:
                    detail = "a statement failed after some of its writes, so the transaction wrote nothing"
                    self.state.spoil(Invalid(detail))
                raise
        return Rows(row for _, row in changes)

    async def _declaration(self, table: str, *, is_shown: bool) -> Declaration | None:
        """Return a table's declaration (its schema), or None if it has none.

        `is_shown` says whether the server claims that the table exists. With a trust policy, both that claim
        and the declaration are verified.
        """
        if self.look is not None:
            exists, _, declaration = await self.look(table, ANY_KEY, self.read_seq)
            if exists != is_shown:
                raise VerificationFailed(f"the server {'hides' if exists else 'invents'} table {table!r}")
            return declaration
        if not is_shown:
            return None
        path, query = table_path(self._ledger_path, table), {"as_of_seq": str(self.read_seq)}
        info = (await self._request(Request("GET", path, query), _whole)).decode(TableInfo)
        return with_unseen(info.declaration, info.sql)

    async def _proved(self, table: str, key: str, shown: dict[str, Any] | None) -> dict[str, Any] | None:
        """Return a document's content as this transaction sees it, or None if it is absent.

        With a trust policy, the content comes from this transaction's write or from a proof. Without a
        policy, it is `shown`, which the server sent.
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

        A `transact` callback may call this as its last use of the transaction. Raises ConditionFailed and
        TransactionEnded, after which nothing was written; Invalid after `abort`; the error in `failure` if an
        earlier call has set it; and OutcomeUnknown, after which calling `commit` again gets the outcome.
        """
        state = self.state
        if state.phase == "committed":
            return
        try:
            await state.close()
            state.check_committable()
            async with self._calling:
                await self._commit()
        finally:
            state.reopen()

    async def _commit(self) -> None:
        state, signed = self.state, list[dict[str, Any]]()
        if state.phase == "committed":
            return
        if state.phase == "open":
            if not self._id:
                await self._begin({})
            await self._check_shown_seq()
            if self.check is not None:
                self.check.sent = list(self._sent.values())
            members = self._puts()
            if self._sign is not None and self._writes:
                signed = members["signed"] = await self._signatures(self._sign)
            self._commit_body = encode_json(members) if members else None
        try:
            await self._send_commit()
        except ConditionFailed as error:
            if not signed or self.commit_again is None:
                raise
            # Otherwise, it would never be committed if others write to the table all the time.
            try:
                await self.commit_again({**self._evaluated, "signed": signed})
            except (ConditionFailed, Invalid):  # The conflict makes the function run again.
                raise error from None
            state.note_committed(None)

    async def _signatures(self, sign: Sign) -> list[dict[str, Any]]:
        writes = [
            (each, self.read_seq if place in self._proved_keys else None)
            for place, each in self._writes.items()
        ]
        try:
            return await sign(writes)
        except ConditionFailed as error:
            self.state.spoil(error)
            raise

    async def _send_commit(self) -> None:
        is_repeat = self.state.begin_commit(self.id)
        request = Request(
            "POST", f"{self.path}/commit", body=self._commit_body, only_reads=self.state.only_reads
        )
        if self._defines:
            request = replace(request, checks_table=True, attempt_timeout_s=QUERY_TIMEOUT_S)
        try:
            response = await (self._send if self.check is None else self.check.call)(request)
            answer = response.decode(SessionCommitted)
        except SteleError as error:
            if isinstance(error, NotFound | Forbidden) and self._hints is not None:
                self._hints.writable.clear()
            raise self.state.note_failed_commit(error, is_repeat=is_repeat) from error.__cause__
        if (read_seq := response.headers.get(_READ_SEQ, "")).isdecimal():
            self._read_seq = int(read_seq)
        if answer.seq is None or answer.at is None:
            self.state.note_committed(None)
        else:
            self.state.note_committed(Committed(answer.tx, answer.seq, answer.at, answer.revisions))
            self._written(answer.seq)

    async def abort(self) -> None:
        """End the transaction without writing.

        `transact` then returns the callback's result without retrying. After a commit, `abort` has no effect,
        and logs a warning in `transact`. An abandoned transaction expires after a minute.
        """
        with suppress(SteleError):  # The transaction must end in any case.
            await self._check_shown_seq()
        if self.state.abort():
            with suppress(TransactionEnded, Unavailable):
                await self._send_abort()

    async def _send_abort(self) -> None:
        prepared, self._prepared = self._prepared, None
        if opened := self._id or (prepared and prepared.session):
            path = f"{self._ledger_path}/sessions/{opened}"
            await self._send(Request("DELETE", path, repeat=False, only_reads=True))

    async def _step(self, method: str, suffix: str, body: bytes | None, read: Callable[[Answer], T]) -> T:
        """Send one write of the transaction with a step number. The caller holds `_sending`.

        The leader ends the transaction if a step number comes twice or late. A put is safe to repeat, so each
        retry takes a new number; other writes keep their number, so that they never run twice.
        """
        numbers = self._steps if method == "PUT" else repeat(next(self._steps))
        return await self._request(
            self._request_to(method, suffix, body, numbers.__next__), read, writes=True
        )

    def _request_to(
        self, method: str, suffix: str, body: bytes | None, step: Callable[[], int] | None = None
    ) -> Request:
        return Request(
            method,
            self.path + suffix,
            body=body,
            repeat=method in ("PUT", "DELETE"),
            attempt_timeout_s=QUERY_TIMEOUT_S if method == "POST" else ATTEMPT_TIMEOUT_S,
            only_reads=True,  # The ledger does not change before the commit.
            checks_table=self._defines and suffix == "/query",
            step=step,
        )

    async def _request(self, request: Request, read: Callable[[Answer], T], *, writes: bool = False) -> T:
        """Send a request before the commit, and return its response as `read` decodes it."""
        self.state.check_usable()
        try:
            return read(await self._send(request))
        except SteleError as error:
            self.state.note_failed_request(error, writes=writes)
            raise
        except Exception:  # For example of a token function, between two attempts.
            if writes:
                self.state.note_interrupted_write()
            raise


def _whole(answer: Answer) -> Answer:
    return answer


def _begun(answer: Answer) -> tuple[Answer, Begun]:
    return answer, answer.decode(Begun)


def _document(answer: Answer, *, typed: bool) -> TransactionDocument:
    return typed_document(answer.decode(TransactionDocument), types_in(answer) if typed else None)
