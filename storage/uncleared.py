"""Tracks, in bounded memory, a ledger's erasures that this node has not yet purged from its files.

Only the erasure records survive a restart. The documents' indexed values are erased data, so are never saved.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from stele.format.erasure import is_expiry
from stele.format.index_keys import KeyTooLarge, encode
from stele.rules.index_layout import Document
from storage import limits, rows
from storage.disk import Disk
from storage.index.definition import Index
from storage.keys import block as block_key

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
    has_requests: bool
    """Whether it has erasures other than expiries."""
    apart: frozenset[int]
    """The blocks of requested erasures that it does not cover."""


def was_expiry(disk: Disk, number: int, seq: int) -> bool:
    """Whether block `seq` of ledger `number` is an expiry. A damaged block counts as a request."""
    try:
        return is_expiry(rows.information_of(disk.get(block_key(number, seq)) or b""))
    except msgspec.DecodeError:
        return False


class Uncleared(Mapping[int, rows.ErasureRow]):
    """Maps block numbers to the newest erasures that are not yet purged from this node's files.

    To limit memory, older erasures are merged into key ranges (`summaries`). Expiries displace neither
    requested erasures nor their values, so a request can be purged alone and cheaply.
    """

    def __init__(self) -> None:
        self.summaries: list[Summary] = []
        self.requested: set[int] = set()
        """The blocks in this mapping that are not expiries."""
        self._rows: dict[int, rows.ErasureRow] = {}
        self._values: dict[int, tuple[list[ErasedValues], int]] = {}
        """By erasure block: the erased index values, and their estimated memory in bytes."""
        self._sizes_bytes = {False: 0, True: 0}
        """The memory of `_values`, by whether the erasures were requested."""

    def __getitem__(self, seq: int) -> rows.ErasureRow:
        return self._rows[seq]

    def __iter__(self) -> Iterator[int]:
        return iter(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    def __bool__(self) -> bool:
        return bool(self._rows or self.summaries)

    @property
    def oldest_seq(self) -> int | None:
        """The block of the oldest pending erasure."""
        return min([*islice(self._rows, 1), *(each.first_seq for each in self.summaries)], default=None)

    @property
    def has_summarized_requests(self) -> bool:
        return any(each.has_requests for each in self.summaries)

    @property
    def is_awaited(self) -> bool:
        """Whether a pending erasure may come from a waiting client, rather than from automatic expiry."""
        return bool(self.requested) or self.has_summarized_requests

    def add(self, seq: int, row: rows.ErasureRow, *, is_expiry: bool = False) -> None:
        """Add the pending erasure of block `seq`, which must be newer than all erasures added before."""
        if len(self._rows) >= limits.ERASURES_APART_MAX:
            self._summarize()
        self._rows[seq] = row
        if not is_expiry:
            self.requested.add(seq)

    def note_values(self, seq: int, indexes: Collection[Index], revisions: Sequence[bytes]) -> None:
        """Remember the indexed values of the `revisions` erased by block `seq`, within the memory limit."""
        row, is_requested = self._rows[seq], seq in self.requested
        last = self.summaries[-1] if self.summaries else None
        if last and row.table in last.keys and (last.has_requests or not is_requested):
            return  # The table's indexes will be cleared whole.
        found: dict[tuple[int, bytes], ErasedValues] = {}
        size_bytes, room_bytes = 0, limits.ERASED_VALUES_SIZE_BYTES_MAX - self._sizes_bytes[is_requested]
        for revision in filter(rows.is_live, revisions):
            document = Document(revision[rows.REVISION_HEAD_SIZE_BYTES :])
            for index in indexes:
                values = [document.value_at(each) for each in index.layout.paths]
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
        self._sizes_bytes[is_requested] += size_bytes

    def values_of(self, seq: int) -> list[ErasedValues] | None:
        """The indexed values that block `seq` erased; None if they were not kept in memory."""
        return self._values[seq][0] if seq in self._values else None

    def discard(self, seq: int) -> None:
        self._rows.pop(seq, None)
        if seq in self._values:
            self._sizes_bytes[seq in self.requested] -= self._values.pop(seq)[1]
        self.requested.discard(seq)

    def _summarize(self) -> None:
        has_requests = 2 * len(self.requested) > len(self._rows)
        apart = frozenset(() if has_requests else self.requested)
        merged = {seq: row for seq, row in self._rows.items() if seq not in apart}
        keys: dict[int, tuple[str, str]] = {}
        for row in merged.values():
            lowest, highest = keys.get(row.table, (row.key, row.key))
            keys[row.table] = min(lowest, row.key), max(highest, row.key)
        raft_index = max(row.raft_index for row in merged.values())
        self.summaries.append(Summary(min(merged), max(merged), raft_index, keys, has_requests, apart))
        for seq in merged:
            self.discard(seq)
