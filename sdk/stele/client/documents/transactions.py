"""Transactions over several documents, and bulk loads."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import msgspec

from stele.client.bulk.lines import Line
from stele.client.bulk.load import BulkLoad, BulkReport, Load, OnAcknowledged, load
from stele.client.bulk.repeats import noting_consumption
from stele.client.bulk.signed_load import SignedLoad
from stele.client.bulk.target import BulkTarget, Following, read_target
from stele.client.documents.batches import all_committed, write_batch
from stele.client.documents.open_transaction import ProvedLookup, TransactHints, Transaction
from stele.client.documents.operations import documents_in, with_encoded_data
from stele.client.documents.outside_writes import note_keyed_transaction, note_load
from stele.client.documents.read_conditions import conditions_of, unchecked_read
from stele.client.documents.reruns import Runs
from stele.client.documents.sent import sent_in
from stele.client.documents.signed_writes import SignedWrites
from stele.client.documents.single import Documents
from stele.client.documents.unawaited import WatchedTransaction, finished, watch_dropped_coroutines
from stele.client.documents.updates import signable, typed_commit, with_paths
from stele.client.encoding import encode_json
from stele.client.errors import Invalid, SteleError
from stele.client.models import Condition, Delete, Key, Operation, Put, Read, Update, Write
from stele.client.proofs.reads import Floor, ProvedReads
from stele.client.proofs.writes import WriteCheck
from stele.client.session import LedgerSession, idempotency_key_of
from stele.client.tables.definitions import Tables
from stele.client.transport.http import Request
from stele.client.transport.write_order import DocumentName
from stele.verify.entry import Moment
from stele.wire.transactions import Begun, Committed

T = TypeVar("T")


class _PutText(msgspec.Struct, tag_field="op", tag="put", forbid_unknown_fields=True):
    """A Put whose document keeps its text, so that no number is rounded."""

    table: str
    key: str
    data: msgspec.Raw


class _DeleteText(msgspec.Struct, tag_field="op", tag="delete", forbid_unknown_fields=True):
    table: str
    key: str


@dataclass(eq=False, repr=False)
class Transactions:
    """Writing several documents at once."""

    _session: LedgerSession
    _reads: ProvedReads
    _tables: Tables
    _signing: SignedWrites
    _documents: Documents
    _hints: TransactHints

    async def transact(
        self,
        work: Callable[[Transaction], Awaitable[T]],
        idempotency_key: Key | None = None,
        verify: bool = False,
    ) -> T:
        """Run `work` until its transaction commits; see Ledger.transact."""
        code, lazy_functions = _code_of(work), self._session.transport.lazy_functions
        with Runs(self._session, asyncio.current_task(), work) as runs:
            while True:
                async with self._session.transport.transaction_turn():
                    transaction = await self.next_run(idempotency_key, verify)
                    if code not in lazy_functions or "read_seq" in getattr(code, "co_names", ()):
                        await transaction.prepare_snapshot()
                    try:
                        async with transaction:
                            with runs.watching(transaction):
                                result = await finished(work(transaction), transaction)
                            if transaction.begun_seq >= 0 and not self._hints.needs_snapshot:
                                lazy_functions.add(code)
                            return result
                    except Exception as error:
                        wait_s = runs.wait_s(transaction, error)
                await asyncio.sleep(wait_s)

    async def next_run(self, idempotency_key: Key | None = None, verify: bool = False) -> Transaction:
        """Create the transaction for one attempt of `transact`. If possible, it begins only on first use."""
        if idempotency_key is not None or verify:  # The key in the block shows that a proof is of this call.
            key = idempotency_key_of(idempotency_key)
            transaction = self._open(self._hints, await self._floor())
            transaction.check = WriteCheck(self._session, self._reads) if verify else None
            await transaction.begin_with_key(key)
            if idempotency_key is not None:
                note_keyed_transaction(transaction.path)
            return transaction
        if self._session.signer is not None or self._hints.needs_snapshot:
            return await self.begin()
        return self._open(self._hints)

    async def begin(self) -> Transaction:
        """Open a transaction to commit or abort explicitly. `transact` is the usual way.

        `async with await ledger.begin() as transaction:` commits at the end, and aborts after an exception.
        """
        session, floor = self._session, await self._floor()
        begun = await session.fetch(Request("POST", session.path + "/sessions", only_reads=True), Begun)
        return self._open(begun, floor)

    async def _floor(self) -> Floor | None:
        """The oldest ledger state to accept when verifying the documents that a signed statement changes.

        None unless the client has both a signing key and a trust policy.
        """
        is_needed = self._session.signer is not None and self._session.verifies
        return await self._reads.floor(strong=True) if is_needed else None

    def _open(self, begun: Begun | TransactHints, floor: Floor | None = None) -> Transaction:
        session = self._session
        sign = None if session.signer is None else self._signing.signatures_of
        watch_dropped_coroutines()
        transaction = WatchedTransaction(
            session.call, session.path, begun, session.note_written, sign, typed=session.typed
        )
        if floor is not None:
            transaction.look = partial(self._look_in_block, floor)
        return transaction

    async def _look_in_block(self, floor: Floor, table: str, key: str, seq: int) -> ProvedLookup:
        await self._documents.check_recent(seq, floor)
        return await self._documents.look(table, key, Moment(seq=seq), "strong")

    async def write(
        self,
        operations: Sequence[Operation | Update],
        *,
        conditions: Sequence[Condition] = (),
        reads: Iterable[Read] = (),
        read_seq: int | None = None,
        idempotency_key: Key | None = None,
        verify: bool = False,
    ) -> Committed:
        """Write several documents in one block.

        Writes nothing if a condition does not hold. It takes one request. An Update cannot conflict, and its
        entry in `revisions` has the new document. For other writes that depend on reads,
        `transact` is simpler.

        `reads` are the results that the operations rely on, including NotFound errors. Without `conditions`,
        each of these documents must still be as it was read; a read that names no document, or
        `read_seq` alone, raises Invalid. With `conditions`, only those are checked: what an Unchanged
        condition names must not have changed since the oldest read, or since the block `read_seq`.

        `verify` is as for `put`, for up to 1,000 documents. Each entry in `revisions` then has a `receipt()`.

        Raises ConditionFailed, LedgerReplaced, Invalid, NotFound, OutcomeUnknown.

            await ledger.write([Put("orders", "1", {"item": "tea"}), Delete("carts", "ada")])
        """
        is_iterator, reads = isinstance(reads, Iterator), list(reads)
        read_seq = _oldest(reads, read_seq)
        if read_seq is not None and not conditions:
            conditions = conditions_of(self._session.name, reads, read_seq)
        elif is_iterator and not conditions:  # It was probably used up.
            raise unchecked_read()
        body: dict[str, Any] = {"operations": with_paths(operations)}
        if conditions:
            body["conditions"] = list(conditions)
        if read_seq is not None:
            body["read_seq"] = read_seq
        if self._session.signer is not None:
            encoded = [with_encoded_data(each) for each in signable(body["operations"])]
            return await self._write_signed_body(body, encoded, idempotency_key, verify)
        return await self.write_json(encode_json(body), idempotency_key=idempotency_key, verify=verify)

    async def write_many(self, writes: Iterable[Write]) -> list[Committed]:
        """Commit up to 1,000 independent transactions in one request, each in a block of its own.

        Returns their results in order. If any fails, the others still commit, and WritesFailed has all
        outcomes. After a temporary error, one may be committed later than those that follow it. Any other
        error means that nothing was written, as when one is malformed or forbidden, or with a signer.
        """
        if self._session.signer is not None:
            raise Invalid("write_many cannot sign: use write for each transaction")
        with noting_consumption(writes):
            found = await write_batch(self._session, [*writes])
            return all_committed(
                [each if isinstance(each, SteleError) else self._noted(each) for each in found]
            )

    async def write_json(
        self, body: bytes, *, idempotency_key: Key | None = None, verify: bool = False
    ) -> Committed:
        """Commit a transaction whose request body is given as JSON text. See `write`."""
        if self._session.signer is not None:
            return await self._write_signed_body(*_parsed(body), idempotency_key, verify)
        return await self._write_body(body, idempotency_key, verify, documents_in(self._session.name, body))

    async def _write_signed_body(
        self,
        members: dict[str, Any],
        operations: Sequence[Operation],
        idempotency_key: Key | None,
        verify: bool,
    ) -> Committed:
        """Sign `operations` and commit them. `members` are the fields of the request body."""
        key = idempotency_key_of(idempotency_key)

        async def write() -> Committed:
            signed = await self._signing.signed_operations([(each, None) for each in operations])
            return await self._write_body(encode_json({**members, "operations": signed}), key, verify)

        is_conditional = "conditions" in members or "read_seq" in members
        documents = documents_in(self._session.name, encode_json(members))
        async with self._session.transport.write_turn(documents):
            return await (write() if is_conditional else self._signing.sign_until_current(write))

    async def _write_body(
        self, body: bytes, idempotency_key: Key | None, verify: bool, documents: Sequence[DocumentName] = ()
    ) -> Committed:
        key = idempotency_key_of(idempotency_key)
        request = Request(
            "POST", self._session.path + "/transactions", body=body, idempotency_key=key, documents=documents
        )
        if verify:
            return await WriteCheck(self._session, self._reads, sent_in(body)).fetch(request, Committed)
        return self._noted(await self._session.fetch(request, Committed))

    def _noted(self, committed: Committed) -> Committed:
        self._session.note_written(committed.seq)
        return typed_commit(committed) if self._session.typed else committed

    async def bulk(
        self,
        lines: Iterable[Line] | AsyncIterable[Line],
        *,
        table: str = "default",
        idempotency_key: Key | None = None,
        on_acknowledged: OnAcknowledged | None = None,
    ) -> BulkReport:
        """Load any number of documents in order.

        Uses bounded memory, and resumes after disconnects. `lines` are BulkLine structs, or their JSON text
        as bytes. A plain iterable is read on the event loop and must not block; an async one may. `table` is
        the default for lines without one. Refused lines do not stop the load: after the last line, it raises
        LinesRefused, which has the report. At the ledger's quota, the load ends with Conflict, which says how
        many documents were loaded.
        `on_acknowledged` gets every acknowledgement in order, in batches. To finish an interrupted load,
        repeat it with the same lines and `idempotency_key`. A failed load has consumed a part of an
        iterator, so create a new one that begins with the first line. With a signer, each line is signed.
        """
        loading = self.bulk_load(table, idempotency_key, on_acknowledged)
        if isinstance(lines, Following):
            lines.follow(await self.bulk_target(table))
        with noting_consumption(lines):
            return await load(loading, lines)

    async def bulk_target(self, table: str) -> BulkTarget:
        return await read_target(self._tables, self._documents, table)

    def bulk_load(
        self, table: str, idempotency_key: Key | None, on_acknowledged: OnAcknowledged | None
    ) -> Load:
        """Create a bulk load that the caller feeds with `Load.offer`. Most callers want `bulk`."""
        if self._session.context_header is not None:
            raise Invalid("a bulk load takes no context: use write_many, or a ledger without one")
        self._session.table_path(table)  # Raises Invalid for a bad name before anything is sent.
        key = idempotency_key_of(idempotency_key, expires=False)
        note_load(self._session, table, None if idempotency_key is None else key)
        if self._session.signer is None:
            return BulkLoad(self._session, table, key, on_acknowledged)
        return SignedLoad(self._session, self._signing, table, key, on_acknowledged)


def _code_of(work: Callable[..., object]) -> object:
    """A function's code object, which identifies it across closures, partials and decorators."""
    function = inspect.unwrap(work.func if isinstance(work, partial) else work)
    return getattr(function, "__code__", type(function))


def _oldest(reads: Iterable[Read], read_seq: int | None) -> int | None:
    """The oldest block as of which the reads were made. Raises Invalid for an unusable read."""
    seqs = [] if read_seq is None else [read_seq]
    for read in reads:
        if read.read_seq is None:
            raise Invalid(f"{read!r} was not read as of any block")
        seqs.append(read.read_seq)
    return min(seqs, default=None)


def _parsed(body: bytes) -> tuple[dict[str, Any], list[Operation]]:
    """Parse a transaction's JSON body into (top-level fields, operations). Raises Invalid."""
    try:
        members = msgspec.json.decode(body, type=dict[str, msgspec.Raw])
        written = msgspec.json.decode(members.get("operations", b"[]"), type=list[_PutText | _DeleteText])
    except (msgspec.DecodeError, RecursionError) as error:
        raise Invalid(f"this is not a transaction that can be signed: {error}") from error
    return dict(members), [
        Delete(each.table, each.key)
        if isinstance(each, _DeleteText)
        else Put(each.table, each.key, each.data)
        for each in written
    ]
