"""Divides one memory budget among the caches of a store.

All ledgers share the four caches: rows of the state map, RocksDB's blocks, nodes of provable indexes, and
tiles of the journal.
"""

from __future__ import annotations

from typing import NamedTuple


class CacheSizes(NamedTuple):
    """The bounds of a store's caches, for all its ledgers together. A cache takes memory as it fills."""

    buckets_size_bytes: int
    """The size of the cache of the state maps' buckets and pages."""
    blocks_size_bytes: int
    """The size of RocksDB's block cache, which holds data, index and filter blocks."""
    index_nodes_size_bytes: int
    tiles_size_bytes: int

    @classmethod
    def within(cls, budget_mib: int) -> CacheSizes:
        """Divide a memory budget among the caches.

        State map buckets get the largest share: every write needs one, and a miss costs a read and a hash.
        """
        percent_bytes = (budget_mib << 20) // 100
        return cls(48 * percent_bytes, 28 * percent_bytes, 20 * percent_bytes, 4 * percent_bytes)


OF_TOOLS = CacheSizes.within(96)
"""Small cache sizes for a database that serves no requests, such as a snapshot that is being checked."""
