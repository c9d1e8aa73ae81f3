"""fsck, the state map: recomputed from the journal, seal by seal, and compared row by row."""

from __future__ import annotations

from abc import ABC, abstractmethod
from itertools import islice

from stele.format.block import Header
from stele.format.state_map import key_hash, pack_row
from storage import keys, limits, rows
from storage.check.findings import FsckReport
from storage.check.fsck.scratch import UNSEALED, ScratchRows
from storage.database.disk import differences
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.errors import InvariantBroken
from storage.statemap.nodes import NodeCache, name_of
from storage.statemap.state_map import SealedRows, StateMap, StoredNodes
from storage.statemap.tree import StateTree
from storage.versions.format_upgrade import FORMAT_15, reading_rows
from storage.versions.map_conversion import build_from_old

_CACHE_SIZE_BYTES = 16 << 20
"""The cache of a replayed map. Keys are hashed, so a larger cache would not help a large ledger."""


class ReplayedMap(ABC):
    """Replays revisions into a state map. Memory is bounded, however far apart the seals are."""

    def __init__(
        self, ledger: rows.LedgerRow, scratch: ScratchRows, nodes: StoredNodes, tree: StateTree | None = None
    ) -> None:
        """`tree` is that of the map that `nodes` already has."""
        self._ledger_id = ledger.id
        self._scratch = scratch
        self._unsealed: dict[bytes, bytes] = {}
        self._has_spilled = False
        self._cache = NodeCache(_CACHE_SIZE_BYTES)
        self._map = StateMap(nodes, ledger.number, self._cache, tree)

    @abstractmethod
    def _write(self, sealed: SealedRows) -> None:
        """Store rows in `nodes`."""

    def put(self, table: str, key: str, version: int, seq: int, leaf_hash: bytes) -> None:
        """Add a revision, which replaces earlier ones of the same key at the next seal."""
        hashed = key_hash(self._ledger_id, table, key)
        self._unsealed[hashed] = pack_row(hashed, version, seq, leaf_hash)
        if len(self._unsealed) >= limits.SEAL_STAGED_ROWS_MAX:
            # The map cannot take them yet: if no seal follows, it must stay as it is.
            self._scratch.put_many((UNSEALED + each, row) for each, row in sorted(self._unsealed.items()))
            self._unsealed.clear()
            self._has_spilled = True

    def _apply_unsealed(self) -> None:
        if self._has_spilled:
            spilled = self._scratch.scan(*under(UNSEALED))
            while part := [row for _, row in islice(spilled, limits.SEAL_STAGED_ROWS_MAX)]:
                self._apply(part)
            self._scratch.delete_range(*under(UNSEALED))
            self._has_spilled = False
        self._apply(list(self._unsealed.values()))
        self._unsealed.clear()

    def _apply(self, part: list[bytes]) -> None:
        self._map.stage(part)
        self._write(self._map.seal())
        self._cache.evict()


class ReplayedState(ReplayedMap):
    """Recomputes a ledger's state map in `scratch`, to check each seal's root and the stored rows."""

    def __init__(
        self, engine: Engine, report: FsckReport, name: str, row: rows.LedgerRow, scratch: ScratchRows
    ) -> None:
        super().__init__(row, scratch, scratch)
        self._engine = engine
        self._report = report
        self._name = name
        self._row = row
        self._node_keys = under(keys.of_ledger(keys.STATE_NODES, row.number))
        self.newest: rows.Sealed | None = None

    def _write(self, sealed: SealedRows) -> None:
        self._scratch.put_many(zip(sealed.keys, sealed.rows, strict=True))
        for key in sealed.deleted:
            self._scratch.delete(key)

    def seal(self, where: str, header: Header, size: int, root: bytes) -> None:
        """Recomputes the state root, and compares it with a seal block's header and its stored summary."""
        self._apply_unsealed()
        if header.state_root != self._map.root.hex():
            self._report.add(
                f"{where} header",
                f"state_root is {header.state_root}, but {self._map.root.hex()} was computed",
            )
        self.newest = rows.Sealed(size, root, self._map.root)
        stored = self._engine.get(keys.seal(self._row.number, size))
        self._report.compare(f"ledger {self._name!r} seal of size {size}", stored, rows.encode(self.newest))

    def check_end(self, end: rows.JournalEnd) -> None:
        """Compares the stored state map with the one that was recomputed up to the newest seal."""
        where = f"ledger {self._name!r}"
        if end.sealed != self.newest:
            self._report.add(f"{where} end of journal", "it does not name the newest seal of the journal")
        if self._engine.get(keys.FORMAT) == FORMAT_15:
            self._check_old_map(where)
        else:
            self._check_saved_tree(where)
            self._check_rows(where)

    def _check_saved_tree(self, where: str) -> None:
        """Checks the tree pages saved at a clean shutdown. Gaps are fine: startup then ignores all pages."""
        size = 0 if self.newest is None else self.newest.size
        for level, page, hashes in self._map.tree.pages():
            stored = self._engine.get(keys.saved_tree_page(self._row.number, size, level, page))
            if stored is not None:
                self._report.compare(f"{where} state map, level {level}, page {page}", stored, hashes)

    def _check_rows(self, where: str) -> None:
        stored = self._engine.walk(*self._node_keys)
        for key, found, expected in differences(stored, self._scratch.scan(*self._node_keys)):
            place = f"{where} {name_of(keys.node_of(key) or 1)}"
            if expected is None:
                self._report.add(place, "the journal makes no such row")
            else:
                self._report.compare(place, found, expected)

    def _check_old_map(self, where: str) -> None:
        """Checks that the buckets of a store that is not converted yet give the newest root."""
        scratch = self._scratch
        scratch.delete_range(*self._node_keys)
        try:
            with reading_rows():
                build_from_old(self._engine, self._name, self._row, scratch, self._write, lambda _: None)
        except InvariantBroken as error:
            self._report.add(f"{where} state map", str(error))
