"""A write-back cache for buckets, the leaf pages of the state map's Merkle tree.

Each seal (an update of the map's root) changes thousands of buckets, and the next seals change most of them
again. So they stay dirty in memory, and are written back when they are too many or too old. Clean copies stay
cached for the next seals while there is room. After a crash, lost buckets are recomputed from the journal,
starting at a block number that the store records (docs/internals/storage.md).

Stored buckets are as of different seals, but write-back never drops a stored row: if a stored bucket has
split since, the buckets that now hold its rows are written together, in one batch.
"""

from __future__ import annotations

import hashlib
import math
from collections import deque
from collections.abc import Collection, Iterable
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
from storage.cache_sizes import OF_TOOLS, CacheSizes
from storage.disk import Batch, Disk
from storage.errors import InvariantBroken
from storage.rows import U64
from storage.statemap.tree import LEVEL_MAX, NUMBERS_END, StateTree, end_of, first_of

_OVERHEAD_SIZE_BYTES = 250
"""What Python adds to a bucket in memory."""
_USUAL_SIZE_BYTES = 512


class _Seal(NamedTuple):
    """An item of the flush queue: the buckets (leaf pages) made dirty by one update of the tree's root.

    `nodes` are the buckets' ids. Their copies on disk reflect the journal's first `size` blocks. `age` is a
    logical timestamp: the number of rows and blocks applied in all ledgers before the update.
    """

    size: int
    age: int
    nodes: list[int]


