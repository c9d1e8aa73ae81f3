"""The stored Merkle tree of a provable index.

Proofs need the tree as of the newest seal (a block that records the state's root hash). So once the tree's
root is in the journal, each block's changes are staged in a separate row, and the stored nodes are updated at
the next seal. Until the root is first recorded, during a build or an import, nodes are updated immediately.

The staged changes are hashed in memory ahead of the next seal, which writes the changed nodes and a block
with the new roots. Unverified totals use the nodes in memory, and undo later changes as views do. `apply`
adds a seal by itself after an erasure in the table, and when more than 32,768 changes are staged.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from hashlib import sha256

import msgspec

from stele.format.block import leaf_bytes
from stele.format.index_tree import Changes, IndexTree, TreeDamaged, tag_of
from stele.format.merkle import leaf_hash
from stele.rules.provable import RootDocument
from storage import keys, rows
from storage.database.disk import Batch, Disk
from storage.errors import InvariantBroken
from storage.index.node_cache import NodeCache

HEAD, NODES, STAGED = b"h", b"n", b"s"
"""Key suffixes of an index tree's rows: HEAD alone, NODES + a node's path, or STAGED + a block number."""


class Head(msgspec.Struct, array_like=True, frozen=True):
    """The header row of a stored index tree.

    `erased` counts the documents whose newest revision is erased, as of the stored nodes. `is_published`
    says whether the journal's newest seal block covers the stored tree's root hash.
    """

    erased: int = 0
    is_published: bool = False


class Staged(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One block's changes to an index tree, stored until they are applied to the tree's nodes.

    `entries` maps a key to (amount to sum, hash), or None for a removal. Amounts are text, because they can
    exceed 64 bits. `erased` is the change in the number of erased documents.
    """

    erased: int
    entries: dict[bytes, tuple[str, bytes] | None]

    @property
    def changes(self) -> Changes:
        return {key: each and (int(each[0]), each[1]) for key, each in self.entries.items()}


decode_head = msgspec.msgpack.Decoder(Head).decode
decode_staged = msgspec.msgpack.Decoder(Staged).decode


class StoredTree:
    """The tree of an index as of the newest block. Methods raise InvariantBroken for a damaged node."""

    def __init__(self, disk: Disk, prefix: bytes) -> None:
        """An empty tree. `prefix` is from `keys.index_tree`."""
        self._disk = disk
        self._prefix = prefix
        self._tree = IndexTree(self._read)
        self._cache = NodeCache(disk)
        self._unhashed: dict[bytes, tuple[int, bytes] | None] = {}
        self._unwritten: dict[str, bytes | None] = {"": None}
        """Tree nodes, by path, that are in the pending write batch; None for a deleted node."""
        self._staged_rows: list[bytes] = []
        self.staged_changes = 0
        self.erased = 0
        self.is_published = False

    @classmethod
    def load(cls, disk: Disk, prefix: bytes) -> StoredTree:
        """Open the index tree under `prefix`, with its staged changes. Raises msgspec.MsgspecError."""
        tree, row = cls(disk, prefix), disk.get(prefix + HEAD)
        tree.written()
        tree.erased, tree.is_published = msgspec.structs.astuple(Head() if row is None else decode_head(row))
        for key, row in disk.scan(prefix + STAGED, keys.end_of(prefix + STAGED)):
            staged = decode_staged(row)
            tree._staged_rows.append(key)
            tree._take(staged.changes, staged.erased)
        return tree

    @property
    def is_sealed(self) -> bool:
        """Whether the tree is unchanged since its root hash was last recorded in the journal."""
        return self.is_published and not self._staged_rows

    def change(self, batch: Batch, seq: int, changes: Changes, erased: int) -> None:
        """Apply all changes of block `seq`, or one part of the index build, to the tree.

        `erased` is the change in the number of erased documents.
        """
        self._take(changes, erased)
        if not self.is_published:
            self._flush(batch)
            return
        entries = {key: each and (str(each[0]), each[1]) for key, each in changes.items()}
        self._staged_rows.append(key := self._prefix + STAGED + seq.to_bytes(8))
        batch.put(key, rows.encode(Staged(erased, entries)))

    def publish(self, batch: Batch) -> None:
        """Put the changed nodes into `batch`, for a seal that records the tree's current root."""
        self.is_published = True
        self._flush(batch)

    def written(self) -> None:
        """Move the pending nodes into the cache. Call after their batch is written."""
        if self._unwritten:
            self._cache.written(self._unwritten)
            self._unwritten = {}

    def document(self) -> RootDocument:
        with self._hashed() as tree:
            return RootDocument(self.erased, tree.root.hex())

    def total(self, low: bytes, high: bytes) -> tuple[int, int]:
        """Count and sum of the entries with low <= key < high; an empty `high` means no bound."""
        with self._hashed() as tree:
            return tree.total(low, high)

    def work_ahead(self) -> None:
        """Hash the pending changes now, so that less work remains when the root hash is next needed."""
        with self._hashed():
            pass

    def _take(self, changes: Changes, erased: int) -> None:
        self._unhashed.update(changes)
        self.staged_changes += len(changes) or 1
        self.erased += erased

    def _flush(self, batch: Batch) -> None:
        with self._hashed() as tree:
            changed = tree.take_changed()
        for path, row in sorted(changed.items()):
            if row is None:
                batch.delete(node_key(self._prefix, path))
            else:
                batch.put(node_key(self._prefix, path), row)
        for key in self._staged_rows:
            batch.delete(key)
        batch.put(self._prefix + HEAD, rows.encode(Head(self.erased, self.is_published)))
        self._unwritten |= changed
        self._staged_rows, self.staged_changes = [], 0

    @contextmanager
    def _hashed(self) -> Iterator[IndexTree]:
        try:
            self._tree.update(self._unhashed)
            self._unhashed = {}
            yield self._tree
        except TreeDamaged as error:
            ledger, _, number = keys.index_of(self._prefix)
            raise InvariantBroken(f"ledger {ledger}, index of block {number}: {error}") from error

    def _read(self, path: str) -> bytes | None:
        if path in self._unwritten:
            return self._unwritten[path]
        return self._cache.get(path) or self._disk.get(node_key(self._prefix, path))


def node_key(prefix: bytes, path: str) -> bytes:
    return prefix + NODES + path.encode()


class Leaves:
    """Gets the Merkle leaves of a table's unerased puts.

    The leaf of an unsigned revision is recomputed. The leaf of a signed revision is read from its block.
    """

    def __init__(self, table_id: str, block: Callable[[int], rows.StoredBlock]) -> None:
        self._table_id = table_id
        self._block = block
        self._last: tuple[int, rows.StoredBlock] | None = None

    def leaf(self, key: str, seq: int, revision: rows.RevisionRow) -> bytes:
        if not revision.is_signed:
            commitment = sha256(revision.salt + revision.payload).hexdigest()
            return leaf_bytes(self._table_id, key, revision.version, "put", revision.prev_seq, commitment)
        if self._last is None or self._last[0] != seq:
            self._last = seq, self._block(seq)
        return self._last[1].leaf(revision.leaf_index)

    def tag(self, key: str, seq: int, revision: rows.RevisionRow, created_seq: int) -> bytes:
        """The salted hash that binds a revision to its index entry. Block `created_seq` created the index."""
        return tag_of(revision.salt, leaf_hash(self.leaf(key, seq, revision)), created_seq)
