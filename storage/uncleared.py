"""Tracks, in bounded memory, a ledger's erasures that this node has not yet purged from its files.

Only the erasure records survive a restart. The documents' indexed values are erased data, so are never saved.

The node needs those values to find their index entries, and keeps up to 2 MiB of them for each ledger.
Without the values, it rewrites all indexes of the table. That happens above the limit, and for erasures that
were pending at a restart or arrived in a snapshot.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from stele.format.index_keys import KeyTooLarge, encode
from stele.rules.index_layout import Document
from storage import limits, rows
from storage.index.definition import Index

_RANGE_SIZE_BYTES = 200
"""Estimated memory overhead of one key range to be purged, excluding the bytes of the key itself."""


class ErasedValues(NamedTuple):
    """An erased revision's raw JSON values for an index's fields, not converted to the schema's types."""

    index_number: int
    values: list[Any]


class Summary(NamedTuple):
    """The pending erasures from block `first_seq` to `last_seq`. `raft_index` is that of the newest."""

    first_seq: int
    last_seq: int
    raft_index: int
    keys: dict[int, tuple[str, str]]
    """By table number: the lowest and the highest key of the erased documents."""


class Uncleared(Mapping[int, rows.ErasureRow]):
    """Maps block numbers to the newest erasures that are not yet purged from this node's files.

    To limit memory, older erasures are merged into key ranges (`summaries`), which are purged first.
    """

    def __init__(self) -> None:
        self.summaries: list[Summary] = []
        self._requested_seq = -1
        """The block of the newest erasure that may come from a client rather than automatic expiry, or -1."""
        self._rows: dict[int, rows.ErasureRow] = {}
        self._values: dict[int, tuple[list[ErasedValues], int]] = {}
        """By erasure block: the erased index values, and their estimated memory in bytes."""
        self._size_bytes = 0

    def __getitem__(self, seq: int) -> rows.ErasureRow:
        return self._rows[seq]

    def __iter__(self) -> Iterator[int]:
        return iter(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    @property
    def is_awaited(self) -> bool:
        """Whether a pending erasure may come from a waiting client, rather than from automatic expiry."""
        oldest = self.summaries[0].first_seq if self.summaries else next(iter(self._rows), None)
        return oldest is not None and oldest <= self._requested_seq

    def add(self, seq: int, row: rows.ErasureRow, *, is_expiry: bool = False) -> None:
        """Add the pending erasure of block `seq`, which must be newer than all erasures added before."""
        if len(self._rows) >= limits.ERASURES_APART_MAX:
            self._summarize()
        self._rows[seq] = row
        if not is_expiry:
            self._requested_seq = seq

    def note_values(self, seq: int, indexes: Collection[Index], revisions: Sequence[bytes]) -> None:
        """Remember the indexed values of the `revisions` erased by block `seq`, within the memory limit."""
        row = self._rows[seq]
        if self.summaries and row.table in self.summaries[-1].keys:
            return  # The table's indexes will be cleared whole.
        found: dict[tuple[int, bytes], ErasedValues] = {}
        size_bytes, room_bytes = 0, limits.ERASED_VALUES_SIZE_BYTES_MAX - self._size_bytes
        for revision in filter(rows.is_live, revisions):
            document = Document(revision[rows.REVISION_HEAD_SIZE_BYTES :])
            for index in indexes:
                values = index.layout.values_in(document)
                try:
                    encoded = encode(values, 2 * limits.INDEX_VALUES_SIZE_BYTES_MAX)
                except KeyTooLarge:
                    return
                if (index.number, encoded) in found:
                    continue
                found[index.number, encoded] = ErasedValues(index.number, values)
                key_size_bytes = len(encoded) + len(row.key)
                # A tree can have a node for each hex digit of the key.
                ranges = 1 + 2 * key_size_bytes if index.definition.provable else 1
                size_bytes += ranges * (_RANGE_SIZE_BYTES + key_size_bytes)
                if size_bytes > room_bytes:
                    return
        self._values[seq] = [*found.values()], size_bytes
        self._size_bytes += size_bytes

    def values_of(self, seq: int) -> list[ErasedValues] | None:
        """The indexed values that block `seq` erased; None if they were not kept in memory."""
        return self._values[seq][0] if seq in self._values else None

    def discard(self, seq: int) -> None:
        self._rows.pop(seq, None)
        if seq in self._values:
            self._size_bytes -= self._values.pop(seq)[1]

    def _summarize(self) -> None:
        keys: dict[int, tuple[str, str]] = {}
        for row in self._rows.values():
            lowest, highest = keys.get(row.table, (row.key, row.key))
            keys[row.table] = min(lowest, row.key), max(highest, row.key)
        raft_index = max(row.raft_index for row in self._rows.values())
        self.summaries.append(Summary(min(self._rows), max(self._rows), raft_index, keys))
        self._rows, self._values, self._size_bytes = {}, {}, 0
