"""Creates proofs. Verifiers share no code with this module.

All parts of a proof are as of one seal: a block that records the root of the Merkle tree of each key's newest
revision. That tree exists only for the newest seal, so a proof is collected without an `await` in between.
"""

from __future__ import annotations

import asyncio
from binascii import b2a_base64
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from operator import attrgetter
from typing import Protocol, TypeVar, cast

import msgspec
from msgspec import UNSET

from node import limits
from node.ledger.reads import Reads
from node.problems import Problem
from node.service.views import Reading, Views
from node.trust.checkpoints import NO_DEMAND, Demand
from node.trust.quorum import CosignerQuorum, QuorumInvalid
from node.trust.signing import Signing
from node.trust.witnessing import Witnessing
from stele.format.merkle import leaf_hash, paths_in_leaves
from stele.format.names import table_name
from stele.verify.proof_shape import (
    BlockProof,
    DocumentProof,
    Entry,
    Place,
    PlacedLeaf,
    Seal,
    ShownErasure,
    ShownRevision,
)
from stele.verify.shape import Header, Information, Leaf, StateProof
from stele.wire.journal import Consistency
from stele.wire.members import as_sent
from storage.journal.blocks import Journal
from storage.rows import Sealed
from storage.store import Store
from storage.view import Revision, View

PROVED_LEAVES_AT_ONCE_MAX = 4_096
"""The most leaves hashed in one step of the event loop to prove a document's history.

The proof needs all leaves of each block that has a revision of the document.
"""

PROVED_TABLES_MAX = 64
PROVED_LEDGERS_MAX = 64
"""How many ledgers have a cache of the parts that their proofs have in common, such as table entries."""

PROOF_COSIGNATURES_TIMEOUT_S = 1.0
"""How long a proof waits for cosignatures before the proof is rebuilt for a newer checkpoint."""

CATALOGUE_TABLE = "$tables"
CATALOGUE_ID = "$tables@0"


Proved = TypeVar("Proved")
_Proves = Callable[["Prover", View], tuple[DocumentProof, Proved | Problem]]
_MakesEntry = Callable[[str, str, str], Entry]
Stored = TypeVar("Stored")


def _cast_raw(kind: type[Stored], stored: bytes) -> Stored:
    """Cast stored JSON to `kind` without decoding it. msgspec encodes the raw JSON like a `kind` value."""
    return cast(Stored, msgspec.Raw(stored))


class AsksCosignatures(Protocol):
    """A query that requests cosignatures."""

    @property
    def cosignatures(self) -> int: ...

    @property
    def cosigners(self) -> str: ...


