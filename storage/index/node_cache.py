"""Cache of recently written Merkle tree nodes of provable indexes, which the next changes read again.

The cache is write-through: it matches the disk, and so holds no erased data. Each tree has its own cache,
which is freed with the tree. All caches of a store share one memory limit.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from weakref import WeakKeyDictionary

from storage import limits
from storage.database.disk import Disk

_OVERHEAD_SIZE_BYTES = 200
"""Estimated memory overhead of the Python objects for one cache entry."""

_caches_by_store: WeakKeyDictionary[Disk, WeakKeyDictionary[NodeCache, None]] = WeakKeyDictionary()
"""The node caches of each store, least recently written first."""


class NodeCache:
    """Caches the encoded nodes of one index's Merkle tree, keyed by each node's path from the root."""

    def __init__(self, disk: Disk) -> None:
        self._caches = _caches_by_store.setdefault(disk, WeakKeyDictionary())
        self._shared_size_bytes_max = disk.cache_sizes.index_nodes_size_bytes
        self._rows: OrderedDict[str, bytes] = OrderedDict()
        self.get = self._rows.get
        self.size_bytes = 0

    def written(self, nodes: Mapping[str, bytes | None]) -> None:
        """Cache nodes just written to disk (None: deleted), and evict the oldest nodes beyond the limit."""
        rows, size_bytes = self._rows, self.size_bytes
        for path, row in nodes.items():
            if old := rows.pop(path, None):
                size_bytes -= _size_bytes(path, old)
            if row:
                rows[path] = row
                size_bytes += _size_bytes(path, row)
        self.size_bytes = size_bytes
        self._caches.pop(self, None)
        self._caches[self] = None
        self._enforce_bounds()

    def _enforce_bounds(self) -> None:
        caches = list(self._caches)
        if len(caches) > limits.INDEX_TREES_CACHED_MAX:
            del self._caches[oldest := caches.pop(0)]
            oldest._evict(oldest.size_bytes)
        excess_bytes = sum(each.size_bytes for each in caches) - self._shared_size_bytes_max
        for each in caches:
            if excess_bytes <= 0:
                break
            excess_bytes -= each._evict(excess_bytes)

    def _evict(self, wanted_bytes: int) -> int:
        """Evict the oldest rows until that many bytes are free, or none is left. Returns the freed bytes."""
        freed_bytes = 0
        while freed_bytes < wanted_bytes and self._rows:
            freed_bytes += _size_bytes(*self._rows.popitem(last=False))
        self.size_bytes -= freed_bytes
        return freed_bytes


def _size_bytes(path: str, row: bytes) -> int:
    return len(path) + len(row) + _OVERHEAD_SIZE_BYTES
