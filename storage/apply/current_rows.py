"""Cache of documents' current rows, of which every write needs one.

It keeps documents that were written again lately, because many of them will be once more. New documents are
not cached, so that a bulk load does not fill it; `TableState.last_key` shows of most that they are new.
Other rows are read once in an entry, although rules, indexes and the write each need them.
"""

from __future__ import annotations

from storage import limits
from storage.disk import Disk


class CurrentRows:
    """Caches the rows that point to documents' newest revisions, as of the last Raft entry.

    There are two generations. When the younger one is full, the older one is evicted, so a row stays while
    `limits.RECENT_CURRENT_ROWS` others come.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._young: dict[bytes, bytes] = {}
        self._old: dict[bytes, bytes] = {}
        self._read: dict[bytes, bytes | None] = {}
        """Rows read from the disk since the last Raft entry; None for a missing row."""

    def get(self, key: bytes) -> bytes | None:
        """The stored row, without changes of the current entry."""
        if key in self._read:
            return self._read[key]
        row = self._young.get(key) or self._old.get(key)
        if row is None:
            if len(self._read) >= limits.RECENT_CURRENT_ROWS:
                self._read.clear()
            row = self._read[key] = self._disk.get(key)
        return row

    def written(self, again: dict[bytes, bytes]) -> None:
        """Updates the cache after a Raft entry is written.

        `again` has the entry's rows of documents that existed before.
        """
        self._read.clear()
        if len(self._young) >= limits.RECENT_CURRENT_ROWS:
            self._old, self._young = self._young, {}
        self._young.update(again)
