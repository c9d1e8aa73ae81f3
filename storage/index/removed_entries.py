"""Removed index entries ("departures"), for reading an index as of an earlier block.

An entry is removed when its document is deleted or gets other indexed values. Removed entries are found in
the journal, so they also cover blocks before the index or its log. They are only in this node's memory,
shared by all statements, and have no effect on apply. New documents, and revisions that keep the indexed
values, take no room.

A table's counters tell how many of its revisions are dead: deletes, and puts that have a later revision. Only
a block that adds dead revisions can remove an entry, so a search of the journal ends once it has found all.
"""

from __future__ import annotations

import re
from bisect import bisect_left, insort
from collections.abc import Iterator
from math import ceil
from operator import itemgetter
from typing import Final
from weakref import WeakKeyDictionary

import msgspec

from stele.format.index_keys import encode
from stele.rules.index_layout import Document
from storage import keys, rows
from storage.database.disk import Cursor, Disk
from storage.errors import InvariantBroken
from storage.index.definition import Index
from storage.index.survey import Survey
from storage.journal.erased_counts import erased_count
from storage.ledger_state import TableState, stored_block

DEPARTURES_SIZE_BYTES_MAX = 32 << 20
"""Memory limit of the cache of removed index entries: about 90,000 entries.

All indexes share the limit, and one index may use all of it.
"""

_DEPARTURE_SIZE_BYTES = 320
"""Memory overhead of one cached entry, without its values and document key."""

_REPLACED_COST = 5
_BLOCK_COST = 0.25
_SIZE_BYTES_PER_COST = 4_096
"""Searching a block costs `_BLOCK_COST`, plus 1 per this many bytes.

Each replaced document adds `_REPLACED_COST`. The unit is the time in which a scan reads one document.
"""

_RELOADED_BLOCKS_MAX = 256
"""An erasure discards the cache if more of the cached blocks than this wrote the erased document."""

_LEAF_MAX = (1 << 32) - 1

_Departure = tuple[bytes, str, int]
"""(encoded values + document key, document key, block of removal)."""
_seq_of = itemgetter(2)


class _Revision(msgspec.Struct, frozen=True):
    seq: int
    row: bytes


class _Leaf(msgspec.Struct, frozen=True):
    key: str


_decode_leaf = msgspec.json.Decoder(_Leaf).decode


