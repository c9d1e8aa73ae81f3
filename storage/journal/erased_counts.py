"""Counts a table's erased documents as of any block, without reading its revisions.

A revision is current from its own block until the block of the document's next revision. For puts whose
content was erased, rows of kind `e` count where these spans begin and end. The rows form a tree: a row of
level 0 covers one block, a higher row sums 64 rows of the level below, and the top row covers the whole
table. The counts follow from the revisions alone, and are not hashed.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from storage import keys, rows
from storage.database.disk import Batch, Rows

_LEVELS = 5
_LEVEL_BITS = 6
_ROW = struct.Struct(">3Q")


class _Spans(NamedTuple):
    """How many now-erased document versions were written (`begun`) and superseded (`ended`) in some blocks.

    `last_seq` is the last block of the range in which either happened.
    """

    begun: int = 0
    ended: int = 0
    last_seq: int = 0

    def plus(self, other: _Spans) -> _Spans:
        return _Spans(self.begun + other.begun, self.ended + other.ended, max(self.last_seq, other.last_seq))


_NONE = _Spans()


def _decode(row: bytes | None) -> _Spans:
    return _NONE if row is None else _Spans._make(_ROW.unpack(row))


def erased_count(disk: Rows, ledger: int, table: int, since_seq: int, until_seq: int) -> int:
    """Count the erased puts that were current as of any block from `since_seq` to `until_seq`."""
    total = _decode(disk.get(keys.erased_counts(ledger, table, _LEVELS, 0)))
    spans = {
        seq: total if total.last_seq <= seq else _up_to(disk, ledger, table, seq)
        for seq in {since_seq, until_seq}
    }
    return spans[until_seq].begun - spans[min(since_seq, until_seq)].ended


def has_erased(disk: Rows, ledger: int, table: int) -> bool:
    """Whether any put of a table was erased."""
    return disk.get(keys.erased_counts(ledger, table, _LEVELS, 0)) is not None


def erased_sides(disk: Rows, ledger: int, table: int, first_seq: int, last_seq: int) -> int:
    """Count the erased contents among the before and after images of the changes in a range of blocks."""
    if not has_erased(disk, ledger, table) or first_seq > last_seq:
        return 0
    before, after = (_up_to(disk, ledger, table, seq) for seq in (first_seq - 1, last_seq))
    return after.begun - before.begun + after.ended - before.ended


def _up_to(disk: Rows, ledger: int, table: int, seq: int) -> _Spans:
    found, end = _NONE, seq + 1
    for level in range(_LEVELS):
        start = 0 if level == _LEVELS - 1 else end >> _LEVEL_BITS << _LEVEL_BITS
        if start < end:
            low, high = (keys.erased_counts(ledger, table, level, each) for each in (start, end))
            for _, row in disk.scan(low, high):
                found = found.plus(_decode(row))
        end >>= _LEVEL_BITS
    return found


class ErasedTally:
    """Collects increments to a ledger's stored counts of erased contents."""

    def __init__(self, ledger: int) -> None:
        self._ledger = ledger
        self._added: dict[bytes, _Spans] = {}
        self._newer_key = b""

    def __len__(self) -> int:
        return len(self._added)

    def begin(self, table: int, seq: int) -> None:
        """Count a document version that was written in block `seq` and whose content is now erased."""
        self._add(table, _Spans(1, 0, seq))

    def end(self, table: int, seq: int) -> None:
        """Lower a table's count of erased documents from block `seq` on, which replaced an erased put."""
        self._add(table, _Spans(0, 1, seq))

    def add_span(self, key: bytes, next_key: bytes | None) -> None:
        """Count an erased put, given the keys of its row and of the document's next revision."""
        self.begin(*keys.table_and_seq_of(key))
        if next_key is not None:
            self.end(*keys.table_and_seq_of(next_key))

    def add_stored(self, key: bytes, revision: rows.RevisionRow) -> None:
        """Count a revision if it is an erased put. Pass all rows of a document, in key order."""
        if revision.current_op == rows.CURRENT_ERASED:
            is_replaced = self._newer_key.startswith(key[: -keys.REVISION_SUFFIX_SIZE_BYTES])
            self.add_span(key, self._newer_key if is_replaced else None)
        self._newer_key = key

    def flush(self, disk: Rows, batch: Batch) -> None:
        """Add the pending erased-document counts to the stored ones. Write `batch` before the next flush."""
        for key, spans in self._added.items():
            batch.put(key, _ROW.pack(*spans.plus(_decode(disk.get(key)))))
        self._added.clear()

    def _add(self, table: int, spans: _Spans) -> None:
        for level in range(_LEVELS + 1):
            position = 0 if level == _LEVELS else spans.last_seq >> level * _LEVEL_BITS
            key = keys.erased_counts(self._ledger, table, level, position)
            self._added[key] = spans.plus(self._added.get(key, _NONE))
