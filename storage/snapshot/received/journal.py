"""Check that a ledger in a received snapshot is this node's ledger plus valid new blocks.

Rule enforcement trusts the stored rows, and clients trust the state roots in seal blocks. A compromised
leader could forge both, and so get this node's cosignature for a state that no journal leads to. This is
`steled fsck`, started at this node's last block. Its temporary file lies in the new database's folder, which
the next start deletes after a crash. A node's TMPDIR is often small, or in memory.
"""

from __future__ import annotations

from collections.abc import Container

from stele.format.block import Header
from stele.format.merkle import leaf_hash
from storage import keys, rows
from storage.check.findings import FsckReport, Progress, no_progress
from storage.check.fsck import check_ledger, check_store
from storage.check.fsck.indexes import check_indexes
from storage.check.fsck.journal import CheckedJournal, JournalCheck
from storage.check.fsck.records import check_sent_records
from storage.check.fsck.scratch import ScratchRows, scratch_rows
from storage.check.fsck.unsealed import UnsealedRows
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.journal.blocks import decode_leaf
from storage.ledger_state import LedgerState, stored_blocks
from storage.snapshot.received.indexes import update_indexes
from storage.snapshot.received.rows import Refusal, refusing_damage
from storage.statemap.nodes import NodeCache
from storage.statemap.state_map import StateMap
from storage.statemap.tree import StateTree

_CACHE_SIZE_BYTES = 16 << 20
"""The cache of a continued map. Keys are hashed, so a larger cache would not help a large ledger."""


def check_shared_rows(received: Engine, ledgers: Container[str]) -> None:
    """Run fsck on a snapshot's rows outside the given ledgers. Raises RulesViolated and StorageFailed.

    Ledger numbers must stay unique: two ledgers with one number would share, and delete, each other's rows.
    """
    check_store(received, Refusal(), no_progress, unchecked=ledgers)


def check_whole(received: Engine, found: LedgerState, progress: Progress) -> int:
    """Check a snapshot's ledger that this node lacks, and compute its state map.

    Returns the number of revisions that are marked as erased, but whose erasure block an unfinished import
    has not reached yet. Raises RulesViolated, InvariantBroken and StorageFailed.
    """
    batch, report = received.batch(), Refusal()
    for kind in (keys.STATE_NODES, keys.SAVED_TREES):
        batch.delete_range(*under(keys.of_ledger(kind, found.number)))
    received.write(batch)
    with scratch_rows(received.path) as scratch:
        state = _ContinuedState(received, found, report, scratch)
        journal = JournalCheck(received, report, found.name, found.row, state, scratch)
        check_ledger(journal, progress)
        return journal.erasures.count_unaccounted()


def check_continued(
    disk: Engine,
    own: LedgerState,
    known: CheckedJournal,
    received: Engine,
    found: LedgerState,
    progress: Progress,
) -> int:
    """Verify a snapshot's new blocks of a ledger, and update its state map and indexes.

    `own` is the ledger in this node's `disk`, and `found` the same ledger in `received`. `known` is the
    check's initial state, from `write_changes`. Returns how many revisions lack contents without a block that
    erased them. Raises RulesViolated, InvariantBroken and StorageFailed.
    """
    report, name = Refusal(), found.name
    with scratch_rows(received.path) as scratch:
        state = _ContinuedState(received, found, report, scratch, own.map.tree.copy())
        state.continue_after(disk, own)
        journal = JournalCheck(received, report, name, found.row, state, scratch)
        journal.continue_after(known, own)
        journal.check_to_end(progress)
        check_sent_records(received, report, name, found.number, known, disk)
        journal.erasures.check_rows(received, report, name, own.size)
        missing = journal.erasures.count_unaccounted()
    with refusing_damage(f"ledger {name!r} indexes"):
        sound = update_indexes(disk, own, received, found, progress)
    check_indexes(received, report, progress, name, found.row, sound)
    return missing


class _ContinuedState(UnsealedRows):
    """Computes the state map of the snapshot's ledger `found` by replaying new blocks onto this node's map.

    Each seal's rows are written to the database `received`, which limits memory use.
    """

    def __init__(
        self,
        received: Engine,
        found: LedgerState,
        report: FsckReport,
        scratch: ScratchRows,
        tree: StateTree | None = None,
    ) -> None:
        super().__init__(found.row.id, scratch)
        self._cache = NodeCache(_CACHE_SIZE_BYTES)
        self._map = StateMap(received, found.number, self._cache, tree)
        self._received = received
        self._report = report
        self._found = found
        self._newest: rows.Sealed | None = None

    def continue_after(self, disk: Engine, own: LedgerState) -> None:
        """Initialize from `own`, the local ledger: its newest seal, and the later revisions."""
        self._newest = own.sealed
        for seq, block in stored_blocks(disk, own.number, own.sealed.size if own.sealed else 0, own.size):
            for encoded in block.leaves:
                leaf = decode_leaf(encoded)
                self.put(leaf.table, leaf.key, leaf.version, seq, leaf_hash(encoded))

    def seal(self, where: str, header: Header, size: int, root: bytes) -> None:
        for part in self.take():
            self._map.stage(part)
            self._map.seal().add_to(batch := self._received.batch())
            self._received.write(batch)
            self._cache.evict()
        if header.state_root != self._map.root.hex():
            self._report.add(where, f"state_root is {header.state_root}, not {self._map.root.hex()}")
        self._newest = rows.Sealed(size, root, self._map.root)
        stored = self._received.get(keys.seal(self._found.number, size))
        self._report.compare(f"{where} seal", stored, rows.encode(self._newest))

    def check_end(self, end: rows.JournalEnd) -> None:
        if end.sealed != self._newest:
            self._report.add(
                f"ledger {self._found.name!r} end of journal", "it does not name the newest seal"
            )
        # Without the cache, which would otherwise stay in memory for each ledger.
        self._found.map = StateMap(self._received, self._found.number, NodeCache(0), self._map.tree)
