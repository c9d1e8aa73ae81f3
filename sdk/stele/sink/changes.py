"""Represent change stream events without decoding their documents, and filter the events by table."""

from __future__ import annotations

from collections.abc import Collection
from typing import Literal

import msgspec

from stele.client.models import Change, ErasedVersions
from stele.format.names import make_table_id, table_name
from stele.rules.system import CONTEXTS_TABLE, system_kind
from stele.rules.table import TableEntry
from stele.verify.history import CATALOGUE

ABSENT = msgspec.Raw()
_OVERHEAD_SIZE_BYTES = 400
"""Approximate memory of a change or revision without its contents."""


class RawRevision(msgspec.Struct, frozen=True, gc=False):
    """A ChangedRevision whose `data` stays JSON text. `data` is empty if there is no content."""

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
    """A Change whose documents stay JSON text. `context` is empty if there is none.

    If `erases_context`, the change erases the metadata of the transaction whose id is `erasure.key`.
    """

    revisions: list[RawRevision]  # type: ignore[assignment]
    context: msgspec.Raw = ABSENT  # type: ignore[assignment]
    erases_context: bool = False

    def size_bytes(self) -> int:
        """The change's approximate size in memory, counting the transaction's context once per revision."""
        contents = sum([len(each.data) + 2 * len(each.key) for each in self.revisions])
        return contents + (len(self.revisions) + 1) * (_OVERHEAD_SIZE_BYTES + len(self.context))


def seq_of(position: str | None) -> int:
    """The block number in a change stream position; -1 for None."""
    return -1 if position is None else int(position.partition("-")[0])


def is_of_context(erasure: ErasedVersions) -> bool:
    """Whether an erasure is in `_stele_contexts`, the system table of transaction metadata.

    Only the name is checked, so a user's table of that name matches too.
    """
    return erasure.table == CONTEXTS_TABLE


def contexts_id(change: RawChange) -> str | None:
    """The id of `_stele_contexts`, the table of transaction metadata, if this change creates that table."""
    if not change.revisions or change.revisions[0].table_id != CATALOGUE:
        return None
    entry = change.revisions[0].table_entry()
    is_created = entry.is_creation and system_kind(entry.name, entry.system) == "contexts"
    return make_table_id(entry.name, change.seq) if is_created else None


def selected(change: RawChange, tables: Collection[str]) -> RawChange:
    """Filter a change down to the tables named in `tables`. An empty `tables` selects all tables.

    The sink filters locally, because a stream filtered by the server omits schema changes and ends at a
    dropped table. In version 0.2.0, such a stream also omits erasures of transaction metadata.
    """
    revisions, erasure = change.revisions, change.erasure
    if revisions and revisions[0].table_id == CATALOGUE:  # It is the only revision of its block.
        if revisions[0].table_entry().system or (tables and revisions[0].key not in tables):
            revisions = []
    elif tables:
        revisions = [each for each in revisions if table_name(each.table_id) in tables]
        if erasure is not None and erasure.table not in tables and not change.erases_context:
            erasure = None
    return msgspec.structs.replace(change, revisions=revisions, erasure=erasure)
