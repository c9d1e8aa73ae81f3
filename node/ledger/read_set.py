"""The read set of a transaction, and the commit conditions that follow from it."""

from __future__ import annotations

from storage.commands import Condition
from storage.limits import CONDITIONS_PER_TRANSACTION_MAX


class TransactionTooLarge(Exception):
    """The transaction reads or writes too much."""


class _Reads:
    """The reads of a table or an index: keys, and disjoint ranges.

    A range is low <= key < high; an empty `high` means no bound.
    """

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self.ranges: set[tuple[bytes, bytes]] = set()

    def __len__(self) -> int:
        return len(self.keys) + len(self.ranges)

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.keys)) + sum(len(low) + len(high) for low, high in self.ranges)

    def add_key(self, key: bytes) -> None:
        if not any(_holds(each, key) for each in self.ranges):
            self.keys.add(key)

    def add_range(self, low: bytes, high: bytes) -> None:
        if high and high <= low:
            return  # The range is empty.
        for each in [each for each in self.ranges if _touch(each, (low, high))]:
            self.ranges.remove(each)
            low, high = min(low, each[0]), max(high, each[1]) if high and each[1] else b""
        self.ranges.add((low, high))
        self.keys = {key for key in self.keys if not _holds((low, high), key)}

    def make_one(self) -> None:
        """Replace all reads by the smallest range that covers them."""
        lows = [*self.keys, *(low for low, _ in self.ranges)]
        highs = [*(_behind(key) for key in self.keys), *(high for _, high in self.ranges)]
        self.add_range(min(lows), max(highs) if all(highs) else b"")


class ReadSet:
    """The documents and ranges that a transaction has read.

    It has at most `entries_max` entries. Beyond that, all entries of the largest table or index are merged
    into one range. The transaction then also conflicts with writes to other documents in that range, but
    never misses a conflict.
    """

    def __init__(self, entries_max: int = CONDITIONS_PER_TRANSACTION_MAX) -> None:
        self._entries_max = entries_max
        self._reads: dict[tuple[str, str | None], _Reads] = {}
        """The keys and ranges read, by (table, index). The index is None for reads by document key."""

    @property
    def size_bytes(self) -> int:
        """Approximate memory use."""
        return sum(each.size_bytes for each in self._reads.values())

    @property
    def entries(self) -> int:
        return sum(map(len, self._reads.values()))

    @property
    def tables(self) -> set[str]:
        return {table for table, _ in self._reads}

    @property
    def tables_with_ranges(self) -> set[str]:
        """The tables of which a key or index range was read. Merged single-key reads count as a range."""
        return {table for (table, _), reads in self._reads.items() if reads.ranges}

    def copy(self) -> ReadSet:
        found = ReadSet(self._entries_max)
        for place, reads in self._reads.items():
            copied = found._reads[place] = _Reads()
            copied.keys, copied.ranges = reads.keys.copy(), reads.ranges.copy()
        return found

    def add_key(self, table: str, key: str) -> None:
        """Add a document, which need not exist. Raises TransactionTooLarge."""
        self._reads.setdefault((table, None), _Reads()).add_key(key.encode())
        self._check_size()

    def add_range(self, table: str, low: bytes, high: bytes, index: str | None = None) -> None:
        """Add the range low <= key < high of a table or an index.

        Keys are UTF-8, or encoded values of the index. An empty `high` means no bound. Raises
        TransactionTooLarge.
        """
        self._reads.setdefault((table, index), _Reads()).add_range(low, high)
        self._check_size()

    def conditions(self) -> tuple[Condition, ...]:
        """The conditions that nothing in the read set has changed since `read_seq`."""
        found: list[Condition] = []
        # Documents come first, so that a conflict names the document rather than a range that has it.
        for (table, index), reads in sorted(self._reads.items(), key=lambda each: each[0][1] is not None):
            found += [
                Condition(table, None, None, None, "unchanged", index=index, low=low, high=high)
                for low, high in sorted(reads.ranges)
            ]
            found += [Condition(table, key.decode(), None, None, "unchanged") for key in sorted(reads.keys)]
        return tuple(found)

    def _check_size(self) -> None:
        if self.entries <= self._entries_max:
            return
        largest = max(self._reads.values(), key=len)
        if len(largest) == 1:
            raise TransactionTooLarge(f"a transaction may read {self._entries_max} tables and indexes")
        largest.make_one()


def _behind(key: bytes) -> bytes:
    """The next possible key after this one."""
    return key + b"\0"


def _holds(wanted: tuple[bytes, bytes], key: bytes) -> bool:
    low, high = wanted
    return low <= key and (not high or key < high)


def _touch(one: tuple[bytes, bytes], other: tuple[bytes, bytes]) -> bool:
    """Whether two ranges overlap or are adjacent."""
    return (not one[1] or other[0] <= one[1]) and (not other[1] or one[0] <= other[1])
