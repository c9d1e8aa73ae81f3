"""Changes whose documents stay JSON text, and the selection of tables."""

from __future__ import annotations

from collections.abc import Collection
from typing import Literal

import msgspec

from stele.client.models import Change, ErasedVersions
from stele.format.system_tables import CONTEXTS_TABLE
from stele.rules.table import TableEntry
from stele.verify.history import CATALOGUE

ABSENT = msgspec.Raw()
_OVERHEAD_SIZE_BYTES = 400
"""Approximate memory of a change or revision without its contents."""


class RawRevision(msgspec.Struct, frozen=True, gc=False):
    """As ChangedRevision. `data` is empty if there is none."""

    table_id: str
    key: str
    version: int
    op: Literal["put", "delete"]
    data: msgspec.Raw = ABSENT
    erased: int | None = None

    def table_entry(self) -> TableEntry:
        """The content of a revision of the catalogue."""
        return msgspec.json.decode(self.data, type=TableEntry)


class RawChange(Change, frozen=True):
    """As Change. `context` is empty if there is none."""

    revisions: list[RawRevision]  # type: ignore[assignment]
    context: msgspec.Raw = ABSENT  # type: ignore[assignment]

    def size_bytes(self) -> int:
        """Approximate memory, if each revision gets a copy of the context."""
        contents = sum([len(each.data) + 2 * len(each.key) for each in self.revisions])
        return contents + (len(self.revisions) + 1) * (_OVERHEAD_SIZE_BYTES + len(self.context))


def seq_of(position: str | None) -> int:
    """The block of a position; -1 before the first."""
    return -1 if position is None else int(position.partition("-")[0])


def name_of(table_id: str) -> str:
    return table_id.rpartition("@")[0]


def is_of_context(erasure: ErasedVersions) -> bool:
    """Whether it erases the context of the transaction whose id is its key."""
    return erasure.table == CONTEXTS_TABLE


def selected(change: RawChange, tables: Collection[str]) -> RawChange:
    """The part of a change that concerns the tables with these names, or all if there are none.

    The server's filter would omit declarations and erasures of contexts, and end at a dropped table.
    """
    revisions, erasure = change.revisions, change.erasure
    if revisions and revisions[0].table_id == CATALOGUE:  # It is the only revision of its block.
        if revisions[0].table_entry().system or (tables and revisions[0].key not in tables):
            revisions = []
    elif tables:
        revisions = [each for each in revisions if name_of(each.table_id) in tables]
        if erasure is not None and erasure.table not in tables and not is_of_context(erasure):
            erasure = None
    return msgspec.structs.replace(change, revisions=revisions, erasure=erasure)
