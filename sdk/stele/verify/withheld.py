"""Track withheld revisions: those whose content an export omits without marking it as erased."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from stele.format.names import table_name
from stele.verify.store import Pairs, Store


class LateErasure(NamedTuple):
    """A revision of block `seq` whose content an export omits, erased after the export's last block."""

    seq: int
    erased_by: int
    block_hash: str
    """The proved leaf hash of block `erased_by`, in hex."""


class WithheldPlaces:
    """The (block, index in block) of each revision whose content an export omits, by table name.

    The pairs are stored compactly, because an auditor's export omits the content of every revision.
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
