"""Creates range proofs of provable indexes, each from a RocksDB snapshot.

A snapshot keeps RocksDB from deleting files with erased contents. The number of proofs being streamed is
therefore limited, and a timer releases each snapshot even if the client has not finished reading.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter

import msgspec

from node.access.shares import Shares
from node.problems import Problem
from node.service.proofs import CATALOGUE_TABLE, AsksCosignatures, Proofs
from node.service.range_nodes import RangeNodes
from node.service.views import Reading, Views
from stele.rules.provable import root_key
from stele.rules.table import TableEntry
from stele.verify.proof_shape import DocumentProof, Entry
from stele.verify.range_shape import RangeRequest
from storage.errors import IndexUnknown, NotSealed
from storage.index.sealed import SealedIndex
from storage.limits import ERASURE_FILES_TIMEOUT_S
from storage.rows import Sealed
from storage.view import View

PROOF_STREAMS_MAX = 32
"""The most range proofs that a node streams at once. Proofs that fit in one chunk do not count."""

PROOF_STREAM_TIMEOUT_S = 600.0
"""The time limit for streaming a range proof."""

PROOF_CLEARING_TIMEOUT_S = 0.75 * ERASURE_FILES_TIMEOUT_S
"""How long a range proof may keep its snapshot once erased or deleted data awaits removal from disk."""

PIECE_SIZE_BYTES = 128 << 10
PIECE_S = 0.005
"""How long building one chunk of a proof may block the event loop.

A chunk may take twice as long in order to end with a complete line of JSON.
"""

_AT_ONCE_SHARE = 0.25
"""The fraction of a chunk's size and time limits that a new proof may use without queueing behind reads.

