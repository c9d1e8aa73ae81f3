"""Detects writes that a `transact` callback makes outside its own transaction.

If such a write conflicts with the transaction, each retry would repeat the write, and conflict again.

Outside writes that do not conflict are allowed, but a rerun must not repeat them. So after one run has
written outside, a later run may do so through the same client only with a condition or its own idempotency
key. Attachments are exempt: a file that is attached again replaces itself.

Sometimes a conflicting write may be deliberate, or the client cannot tell what it has changed. The client
therefore runs the function again if the outside write:

- creates a document that the transaction found missing;
- changes a range that a statement has read;
- has a condition, such as `if_version`, or your own idempotency key;
- comes from a task that the function has started, or from another client object.

Two checks guard the next run, and each raises `OwnWriteConflict`. First, the client does not send a new
outside write that could repeat the conflict. Second, the transaction must make at least as many writes as
before, because a function that writes less has probably mistaken its outside write for the finished work.
The second check does not apply if the write came from another client object.

If a statement conflicts over a range of an index, the client does not learn which document caused the
conflict. It then treats any outside write to that table as the cause.

The client does not see the writes of other processes, or of threads that do not inherit the function's
context variables. It treats them as the work of other writers, and runs the function again until the
timeout. `may_have_happened` does not cover those writes.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Protocol

import msgspec

from stele.client.documents.transaction_state import TransactionState
from stele.client.errors import ConditionFailed, OwnWriteConflict, SteleError
from stele.client.transport.http import Request, Transport

Place = tuple[str | None, str | None]
"""(table, key) of a document; None means unknown. The table is in lower case, to match statements."""

_NAMES = re.compile(r"'(?:[^']|'')*'|\"([^\"]+)\"|(\w+)")
_TABLE_IN_PATH = re.compile("/v1/ledgers/[^/]+/tables/([^/]+)")
_CLIENTS_KEY = re.compile(r"expires-[0-9-]{11}[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f-]{21}")

_current: ContextVar[OutsideWrites | None] = ContextVar("stele outside writes", default=None)


class Session(Protocol):
    """The attributes of LedgerSession that identify the ledger of a write."""

    name: str
    pinned_id: str | None
    transport: Transport


class Run(Protocol):
    """The attributes of Transaction needed to track one attempt of `transact`."""

    state: TransactionState
    reads: ReadSet
    begun_seq: int

    @property
    def path(self) -> str: ...


class _Message(msgspec.Struct):
    """The members that name documents, in the request or response of any write."""

    statement: str = ""
    idempotency_key: str | None = None
    table: str | None = None
    key: str | None = None
    seq: int | None = None
    read_seq: int | None = None
    rows: list[Any] = []
    conditions: list[Any] = []
    operations: list[_Message] = []
    transactions: list[_Message] = []
    revisions: list[_Message] = []
    outcomes: list[_Message] = []
    committed: _Message | None = None

    def places(self) -> set[Place]:
        if self.table is not None:
            return {(self.table.lower(), self.key)}
        if self.statement:
            return {(table, None) for table in _names_in(self.statement)}
        parts = [*self.operations, *self.transactions, *self.revisions, *self.outcomes]
        parts += filter(None, [self.committed])
        return {place for part in parts for place in part.places()}


@dataclass(eq=False)
class OutsideWrite:
    """A write request that a `transact` callback sends outside its transaction.

    Until the response arrives, all documents in `places` count as possibly written.
    """

    session: Session
    places: set[Place]
    idempotency_key: str | None
    task: asyncio.Task[Any] | None
    is_conditional: bool = False
    may_repeat: bool = False
    """Whether a rerun may send it again."""
    seq: int | None = None

    def note_failure(self, error: SteleError) -> None:
        if not error.may_have_happened:
            self.places = set()

    def note_response(self, request: Request, body: bytes) -> None:
        response = _decoded(body)
        if response is None:
            return  # The caller reports it, and the outcome stays unknown.
        self.seq = response.seq or response.read_seq
        if request.documents:
            return
        if not request.path.endswith("/query"):
            self.places = response.places()
            return
        keys = {_key_in(row) for row in response.rows} or ({None} if b'"tag"' in body else set())
        self.places = {(table, key) for table, _ in self.places for key in keys}


@dataclass
class ReadSet:
    """What a transaction has read, as far as the client knows."""

    documents: dict[tuple[str, str], bool] = field(default_factory=dict)
    """By table and key: whether the document was found."""
    prefixes: set[tuple[str, str]] = field(default_factory=set)
    statements: set[str] = field(default_factory=set)
    parameters: set[str] = field(default_factory=set)
    """The string parameters of the transaction's statements, which may be keys of documents that it read."""

    def conflicts(self, place: Place, failure: SteleError) -> bool:
        """Whether a write to `place`, a (table, key), may have changed anything that the transaction read.

        For reads by statements, this also uses the document or table named in the conflict error `failure`.
        """
        table, key = place
        if table is None:
            return True
        if any(name.lower() == table and key in (None, read) for name, read in self.documents):
            return True
        if any(name.lower() == table and (key or start).startswith(start) for name, start in self.prefixes):
            return True
        statements = [each for each in self.statements if table in _names_in(each)]
        if any(key in self.parameters or f"'{key}'" in each for each in statements):
            return True
        if not statements or not isinstance(failure, ConditionFailed):
            return False
        # Only the leader knows what a statement has read. Its conflict names a document, or else a table.
        detail = str(failure)
        if detail.startswith("document "):
            return key is None or detail.startswith(f"document {key!r} ")
        return repr(table) in detail.lower()

    def has_seen(self, place: Place, failure: SteleError) -> bool:
        """Whether the transaction has certainly read the contents of this document."""
        table, key = place
        seen = [
            found for (name, read), found in self.documents.items() if (name.lower(), read) == (table, key)
        ]
        return any(seen) if seen else str(failure).startswith(f"document {key!r} ")


