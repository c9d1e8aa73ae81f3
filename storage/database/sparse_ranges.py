"""A cache of the index ranges that have few entries among many tombstones.

An entry that leaves an index stays as a tombstone until a compaction takes it to the last level. A poll for
pending jobs would step over the tombstones of all settled jobs, each time. Instead, the first scan caches the
range's entries, and each write keeps them current.

Ordinary compactions limit the number of tombstones. RocksDB's deletion collector is not used, because it
would rewrite the base level after most flushes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import NamedTuple

SKIPPED_KEYS_MAX = 128
"""A range is sparse if one step of a scan skips more tombstones and overwritten rows than this."""
RANGES_MAX = 32
RANGE_ROWS_MAX = 1_024
RECENT_CHANGES_MAX = 4_096
"""A scan's range is not cached if more index entries than this have changed since the scan's snapshot."""

Row = tuple[bytes, bytes]
Change = tuple[bytes, bytes | None]
"""A key with its new value, or with None for a delete."""


class SparseRange(NamedTuple):
    """All rows with start <= key < end, in key order. Never modified, because snapshots share it."""

    start: bytes
    end: bytes
    rows: Sequence[Row]

    def between(self, start: bytes, end: bytes) -> Sequence[Row]:
        return self.rows[bisect_left(self.rows, (start,)) : bisect_left(self.rows, (end,))]

    def after(self, changes: Iterable[Change]) -> SparseRange:
        """The range after some changes. It ends earlier if it would have too many rows."""
        rows = list(self.rows)
        for key, value in changes:
            if self.start <= key < self.end:
                at = bisect_left(rows, (key,))
                if at < len(rows) and rows[at][0] == key:
                    del rows[at]
                if value is not None:
                    rows.insert(at, (key, value))
        if len(rows) > RANGE_ROWS_MAX:
            return SparseRange(self.start, rows[RANGE_ROWS_MAX][0], rows[:RANGE_ROWS_MAX])
        return SparseRange(self.start, self.end, rows)

    def added_to(self, ranges: Sequence[SparseRange]) -> Sequence[SparseRange]:
        """`ranges` with this range first. Evicts the ranges that it contains, and then the last."""
        others = [each for each in ranges if each.start < self.start or self.end < each.end]
        return [self, *others][:RANGES_MAX]


class SparseRanges:
    """The cached ranges of one database, as of its newest write. They may overlap."""

    def __init__(self) -> None:
        self.ranges: Sequence[SparseRange] = ()
        """The most recently used first."""
        self.version = 0
        """The number of changes so far."""
        self._recent = deque[Change](maxlen=RECENT_CHANGES_MAX)

    def add(self, found: SparseRange, version: int) -> None:
        """Caches a range that was read from a snapshot of `version`."""
        missed = self.version - version
        if missed <= len(self._recent):
            newest_first = [*islice(reversed(self._recent), missed)]
            self.ranges = found.after(reversed(newest_first)).added_to(self.ranges)

    def note_use(self, used: SparseRange) -> None:
        self.ranges = sorted(self.ranges, key=lambda each: each.start != used.start)

    def change(self, changes: Sequence[Change]) -> None:
        self.version += len(changes)
        self._recent.extend(changes)
        if self.ranges:
            ordered = sorted(dict(changes).items())
            self.ranges = [_changed(each, ordered) for each in self.ranges]

    def forget(self, start: bytes, end: bytes) -> None:
        """Evicts the ranges that overlap a deleted range, and refuses those of earlier snapshots."""
        self.version += 1
        self._recent.clear()
        self.ranges = [each for each in self.ranges if each.end <= start or end <= each.start]


def _changed(cached: SparseRange, ordered: list[Change]) -> SparseRange:
    own = ordered[bisect_left(ordered, (cached.start,)) : bisect_left(ordered, (cached.end,))]
    return cached.after(own) if own else cached
