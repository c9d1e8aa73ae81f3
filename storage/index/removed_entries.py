"""Removed index entries ("departures"), for reading an index as of an earlier block.

An entry is removed when its document is deleted or gets other indexed values. Removed entries are found in
the journal, so they also cover blocks before the index or its log. They are only in this node's memory,
shared by all statements, and have no effect on apply. New documents, and revisions that keep the indexed
values, take no room.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Final
from weakref import WeakKeyDictionary

import msgspec

from stele.format.index_keys import encode
from stele.rules.index_layout import Document
from storage import keys, rows
from storage.disk import Cursor, Disk
from storage.index.definition import Index
from storage.index.survey import Survey
from storage.ledger_state import LedgerState, TableState, stored_block

DEPARTURES_SIZE_BYTES_MAX = 32 << 20
"""Memory limit of the cache of removed index entries: about 90,000 entries.

All indexes share the limit, and one index may use all of it.
"""

_DEPARTURE_SIZE_BYTES = 320
"""Memory overhead of one cached entry, without its values and document key."""

_REPLACED_COST = 5
_LEAVES_PER_COST = 32
"""Reading a block costs 1, plus 1 per this many leaves.

Each replaced document adds `_REPLACED_COST`. The unit is the time in which a scan reads one document.
"""

_LEAF_MAX = (1 << 32) - 1


class _Leaf(msgspec.Struct, frozen=True):
    key: str


_decode_leaf = msgspec.json.Decoder(_Leaf).decode


class RemovedEntries:
    """The entries that left one index in the blocks after `first_seq`, up to `last_seq`."""

    def __init__(self, seq: int, erased_seq: int) -> None:
        self.first_seq = self.last_seq = seq
        self.erased_seq = erased_seq
        self.size_bytes = 0
        self._seqs: dict[str, list[int]] = {}
        """By document key: the blocks that removed an index entry of the document, ascending."""
        self._places: list[tuple[bytes, str, int]] = []
        """(encoded values + document key, document key, block of removal), sorted."""

    @property
    def is_full(self) -> bool:
        return self.size_bytes >= DEPARTURES_SIZE_BYTES_MAX

    def covers(self, table: TableState, seq: int) -> bool:
        """Whether all entries that were removed after block `seq` are loaded."""
        return self.first_seq <= seq and table.last_seq <= self.last_seq

    def next_seq(self, key: str, seq: int) -> int | None:
        """The first block after `seq` that removed an index entry of the document `key`, or None."""
        seqs = self._seqs.get(key)
        return None if seqs is None or seqs[-1] <= seq else seqs[bisect_left(seqs, seq + 1)]

    def places(self, low: bytes, high: bytes, seq: int, *, descending: bool) -> Iterator[tuple[bytes, str]]:
        """Yield (index key, document key) of the entries in [low, high) removed after block `seq`.

        Only a document's first removal after `seq` is considered. An empty `high` means no upper bound.
        """
        behind = bisect_left(self._places, (high,)) if high else len(self._places)
        within = range(bisect_left(self._places, (low,)), behind)
        for at in reversed(within) if descending else within:
            place, key, left_seq = self._places[at]
            if left_seq > seq and left_seq == self.next_seq(key, seq):
                yield place, key

    def extend(self, disk: Disk, table: TableState, index: Index, seq: int, cost_max: int) -> int:
        """Load the index entries removed after block `seq` from the journal.

        Returns the cost, where 1 is the time to scan one document. Stops once the cache is full or `cost_max`
        is spent. Adds the replaced documents to the index's value statistics, so both cover the same blocks.
        """
        cursor, cost = disk.cursor(keys.end_of(table.revisions_prefix)), 0
        while cost < cost_max and not self.is_full and not self.covers(table, seq):
            if self.last_seq < table.last_seq:
                cost += self._read(disk, cursor, table, index, self.last_seq + 1)
                self.last_seq += 1
            else:
                cost += self._read(disk, cursor, table, index, self.first_seq)
                self.first_seq -= 1
        _evict(self)
        return cost

    def _read(self, disk: Disk, cursor: Cursor, table: TableState, index: Index, seq: int) -> int:
        """Load the index entries that block `seq` removed. Returns the cost (1 = scanning one document)."""
        ends = stored_block(disk, table.ledger.number, seq).leaf_ends
        own = b',"table":"%b","version":' % table.id.encode()
        later = [each for each in ends if not each.endswith(b":0}") and own in each]
        # The end of a leaf begins within the text of its commitment.
        replaced = {_decode_leaf(b'{"commitment":"' + each).key for each in later}
        for key in replaced:
            stem = table.revisions_prefix + key.encode() + b"\0"
            before = _values(cursor, index, stem, seq - 1)
            if before is not None and before != _values(cursor, index, stem, seq):
                insort(self._seqs.setdefault(key, []), seq)
                insort(self._places, (before + key.encode(), key, seq))
                self.size_bytes += _DEPARTURE_SIZE_BYTES + len(before) + 2 * len(key)
        return 1 + len(ends) // _LEAVES_PER_COST + _REPLACED_COST * len(replaced)


def _values(cursor: Cursor, index: Index, stem: bytes, seq: int) -> bytes | None:
    """A document's encoded values after block `seq`; None if it is missing, deleted or erased.

    They may be larger than the index allows, because the document may be older than the index.
    """
    row = cursor.seek(stem + keys.revision_suffix(seq, _LEAF_MAX))
    if row is None or not row[0].startswith(stem) or not rows.is_live(row[1]):
        return None
    return encode(index.values_of(Document(row[1][rows.REVISION_HEAD_SIZE_BYTES :])))


_KEPT: Final = WeakKeyDictionary[Survey, RemovedEntries]()
"""The cached removed entries of each index, least recently used first.

The weak key is the index's survey, which is discarded when the index is dropped or rebuilt.
"""


def departures_of(state: LedgerState, table: TableState, index: Index, seq: int) -> RemovedEntries:
    """Get or create an index's cache of removed entries. Call its `extend` before reading as of `seq`."""
    write_once_seq = table.entry.write_once_seq
    is_appended = table.revisions == table.documents or (write_once_seq is not None and write_once_seq <= seq)
    if is_appended or table.last_seq <= seq:
        found = RemovedEntries(seq, state.erased_seq)
        found.last_seq = table.last_seq
        return found
    kept = _KEPT.pop(index.survey, None)
    # An erasure removes entries without a revision, and its values must not stay.
    if kept is None or kept.erased_seq != state.erased_seq or _is_outdated(kept, table, seq):
        kept = RemovedEntries(table.last_seq, state.erased_seq)
    _KEPT[index.survey] = kept
    return kept


def _is_outdated(kept: RemovedEntries, table: TableState, seq: int) -> bool:
    """Whether discarding the cache `kept` is better than extending it to the newest block."""
    if kept.is_full:
        return kept.first_seq <= seq and kept.last_seq < table.last_seq
    return seq - kept.last_seq > kept.last_seq - kept.first_seq


def _evict(used: RemovedEntries) -> None:
    size_bytes = sum(each.size_bytes for each in _KEPT.values())
    for survey, each in [*_KEPT.items()]:
        if size_bytes > DEPARTURES_SIZE_BYTES_MAX and each is not used:
            size_bytes -= each.size_bytes
            del _KEPT[survey]
