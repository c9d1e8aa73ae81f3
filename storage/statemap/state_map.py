"""The state map of one ledger: a Merkle tree of each key's newest revision.

The map is as of the newest seal, the block that records its root, so that proofs always match that root.
Later revisions wait in `LedgerState.unsealed`, or are staged here. The tree's leaves are buckets of keys.
Each bucket is one row of the store, in the form that is hashed, keyed by the lowest 20-bit key hash prefix
that it covers. Buckets below depth 20 are not stored separately. The inner nodes are in memory, and are
rebuilt from the buckets after an unclean stop (`saved_tree`).
"""

from __future__ import annotations

import hashlib
import struct
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Final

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
    bucket_head,
    digit,
    is_bucket,
    node_hash,
    split,
)
from storage import keys
from storage.disk import Disk
from storage.errors import InvariantBroken
from storage.rows import U64
from storage.statemap.buckets import StateBuckets, WriteBack, has_hash, hash_of_stored, merge, stored_hash
from storage.statemap.tree import (
    LEVEL_MAX,
    NODES,
    NUMBERS_END,
    SHIFTS,
    StateTree,
    first_of,
    level_of,
)

_u32 = struct.Struct(">I")
_REST = ROW_SIZE_BYTES - HASH_SIZE_BYTES
_HEADS: Final = [bucket_head(BITS_PER_LEVEL * level) for level in range(LEVEL_MAX + 1)]
_HEAD = BUCKET_HEAD_SIZE_BYTES
_STAGED_ROWS_MAX: Final = 4 * BUCKET_ROWS_MAX
"""The bucket size up to which rows are inserted in place. Further rows are merged in together later."""
_STAGED_SIZE_BYTES_MAX: Final = _HEAD + _STAGED_ROWS_MAX * ROW_SIZE_BYTES
# The key hashes of a bucket, by its size.
_hashes_of: Final = {
    _HEAD + count * ROW_SIZE_BYTES: struct.Struct(f"{_HEAD}x" + f"{HASH_SIZE_BYTES}s{_REST}x" * count).unpack
    for count in range(_STAGED_ROWS_MAX)
}

_sha256 = hashlib.sha256


