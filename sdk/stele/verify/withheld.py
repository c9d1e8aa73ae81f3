"""Places of revisions that are shown with neither content nor erasure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from stele.format.names import table_name
from stele.verify.store import Pairs, Store


class LateErasure(NamedTuple):
    """A withheld revision of block `seq`, which a block after the end of the export has erased."""

    seq: int
    erased_by: int
    block_hash: str
    """The proved leaf hash of block `erased_by`, in hex."""


class WithheldPlaces:
    """The block and index of withheld revisions, by table name.

    They are packed, because all revisions are withheld from an auditor.
    """

    def __init__(self, store: Store | None = None) -> None:
        self._store = store or Store()

    def add(self, table_id: str, seq: int, index: int) -> None:
        Pairs(self._store, f"withheld/{table_name(table_id)}").add(seq, index)

    def clear(self) -> None:
        for table in self.tables:
            del self._store.extents[f"withheld/{table}"]

    @property
    def tables(self) -> list[str]:
        return self._store.names("withheld/")

    def of(self, table: str) -> Iterator[tuple[int, int]]:
        """(block, index) of a table's withheld revisions, in order."""
        return iter(Pairs(self._store, f"withheld/{table}"))