class WriteBack:
    """Decides when dirty buckets are written back, for all state maps of a store.

    Bounds: the memory for buckets in `cache_sizes`, and STATE_REDO_MAX rows and blocks to redo at a start.
    Only a share of the excess is written before each Raft entry, to keep the entry's latency low. So after a
    large update of a map, both bounds are exceeded for a few entries.
    """

    def __init__(self, cache_sizes: CacheSizes = OF_TOOLS) -> None:
        self._cache_sizes = cache_sizes
        self.size_bytes = 0
        """The memory of all buckets that are kept."""
        self.age = 0
        """A logical clock that counts rows and blocks applied to state maps since the store was opened."""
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
        self._evict(self._cache_sizes.buckets_size_bytes)
        too_much = self._too_much()
        if too_much > 0:
            self._write(disk, limits.STATE_WRITE_BACK_MIN + too_much // limits.STATE_WRITE_BACK_SHARE)
            self._evict(self._cache_sizes.buckets_size_bytes)

    def write_excess(self, disk: Disk) -> None:
        """Writes back dirty buckets until they are neither too many nor too old.

        This can take long, so keep it off the path of client requests. Call between seals.
        """
        while self._too_much() > 0:
            self.write(disk)

    def write_all(self, disk: Disk) -> None:
        """Writes back all dirty buckets and empties the cache. Call between entries."""
        while self._oldest:
            self._write(disk, limits.STATE_WRITE_BACK_BATCH)
        self._evict(0)

    def _too_much(self) -> int:
        if not self._oldest:
            return 0
        age = self.age - self._oldest[0].oldest_age
        too_many = math.ceil((self.size_bytes - self._cache_sizes.buckets_size_bytes) / _USUAL_SIZE_BYTES)
        return max(too_many, age - limits.STATE_REDO_MAX)

    def _write(self, disk: Disk, wanted: int) -> None:
        batch = disk.batch()
        while wanted > 0 and self._oldest:
            buckets = self._oldest[0]
            wanted -= buckets.write_oldest(batch, wanted)
            self._with_clean[buckets] = None
            if buckets.oldest_is_written(batch):
                self._oldest.popleft()
        disk.write(batch)

    def _evict(self, size_bytes_max: int) -> None:
        """Evicts clean buckets until all buckets take at most so much memory, or none is clean."""
        while self.size_bytes > size_bytes_max and self._with_clean:
            buckets = next(iter(self._with_clean))
            self.size_bytes -= buckets.evict(self.size_bytes - size_bytes_max)
            if not buckets.clean:
                del self._with_clean[buckets]


class StateBuckets:
    """The buckets (leaf pages) of ledger `number`'s state map, keyed by their node ids in `tree`."""

    def __init__(self, disk: Disk, number: int, tree: StateTree, write_back: WriteBack) -> None:
        self.kept: dict[int, bytes] = {}
        """Cached buckets by node id, dirty or clean, as of the newest root. Empty ones have only a header."""
        self.clean: set[int] = set()
        """The node ids of the cached buckets that need no write-back, because they match the disk."""
        self._disk = disk
        self._number = number
        self._tree = tree
        self._write_back = write_back
        # The hashes that dirty buckets have on the disk. A dirty bucket that is missing here is part of one
        # on the disk that has split; its node is here.
        self._outdated: dict[int, bytes] = {}
        self._seals: deque[_Seal] = deque()
        self._size = 0

    @property
    def oldest_age(self) -> int:
        return self._seals[0].age

    def at(self, node: int) -> bytes | None:
        """Read a bucket by node id from the cache or disk, without pending changes; None if absent."""
        bucket = self.kept.get(node)
        return self._disk.get(self._key(node)) if bucket is None else bucket

    def _key(self, node: int) -> bytes:
        return keys.state_bucket(self._number, first_of(node))

    def _keys(self, nodes: list[int]) -> list[bytes]:
        return keys.state_buckets(self._number, map(first_of, nodes))

    def stored(self, nodes: list[int]) -> list[bytes | None]:
        """The buckets that the disk has for these nodes."""
        return self._disk.get_many(self._keys(nodes))

    def outdate(self, changed: Iterable[int]) -> None:
        """Marks buckets as dirty, and records their stored hashes. Call before the tree changes."""
        kept, clean = self.kept, self.clean
        # Sorted, because RocksDB takes rows faster in order.
        nodes = sorted([node for node in changed if node not in kept or node in clean])
        if nodes:
            clean.difference_update(nodes)
            self._outdated.update(zip(nodes, map(self._tree.hash_of, nodes), strict=True))
            self._seals.append(_Seal(self._size, self._write_back.age, nodes))
            self._write_back.sealed(self)

    def divided(self, node: int, into: Iterable[int]) -> None:
        """Notes that the dirty bucket of `node` has split into the buckets `into`.

        The new buckets normally replace the old bucket on disk atomically, so that a crash loses no rows.
        If the old bucket has no rows on disk, they can be flushed separately.
        """
        if self._outdated.get(node) == EMPTY:
            del self._outdated[node]
            self._apart(into)

    def _apart(self, nodes: Iterable[int]) -> None:
        """Queues new buckets for separate flushes. That is safe only if none of their rows is on disk yet.

        They go to the front of the flush queue, because they may contain the oldest unflushed changes.
        """
        self._outdated |= dict.fromkeys(nodes, EMPTY)
        self._seals[0].nodes.extend(nodes)

    def change(self, changed: dict[int, bytes], divided: Iterable[int], size: int, rows: int) -> None:
        """Caches the buckets that an update of the map has `changed`, and drops those that have split.

        `size` is the journal's length including the update's seal block. `rows` counts the updated rows.
        """
        kept = self.kept
        replaced = [*filter(None, map(kept.get, changed))]
        replaced += [kept.pop(node) for node in divided if node in kept]
        kept.update(changed)
        self._write_back.size_bytes += _size_bytes(changed.values()) - _size_bytes(replaced)
        self._write_back.age += rows + size - self._size
        self._size = size

    def loaded(self, size: int) -> None:
        """Records that the stored state map reflects at least the first `size` blocks."""
        self._size = size

    def drop(self) -> None:
        """Forgets everything, because the ledger was deleted."""
        self._write_back.forget(self)
        self._write_back.size_bytes -= _size_bytes(self.kept.values())
        self.kept, self.clean, self._outdated, self._seals = {}, set(), {}, deque()

    def evict(self, wanted_bytes: int) -> int:
        """Evicts clean buckets until that many bytes are free, or none is left. Returns the freed bytes."""
        kept, clean, freed_bytes = self.kept, self.clean, 0
        while clean and freed_bytes < wanted_bytes:
            freed_bytes += len(kept.pop(clean.pop())) + _OVERHEAD_SIZE_BYTES
        return freed_bytes

    def write_oldest(self, batch: Batch, wanted: int) -> int:
        """Flushes up to `wanted` buckets of the oldest group of dirty buckets into `batch`.

        Returns how many buckets were written. That can exceed `wanted` if buckets have split.
        """
        waiting, kept, outdated, put = self._seals[0].nodes, self.kept, self._outdated, batch.put
        nodes, written = waiting[-wanted:], []
        del waiting[-wanted:]
        for node in nodes:
            hashed = outdated.pop(node, None)
            if node in kept:
                written.append(node)
            elif hashed is not None:  # Otherwise it has split, and the disk had nothing there.
                homes = self._homes(node, hashed)
                if len(kept[homes[0]]) == BUCKET_HEAD_SIZE_BYTES:
                    batch.delete(self._key(node))
                written += homes
        for key, bucket in zip(self._keys(written), map(kept.__getitem__, written), strict=True):
            if len(bucket) > BUCKET_HEAD_SIZE_BYTES:
                put(key, bucket)
        self.clean.update(written)
        return len(written)

    def _homes(self, node: int, hashed: bytes) -> list[int]:
        """The node ids of the buckets that must atomically replace a stored bucket that has split.

        The result has the first new bucket, which reuses the old bucket's database key, and each new bucket
        that takes over stored rows. The other new buckets are queued for a separate flush. `hashed` is the
        expected hash of the stored bucket.
        """
        stored = self._disk.get(self._key(node)) or BUCKET_PREFIX
        if not has_hash(stored, hashed):
            raise InvariantBroken(
                f"ledger {self._number}: state bucket {first_of(node)} is not the one that was sealed"
            )
        starts = range(BUCKET_HEAD_SIZE_BYTES, len(stored), ROW_SIZE_BYTES)
        parts = self._tree.buckets_below(node)
        with_rows = self._tree.buckets_of([stored[start : start + HASH_SIZE_BYTES] for start in starts])
        homes = dict.fromkeys([parts[0], *with_rows])
        self._apart([each for each in parts if each not in homes])
        return list(homes)

    def oldest_is_written(self, batch: Batch) -> bool:
        """Whether the oldest group of dirty buckets is completely flushed.

        If so, dequeues the group, and records in `batch` the block from which crash recovery must replay.
        """
        if self._seals[0].nodes:
            return False
        self._seals.popleft()
        size = self._seals[0].size if self._seals else self._size
        batch.put(keys.state_written(self._number), U64.pack(size))
        return True

    def stored_from(self, start: int) -> tuple[int, bytes] | None:
        """(node id, hash) of the first bucket expected on disk at or after the 20-bit hash prefix `start`."""
        while start < NUMBERS_END:
            node = self._outdated_at(start) or self._tree.bucket_over(start)
            hashed = self._outdated.get(node) or self._tree.hash_of(node)
            if hashed != EMPTY and first_of(node) == start:
                return node, hashed
            start = end_of(node)
        return None

    def _outdated_at(self, number: int) -> int | None:
        """The node id of the stale on-disk bucket that covers the 20-bit hash prefix `number`, or None."""
        bucket = self._tree.bucket_over(number)
        while bucket > 1 and bucket not in self._outdated:
            bucket >>= BITS_PER_LEVEL
        return bucket if bucket in self._outdated else None


def _size_bytes(buckets: Collection[bytes]) -> int:
    return sum(map(len, buckets)) + len(buckets) * _OVERHEAD_SIZE_BYTES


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

    Unlike `node_hash`, raises IndexError for rows out of order, since they might still give the right hash.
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
    """The Merkle hash of a stored bucket. An overfull bucket at the depth limit is hashed as a subtree."""
    size_bytes = len(bucket)
    if size_bytes == BUCKET_HEAD_SIZE_BYTES:
        return EMPTY
    if size_bytes <= BUCKET_SIZE_BYTES_MAX:
        return hashlib.sha256(bucket).digest()
    return node_hash(bucket[BUCKET_HEAD_SIZE_BYTES:], BITS_PER_LEVEL * bucket[1])