class Shared:
    """Caches the proofs of a ledger's state root and tables, for reuse by all proofs at `size` blocks."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.seal: Seal | None = None
        self._tables: dict[str, Entry] = {}

    def table(self, name: str) -> Entry | None:
        return self._tables.get(name)

    def keep_table(self, name: str, entry: Entry) -> Entry:
        """Cache and return the proof entry of a table, or of an index's root.

        A full cache is cleared, so requests for many different names cause cache misses but no memory growth.
        """
        if len(self._tables) >= PROVED_TABLES_MAX:
            self._tables.clear()
        self._tables[name] = entry
        return entry


class PlacedLeaves:
    """Caches revision leaves and their paths to the block's root, for one request.

    A path needs the hashes of all leaves in the block.
    """

    def __init__(self) -> None:
        self._placed: dict[tuple[bytes, int, int], PlacedLeaf] = {}

    def get(self, journal: Journal, revision: Revision) -> PlacedLeaf:
        """Return a revision's Merkle leaf and its inclusion path, only as far as its block's header."""
        self.place(journal, [revision])
        return self._placed[journal.ledger_id, revision.seq, revision.leaf_index]

    def under(self, journal: Journal, revision: Revision, size: int) -> PlacedLeaf:
        """A revision's leaf, with its inclusion path to the checkpoint of `size` blocks."""
        found, path = self.get(journal, revision), _joined(journal.inclusion(revision.seq, size))
        return PlacedLeaf(found.leaf, msgspec.structs.replace(found.place, path=path))

    def place(self, journal: Journal, revisions: Sequence[Revision]) -> Sequence[Revision]:
        """Compute and cache each revision's Merkle path within its block.

        Stops after hashing about PROVED_LEAVES_AT_ONCE_MAX leaves, and returns the remaining revisions.
        """
        ledger_id = journal.ledger_id
        left = [each for each in revisions if (ledger_id, each.seq, each.leaf_index) not in self._placed]
        placed = hashed = 0
        for seq, group in groupby(left, attrgetter("seq")):
            if hashed >= PROVED_LEAVES_AT_ONCE_MAX:
                break
            block, indexes = journal.recent_block(seq), [each.leaf_index for each in group]
            header, leaves = _cast_raw(Header, block.header), block.leaves
            paths = paths_in_leaves([leaf_hash(leaf) for leaf in leaves], indexes)
            for index, path in zip(indexes, paths, strict=True):
                place = Place(header, "", index, _joined(path))
                self._placed[ledger_id, seq, index] = PlacedLeaf(_cast_raw(Leaf, leaves[index]), place)
            placed += len(indexes)
            hashed += len(leaves)
        return left[placed:]

    async def place_all(self, store: Store, ledger: str, revisions: Sequence[Revision], reads: Reads) -> None:
        """Cache the inclusion paths of the revisions, yielding to other tasks between batches.

        Raises LedgerUnknown, LedgerReplaced and Overloaded.
        """
        ledger_id = store.id_of(ledger)
        while revisions:
            async with reads.slice():
                store.check_identity(ledger, ledger_id)
                revisions = self.place(store.journal(ledger), revisions)


