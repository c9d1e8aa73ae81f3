"""The state map of one ledger: a Merkle tree of each key's newest revision.

The map is as of the newest seal, the block that records its root, so that proofs always match that root.
Later revisions wait in `LedgerState.unsealed`, or are staged here. The upper levels are in memory
(`StateTree`), and the rest is in rows (`nodes`). A seal's batch has all rows that the seal changes, so the
store always has exactly the newest seal. Each row that is read is checked against its parent's hash.

The children of node n are 4n to 4n + 3. So `node >> 2` is the parent, `node & 3` the place among its
children, `node >> 4` the grandparent, and `node & 15` the place among its grandchildren.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from hashlib import sha256
from typing import Any, Final, NamedTuple, Protocol

from stele.format.limits import HASH_SIZE_BYTES
from stele.format.state_map import (
    BITS_PER_LEVEL,
    BUCKET_HEAD_SIZE_BYTES,
    BUCKET_ROWS_MAX,
    BUCKET_SIZE_BYTES_MAX,
    CHILDREN,
    EMPTY,
    ROW_SIZE_BYTES,
    StateProof,
    digit,
    is_bucket,
    split,
)
from storage import keys
from storage.database.disk import Batch
from storage.statemap.nodes import (
    BUCKET,
    GRANDCHILD_AT,
    GROUP_AT,
    GROUP_SIZE_BYTES,
    HASH_AT,
    HEADS,
    INNER,
    PAGE_SIZE_BYTES,
    NodeCache,
    damaged,
    hash_of,
    is_page,
    lay_out,
)
from storage.statemap.tree import StateTree, level_of

_REST = ROW_SIZE_BYTES - HASH_SIZE_BYTES
_HEAD = BUCKET_HEAD_SIZE_BYTES
_STAGED_ROWS_MAX: Final = 4 * BUCKET_ROWS_MAX
"""The bucket size up to which rows are inserted in place. Further rows are merged in together later."""
_STAGED_SIZE_BYTES_MAX: Final = _HEAD + _STAGED_ROWS_MAX * ROW_SIZE_BYTES
# The key hashes of a bucket, by its size.
_hashes_of: Final = {
    _HEAD + count * ROW_SIZE_BYTES: struct.Struct(f"{_HEAD}x" + f"{HASH_SIZE_BYTES}s{_REST}x" * count).unpack
    for count in range(_STAGED_ROWS_MAX)
}


class StoredNodes(Protocol):
    """The reads that a state map needs."""

    def get_many(self, wanted: list[bytes], /) -> list[bytes | None]: ...


class SealedRows(NamedTuple):
    """The rows that a seal puts, and the keys of those that it deletes."""

    keys: list[bytes]
    rows: list[bytes]
    deleted: list[bytes]

    def add_to(self, batch: Batch) -> None:
        put = batch.put
        for key, row in zip(self.keys, self.rows, strict=True):
            put(key, row)
        for key in self.deleted:
            batch.delete(key)


class StateMap:
    """A ledger's Merkle map from keys to their newest revisions, and the changes staged for its next root.

    Methods raise InvariantBroken for a damaged row.
    """

    def __init__(
        self, disk: StoredNodes, number: int, cache: NodeCache, tree: StateTree | None = None
    ) -> None:
        """Opens the state map of ledger `number`. `tree` is its tree at the newest seal, if it has one."""
        self._disk = disk
        self._number = number
        self._cache = cache
        self.tree = tree or StateTree()
        self.forget()

    def forget(self) -> None:
        """Discards the changes that are staged for the next seal."""
        # By node, the changed buckets as bytes, and the pages above them as bytearrays.
        self._staged: dict[int, Any] = {}
        # By level and node, the new hashes that are not in their parents yet.
        self._changes: defaultdict[int, dict[int, bytes]] = defaultdict(dict)
        # Staged buckets with too many rows, which the seal splits; and further rows of very full ones, kept
        # apart because the bucket would be copied for each.
        self._full: set[int] = set()
        self._more: dict[int, list[bytes]] = {}
        self.staged_rows = 0
        """The number of updates waiting for the next root. Repeated updates of a key count separately."""

    @property
    def root(self) -> bytes:
        return self.tree.root

    def stage(self, rows: Sequence[bytes]) -> None:
        """Stages packed rows for the next seal; each replaces an older one of its key."""
        level = self.tree.top
        self.staged_rows += len(rows)
        nodes = self.tree.leaves_of(rows)
        while nodes:
            self._fetch(nodes)
            nodes, rows = self._insert_or_descend(nodes, rows, level)
            level += 2

    def _insert_or_descend(
        self, nodes: list[int], rows: Sequence[bytes], level: int
    ) -> tuple[list[int], list[bytes]]:
        """Inserts each row whose node is a bucket. Returns the other rows, and their nodes below the pages.

        All pages among `nodes` are at `level`.
        """
        staged, changes, touched = self._staged, self._changes, set()
        deeper, deeper_rows = [], []
        # The four bits that choose a grandchild lie within these two bytes of a key hash.
        at, shift = level >> 2, 12 - BITS_PER_LEVEL * (level & 3)
        for node, row in zip(nodes, rows, strict=True):
            found = staged[node]
            if found[0] == INNER:
                below = (row[at] << 8 | row[at + 1]) >> shift & 15
                is_inner = len(found) > GROUP_SIZE_BYTES and found[GROUP_AT[below >> 2]]
                deeper.append(node << 4 | below if is_inner else node << 2 | below >> 2)
                deeper_rows.append(row)
            elif len(found) >= _STAGED_SIZE_BYTES_MAX:
                self._more.setdefault(node, []).append(row)
            else:
                hashes = _hashes_of[len(found)](found)
                place = bisect_left(hashes, row)  # A row sorts right after its own key hash.
                start = end = _HEAD + place * ROW_SIZE_BYTES
                if place and hashes[place - 1] == row[:HASH_SIZE_BYTES]:
                    start -= ROW_SIZE_BYTES
                staged[node] = row.join((found[:start], found[end:]))
                touched.add(node)
        for node in touched:
            bucket = staged[node]
            if len(bucket) <= BUCKET_SIZE_BYTES_MAX:
                changes[bucket[1]][node] = sha256(bucket).digest()
            else:
                self._full.add(node)
        return deeper, deeper_rows

    def _fetch(self, nodes: list[int]) -> None:
        """Loads these nodes' rows into `_staged` for editing. Uncached rows are read in one batch."""
        staged, cached = self._staged, self._cache.rows.get
        wanted = sorted(set(nodes).difference(staged))
        missing, missing_keys = [], []
        for node, key in zip(wanted, keys.state_nodes(self._number, wanted), strict=True):
            row = cached(key)
            if row is None:
                missing.append(node)
                missing_keys.append(key)
            else:
                staged[node] = row if row[0] == BUCKET else bytearray(row)
        for node, row in zip(missing, self._disk.get_many(missing_keys), strict=True):
            hashed = self._sealed_hash(node)
            if not row:
                if hashed != EMPTY:
                    raise damaged(self._number, node)
                staged[node] = HEADS[level_of(node)]
            elif row[0] == BUCKET and sha256(row).digest() == hashed:
                staged[node] = row
            elif is_page(row, hashed):
                staged[node] = bytearray(row)
            else:
                raise damaged(self._number, node)

    def _sealed_hash(self, node: int) -> bytes:
        """A node's hash at the newest seal. The page above the node must be staged."""
        below_top = (node.bit_length() >> 1) - self.tree.top
        if below_top <= 0:
            return self.tree.hash_of(node)
        page, at = (node >> 2, HASH_AT[node & 3]) if below_top & 1 else (node >> 4, GRANDCHILD_AT[node & 15])
        hashed: bytes = self._staged[page][at : at + HASH_SIZE_BYTES]
        return hashed

    def seal(self) -> SealedRows:
        """Applies the staged changes and updates the root. Write the result in the seal block's batch."""
        staged, changes = self._staged, self._changes
        for node in self._full:
            bucket = staged.pop(node)
            changes[bucket[1]].pop(node, None)
            rows = bucket[_HEAD:]
            self._divide(node, _merged(rows, self._more[node]) if node in self._more else rows)
        for level in range(max(changes, default=0), self.tree.top, -1):
            self._hash_into_pages(level)
        self.tree.seal({node: hashed for each in changes.values() for node, hashed in each.items()})
        nodes = sorted(staged)  # RocksDB takes rows faster in order.
        sealed = SealedRows(
            keys.state_nodes(self._number, nodes),
            list(map(bytes, map(staged.__getitem__, nodes))),
            keys.state_nodes(self._number, sorted(self._full.difference(staged))),
        )
        self._cache.drop(sealed.deleted)
        self._cache.update(sealed.keys, sealed.rows)
        self.forget()
        return sealed

    def _divide(self, node: int, rows: bytes) -> None:
        """Stages the subtree with these sorted rows in place of the bucket `node`."""
        level, top = level_of(node), self.tree.top
        if level < top and not is_bucket(rows):
            self.tree.set_inner(node)
            for child, own in enumerate(split(rows, BITS_PER_LEVEL * level), CHILDREN * node):
                self._divide(child, own)
            return
        form = lay_out(node, rows, top, self._staged)
        self._changes[level][node] = hash_of(form)
        if not is_bucket(rows) and (level - top) & 1:
            page, at = self._staged[node >> 2], GROUP_AT[node & 3]
            page += bytes(PAGE_SIZE_BYTES - len(page))
            page[at : at + GROUP_SIZE_BYTES] = form

    def _hash_into_pages(self, level: int) -> None:
        """Copies the new hashes of a level into the pages above them, and hashes each parent once."""
        staged, changed, above = self._staged, self._changes.pop(level, {}), self._changes[level - 1]
        parents = {node >> 2 for node in changed}
        if (level - self.tree.top) & 1:
            for node, hashed in changed.items():
                at = HASH_AT[node & 3]
                staged[node >> 2][at : at + HASH_SIZE_BYTES] = hashed
            for node in parents:
                above[node] = sha256(staged[node][:GROUP_SIZE_BYTES]).digest()
        else:
            for node, hashed in changed.items():
                at = GRANDCHILD_AT[node & 15]
                staged[node >> 4][at : at + HASH_SIZE_BYTES] = hashed
            for node in parents:
                at = GROUP_AT[node & 3]
                above[node] = sha256(staged[node >> 2][at : at + GROUP_SIZE_BYTES]).digest()

    def proof(self, key_hash: bytes) -> StateProof:
        """Proves what the map has for a key at the newest seal, or that it has nothing."""
        leaf = self.tree.leaf_of(key_hash)
        try:
            proof = self._proof_below(leaf, key_hash)
        except IndexError:
            raise damaged(self._number, leaf) from None
        if proof.top(key_hash) != self.tree.hash_of(leaf):
            raise damaged(self._number, leaf)
        return proof._replace(siblings=proof.siblings + self.tree.siblings(leaf))

    def _proof_below(self, node: int, key_hash: bytes) -> StateProof:
        """The part of a proof that lies in rows. Raises IndexError if a row is malformed."""
        level = level_of(node)
        siblings: list[bytes] = []
        while (row := self._sealed_row(node) or HEADS[level])[0] == INNER:
            if len(row) not in (GROUP_SIZE_BYTES, PAGE_SIZE_BYTES):
                raise IndexError("a page has a wrong size")
            below = GROUP_AT[digit(key_hash, BITS_PER_LEVEL * level)]
            for group in (0, below) if len(row) > GROUP_SIZE_BYTES and row[below] else (0,):
                own = digit(key_hash, BITS_PER_LEVEL * level)
                others = [group + at for at in HASH_AT if at != HASH_AT[own]]
                siblings[:0] = [row[at : at + HASH_SIZE_BYTES] for at in others]
                node, level = CHILDREN * node + own, level + 1
        if not row.startswith(HEADS[level]):
            raise IndexError("a bucket has a wrong head")
        return StateProof(BITS_PER_LEVEL * level, row[_HEAD:], siblings)

    def _sealed_row(self, node: int) -> bytes | None:
        key = keys.state_node(self._number, node)
        return self._cache.rows.get(key) or self._disk.get_many([key])[0]


def _merged(rows: bytes, others: list[bytes]) -> bytes:
    """Merges packed rows with newer ones, which replace older rows of the same key."""
    starts = range(0, len(rows), ROW_SIZE_BYTES)
    by_key = {rows[i : i + HASH_SIZE_BYTES]: rows[i : i + ROW_SIZE_BYTES] for i in starts}
    by_key.update((row[:HASH_SIZE_BYTES], row) for row in others)
    return b"".join(sorted(by_key.values()))
