"""Cache of the nodes that provable indexes have written last, because their next changes read them again.

It is write-through: it has only the present rows of the disk, and so nothing that was erased. A cache ends
with its tree. All caches of a store share one bound.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from weakref import WeakKeyDictionary

from storage import limits
from storage.disk import Disk

_OVERHEAD_SIZE_BYTES = 200
"""What Python adds to a path and its row."""

_caches_by_store: WeakKeyDictionary[Disk, WeakKeyDictionary[NodeCache, None]] = WeakKeyDictionary()
"""The node caches of each store, least recently written first."""


class NodeCache:
    """The rows of one tree by their paths."""

    def __init__(self, disk: Disk) -> None:
        self._caches = _caches_by_store.setdefault(disk, WeakKeyDictionary())
        self._shared_size_bytes_max = disk.cache_sizes.index_nodes_size_bytes
        self._rows: OrderedDict[str, bytes] = OrderedDict()
        self.get = self._rows.get
        self.size_bytes = 0

    def written(self, nodes: Mapping[str, bytes | None]) -> None:
        """Take rows that the disk has now, or has deleted, and evict the oldest ones."""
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
