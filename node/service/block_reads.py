"""Records in the read log which documents a read of journal blocks discloses."""

from __future__ import annotations

from collections.abc import Container

from node.access.read_notes import ReadNotes
from node.access.roles import Principal
from stele.format.names import table_name
from storage.journal.blocks import Journal, Leaf


def note_blocks(
    notes: ReadNotes,
    principal: Principal,
    ledger: str,
    journal: Journal,
    span: range,
    table_ids: Container[str] | None = None,
    *,
    key: str | None = None,
) -> None:
    """Record for the read log the revisions in blocks `span` whose contents the principal may read.

    `table_ids` and `key` restrict this to some tables, or to one key.
    """
    if not notes.log.covers_part_of(ledger):
        return

    def is_shown(leaf: Leaf) -> bool:
        is_wanted = (table_ids is None or leaf.table in table_ids) and key in (None, leaf.key)
        return is_wanted and principal.may("read", ledger, table_name(leaf.table))

    for seq in span:
        for leaf, row in journal.changes(seq, journal.block(seq), is_shown):
            if row.payload and row.erased_by is None:
                notes.revision(ledger, leaf.table, leaf.key, seq)