class RemovedEntries:
    """The entries that left one index in the blocks after `first_seq`, up to `last_seq`."""

    def __init__(self, first_seq: int, last_seq: int) -> None:
        self.first_seq, self.last_seq = first_seq, last_seq
        self.size_bytes = 0
        self.blocks_read = 0
        self.is_abandoned = False
        self._erased_seq = last_seq
        """The entries reflect all erasures up to this block."""
        self._dead_at_first = self._dead_at_last = 0
        """The table's dead revisions: at most so many at `first_seq`, and at least so many at `last_seq`."""
        self._by_key: dict[str, list[_Departure]] = {}
        """Each document's entries, by block."""
        self._places: list[_Departure] = []
        """All entries, sorted."""

    @classmethod
    def at_end(cls, disk: Disk, table: TableState) -> RemovedEntries:
        """An empty cache at the table's newest block, which `extend` can fill."""
        made = cls(table.last_seq, table.last_seq)
        made._dead_at_first = made._dead_at_last = _dead_revisions(disk, table)
        return made

    @property
    def is_full(self) -> bool:
        return self.size_bytes >= DEPARTURES_SIZE_BYTES_MAX

    def covers(self, table: TableState, seq: int) -> bool:
        """Whether all entries that were removed after block `seq` are loaded."""
        return self.first_seq <= seq and table.last_seq <= self.last_seq

    def next_seq(self, key: str, seq: int) -> int | None:
        """The first block after `seq` that removed an index entry of the document `key`, or None."""
        own = self._by_key.get(key)
        if own is None or own[-1][2] <= seq:
            return None
        return own[bisect_left(own, seq + 1, key=_seq_of)][2]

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
        cursor = disk.cursor(keys.end_of(table.revisions_prefix))
        cost: float = self._follow_erasures(disk, cursor, table, index, cost_max)
        if self.last_seq < table.last_seq <= self._erased_seq:
            cost += self._extend_forwards(disk, cursor, table, index, cost_max - cost)
        if seq < self.first_seq and table.last_seq <= self.last_seq:
            cost += self._extend_backwards(disk, cursor, table, index, seq, cost_max - cost)
        _evict(self)
        return ceil(cost)

    def _extend_forwards(
        self, disk: Disk, cursor: Cursor, table: TableState, index: Index, cost_max: float
    ) -> float:
        cost, dead = 0.0, _dead_revisions(disk, table)
        blocks = self._read(disk, cursor, table, index, range(self.last_seq + 1, table.last_seq + 1))
        while self.last_seq < table.last_seq and self._dead_at_last < dead:
            if cost >= cost_max or self.is_full:
                return cost
            block_cost, added = next(blocks)
            cost += block_cost
            self._dead_at_last += added
            self.last_seq += 1
        self.last_seq, self._dead_at_last = table.last_seq, dead
        return cost

    def _extend_backwards(
        self, disk: Disk, cursor: Cursor, table: TableState, index: Index, seq: int, cost_max: float
    ) -> float:
        cost = 0.0
        blocks = self._read(disk, cursor, table, index, range(self.first_seq, seq, -1))
        while seq < self.first_seq and self._dead_at_first:
            if cost >= cost_max or self.is_full:
                return cost
            block_cost, added = next(blocks)
            cost += block_cost
            self._dead_at_first -= added
            self.first_seq -= 1
        self.first_seq = seq
        return cost

    def _read(
        self, disk: Disk, cursor: Cursor, table: TableState, index: Index, seqs: range
    ) -> Iterator[tuple[float, int]]:
        """Load the entries that blocks removed. Yields each block's cost, and the dead revisions it added.

        That number may lack the delete of a document that never existed, which only prevents an early end.
        """
        ledger, stored = table.ledger.number, disk.frozen()
        replaces = re.compile(re.escape(rows.table_member(table.id)) + b',"version":[1-9]').search
        low, high = sorted((seqs[0], seqs[-1]))
        scan = stored.scan if seqs.step > 0 else stored.scan_backwards
        blocks = scan(keys.block(ledger, low), keys.block(ledger, high + 1))
        for seq in seqs:
            row = next(blocks, None)
            if row is None or row[0] != keys.block(ledger, seq):
                raise InvariantBroken(f"ledger {ledger}: block {seq} is missing")
            self.blocks_read += 1
            cost, dead = _BLOCK_COST + len(row[1]) / _SIZE_BYTES_PER_COST, 0
            if replaces(row[1]):
                later = [*filter(replaces, stored_block(disk, ledger, seq).leaf_ends)]
                dead = len(later)
                # The end of a leaf begins within the text of its commitment.
                for key in {_decode_leaf(b'{"commitment":"' + each).key for each in later}:
                    before, after = _revision(cursor, table, key, seq - 1), _revision(cursor, table, key, seq)
                    self._compare(index, key, seq, before, after)
                    dead += _is_delete(after) - _is_delete(before)
                    cost += _REPLACED_COST
            yield cost, dead

    def _compare(
        self, index: Index, key: str, seq: int, before: _Revision | None, after: _Revision | None
    ) -> None:
        """Add an entry if block `seq` changed a document's indexed values."""
        values = _values(index, before)
        if values is not None and values != _values(index, after):
            departure = values + key.encode(), key, seq
            insort(self._by_key.setdefault(key, []), departure, key=_seq_of)
            insort(self._places, departure)
            self.size_bytes += _size_bytes(departure)

    def _follow_erasures(
        self, disk: Disk, cursor: Cursor, table: TableState, index: Index, cost_max: int
    ) -> int:
        """Reload the documents that were erased since the last call. Returns the cost.

        Erased values must not stay, and the erasure of a revision removes the entry of the revision before.
        """
        cost, ledger = 0, table.ledger.number
        if self._erased_seq < table.last_seq:
            start, end = keys.erasure(ledger, self._erased_seq + 1), keys.erasure(ledger, table.last_seq + 1)
            for key, row in disk.scan(start, end):
                erasure = rows.decode_erasure(row)
                cost += 1
                if erasure.table == table.number:
                    cost += self._reload(cursor, table, index, erasure.key)
                if self.is_abandoned:
                    return cost
                self._erased_seq = int.from_bytes(key[-8:])
                if cost >= cost_max:
                    return cost
        self._erased_seq = table.last_seq
        return cost

    def _reload(self, cursor: Cursor, table: TableState, index: Index, key: str) -> int:
        """Replace a document's entries by those that its revisions give now. Returns the cost."""
        seqs: list[int] = []
        after = found = _revision(cursor, table, key, self.last_seq)
        while found is not None and found.seq > self.first_seq and rows.version_of(found.row):
            seqs.append(found.seq)
            if len(seqs) > _RELOADED_BLOCKS_MAX:
                self.is_abandoned = True  # Running statements still need the entries.
                return len(seqs)
            found = _revision(cursor, table, key, found.seq - 1)
        for departure in self._by_key.pop(key, ()):
            del self._places[bisect_left(self._places, departure)]
            self.size_bytes -= _size_bytes(departure)
        for seq in seqs:
            before = _revision(cursor, table, key, seq - 1)
            self._compare(index, key, seq, before, after)
            after = before
        return _REPLACED_COST * len(seqs)


