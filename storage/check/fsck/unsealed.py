"""Rows of a state map that wait for a seal."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from stele.format.state_map import key_hash, pack_row
from storage import limits
from storage.check.fsck.scratch import UNSEALED, ScratchRows
from storage.erasure.erased_ranges import under


class UnsealedRows:
    """Keeps revisions out of a map, which must stay as it is if no seal follows.

    Memory is bounded, however far apart the seals are.
    """

    def __init__(self, ledger_id: bytes, scratch: ScratchRows) -> None:
        self._ledger_id = ledger_id
        self._scratch = scratch
        self._unsealed: dict[bytes, bytes] = {}
        self._has_spilled = False

    def put(self, table: str, key: str, version: int, seq: int, leaf_hash: bytes) -> None:
        """Add a revision, which replaces earlier ones of the same key at the next seal."""
        hashed = key_hash(self._ledger_id, table, key)
        self._unsealed[hashed] = pack_row(hashed, version, seq, leaf_hash)
        if len(self._unsealed) >= limits.SEAL_STAGED_ROWS_MAX:
            self._scratch.put_many((UNSEALED + each, row) for each, row in sorted(self._unsealed.items()))
            self._unsealed.clear()
            self._has_spilled = True

    def take(self) -> Iterator[list[bytes]]:
        """Yield and forget all rows, in parts. The row of a later part replaces that of an earlier one."""
        if self._has_spilled:
            spilled = self._scratch.scan(*under(UNSEALED))
            while part := [row for _, row in islice(spilled, limits.SEAL_STAGED_ROWS_MAX)]:
                yield part
            self._scratch.delete_range(*under(UNSEALED))
            self._has_spilled = False
        yield list(self._unsealed.values())
        self._unsealed.clear()