@dataclass
class Proofs:
    """Creates proofs of this node's data under cosigned checkpoints."""

    store: Store
    views: Views
    signing: Signing
    witnessing: Witnessing
    _shared: dict[bytes, Shared] = field(default_factory=dict, init=False)
    """By ledger id: the cached parts common to all proofs under the newest checkpoint used."""
    _extension: tuple[object, bytes] = field(default=(None, b""), init=False)
    """The last consistency proof, which the writes of a client's batch have in common."""

    def prover(self, ledger: str, sealed: Sealed, leaves: PlacedLeaves | None = None) -> Prover:
        ledger_id = self.store.id_of(ledger)
        shared = self._shared.get(ledger_id)
        if shared is None or shared.size != sealed.size:
            if len(self._shared) >= PROVED_LEDGERS_MAX:
                self._shared.clear()
            shared = self._shared[ledger_id] = Shared(sealed.size)
        return Prover(self.store, shared, ledger, leaves or PlacedLeaves())

    async def document(
        self, reading: Reading, query: AsksCosignatures, prove: _Proves[Proved], since: int = 0
    ) -> tuple[Proved, bytes]:
        """Call `prove` on the requested ledger state; return (its result, its proof as JSON).

        The proof's signed checkpoint covers that state and every erasure that the proof mentions. If `prove`
        returns a Problem, the Problem is raised with the proof. With `since`, the member `extends` follows.
        """
        (proof, shown), note, size = await self.proved(reading, query, prove)
        encoded = msgspec.json.encode(msgspec.structs.replace(proof, checkpoint=note))
        if isinstance(shown, Problem):
            raise shown.with_proof(encoded)
        extends = self.extension(reading.ledger, since, size)
        return shown, encoded + (extends and b',"extends":' + extends)

    async def proved(
        self, reading: Reading, query: AsksCosignatures, prove: Callable[[Prover, View], Proved]
    ) -> tuple[Proved, str, int]:
        """Call `prove` until its proofs are complete; return its result, their checkpoint and its size."""
        ledger, leaves = reading.ledger, PlacedLeaves()

        async def make() -> tuple[tuple[Proved, int], Sealed]:
            while True:
                view, sealed = await self.views.proved(reading)
                prover = self.prover(ledger, sealed, leaves)
                proved = prove(prover, view)
                if prover.unhashed:
                    await leaves.place_all(self.store, ledger, prover.unhashed, self.views.reads)
                elif prover.uncovered_seq is not None:
                    await self.views.sealing.covering(ledger, prover.uncovered_seq)
                else:
                    return (proved, sealed.size), sealed

        (proved, size), note = await self.cosigned(ledger, query, make)
        return proved, note, size

    def extension(self, ledger: str, since: int, size: int) -> bytes:
        """The JSON of a consistency proof; empty unless 0 < `since` < `size`."""
        journal = self.store.journal(ledger)
        key = journal.ledger_id, since, size
        if 0 < since < size and self._extension[0] != key:
            path = [node.hex() for node in journal.consistency(since, size)]
            proof = Consistency(since, size, path, journal.departure)
            self._extension = key, msgspec.json.encode(as_sent(proof))
        return self._extension[1] if 0 < since < size else b""

    async def state(self, reading: Reading, query: AsksCosignatures, table: str, key: str) -> DocumentProof:
        """Prove the newest revision under a key, or that there is none."""
        journal = await self.views.journal(reading)
        ledger, ledger_id, size = reading.ledger, journal.ledger_id, journal.size

        async def make() -> tuple[DocumentProof, Sealed]:
            sealed = await self.views.sealing.covering(ledger, size - 1)
            self.store.check_identity(ledger, ledger_id)
            reading.shows(ledger_id, sealed.seal_seq)
            return self.prover(ledger, sealed).current(table, key), sealed

        proof, note = await self.cosigned(ledger, query, make)
        return msgspec.structs.replace(proof, checkpoint=note)

    async def cosigned(
        self, ledger: str, query: AsksCosignatures, make: Callable[[], Awaitable[tuple[Proved, Sealed]]]
    ) -> tuple[Proved, str]:
        """Call `make`, and return its result with the cosigned checkpoint of its seal.

        A replica cosigns no seal before one that it has cosigned, so a request may come too late to get all
        cosignatures. Then `make` is called again. Raises Problem (not-cosigned), LedgerUnknown,
        LedgerReplaced, and what `make` raises.
        """
        demand, ledger_id = demand_of(query), self.store.id_of(ledger)
        loop = asyncio.get_running_loop()
        until_s = loop.time() + self._timeout_s(demand)
        while True:
            made, sealed = await make()
            note = await self.signing.cosigned_seal(
                ledger, ledger_id, sealed, demand, _slice_s(until_s), ask=self.witnessing.wanted
            )
            if note is not None:
                return made, note
            if loop.time() >= until_s or not self._may_be_met(ledger, demand, sealed):
                raise self._not_cosigned(ledger, demand, sealed)

    async def checkpoint(self, ledger: str, query: AsksCosignatures) -> str:
        """The newest checkpoint with the requested cosignatures.

        Raises Problem, NotSealed, LedgerUnknown, and LedgerReplaced.
        """
        demand, ledger_id = demand_of(query), self.store.id_of(ledger)
        sealed = await self.views.sealing.covering(ledger, 0)
        if demand == NO_DEMAND:
            return await self.signing.checkpoint(ledger, sealed)
        await self.signing.checkpoint(ledger, sealed)
        loop = asyncio.get_running_loop()
        until_s = loop.time() + self._timeout_s(demand)
        while True:
            note = await self.signing.cosigned(
                ledger, ledger_id, demand, sealed.size, _slice_s(until_s), ask=self.witnessing.wanted
            )
            if note is not None:
                return note
            if loop.time() >= until_s or not self._may_be_met(ledger, demand, sealed):
                raise self._not_cosigned(ledger, demand, sealed)

    def _timeout_s(self, demand: Demand) -> float:
        """How long to wait for cosignatures: 0 if the replicas and witnesses cannot meet the quorum."""
        known = self.signing.keys.cosigning_ids() | self.witnessing.key_ids
        possible = demand.quorum is None or demand.quorum.is_met_by(known)
        return limits.COSIGNATURES_TIMEOUT_S if possible else 0.0

    def _may_be_met(self, ledger: str, demand: Demand, sealed: Sealed) -> bool:
        """Whether the replica and witness keys still in use can meet the quorum. Raises LedgerUnknown."""
        return demand.quorum is None or demand.quorum.is_met_by(self._signing_ids(ledger, sealed))

    def _signing_ids(self, ledger: str, sealed: Sealed) -> frozenset[bytes]:
        """The ids of the replica and witness keys that may still cosign the checkpoint of `sealed`.

        A replaced key is excluded once its replica has cosigned this or a later checkpoint without that key.
        Wait a moment before calling this method, because a replica's cosignatures arrive one by one.
        """
        found = self.signing.checkpoints.cosigner_ids(ledger, sealed.size)
        return self.signing.keys.cosigning_ids(found) | self.witnessing.key_ids

    def _not_cosigned(self, ledger: str, demand: Demand, sealed: Sealed) -> Problem:
        """The API error for a checkpoint that lacks the requested cosignatures. Raises LedgerUnknown.

        The error is retryable, unless a requested key belongs to no replica or witness of this cluster.
        """
        if demand.quorum is not None:
            unknown = demand.quorum.key_ids - self._signing_ids(ledger, sealed)
            if unknown:
                keys = ", ".join(sorted(each.hex() for each in unknown))
                return Problem(
                    "cosigners-unknown",
                    f"no replica or witness of this cluster signs with the keys {keys}, and the others "
                    f"did not meet the quorum for a checkpoint of {sealed.size} blocks or more",
                    field="cosigners",
                )
        who = f"{demand.replicas} replicas" if demand.quorum is None else "the requested quorum"
        missing = "" if demand.quorum is None else self._missing(ledger, demand.quorum, sealed)
        return Problem(
            "not-cosigned",
            f"{who} cosigned no checkpoint of {sealed.size} blocks or more in time{missing}",
            field="cosignatures" if demand.quorum is None else "cosigners",
        )

    def _missing(self, ledger: str, quorum: CosignerQuorum, sealed: Sealed) -> str:
        """The replicas and witnesses of a quorum that have not cosigned a seal."""
        missing = quorum.key_ids - self.signing.checkpoints.cosigner_ids(ledger, sealed.size)
        replicas = {name for key_id, name in self.signing.keys.cosigner_names().items() if key_id in missing}
        witnesses = self.witnessing.describe(missing, self.store.id_of(ledger))
        names = [*sorted(replicas), *witnesses]
        return f"; missing: {', '.join(names)}" if names else ""