This is enough for a proof of only a count and sum.
"""
_WATCH_S = 1.0
_ERASURES_AT_ONCE = 256


class RangeProof:
    """The lines of one proof, in pieces. Close it to release its snapshot."""

    def __init__(self, views: Views, nodes: RangeNodes, table_id: str) -> None:
        self._views = views
        self._ledger, self._ledger_id, self._table_id = nodes.view.ledger, nodes.view.ledger_id, table_id
        self._checked_seq = nodes.view.seq
        self._fragments = nodes.fragments()
        self._shown_keys = nodes.shown_keys
        self._ready: list[bytes] = []
        self._ended_by: str | None = None
        self.is_done = False
        self._fill(_AT_ONCE_SHARE)

    def begin_with(self, head: bytes) -> None:
        self._ready.insert(0, head)

    async def next_piece(self) -> tuple[bytes, list[str]]:
        """Return (next chunk of the proof, keys of its documents). `is_done` is set with the last chunk.

        Raises Problem (overloaded), Overloaded, LedgerUnknown and LedgerReplaced.
        """
        if not self.is_done:
            async with self._views.reads.slice():
                self._check()
                self._fill(1.0)
        piece = b"".join(self._ready), self._shown_keys.copy()
        self._ready.clear()
        self._shown_keys.clear()
        return piece

    def close(self, reason: str = "the proof was closed") -> None:
        self._ended_by = reason
        self._fragments.close()

    def _fill(self, share: float) -> None:
        begun_s, size_bytes = perf_counter(), 0
        for fragment in self._fragments:
            self._ready.append(fragment)
            size_bytes += len(fragment)
            used = max(size_bytes / PIECE_SIZE_BYTES, (perf_counter() - begun_s) / PIECE_S)
            if used >= (share if fragment.endswith(b"\n") else 2 * share):
                return
        self.is_done = True

    def _check(self) -> None:
        store = self._views.store
        store.check_identity(self._ledger, self._ledger_id)
        if (erased_seq := store.journal(self._ledger).erased_seq) > self._checked_seq:
            since = store.erasures(self._ledger, self._checked_seq + 1, _ERASURES_AT_ONCE)
            self._checked_seq = erased_seq
            if len(since) == _ERASURES_AT_ONCE or any(each.table == self._table_id for _, each in since):
                self.close("contents were erased while the proof was sent: ask again")
        if self._ended_by is not None:
            raise Problem("overloaded", self._ended_by)


class RangeProofs:
    """Creates proofs of index ranges, and limits how many are streamed at a time."""

    def __init__(self, proofs: Proofs) -> None:
        self._proofs = proofs
        self._store, self._views = proofs.store, proofs.views
        self._open = Shares()

    async def prove(
        self, reading: Reading, query: AsksCosignatures, table: str, name: str, request: RangeRequest
    ) -> RangeProof:
        """Begin a proof of ranges of the index `name`, under a cosigned checkpoint.

        Raises Problem, IndexUnknown, TableUnknown, TableDropped, and as `Proofs.cosigned`.
        """
        ledger = reading.ledger

        async def make() -> tuple[tuple[DocumentProof, Entry, RangeProof], Sealed]:
            view, sealed, index = await self._sealed(reading, table, name)
            prover, info = self._proofs.prover(ledger, sealed), view.table(table)
            if info is None or index.definition.roots is None:
                raise IndexUnknown(table, name)
            if request.group_fields > (fields := len(index.definition.fields)):
                raise Problem(
                    "invalid-field",
                    f"group_fields exceeds the {fields} fields of index {name!r}",
                    field="group_fields",
                )
            root = prover.index_root(index.definition.roots, root_key(index.definition))
            since_seq = max(request.signed_since_seq, _approved_since_seq(view, table)) if request.rows else 0
            nodes = RangeNodes(index, request, self._store.journal(ledger), view, table, since_seq)
            return (root, prover.table(table).table, RangeProof(self._views, nodes, info.id)), sealed

        if self._store.ledger(ledger) is None:
            await self._views.fresh(reading)  # This node may lag behind the ledger's creation.
        (root, entry, proof), note = await self._proofs.cosigned(ledger, query, make)
        head = {"root": msgspec.structs.replace(root, checkpoint=note), "table": entry}
        proof.begin_with(msgspec.json.encode(head) + b"\n")
        return proof

    async def _sealed(self, reading: Reading, table: str, name: str) -> tuple[View, Sealed, SealedIndex]:
        """Return (view, seal, index) as of the newest seal, the block that records the state's root.

        Finishing an index build writes no block, so a new index may have to wait for one more seal.
        """
        ledger = reading.ledger
        for is_last in (False, True):
            view, sealed = await self._views.proved(reading)
            if (index := self._store.sealed_index(ledger, table, name)) is not None:
                return view, sealed, index
            _check_ready(self._store.view(ledger), table, name)
            if not is_last:
                await self._views.sealing.covering(ledger, sealed.size)
        raise NotSealed(ledger, sealed.size)

    @contextmanager
    def streaming(self, proof: RangeProof, principal: str | None) -> Iterator[None]:
        """Hold a stream slot while a proof is sent, and limit its time. Raises Problem (stream-limit).

        A principal may hold only a fair share of the slots. `principal` is None without access control.
        """
        if self._open.total >= PROOF_STREAMS_MAX or (
            principal is not None and self._open.has_its_share(principal, PROOF_STREAMS_MAX)
        ):
            detail = "this node sends too many long proofs at once: try again later"
            raise Problem("stream-limit", detail, limit=PROOF_STREAMS_MAX)
        self._open.take(principal or "")
        watch = asyncio.create_task(self._watch(proof))
        try:
            yield
        finally:
            watch.cancel()
            self._open.release(principal or "")

    async def _watch(self, proof: RangeProof) -> None:
        clock = asyncio.get_running_loop().time
        until_s = clock() + PROOF_STREAM_TIMEOUT_S
        while clock() < until_s - PROOF_CLEARING_TIMEOUT_S and not self._store.clearing.is_due:  # noqa: ASYNC110
            await asyncio.sleep(_WATCH_S)
        await asyncio.sleep(PROOF_CLEARING_TIMEOUT_S)
        proof.close("the proof has kept old files for too long: read faster, or ask for a smaller range")


def _check_ready(view: View, table: str, name: str) -> None:
    """Raise an error if the index is unknown, is not provable, has failed, or is still being built."""
    info = next((each for each in view.indexes(table) if each.name == name), None)
    what = f"index {name!r} of table {table!r}"
    if info is None:
        raise IndexUnknown(table, name)
    if not info.provable:
        raise Problem("index-not-provable", f"{what} is an ordinary index: use CREATE PROVABLE INDEX")
    if info.state == "failed":
        detail = f"{what} could not be built: {info.detail}. Correct that, drop it, and create it again"
        raise Problem("index-not-provable", detail)
    if info.state == "building":
        detail = (
            f"{what} has {info.documents_done} of {info.documents_total} documents: wait until it is ready"
        )
        raise Problem("index-building", detail)


def _approved_since_seq(view: View, table: str) -> int:
    """The block from which the table's puts need approvals; 0 if they need none."""
    found = view.get(CATALOGUE_TABLE, table)
    approvals = None if found is None else msgspec.json.decode(found.payload, type=TableEntry).approvals
    return approvals.since if approvals is not None and approvals.rule("put") else 0