@dataclass
class _Guard:
    """Keeps reruns of a `transact` callback from repeating a write outside the transaction.

    Used after such a write, which may be deliberate, has conflicted with the transaction.
    """

    error: OwnWriteConflict
    reads: ReadSet
    failure: SteleError
    used_keys: set[str]
    required_writes: int = 0

    def refuses(self, write: OutsideWrite) -> bool:
        is_new = write.idempotency_key not in self.used_keys
        return is_new and any(self.reads.conflicts(each, self.failure) for each in write.places)


class OutsideWrites:
    """Context manager: records the writes that a `transact` callback makes outside its transaction.

    It covers one run of the callback, and the tasks that the run starts. The writes of a thread are seen only
    if it inherits the context, as with `asyncio.to_thread`.
    """

    def __init__(
        self,
        session: Session,
        transaction: Run,
        task: asyncio.Task[Any] | None,
        previous: OutsideWrites | None,
    ) -> None:
        """Track one run of a `transact` callback.

        `task` runs the callback; None for a blocking callback. `previous` tracked the previous run.
        """
        self._session, self._transaction, self._task = session, transaction, task
        self._writes: list[OutsideWrite] = []
        self._guard: _Guard | None = None if previous is None else previous._guard
        self._could_repeat: bool = previous is not None and previous._has_unrepeatable_write()
        self._keyed_commits: set[str] = set()
        """The paths of the commits of nested transactions that have an idempotency key."""
        self._outer: list[OutsideWrites] = []
        self._is_running = False
        self._rewinds: list[tuple[object, Callable[[], None]]] = []
        while previous is not None and previous._rewinds:
            previous._rewinds.pop()[1]()
        if self._guard is not None:
            transaction.state.required_writes = self._guard.required_writes, self._guard.error

    def __enter__(self) -> None:
        self._outer, self._is_running = _running(), True
        self._token = _current.set(self)

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._is_running = False
        if kind is not GeneratorExit:  # The garbage collector runs in another context.
            _current.reset(self._token)
        if error is None:  # Also if the function has aborted.
            self._transaction.state.check_required_writes()
        elif self._guard is not None and error is not self._guard.error:
            error.add_note(f"In an earlier run, {self._guard.error}")

    @property
    def has_written(self) -> bool:
        return any(each.places for each in self._writes)

    def rewinds(self, file: object) -> bool:
        """Whether `file` is an attachment's source, which the next run reads from its start again."""
        return any(file is each for each, _ in self._rewinds)

    def check_rerun(self, failure: SteleError) -> None:
        """Raise OwnWriteConflict if the `transact` callback must not be retried after `failure`.

        That is the case if the callback caused the conflict itself, by writing outside its transaction.

        Outside writes that look intentional, such as creations or conditional writes, allow a retry on two
        conditions. The retry must not repeat the outside write. And it must write at least as often in its
        transaction as this attempt: otherwise the callback has seen its own outside write, and skipped work.
        """
        reads, begun_seq = self._transaction.reads, self._transaction.begun_seq
        used_keys = {each.idempotency_key for each in self._writes if each.idempotency_key}
        for write in self._writes:
            if not self._is_here(write) or (write.seq is not None and write.seq <= begun_seq):
                continue
            places = {each for each in write.places if reads.conflicts(each, failure)}
            if not places:
                continue
            error = _conflict(write, min(places, key=str))
            required = 0 if self._guard is None else self._guard.required_writes
            self._guard = _Guard(error, reads, failure, used_keys, required)
            if write.session.transport is not self._session.transport:
                continue  # Another client may stand for another writer, who does the work first.
            is_direct = self._task in (None, write.task)
            may_be_deliberate = _is_own(write.idempotency_key) or write.is_conditional or not is_direct
            if not may_be_deliberate and any(reads.has_seen(each, failure) for each in places):
                raise error from failure
            self._guard.required_writes = self._transaction.state.writes

    def _is_here(self, write: OutsideWrite) -> bool:
        own, other = self._session, write.session
        return other.name == own.name and other.pinned_id in (None, own.pinned_id)

    def _check(self, write: OutsideWrite) -> None:
        if self._guard is not None and self._is_here(write) and self._guard.refuses(write):
            raise self._transaction.state.spoil(self._guard.error)
        if self._could_repeat and self._must_not_repeat(write):
            raise self._transaction.state.spoil(_repeat())

    def _has_unrepeatable_write(self) -> bool:
        return self._could_repeat or any(map(self._must_not_repeat, self._writes))

    def _must_not_repeat(self, write: OutsideWrite) -> bool:
        is_of_this_client = write.session.transport is self._session.transport
        return is_of_this_client and bool(write.places) and not write.may_repeat