def _slice_s(until_s: float) -> float:
    """The next wait for cosignatures: until `until_s`, but at most PROOF_COSIGNATURES_TIMEOUT_S."""
    return max(min(PROOF_COSIGNATURES_TIMEOUT_S, until_s - asyncio.get_running_loop().time()), 0.0)


def demand_of(query: AsksCosignatures) -> Demand:
    """The cosignatures that a request asks for. Raises Problem."""
    if not query.cosigners:
        return Demand(query.cosignatures)
    try:
        return Demand(query.cosignatures, CosignerQuorum.parse(query.cosigners))
    except QuorumInvalid as error:
        raise Problem("invalid-parameter", str(error), field="cosigners") from error


def without_salts(proof: DocumentProof) -> DocumentProof:
    """Remove the salt, for a sender who may not read the document.

    With the salt, the sender could confirm a guess of the content.
    """
    entry = proof.document
    if entry.revision is UNSET:
        return proof
    revision = msgspec.structs.replace(entry.revision, salt=UNSET)
    return msgspec.structs.replace(proof, document=msgspec.structs.replace(entry, revision=revision))


class Prover:
    """Builds proofs as of a ledger's newest seal, the block that records the state's root hash.

    Do not use a Prover after an `await`. Its proofs lack their checkpoint, which `Proofs.cosigned` adds.
    """

    def __init__(self, store: Store, shared: Shared, ledger: str, leaves: PlacedLeaves) -> None:
        self._store = store
        self._ledger = ledger
        self._journal = store.journal(ledger)
        self.size = shared.size
        self._leaves = leaves
        self.unhashed: Sequence[Revision] = ()
        """Revisions that `place` has left out, because hashing their blocks would stall the event loop.
        Pass them to `PlacedLeaves.place_all`, then build the proof again.
        """
        self.uncovered_seq: int | None = None
        """The block number of an erasure too recent for this prover's checkpoint; the proof lacks it."""
        self.view = store.view(ledger, shared.size - 1)
        self._shared = shared

    def current(self, table: str, key: str) -> DocumentProof:
        """Prove the newest revision under a key, or that there is none."""
        return self._proof(self._readable(self.view, table, key, self._newest), self._table(table))

    def version(self, view: View, table: str, key: str, version: int, *, dated: bool) -> DocumentProof:
        """Prove one version of a document, or that the version does not exist.

        Absence is proved as of `view` if `dated` is true, and otherwise as of the proof's checkpoint.
        """
        table_id = self._table_id(view, table)
        found = None if table_id is None else view.version(table, key, version)
        if table_id is None:
            entry = Entry()
        elif found is not None:
            entry = Entry(revision=self._revision(found))
        else:
            around = self._as_of(view, table_id, table, key) if dated else self._newest(table_id, table, key)
            entry = msgspec.structs.replace(around, revision=UNSET)
        return self._proof(entry, self._table_as_of(view, table) if dated else self._table(table))

    def revision(self, table: str, revision: Revision, *, with_data: bool = False) -> DocumentProof:
        """As `version`, for a revision of the table that has this name as of the seal."""
        return self._proof(Entry(revision=self._revision(revision, with_data=with_data)), self._table(table))

    def place(self, revisions: Sequence[Revision]) -> bool:
        """Hash the blocks of revisions that are to be proved; False if some remain `unhashed`."""
        self.unhashed = self._leaves.place(self._journal, revisions)
        return not self.unhashed

    def as_of(self, view: View, table: str, key: str) -> DocumentProof:
        """Prove what the view shows under a key, or that it shows nothing."""

        def entry(table_id: str, table: str, key: str) -> Entry:
            return self._as_of(view, table_id, table, key)

        return self._proof(self._readable(view, table, key, entry), self._table_as_of(view, table))

    def history(self, table: str, key: str, revisions: list[Revision]) -> DocumentProof:
        """Prove a page of a document's history.

        `revisions` are ordered newest first, and need not include the document's current revision.
        """
        table_id = self._table_id(self.view, table)
        if table_id is None:
            return self._proof(Entry(), self._table(table))
        newest = self.view.history(table, key, None, 1)
        begins = not revisions or (bool(newest) and newest[0].version == revisions[0].version)
        entry = self._newest(table_id, table, key) if begins else Entry()
        older = revisions[1:] if begins else revisions
        if not self.place(older):
            return self._proof(entry, self._table(table))
        shown: list[ShownRevision] = []
        erasure_seq = revisions[0].erased_by if begins and revisions else None
        for revision in older:
            # Revisions erased by the same block are usually adjacent, so the block is only shown with the
            # first of them.
            again = revision.erased_by == erasure_seq
            shown.append(self._revision(revision, with_erasure=not again))
            erasure_seq = erasure_seq if revision.erased_by is None else revision.erased_by
        return self._proof(msgspec.structs.replace(entry, older=shown or UNSET), self._table(table))

    def table(self, table: str) -> DocumentProof:
        """Prove which table id a table name refers to. The proof covers no documents."""
        return self._proof(Entry(), self._table(table))

    def index_root(self, roots_id: str, key: str) -> DocumentProof:
        """Prove the document that stores a provable index's root. The proof includes that document."""
        name, cached = table_name(roots_id), f"{roots_id}/{key}"
        entry = self._shared.table(cached) or self._shared.keep_table(cached, self._opened(roots_id, key))
        return self._proof(entry, self._table(name))

    def block(self, seq: int) -> BlockProof:
        """Prove that block `seq` is in the journal."""
        return BlockProof("", self._path(seq))

    def _readable(self, view: View, table: str, key: str, entry: _MakesEntry) -> Entry:
        """Build a key's proof entry with `entry`; empty if the table is dropped or unknown in the view."""
        if table == CATALOGUE_TABLE:
            return entry(CATALOGUE_ID, table, key)
        info = view.table(table)
        return entry(info.id, table, key) if info is not None and info.state == "active" else Entry()

    def _table_id(self, view: View, table: str) -> str | None:
        if table == CATALOGUE_TABLE:
            return CATALOGUE_ID
        info = view.table(table)
        return None if info is None else info.id

    def _table(self, table: str) -> Entry:
        """The newest entry of the table in the catalogue.

        It needs no inclusion path, because the state proof names it.
        """
        return self._shared.table(table) or self._shared.keep_table(table, self._opened(CATALOGUE_ID, table))

    def _opened(self, table_id: str, key: str) -> Entry:
        found = self.view.get(table_name(table_id), key)
        state = self._state(table_id, key)
        if found is None:
            return Entry(state=state)
        return Entry(revision=self._revision(found, placed=False, with_data=True), state=state)

    def _table_as_of(self, view: View, table: str) -> Entry:
        return self._as_of(view, CATALOGUE_ID, CATALOGUE_TABLE, table, with_data=True)

    def _newest(self, table_id: str, table: str, key: str) -> Entry:
        """The newest revision under a key, also in a dropped table."""
        found = self.view.history(table, key, None, 1)
        state = self._state(table_id, key)
        if not found:
            return Entry(state=state)
        return Entry(revision=self._revision(found[0], named=True), state=state)

    def _as_of(self, view: View, table_id: str, table: str, key: str, *, with_data: bool = False) -> Entry:
        shown = view.history(table, key, None, 1)
        revision = self._revision(shown[0], with_data=with_data) if shown else UNSET
        later = view.successor(table, key, self.size - 1)
        if later is None:
            return Entry(revision=revision, state=self._state(table_id, key))
        leaf = self._revision(later)
        if isinstance(leaf.place, Place):
            return Entry(revision=revision, successor=PlacedLeaf(leaf.leaf, leaf.place))
        raise TypeError("a revision that was not asked to lack its place has one")

    def _revision(
        self,
        revision: Revision,
        *,
        placed: bool = True,
        named: bool = False,
        with_data: bool = False,
        with_erasure: bool = True,
    ) -> ShownRevision:
        """Build a revision's part of a proof: its Merkle leaf and, if `placed`, its inclusion proof.

        An inclusion proof has two paths: from leaf to block, and from block to journal root. Set `named` if a
        proof of the key's newest revision already identifies the leaf. The first path is then redundant, and
        is omitted, because it would require hashing the whole block.
        """
        place: Place | msgspec.UnsetType = UNSET
        if placed and not named:
            found = self._leaves.under(self._journal, revision, self.size)
            leaf, place = found.leaf, found.place
        else:
            block = self._journal.recent_block(revision.seq)
            leaf = _cast_raw(Leaf, block.leaf(revision.leaf_index))
            if placed:
                place = Place(_cast_raw(Header, block.header), self._path(revision.seq))
        data = _cast_raw(dict[str, object], revision.payload) if with_data and revision.payload else UNSET
        if revision.erased_by is None:
            return ShownRevision(leaf, revision.salt.hex(), data, place)
        erasure = self._erasure(revision.erased_by) if with_erasure else UNSET
        return ShownRevision(leaf, place=place, erasure=erasure)

    def _erasure(self, seq: int) -> ShownErasure | msgspec.UnsetType:
        if seq >= self.size:
            self.uncovered_seq = seq
            return UNSET
        block = self._journal.block(seq)
        return ShownErasure(
            _cast_raw(Header, block.header), _cast_raw(Information, block.information), self._path(seq)
        )

    def _state(self, table_id: str, key: str) -> StateProof:
        proof = self._store.state_proof(self._ledger, table_id, key)
        shown, empty = proof.shown_siblings()
        return StateProof(
            proof.bucket_depth, _text(proof.rows), _text(shown), _text(empty) if empty else UNSET
        )

    def _path(self, seq: int) -> str:
        return _joined(self._journal.inclusion(seq, self.size))

    def _proof(self, document: Entry, table: Entry) -> DocumentProof:
        seal = self._shared.seal
        if seal is None:
            last = self.size - 1
            header = _cast_raw(Header, self._journal.recent_block(last).header)
            seal = self._shared.seal = Seal(header, self._path(last))
        return DocumentProof("", document, table, seal)


def _joined(hashes: list[bytes]) -> str:
    return _text(b"".join(hashes))


def _text(content: bytes) -> str:
    return b2a_base64(content, newline=False).decode()
