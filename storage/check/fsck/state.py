"""fsck, the state map: recomputed from the journal by the clients' verifier, and compared row by row."""

from __future__ import annotations

from collections.abc import Iterator

from stele.format.block import Header
from stele.format.state_map import BITS_PER_LEVEL
from stele.journal.spilled_store import SpilledPages, SpilledStore
from stele.verify.state_replay import StateReplay
from storage import keys, rows
from storage.check.findings import FsckReport
from storage.check.fsck.scratch import ScratchRows
from storage.check.fsck.unsealed import UnsealedRows
from storage.conversion.format_upgrade import FORMAT_15, reading_rows
from storage.conversion.map_conversion import build_from_old
from storage.database.disk import differences
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.errors import InvariantBroken
from storage.statemap.nodes import hash_of, lay_out, name_of
from storage.statemap.state_map import SealedRows
from storage.statemap.tree import StateTree

_CACHE_SIZE_BYTES = 16 << 20
"""The cache of a replayed map. A descent needs only a 256th of the map at a time."""


class ReplayedState(UnsealedRows):
    """Recomputes a ledger's state map, to check each seal's root and the stored rows."""

    def __init__(
        self, engine: Engine, report: FsckReport, name: str, row: rows.LedgerRow, scratch: ScratchRows
    ) -> None:
        super().__init__(row.id, scratch)
        self._engine = engine
        self._report = report
        self._name = name
        self._where = f"ledger {name!r}"
        self._row = row
        self._node_keys = under(keys.of_ledger(keys.STATE_NODES, row.number))
        pages = SpilledStore(SpilledPages(), _CACHE_SIZE_BYTES, SpilledStore(SpilledPages(), 0))
        self._replay = StateReplay(row.id.hex(), pages, self._report_seal)
        self.newest: rows.Sealed | None = None

    def seal(self, where: str, header: Header, size: int, root: bytes) -> None:
        """Compares a seal block with its stored summary. Its state root is checked by `check_end`."""
        for part in self.take():
            self._replay.put_packed(part)
        self.newest = rows.Sealed(size, root, bytes.fromhex(header.state_root or ""))
        self._replay.seal(self.newest.seal_seq, self.newest.state_root)
        stored = self._engine.get(keys.seal(self._row.number, size))
        self._report.compare(f"{self._where} seal of size {size}", stored, rows.encode(self.newest))

    def _report_seal(self, seq: int, computed: bytes, claimed: bytes) -> None:
        self._report.add(
            f"{self._where} block {seq} header",
            f"state_root is {claimed.hex()}, but {computed.hex()} was computed",
        )

    def check_end(self, end: rows.JournalEnd) -> None:
        """Checks the roots of all seals, and compares the stored state map with that of the newest seal."""
        self._replay.root()
        if end.sealed != self.newest:
            self._report.add(
                f"{self._where} end of journal", "it does not name the newest seal of the journal"
            )
        if self._engine.get(keys.FORMAT) == FORMAT_15:
            self._check_old_map()
            return
        tree = StateTree()
        tree.load(self._checked_parts(tree.top))
        self._check_strays()
        self._check_saved_tree(tree)

    def _checked_parts(self, top: int) -> Iterator[tuple[int, bytes]]:
        """Compares the rows under each leaf of the tree in memory, and yields the leaf with its hash."""
        for leaf, packed in self._replay.parts(BITS_PER_LEVEL * top):
            expected: dict[int, bytes | bytearray] = {}
            form = lay_out(leaf, packed, top, expected)
            wanted = [keys.state_node(self._row.number, node) for node in expected]
            for (node, row), found in zip(expected.items(), self._engine.get_many(wanted), strict=True):
                if found != row:
                    self._report.compare(f"{self._where} {name_of(node)}", found, bytes(row))
            self._scratch.put_many((key, b"") for key in wanted)
            yield leaf, hash_of(form)

    def _check_strays(self) -> None:
        stored = ((key, b"") for key, _ in self._engine.walk(*self._node_keys))
        for key, _, expected in differences(stored, self._scratch.scan(*self._node_keys)):
            if expected is None:
                place = f"{self._where} {name_of(keys.node_of(key) or 1)}"
                self._report.add(place, "the journal makes no such row")

    def _check_saved_tree(self, tree: StateTree) -> None:
        """Checks the tree pages saved at a clean shutdown. Gaps are fine: startup then ignores all pages."""
        size = 0 if self.newest is None else self.newest.size
        for level, page, hashes in tree.pages():
            stored = self._engine.get(keys.saved_tree_page(self._row.number, size, level, page))
            if stored is not None:
                self._report.compare(f"{self._where} state map, level {level}, page {page}", stored, hashes)

    def _check_old_map(self) -> None:
        """Checks that the buckets of a store that is not converted yet give the newest root."""
        try:
            with reading_rows():
                build_from_old(
                    self._engine, self._name, self._row, self._scratch, self._write, lambda _: None
                )
        except InvariantBroken as error:
            self._report.add(f"{self._where} state map", str(error))

    def _write(self, sealed: SealedRows) -> None:
        self._scratch.put_many(zip(sealed.keys, sealed.rows, strict=True))
        for key in sealed.deleted:
            self._scratch.delete(key)
