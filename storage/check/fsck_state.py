"""fsck, the state map: recomputed from the journal, seal by seal, and compared by bucket."""

from __future__ import annotations

import hashlib
from typing import IO, Final

from stele.format.block import Header
from stele.format.state_map import BUCKET_HEAD_SIZE_BYTES, EMPTY, key_hash, pack_row
from storage import keys, rows
from storage.check.findings import FsckReport
from storage.check.fsck_buckets import FiledBuckets
from storage.engine import Engine
from storage.errors import InvariantBroken
from storage.statemap.buckets import WriteBack
from storage.statemap.state_map import StateMap
from storage.statemap.tree import NUMBERS_END, first_of

_NOTHING: Final = b""
"""Stands for a missing bucket."""


class ReplayedState:
    """Recomputes the state map (the Merkle tree of newest revisions) to check its stored leaf buckets.

    The recomputed buckets are in `file`, and the tree takes up to 45 MB. A node writes buckets back lazily,
    so a stored bucket may be any version since the journal size in `keys.state_written`. `_stored` has the
    hashes of those versions. The stored buckets plus the journal's later changes must give the newest root,
    as when a node starts (storage/apply/recovery.py).
    """

    def __init__(
        self, engine: Engine, report: FsckReport, name: str, row: rows.LedgerRow, file: IO[bytes]
    ) -> None:
        self._engine = engine
        self._report = report
        self._name = name
        self._row = row
        self._unsealed: dict[bytes, bytes] = {}
        self._map = StateMap(engine, row.number, WriteBack())
        self._written = self._written_size()
        self._buckets = FiledBuckets(file)
        self._map.buckets = self._buckets
        self._stored: dict[int, set[bytes]] = {}
        self._since_written: dict[bytes, bytes] = {}
        self.newest: rows.Sealed | None = None

    def _written_size(self) -> int:
        stored = self._engine.get(keys.state_written(self._row.number))
        if stored is not None and len(stored) != rows.U64.size:
            self._report.add(f"ledger {self._name!r} state written", f"it has {len(stored)} bytes, not 8")
            return 0
        return 0 if stored is None else int.from_bytes(stored, "big")

    def put(self, table: str, key: str, version: int, seq: int, leaf_hash: bytes) -> None:
        """Adds a revision, which replaces earlier ones of the same key."""
        hashed = key_hash(self._row.id, table, key)
        self._unsealed[hashed] = pack_row(hashed, version, seq, leaf_hash)

    def seal(self, where: str, header: Header, size: int, root: bytes) -> None:
        """Recomputes the state root, and compares it with a seal block's header and its stored summary."""
        self._map.stage(list(self._unsealed.values()))
        changed = {first_of(node): bucket for node, bucket in self._map.seal(size).items()}
        if size > self._written:
            self._since_written |= self._unsealed
            for first, bucket in changed.items():
                before = self._buckets.numbered(first)
                self._stored.setdefault(first, {_digest(before)}).add(_digest(_shown(bucket)))
        for first, bucket in changed.items():
            self._buckets.put(first, bucket)
        self._unsealed.clear()
        if header.state_root != self._map.root.hex():
            self._report.add(
                f"{where} header",
                f"state_root is {header.state_root}, but {self._map.root.hex()} was computed",
            )
        self.newest = rows.Sealed(size, root, self._map.root)
        stored = self._engine.get(keys.seal(self._row.number, size))
        self._report.compare(f"ledger {self._name!r} seal of size {size}", stored, rows.encode(self.newest))

    def check_end(self, end: rows.JournalEnd) -> None:
        """Compares the stored state Merkle tree with the tree recomputed from the journal.

        The recomputed tree is as of the newest seal block. A stored leaf page (bucket) may be older, because
        buckets are written back lazily. Each bucket that matches no permitted version is added to the report.
        """
        where = f"ledger {self._name!r}"
        if end.sealed != self.newest:
            self._report.add(f"{where} end of journal", "it does not name the newest seal of the journal")
        self._check_saved_tree(where)
        size = 0 if self.newest is None else self.newest.size
        if self._written > size:
            self._report.add(
                f"{where} state written", f"it says {self._written}, but the newest seal is of {size} blocks"
            )
        if self._check_buckets(where):
            self._check_start(where)

    def _check_saved_tree(self, where: str) -> None:
        """Checks the tree pages saved at a clean shutdown. Gaps are fine: startup then ignores all pages."""
        size = 0 if self.newest is None else self.newest.size
        for level, page, hashes in self._map.tree.pages():
            stored = self._engine.get(keys.saved_tree_page(self._row.number, size, level, page))
            if stored is not None:
                self._report.compare(f"{where} state map, level {level}, page {page}", stored, hashes)

    def _check_buckets(self, where: str) -> bool:
        """Checks each stored bucket; returns whether all are right."""
        before = self._report.findings_total
        prefix = keys.of_ledger(b"S", self._row.number)
        seen = bytearray(NUMBERS_END)
        for key, stored in self._engine.scan(prefix, keys.end_of(prefix)):
            number = int.from_bytes(key[len(prefix) :], "big")
            if number < NUMBERS_END:
                seen[number] = True
            self._check_bucket(f"{where} state bucket {number}", number, stored)
        for number in self._buckets.numbers():
            if not seen[number] and _digest(_NOTHING) not in self._stored.get(number, ()):
                self._report.add(f"{where} state bucket {number}", "the row is missing")
        return self._report.findings_total == before

    def _check_bucket(self, where: str, number: int, stored: bytes) -> None:
        expected = self._buckets.numbered(number)
        earlier = self._stored.get(number)
        if earlier is not None and _digest(stored) in earlier:
            return
        if not expected:
            self._report.add(where, "the journal makes no such bucket")
        else:
            self._report.compare(where, stored, expected)

    def _check_start(self, where: str) -> None:
        """Checks that the stored state map plus later writes gives the newest root, as startup requires."""
        found = StateMap(self._engine, self._row.number, WriteBack())
        expected = EMPTY if self.newest is None else self.newest.state_root
        try:
            found.load()
            found.stage(list(self._since_written.values()))
            found.seal(0 if self.newest is None else self.newest.size)
        except InvariantBroken as error:
            self._report.add(f"{where} state map", str(error))
            return
        if found.root != expected:
            self._report.add(
                f"{where} state map",
                f"its buckets and the blocks from {self._written} on give root {found.root.hex()}, but the "
                f"newest seal has {expected.hex()}",
            )


def _shown(bucket: bytes) -> bytes:
    """The bucket as stored, or `_NOTHING` if it is empty: empty buckets are not stored."""
    return bucket if len(bucket) > BUCKET_HEAD_SIZE_BYTES else _NOTHING


def _digest(bucket: bytes) -> bytes:
    return hashlib.sha256(bucket).digest()
