"""The read set of a transaction, and the commit conditions that follow from it."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection
from copy import copy
from operator import itemgetter

from node import limits
from stele.format.limits import TRANSACTION_ROWS_ASSURED
from storage.commands import Condition

_CONDITION_SIZE_BYTES = 28
"""The size of an encoded condition, without its names and keys."""

_low_of = itemgetter(0)


class TransactionTooLarge(Exception):
    """The transaction reads or writes too much."""


class _Reads:
    """The reads of a table or an index: sorted keys, and sorted ranges that do not touch.

    A range is low <= key < high; an empty `high` means no bound. No key is in a range.
    """

    def __init__(self, table: str, index: str | None) -> None:
        self.keys: list[bytes] = []
        self.ranges: list[tuple[bytes, bytes]] = []
        self.size_bytes = 0
        """The size of their conditions in a command."""
        self._entry_size_bytes = _CONDITION_SIZE_BYTES + len(table) + len(index or "")

    def __len__(self) -> int:
        return len(self.keys) + len(self.ranges)

    def add_key(self, key: bytes) -> None:
        before = bisect_right(self.ranges, key, key=_low_of)
        if before and _holds(self.ranges[before - 1], key):
            return
        at = bisect_left(self.keys, key)
        if self.keys[at : at + 1] != [key]:
            self.keys.insert(at, key)
            self.size_bytes += self._entry_size_bytes + len(key)

    def add_range(self, low: bytes, high: bytes) -> None:
        if high and high <= low:
            return  # The range is empty.
        first = bisect_right(self.ranges, low, key=_low_of)
        if first and (not self.ranges[first - 1][1] or low <= self.ranges[first - 1][1]):
            first -= 1
        end = bisect_right(self.ranges, high, key=_low_of) if high else len(self.ranges)
        for each in self.ranges[first:end]:
            low, high = min(low, each[0]), max(high, each[1]) if high and each[1] else b""
            self.size_bytes -= self._entry_size_bytes + len(each[0]) + len(each[1])
        self.ranges[first:end] = [(low, high)]
        self.size_bytes += self._entry_size_bytes + len(low) + len(high)
        covered = slice(bisect_left(self.keys, low), bisect_left(self.keys, high) if high else None)
        self.size_bytes -= sum(self._entry_size_bytes + len(key) for key in self.keys[covered])
        del self.keys[covered]

    def make_one(self) -> None:
        """Replace all reads by the smallest range that covers them."""
        lows = [*self.keys[:1], *(low for low, _ in self.ranges[:1])]
        highs = [*(_behind(key) for key in self.keys[-1:]), *(high for _, high in self.ranges[-1:])]
        self.add_range(min(lows), max(highs) if all(highs) else b"")


class ReadSet:
    """The documents and ranges that a transaction has read.

    It has at most `entries_max` entries, and READ_SET_SIZE_BYTES_MAX. Beyond that, all entries of the largest
    table or index are merged into one range. The transaction then also conflicts with writes to other
    documents in that range, but never misses a conflict.
    """

    def __init__(self, entries_max: int = TRANSACTION_ROWS_ASSURED) -> None:
        self._entries_max = entries_max
        self._reads: dict[tuple[str, str | None], _Reads] = {}
        """The keys and ranges read, by (table, index). The index is None for reads by document key."""
        self.unstored: Collection[tuple[str, str | None]] = ()
        """The tables and indexes that the transaction itself creates. Reads of them are not added."""
        self.edits = 0
        """How many reads were added, including repeated ones."""
        self.entries = 0
        self.size_bytes = 0
        """The size of the conditions in a command, and the approximate memory use."""

    @property
    def tables(self) -> set[str]:
        return {table for table, _ in self._reads}

    @property
    def tables_with_ranges(self) -> set[str]:
        """The tables of which a key or index range was read. Merged single-key reads count as a range."""
        return {table for (table, _), reads in self._reads.items() if reads.ranges}

    def copy(self) -> ReadSet:
        found = ReadSet(self._entries_max)
        found.unstored, found.entries, found.size_bytes = self.unstored, self.entries, self.size_bytes
        for place, reads in self._reads.items():
            copied = found._reads[place] = copy(reads)
            copied.keys, copied.ranges = reads.keys.copy(), reads.ranges.copy()
        return found

    def add_key(self, table: str, key: str) -> None:
        """Add a document, which need not exist. Raises TransactionTooLarge."""
        self._change(table, None, _Reads.add_key, key.encode())
        self._check_size()

    def add_range(self, table: str, low: bytes, high: bytes, index: str | None = None) -> None:
        """Add the range low <= key < high of a table or an index.

        Keys are UTF-8, or encoded values of the index. An empty `high` means no bound. Raises
        TransactionTooLarge.
        """
        self._change(table, index, _Reads.add_range, low, high)
        self._check_size()

    def update(self, other: ReadSet) -> None:
        """Add all reads of another set. Raises TransactionTooLarge."""
        for (table, index), reads in other._reads.items():
            for low, high in reads.ranges:
                self._change(table, index, _Reads.add_range, low, high)
            for key in reads.keys:
                self._change(table, index, _Reads.add_key, key)
        self._check_size()

    def conditions(self) -> tuple[Condition, ...]:
        """The conditions that nothing in the read set has changed since `read_seq`."""
        found: list[Condition] = []
        # Documents come first, so that a conflict names the document rather than a range that has it.
        for (table, index), reads in sorted(self._reads.items(), key=lambda each: each[0][1] is not None):
            found += [
                Condition(table, None, None, None, "unchanged", index=index, low=low, high=high)
                for low, high in reads.ranges
            ]
            found += [Condition(table, key.decode(), None, None, "unchanged") for key in reads.keys]
        return tuple(found)

    def _change(self, table: str, index: str | None, change: Callable[..., None], *arguments: bytes) -> None:
        if (table, index) in self.unstored:
            return
        if (reads := self._reads.get((table, index))) is None:
            reads = self._reads[table, index] = _Reads(table, index)
        self.edits += 1
        entries, size_bytes = len(reads), reads.size_bytes
        change(reads, *arguments)
        self.entries += len(reads) - entries
        self.size_bytes += reads.size_bytes - size_bytes

    def _check_size(self) -> None:
        while self.entries > self._entries_max or self.size_bytes > limits.READ_SET_SIZE_BYTES_MAX:
            largest = max(self._reads.values(), key=len)
            if len(largest) == 1:
                raise TransactionTooLarge(f"a transaction may read {self.entries - 1} tables and indexes")
            self.entries, self.size_bytes = (
                self.entries - len(largest) + 1,
                self.size_bytes - largest.size_bytes,
            )
            largest.make_one()
            self.size_bytes += largest.size_bytes


def _behind(key: bytes) -> bytes:
    """The next possible key after this one."""
    return key + b"\0"


def _holds(wanted: tuple[bytes, bytes], key: bytes) -> bool:
    low, high = wanted
    return low <= key and (not high or key < high)