class StateMap:
    """A ledger's Merkle map from keys to their newest revisions, and the changes staged for its next root."""

    def __init__(self, disk: Disk, number: int, write_back: WriteBack, tree: StateTree | None = None) -> None:
        """Opens the state map of ledger `number`. `tree` is its tree at the newest seal, if known."""
        self._disk = disk
        self._number = number
        self.tree = tree or StateTree()
        self.buckets = StateBuckets(disk, number, self.tree, write_back)
        # For the next seal: changed buckets by their nodes, and changes of the tree.
        self._staged: dict[int, bytes] = {}
        self._changes: dict[int, bytes] = {}
        # Staged buckets with too many rows, which the seal splits; and further rows of very full ones, kept
        # apart because the bucket would be copied for each.
        self._full: set[int] = set()
        self._more: dict[int, list[bytes]] = {}
        # By number of depth 20: whether this process has checked the large bucket there.
        self._checked = bytearray()
        self.staged_rows = 0
        """The number of updates waiting for the next root. Repeated updates of a key count separately."""

    @property
    def root(self) -> bytes:
        return self.tree.root

    def load(self) -> int:
        """Rebuilds the tree from the stored buckets, unless the constructor was given a filled tree.

        Returns the block at which the caller must start to replay the journal, because the stored buckets may
        lack its changes. Raises InvariantBroken for a damaged row.
        """
        prefix = keys.of_ledger(b"S", self._number)
        stored = self._disk.get(keys.state_written(self._number))
        try:
            if self.root == EMPTY:
                self.tree.load(self._loaded(len(prefix), self._disk.walk(prefix, keys.end_of(prefix))))
            size: int = 0 if stored is None else U64.unpack(stored)[0]
        except (IndexError, struct.error) as error:
            raise InvariantBroken(
                f"ledger {self._number}: a row of the state map is damaged; steled fsck names it"
            ) from error
        self.buckets.loaded(size)
        return size

    def _loaded(self, start: int, stored: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[int, bytes]]:
        for key, bucket in stored:
            first, hashed = _u32.unpack(key[start:])[0], stored_hash(bucket)
            level = bucket[1]
            number = first >> SHIFTS[level]
            # Under another key it would not be found, though the root is right.
            if first != number << SHIFTS[level] or first >= NUMBERS_END:
                raise IndexError("a bucket is at an invalid position")
            yield NODES[level] | number, hashed

    def stage(self, rows: Sequence[bytes]) -> None:
        """Stages packed rows for the next seal; each replaces an older one of its key."""
        staged, changes = self._staged, self._changes
        nodes = self.tree.buckets_of(rows)
        self._fetch(nodes)
        for node, row in zip(nodes, rows, strict=True):
            bucket = staged[node]
            if len(bucket) >= _STAGED_SIZE_BYTES_MAX:
                self._more.setdefault(node, []).append(row)
                continue
            hashes = _hashes_of[len(bucket)](bucket)
            place = bisect_left(hashes, row)  # A row sorts right after its own key hash.
            start = end = _HEAD + place * ROW_SIZE_BYTES
            if place and hashes[place - 1] == row[:HASH_SIZE_BYTES]:
                start -= ROW_SIZE_BYTES
            staged[node] = row.join((bucket[:start], bucket[end:]))
        for node in set(nodes):
            bucket = staged[node]
            if len(bucket) <= BUCKET_SIZE_BYTES_MAX:
                changes[node] = _sha256(bucket).digest()
            else:
                self._full.add(node)
        self.staged_rows += len(rows)

    def _fetch(self, nodes: list[int]) -> None:
        """Loads these nodes' buckets into `_staged` for editing. Uncached buckets are read in one batch."""
        staged, hash_of, missing = self._staged, self.tree.hash_of, []
        wanted = set(nodes).difference(staged)
        for node, bucket in zip(wanted, map(self.buckets.kept.get, wanted), strict=True):
            if bucket is None:
                missing.append(node)
            else:
                staged[node] = bucket
        missing.sort()
        for node, bucket in zip(missing, self.buckets.stored(missing), strict=True):
            if bucket and _sha256(bucket).digest() == hash_of(node):
                staged[node] = bucket
            else:
                staged[node] = self._empty_or_large(node, bucket)

    def _empty_or_large(self, node: int, bucket: bytes | None) -> bytes:
        """Verifies and returns a bucket that is empty (not stored) or overfull (hashed as a subtree).

        A plain SHA-256 does not match the tree in either case. Raises InvariantBroken for a damaged bucket.
        """
        head, hashed = _HEADS[level_of(node)], self.tree.hash_of(node)
        if bucket is None and hashed == EMPTY:
            return head
        if bucket is None or not bucket.startswith(head):
            raise self._damaged(node)
        if len(bucket) > BUCKET_SIZE_BYTES_MAX:
            # Hashing such a bucket takes longer than reading it, so it is checked only once.
            self._checked = self._checked or bytearray(NUMBERS_END)
            number = first_of(node)
            if self._checked[number]:
                return bucket
            self._checked[number] = 1
        if not has_hash(bucket, hashed):
            raise self._damaged(node)
        return bucket

    def _damaged(self, node: int) -> InvariantBroken:
        return InvariantBroken(
            f"ledger {self._number}: state bucket {first_of(node)} is not the one that the newest seal "
            "commits to"
        )

    def seal(self, size: int) -> dict[int, bytes]:
        """Applies the staged changes and updates the root.

        `size` is the journal's length, including the block that will record the new root. Returns the changed
        buckets by node id. An empty bucket consists of only its header.
        """
        staged = self._staged
        self.buckets.outdate(staged)
        divided = []
        for node in self._full:
            bucket = staged.pop(node)
            level, rows = bucket[1], bucket[_HEAD:]
            if node in self._more:
                rows = merge(rows, self._more[node])
            if level == LEVEL_MAX or is_bucket(rows):
                # Not split: it is at depth 20, or has few keys that were written many times.
                staged[node] = bucket = _HEADS[level] + rows
                self._changes[node] = hash_of_stored(bucket)
                continue
            divided.append(node)
            self.buckets.divided(node, self._divide(level, node, rows))
        self.tree.seal(self._changes)
        self.buckets.change(staged, divided, size, self.staged_rows)
        self.forget()
        return staged

    def _divide(self, level: int, node: int, rows: bytes) -> list[int]:
        """Splits an overfull bucket recursively, adds the parts to `_staged`, and returns their node ids."""
        self._changes.pop(node, None)
        self.tree.set_inner(node)
        head, into = _HEADS[level + 1], []
        for child, own in enumerate(split(rows, BITS_PER_LEVEL * level), node * CHILDREN):
            if level + 1 < LEVEL_MAX and not is_bucket(own):
                into += self._divide(level + 1, child, own)
                continue
            self._staged[child] = bucket = head + own
            self._changes[child] = hash_of_stored(bucket)
            into.append(child)
        return into

    def forget(self) -> None:
        """Discards the buffered updates that have not been applied to the Merkle tree."""
        self._staged, self._changes = {}, {}
        self._full, self._more = set(), {}
        self.staged_rows = 0

    def proof(self, key_hash: bytes) -> StateProof:
        """Proves what the map has for a key, or that it has nothing.

        Raises InvariantBroken if the key's stored bucket does not match its hash in the Merkle tree.
        """
        node = self.tree.bucket_of(key_hash)
        level = level_of(node)
        bucket = self.buckets.at(node) or _HEADS[level]
        try:
            proof = _proof_below(bucket[_HEAD:], level, key_hash)
        except IndexError:
            raise self._damaged(node) from None
        if not bucket.startswith(_HEADS[level]) or proof.top(key_hash) != self.tree.hash_of(node):
            raise self._damaged(node)
        return proof._replace(siblings=proof.siblings + self.tree.siblings(node))


def _proof_below(rows: bytes, level: int, key_hash: bytes) -> StateProof:
    """The part of a proof that lies within a stored bucket. May raise IndexError if `rows` is malformed."""
    depth = BITS_PER_LEVEL * level
    below: list[list[bytes]] = []
    while not is_bucket(rows):
        children = split(rows, depth)
        own = digit(key_hash, depth)
        depth += BITS_PER_LEVEL
        below.append([node_hash(children[i], depth) for i in range(CHILDREN) if i != own])
        rows = children[own]
    return StateProof(depth, rows, [sibling for each in reversed(below) for sibling in each])