def _size_bytes(departure: _Departure) -> int:
    return _DEPARTURE_SIZE_BYTES + len(departure[0]) + len(departure[1])


def _dead_revisions(disk: Disk, table: TableState) -> int:
    """Count the table's deletes, and its puts that have a later revision. Erasures do not change this."""
    erased = erased_count(disk, table.ledger.number, table.number, table.last_seq, table.last_seq)
    return table.revisions - table.documents - erased


def _revision(cursor: Cursor, table: TableState, key: str, seq: int) -> _Revision | None:
    """A document's newest revision up to block `seq`."""
    stem = table.revisions_prefix + key.encode() + b"\0"
    row = cursor.seek(stem + keys.revision_suffix(seq, _LEAF_MAX))
    if row is None or not row[0].startswith(stem):
        return None
    return _Revision(keys.place_of(row[0][len(stem) :])[0], row[1])


def _is_delete(revision: _Revision | None) -> bool:
    if revision is None or rows.is_live(revision.row):
        return False
    return rows.decode_revision(revision.row).op == rows.OP_NUMBERS["delete"]


def _values(index: Index, revision: _Revision | None) -> bytes | None:
    """A revision's encoded values; None if it is missing, a delete or erased.

    They may be larger than the index allows, because the document may be older than the index.
    """
    if revision is None or not rows.is_live(revision.row):
        return None
    return encode(index.values_of(Document(revision.row[rows.REVISION_HEAD_SIZE_BYTES :])))


_KEPT: Final = WeakKeyDictionary[Survey, RemovedEntries]()
"""The cached removed entries of each index, least recently used first.

The weak key is the index's survey, which is discarded when the index is dropped or rebuilt.
"""


def departures_of(disk: Disk, table: TableState, index: Index, seq: int) -> RemovedEntries:
    """Get or create an index's cache of removed entries. Call its `extend` before reading as of `seq`."""
    write_once_seq = table.entry.write_once_seq
    is_appended = table.revisions == table.documents or (write_once_seq is not None and write_once_seq <= seq)
    if is_appended or table.last_seq <= seq:
        return RemovedEntries(seq, table.last_seq)
    kept = _KEPT.pop(index.survey, None)
    if kept is None or kept.is_abandoned or _is_outdated(kept, table, seq):
        kept = RemovedEntries.at_end(disk, table)
    _KEPT[index.survey] = kept
    return kept


def _is_outdated(kept: RemovedEntries, table: TableState, seq: int) -> bool:
    """Whether discarding the cache `kept` is better than extending it to the newest block."""
    if kept.is_full:
        return kept.first_seq <= seq and kept.last_seq < table.last_seq
    return not kept.blocks_read or seq - kept.last_seq > kept.blocks_read


def _evict(used: RemovedEntries) -> None:
    size_bytes = sum(each.size_bytes for each in _KEPT.values())
    for survey, each in [*_KEPT.items()]:
        if size_bytes > DEPARTURES_SIZE_BYTES_MAX and each is not used:
            size_bytes -= each.size_bytes
            del _KEPT[survey]
