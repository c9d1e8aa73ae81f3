"""Keys revised by a ledger's newest blocks, to check range conditions of transactions.

The cost depends on what was written since a transaction's reads, not on how much is stored in the range.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping

import msgspec

from stele.format.block import parse_header
from stele.format.erasure import parse_erasure
from stele.format.names import table_number
from storage import keys, limits, rows
from storage.database.disk import Disk
from storage.keys import end_of
from storage.ledger_state import LedgerState, TableState, stored_block


class _Leaf(msgspec.Struct, frozen=True):
    """The part of a revision leaf that names the document."""

    key: str
    table: str


_decode_leaf = msgspec.json.Decoder(_Leaf).decode


class TooManyChanges(Exception):
    """Checking a range condition would examine more changed keys than the limit for one Raft entry."""


class _Runs:
    """An append-only list of key sets, which can test whether any set in a slice has a key in a range.

    `_levels[n][i]` has the sorted keys of the sets from i * 2**n to (i + 1) * 2**n (exclusive), as in a
    segment tree. With N sets, a query takes O(log N) binary searches, and each key is merged O(log N) times.
    """

    def __init__(self) -> None:
        self._levels: list[list[list[bytes]]] = [[]]

    def __len__(self) -> int:
        return len(self._levels[0])

    def append(self, run: list[bytes]) -> None:
        run.sort()
        for runs in self._levels:
            runs.append(run)
            if len(runs) % 2:
                return
            # Both halves are sorted, so Python's sort merges them in linear time.
            run = sorted(runs[-2] + run)
        self._levels.append([run])

    def any_within(self, low: bytes, high: bytes, start: int, end: int) -> bool:
        """Whether any key set in the slice [start:end] of this list has a key with low <= key < high."""
        while start < end:
            level = (end - start).bit_length() - 1
            if start:
                level = min(level, (start & -start).bit_length() - 1)
            run = self._levels[level][start >> level]
            found = bisect_left(run, low)
            if found < len(run) and run[found] < high:
                return True
            start += 1 << level
        return False


class Changes:
    """Finds the keys written or erased after a given block, by lazily reading the journal backwards.

    `written` maps storage keys to the blocks that the current Raft entry has made. `erased_by` returns the
    block that erased a document's newest revision, given its table's number and its key.
    """

    def __init__(
        self,
        disk: Disk,
        state: LedgerState,
        written: Mapping[bytes, bytes],
        erased_by: Callable[[LedgerState, int, str], int | None],
    ) -> None:
        self._erased_by = erased_by
        self._disk = disk
        self._state = state
        self._written = written
        first = state.size
        while first and keys.block(state.number, first - 1) in written:
            first -= 1
        self._first = first
        """The number of the first block written by the Raft entry that is being applied."""
        self._before = _Runs()
        """The document keys changed by each block before the current Raft entry, newest first."""
        self._since = _Runs()
        self._left = limits.CONDITION_CHANGES_MAX

    def any_after(self, seq: int, table: TableState, low: bytes, high: bytes) -> bool:
        """Whether a document with low <= key < high was revised or erased after block `seq`.

        Keys are in UTF-8; an empty `high` means no bound. Raises `TooManyChanges` when that takes more than
        what is left of `limits.CONDITION_CHANGES_MAX`.
        """
        stem = _name(table.id, "")
        named = stem + low, stem + high if high else end_of(stem)
        while self._first + len(self._since) < self._state.size:
            row = self._written[keys.block(self._state.number, self._first + len(self._since))]
            self._since.append(self._names(rows.decode_block(row)))
        if self._since.any_within(*named, max(seq + 1 - self._first, 0), len(self._since)):
            return True
        wanted = max(self._first - 1 - seq, 0)
        known = min(wanted, len(self._before))
        if self._before.any_within(*named, 0, known):
            return True
        while len(self._before) < wanted:
            if self._left <= 0 or wanted - len(self._before) > self._left:
                raise TooManyChanges
            block = stored_block(self._disk, self._state.number, self._first - 1 - len(self._before))
            self._before.append(self._names(block))
            self._left -= 1 + len(block.leaves)
        return self._before.any_within(*named, known, wanted)

    def _names(self, block: rows.StoredBlock) -> list[bytes]:
        if block.leaf_ends:
            return [_name(leaf.table, leaf.key) for leaf in map(_decode_leaf, block.leaves)]
        header = parse_header(block.header)
        if header.kind != "erasure":
            return []
        erasure = parse_erasure(block.information)
        # Erasing an older revision does not change what readers see. If the document was written again since,
        # that later block counts.
        shown = self._erased_by(self._state, table_number(erasure.table), erasure.key) == header.seq
        return [_name(erasure.table, erasure.key)] if shown else []


def _name(table_id: str, key: str) -> bytes:
    return f"{table_id}\0{key}".encode()
