"""Reading a range of an index as of a block.

The stored entries show the current state. For documents that changed after the block, the index change log
has the former entries. If that log does not reach back far enough, `RemovedEntries` reads the journal.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from heapq import merge
from itertools import starmap
from typing import Literal, NamedTuple

from stele.rules.index_layout import Layout
from storage import keys
from storage.database.disk import FrozenRows
from storage.index import change_log
from storage.index.definition import Index
from storage.index.removed_entries import RemovedEntries
from storage.index.step import values_size_bytes
from storage.index.survey import Survey
from storage.ledger_state import TableState

Place = tuple[bytes, str]
"""An index entry's position: (encoded values + document key, document key). Sorts in index order."""


class IndexInfo(NamedTuple):
    """An index's definition and status, for a read as of some block.

    `state` is "past" if the index is ready now, but cannot serve a read as of so old a block. It is
    "pending" if the commit of an open transaction will build it. The build has indexed `documents_done` of
    the table's `documents_total` documents; `detail` says why it failed.
    `stele.rules.index_layout.key_of` gives a document's key in an index.
    """

    name: str
    fields: tuple[str, ...]
    unique: bool
    state: Literal["building", "ready", "failed", "past", "pending"]
    created_seq: int
    documents_done: int
    documents_total: int
    detail: str
    provable: bool = False
    sum: str | None = None


class IndexRange(NamedTuple):
    """A range of an index: low <= values < high (empty: no bound), in the order of the index.

    Documents with equal values are sorted by key; `descending` reverses the whole order. `after` is the
    pagination cursor that the previous page returned.
    """

    low: bytes = b""
    high: bytes = b""
    after: bytes = b""
    descending: bool = False


WHOLE_INDEX = IndexRange()


def described(table: TableState, index: Index, seq: int) -> IndexInfo:
    """Describes an index for a view of block `seq`."""
    progress = index.progress
    state: Literal["building", "ready", "failed", "past"] = "building"
    if progress.state == "failed":
        state = "failed"
    elif progress.state == "ready":
        state = "ready" if reaches(table, index, seq) else "past"
    done = table.documents if progress.state == "ready" else progress.documents_done
    return IndexInfo(
        index.definition.name,
        index.definition.fields,
        index.definition.unique,
        state,
        index.number,
        done,
        max(done, table.documents),
        progress.detail,
        index.definition.provable,
        index.definition.sum,
    )


def reaches(table: TableState, index: Index, seq: int) -> bool:
    """Whether an index was ready at block `seq`, and its change log goes back far enough to read it then."""
    is_logged = table.last_seq <= seq or table.index_log.first_seq <= seq + 1
    return is_logged and index.progress.ready_seq <= seq


class HeldIndex(NamedTuple):
    """An index pinned for a read, with the key layout and value statistics that a rebuild would replace."""

    table: TableState
    source: Index
    layout: Layout
    survey: Survey


def held(table: TableState, index: Index) -> HeldIndex:
    return HeldIndex(table, index, index.layout, index.survey)


class IndexAsOf:
    """Reads an index as of one block, from a storage snapshot that stays valid if the index is dropped."""

    def __init__(
        self, rows: FrozenRows, index: HeldIndex, seq: int, departures: RemovedEntries | None = None
    ) -> None:
        """Open an index for reading as of block `seq`.

        `rows` (a database snapshot) and `index` must have been captured at the same moment, with the index
        fully built. Either the index's change log or `departures`, a record of the entries removed from the
        index, must reach back to `seq`.
        """
        self._departures = departures
        table, self._index, self.layout, self.survey = index
        self.revisions_prefix = table.revisions_prefix
        self._rows = rows
        self._seq = seq
        self._is_current = table.last_seq <= seq or departures is not None
        self._changed: dict[str, bytes | None] = {}
        """By key of a document changed after block `_seq`: its former index entry, or None if erased."""
        self._places: list[Place] = []
        """Sorted (index key, document key), as of block `_seq`, of the documents that have changed since."""

    def places(self, wanted: IndexRange) -> Iterator[Place]:
        """Yield (index key, document key) in a range. May include documents newer than the read's block."""
        if not self._is_current:
            self._read_changes()
        low, high, after, descending = wanted
        if after and descending:
            high = min(high, after) if high else after
        elif after:
            low = max(low, after + b"\0")
        scan = self._rows.scan_backwards if descending else self._rows.scan
        stored = starmap(self._place, scan(self._index.prefix + low, self._end(high)))
        if (departures := self._departures) is not None:
            return merge(
                (place for place in stored if departures.next_seq(place[1], self._seq) is None),
                departures.places(low, high, self._seq, descending=descending),
                reverse=descending,
            )
        first = bisect_left(self._places, (low, ""))
        behind = bisect_left(self._places, (high, "")) if high else len(self._places)
        own = self._places[first:behind]
        if not self._changed:
            return stored
        return merge(
            (place for place in stored if place[1] not in self._changed),
            reversed(own) if descending else own,
            reverse=descending,
        )

    def _end(self, high: bytes) -> bytes:
        return self._index.prefix + high if high else keys.end_of(self._index.prefix)

    def _place(self, key: bytes, row: bytes) -> Place:
        place = key[len(self._index.prefix) :]
        return place, place[values_size_bytes(row) :].decode()

    def _read_changes(self) -> None:
        """Loads the former entries of documents that changed after block `_seq` from the change log."""
        prefix = keys.index_changes_of_table(self._index.ledger, self._index.table)
        start = keys.index_changes(self._index.ledger, self._index.table, self._seq + 1)
        for _, stored in self._rows.scan(start, keys.end_of(prefix)):
            row = change_log.decode(stored)
            at = row.indexes.index(self._index.number)
            for each in row.documents:
                before = each.before[at]
                # Without an entry, the document did not exist then, as its reader finds out.
                if before != b"" and each.key not in self._changed:
                    self._changed[each.key] = before
                    if before is not None:
                        self._places.append((before + each.key.encode(), each.key))
        self._places.sort()
        self._is_current = True
