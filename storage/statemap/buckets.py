"""Buckets of a state map: a write-back cache between the seals and the disk.

A seal changes thousands of buckets, and the next seals change most of them again. So a seal leaves them dirty
in memory. They are written back when they are too many or too old; clean copies stay cached while there is
room, because the next seals would read them. Dirty buckets that are lost with the memory are recomputed from
the journal at the next start, from the block on that the store names (docs/internals/storage.md).

Stored buckets are as of different seals, but each stored row always has a place: if a stored bucket has split
since, the buckets that hold its rows now are written together, in one batch.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from stele.format.limits import HASH_SIZE_BYTES
from stele.format.state_map import (
    BITS_PER_LEVEL,
    BUCKET_HEAD_SIZE_BYTES,
    BUCKET_PREFIX,
    BUCKET_SIZE_BYTES_MAX,
    EMPTY,
    ROW_SIZE_BYTES,
    bucket_hash,
    inner_hash,
    is_bucket,
    node_hash,
    split,
)
from storage import keys, limits
from storage.disk import Batch, Disk, Rows
from storage.errors import InvariantBroken
from storage.rows import U64
from storage.statemap.tree import LEVEL_MAX, NUMBERS_END, StateTree, end_of, first_of


class _Seal(NamedTuple):
    """A seal, and the nodes whose buckets it made dirty.

    The stored copies of those buckets reflect the blocks below `size`. `age` is `WriteBack.age` before the
    seal.
    """

    size: int
    age: int
    nodes: list[int]


class _Outdated(NamedTuple):
    """The hash of an outdated bucket on the disk, and the seal that outdated it."""

    hash: bytes
    since: _Seal


class WriteBack:
    """Decides when dirty buckets are written back, for all maps of a store.

    Bounds: STATE_BUCKETS_KEPT_MAX buckets in memory, and STATE_REDO_MAX rows and blocks to redo at a start.
    Before each entry, only a share of the excess is written, so that none waits for all of it. So a large
    seal exceeds both bounds for a few entries.
    """

    def __init__(self) -> None:
        self.count = 0
        """Buckets in memory."""
        self.age = 0
        """Rows and blocks that were sealed since the store was opened."""
        self._oldest: deque[StateBuckets] = deque()
        # Maps that may have clean buckets.
        self._with_clean: dict[StateBuckets, None] = {}

    def sealed(self, buckets: StateBuckets) -> None:
        """Notes that a seal has made more buckets of this map dirty."""
        self._oldest.append(buckets)

    def forget(self, buckets: StateBuckets) -> None:
        self._oldest = deque(each for each in self._oldest if each is not buckets)
        self._with_clean.pop(buckets, None)

    def write(self, disk: Disk) -> None:
        """Writes back some dirty buckets if they are too many or too old. Call between Raft entries."""
        self._let_go(self.count - limits.STATE_BUCKETS_KEPT_MAX)
        too_much = self._too_much()
        if too_much > 0:
            self._write(disk, limits.STATE_WRITE_BACK_MIN + too_much // limits.STATE_WRITE_BACK_SHARE)
            self._let_go(self.count - limits.STATE_BUCKETS_KEPT_MAX)

    def write_excess(self, disk: Disk) -> None:
        """Writes back dirty buckets until they are neither too many nor too old.

        For a caller that no client waits for. Call between seals.
        """
        while self._too_much() > 0:
            self.write(disk)

    def write_all(self, disk: Disk) -> None:
        """Writes back all dirty buckets and empties the cache. Call between entries."""
        while self._oldest:
            self._write(disk, limits.STATE_WRITE_BACK_BATCH)
        self._let_go(self.count)

    def _too_much(self) -> int:
        if not self._oldest:
            return 0
        age = self.age - self._oldest[0].oldest_age
        return max(self.count - limits.STATE_BUCKETS_KEPT_MAX, age - limits.STATE_REDO_MAX)

    def _write(self, disk: Disk, wanted: int) -> None:
        batch = disk.batch()
        while wanted > 0 and self._oldest:
            buckets = self._oldest[0]
            wanted -= buckets.write_oldest(batch)
            self._with_clean[buckets] = None
            if buckets.oldest_is_written(batch):
                self._oldest.popleft()
        disk.write(batch)

    def _let_go(self, wanted: int) -> None:
        """Evicts up to `wanted` clean buckets."""
        while wanted > 0 and self._with_clean:
            buckets, _ = self._with_clean.popitem()
            gone = buckets.let_go(wanted)
            self.count -= gone
            wanted -= gone
            if wanted <= 0:
                self._with_clean[buckets] = None


class StateBuckets:
    """The buckets of ledger `number`, by their nodes; `tree` says which nodes are buckets."""

    def __init__(self, disk: Rows, number: int, tree: StateTree, write_back: WriteBack) -> None:
        self.kept: dict[int, bytes] = {}
        """Buckets as of the newest seal: all dirty ones, and clean copies. Empty ones are only a head."""
        self.clean: set[int] = set()
        """Nodes in `kept` whose buckets are also on the disk."""
        self._disk = disk
        self._number = number
        self._tree = tree
        self._write_back = write_back
        # A dirty bucket that is missing here is part of one on the disk that has split; its node is here.
        self._outdated: dict[int, _Outdated] = {}
        self._seals: deque[_Seal] = deque()
        self._size = 0

    @property
    def oldest_age(self) -> int:
        return self._seals[0].age

    def at(self, node: int) -> bytes | None:
        """The bucket of a node, as of the newest seal; None if it is neither here nor on the disk."""
        bucket = self.kept.get(node)
        return self._disk.get(self._key(node)) if bucket is None else bucket

    def _key(self, node: int) -> bytes:
        return keys.state_bucket(self._number, first_of(node))

    def outdate(self, changed: Iterable[int]) -> None:
        """Marks buckets as dirty, and records their stored hashes. Call before the tree changes."""
        kept, clean, outdated, hash_of = self.kept, self.clean, self._outdated, self._tree.hash_of
        # Sorted, because RocksDB takes rows faster in order; reversed, because they are popped from the end.
        nodes = sorted((node for node in changed if node not in kept or node in clean), reverse=True)
        clean.difference_update(nodes)
        seal = _Seal(self._size, self._write_back.age, nodes)
        for node in seal.nodes:
            outdated[node] = _Outdated(hash_of(node), seal)
        if seal.nodes:
            self._seals.append(seal)
            self._write_back.sealed(self)

    def divided(self, node: int, into: Iterable[int]) -> None:
        """Notes that the dirty bucket of `node` has split into the buckets `into`.

        If the disk has no rows of the old bucket, the new buckets need not be written in one batch.
        """
        outdated = self._outdated.get(node)
        if outdated is not None and outdated.hash == EMPTY:
            del self._outdated[node]
            self._apart(into, outdated.since)

    def _apart(self, nodes: Iterable[int], since: _Seal) -> None:
        """Notes buckets of which the disk has no rows, so that each can be written alone."""
        self._outdated |= dict.fromkeys(nodes, _Outdated(EMPTY, since))
        since.nodes.extend(nodes)

    def change(self, changed: dict[int, bytes], divided: Iterable[int], size: int, rows: int) -> None:
        """Replaces buckets by those that a seal has changed, and forgets those that have split.

        `size` is that of the journal with the seal; `rows` is how many rows it put into buckets.
        """
        before = len(self.kept)
        self.kept.update(changed)
        for node in divided:
            self.kept.pop(node, None)
        self._write_back.count += len(self.kept) - before
        self._write_back.age += rows + size - self._size
        self._size = size

    def loaded(self, size: int) -> None:
        """Records that the stored state map reflects at least the first `size` blocks."""
        self._size = size

    def drop(self) -> None:
        """Forgets everything, because the ledger was deleted."""
        self._write_back.forget(self)
        self._write_back.count -= len(self.kept)
        self.kept, self.clean, self._outdated, self._seals = {}, set(), {}, deque()

    def let_go(self, wanted: int) -> int:
        """Evicts up to `wanted` clean buckets; returns how many."""
        gone = min(wanted, len(self.clean))
        for _ in range(gone):
            del self.kept[self.clean.pop()]
        return gone

    def write_oldest(self, batch: Batch) -> int:
        """Writes what replaces the oldest outdated bucket; returns how many buckets that is."""
        node = self._seals[0].nodes.pop()
        outdated = self._outdated.pop(node, None)
        if outdated is None:
            return 0  # It has split, and the disk had nothing there.
        written = [node] if node in self.kept else self._homes(node, outdated)
        for each in written:
            bucket = self.kept[each]
            if len(bucket) > BUCKET_HEAD_SIZE_BYTES:
                batch.put(self._key(each), bucket)
            elif each == written[0] and outdated.hash != EMPTY:
                batch.delete(self._key(each))
        self.clean.update(written)
        return len(written)

    def _homes(self, node: int, outdated: _Outdated) -> list[int]:
        """The buckets to write together in place of one that has split.

        First the one that takes its key, then those with rows that the disk would lose. The other parts are
        new to the disk.
        """
        stored = self._disk.get(self._key(node)) or BUCKET_PREFIX
        if not has_hash(stored, outdated.hash):
            raise InvariantBroken(
                f"ledger {self._number}: state bucket {first_of(node)} is not the one that was sealed"
            )
        rows = range(BUCKET_HEAD_SIZE_BYTES, len(stored), ROW_SIZE_BYTES)
        place = first_of(node)
        homes = [self._tree.bucket_over(place)]
        homes += [self._tree.bucket_of(stored[row : row + HASH_SIZE_BYTES]) for row in rows]
        others = []
        while place < end_of(node):
            bucket = self._tree.bucket_over(place)
            if bucket not in homes:
                others.append(bucket)
            place = end_of(bucket)
        self._apart(others, outdated.since)
        return list(dict.fromkeys(homes))

    def oldest_is_written(self, batch: Batch) -> bool:
        """Whether all buckets that the oldest seal made dirty are written back.

        If so, forgets that seal, and puts into `batch` the journal size up to which the map is written.
        """
        if self._seals[0].nodes:
            return False
        self._seals.popleft()
        size = self._seals[0].size if self._seals else self._size
        batch.put(keys.state_written(self._number), U64.pack(size))
        return True

    def stored_from(self, start: int) -> tuple[int, bytes] | None:
        """The first bucket from number `start` on that the disk must have: its node and hash."""
        while start < NUMBERS_END:
            node = self._outdated_at(start) or self._tree.bucket_over(start)
            outdated = self._outdated.get(node)
            hashed = self._tree.hash_of(node) if outdated is None else outdated.hash
            if hashed != EMPTY and first_of(node) == start:
                return node, hashed
            start = end_of(node)
        return None

    def _outdated_at(self, number: int) -> int | None:
        """The node over `number` whose stored bucket is outdated, if there is one."""
        bucket = self._tree.bucket_over(number)
        while bucket > 1 and bucket not in self._outdated:
            bucket >>= BITS_PER_LEVEL
        return bucket if bucket in self._outdated else None


def merge(rows: bytes, others: list[bytes]) -> bytes:
    """Merges packed rows with newer ones, which replace older rows of the same key."""
    starts = range(0, len(rows), ROW_SIZE_BYTES)
    by_key = {rows[i : i + HASH_SIZE_BYTES]: rows[i : i + ROW_SIZE_BYTES] for i in starts}
    by_key.update((row[:HASH_SIZE_BYTES], row) for row in others)
    return b"".join(sorted(by_key.values()))


def stored_hash(bucket: bytes) -> bytes:
    """The hash of a stored bucket. Raises IndexError if it is malformed."""
    if len(bucket) % ROW_SIZE_BYTES != BUCKET_HEAD_SIZE_BYTES or len(bucket) == BUCKET_HEAD_SIZE_BYTES:
        raise IndexError(f"it has {len(bucket)} bytes")
    if bucket[0] != BUCKET_PREFIX[0] or bucket[1] > LEVEL_MAX:
        raise IndexError("it is not a bucket of the state map")
    if len(bucket) > BUCKET_SIZE_BYTES_MAX:
        if bucket[1] < LEVEL_MAX:
            raise IndexError("it has too many rows")
        return _subtree_hash(bucket[BUCKET_HEAD_SIZE_BYTES:], BITS_PER_LEVEL * LEVEL_MAX)
    return hash_of_stored(bucket)


def _subtree_hash(rows: bytes, depth: int) -> bytes:
    """The Merkle hash of the subtree at `depth` that holds these packed rows.

    Unlike `node_hash`, raises IndexError for rows out of order, which the hash may not show.
    """
    if is_bucket(rows):
        return bucket_hash(rows, depth)
    digits = rows[depth >> 3 :: ROW_SIZE_BYTES]
    if bytes(sorted(digits)) != digits:
        raise IndexError("its rows are not in order")
    children = split(rows, depth)
    return inner_hash(b"".join([_subtree_hash(each, depth + BITS_PER_LEVEL) for each in children]))


def has_hash(bucket: bytes, hashed: bytes) -> bool:
    """Whether a stored bucket is well-formed and has this hash."""
    try:
        return stored_hash(bucket) == hashed
    except IndexError:
        return False


def hash_of_stored(bucket: bytes) -> bytes:
    """The hash of a stored bucket's node. One with too many rows, at depth 20, is a subtree."""
    size_bytes = len(bucket)
    if size_bytes == BUCKET_HEAD_SIZE_BYTES:
        return EMPTY
    if size_bytes <= BUCKET_SIZE_BYTES_MAX:
        return hashlib.sha256(bucket).digest()
    return node_hash(bucket[BUCKET_HEAD_SIZE_BYTES:], BITS_PER_LEVEL * bucket[1])