def note_request(session: Session, request: Request) -> OutsideWrite | None:
    """Record a write that a `transact` callback sends outside its transaction. Raises OwnWriteConflict."""
    if _current.get() is None or not request.writes:
        return None
    if request.idempotency_key is None and not request.path.endswith(("/commit", "/batches")):
        return None
    write = OutsideWrite(session, _places_of(request), request.idempotency_key, asyncio.current_task())
    write.is_conditional = _is_conditional(request)
    write.may_repeat = write.is_conditional or _has_own_key(request) or request.path.endswith("/attachments")
    _record(write, [each for each in _running() if request.path != f"{each._transaction.path}/commit"])
    return write


def note_keyed_transaction(path: str) -> None:
    """Record that the transaction at `path` has begun with the caller's idempotency key."""
    for run in _running():
        run._keyed_commits.add(f"{path}/commit")


def note_load(session: Session, table: str, own_key: str | None) -> None:
    """Track a bulk load as a write outside the transaction of any running `transact` callback.

    This detects callbacks that conflict with themselves. Raises OwnWriteConflict.
    """
    write = OutsideWrite(session, {(table.lower(), None)}, own_key, None, may_repeat=own_key is not None)
    _record(write, _running())


def before_rerun(rewind: Callable[[], None], file: object) -> None:
    """Register `rewind` to run before any enclosing `transact` retries, to reset the open input `file`."""
    for run in _running():
        run._rewinds.append((file, rewind))


def _places_of(request: Request) -> set[Place]:
    """The documents that a request may write."""
    if request.documents:
        return {(table.lower(), key) for _, table, key in request.documents}
    if in_path := _TABLE_IN_PATH.match(request.path):
        return {(in_path[1].lower(), None)}
    message = _decoded(request.body or b"")
    return (set() if message is None else message.places()) or {(None, None)}


def _is_own(idempotency_key: str | None) -> bool:
    """Whether the application has chosen the key."""
    return idempotency_key is not None and not _CLIENTS_KEY.fullmatch(idempotency_key)


def _has_own_key(request: Request) -> bool:
    if request.path.endswith("/batches") and (batch := _decoded(request.body or b"")) is not None:
        return all(_is_own(each.idempotency_key) for each in batch.transactions)
    return _is_own(request.idempotency_key) or any(request.path in run._keyed_commits for run in _running())


def _is_conditional(request: Request) -> bool:
    if _TABLE_IN_PATH.match(request.path):
        return not {"If-Match", "If-None-Match"}.isdisjoint(request.headers or ())
    message = _decoded(request.body or b"")
    return message is not None and all(each.conditions for each in message.transactions or [message])


def _decoded(body: bytes) -> _Message | None:
    try:
        return msgspec.json.decode(body, type=_Message)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None


def _record(write: OutsideWrite, runs: list[OutsideWrites]) -> None:
    for run in runs:
        run._check(write)
    for run in runs:
        run._writes.append(write)


def _running() -> list[OutsideWrites]:
    """The write trackers of all `transact` callbacks that enclose the caller, outermost first."""
    run = _current.get()
    return [] if run is None else [each for each in (*run._outer, run) if each._is_running]


def _names_in(statement: str) -> set[str]:
    """The words of a statement that can be names of tables, in lower case."""
    return {quoted or plain for quoted, plain in _NAMES.findall(statement.lower())}


def _key_in(row: object) -> str | None:
    """The document key in a result row of INSERT, UPDATE or DELETE; None if RETURNING left it out."""
    key = row.get("documentId") if isinstance(row, dict) else None
    return key if isinstance(key, str) else None


def _repeat() -> OwnWriteConflict:
    error = OwnWriteConflict(
        "the function has run again, and would write outside its transaction a second time. The first write "
        "stays; the transaction was not committed. Do not repeat the call: check the ledger, and make the "
        "function write through its transaction, or give the outside write an idempotency key"
    )
    error.may_have_happened = True
    return error


def _conflict(write: OutsideWrite, place: Place) -> OwnWriteConflict:
    what = "a document" if place[1] is None else f"document {place[1]!r}"
    outcome = "may have been committed" if write.seq is None else f"was committed as block {write.seq}"
    error = OwnWriteConflict(
        f"the function wrote {what} outside its transaction, through a ledger or a nested transact, and the "
        f"transaction had read there. That write {outcome}; the transaction was not. Do not repeat the "
        "call: check the ledger, and make the function write through its transaction"
    )
    error.may_have_happened = True
    return error
