"""Check the revisions that this node has missed, with the code that checks those of an import.

A journal with sound hashes can still have revisions that no command writes, such as those of a table that
does not exist. Rows, rules and proofs would then disagree.
"""

from __future__ import annotations

from copy import copy

from stele.format.block import Header, parse_header
from storage import keys, rows
from storage.apply.revision_checks import INVALID, check_references, check_revision, checked_leaf
from storage.check.findings import Progress
from storage.check.fsck.journal import PROGRESS_EVERY_BLOCKS
from storage.commands import ImportedRevision
from storage.database.engine import Engine
from storage.errors import RulesViolated
from storage.ledger_state import CATALOGUE_TABLE, LedgerState, decode_entry, stored_blocks
from storage.versions.legacy import Legacy


def check_missed_revisions(
    received: Engine, own: LedgerState | None, found: LedgerState, legacy: Legacy, progress: Progress
) -> None:
    """Check a snapshot's new revisions against their tables' rules. Raises RulesViolated.

    `found` is the snapshot's ledger, and `own` this node's. If `own` is None, all blocks are new.
    `check_continued` must have accepted their hashes and rows.
    """
    state = LedgerState(found.name, found.row, found.tree, found.map)  # Only its tables change.
    if own is not None:
        state.tables = {name: copy(table) for name, table in own.tables.items()}
    for seq, block in stored_blocks(received, found.number, 0 if own is None else own.size, found.size):
        try:
            if block.leaves:
                _check_block(received, state, parse_header(block.header), block, legacy)
        except INVALID as error:
            raise RulesViolated(
                "block", f"the leader's snapshot lacks a valid block {seq}, of ledger {found.name!r}: {error}"
            ) from error
        if seq % PROGRESS_EVERY_BLOCKS == 0:
            progress(f"{found.name}: rules", seq, found.size)


def _check_block(
    received: Engine, state: LedgerState, header: Header, block: rows.StoredBlock, legacy: Legacy
) -> None:
    def exists(name: str, key: str) -> bool:
        stem = state.tables[name].revisions_prefix + key.encode() + b"\0"
        newest = next(
            received.scan(stem + keys.revision_suffix(header.seq, len(block.leaves)), keys.end_of(stem)), None
        )
        return newest is not None and rows.decode_revision(newest[1]).op == rows.OP_NUMBERS["put"]

    for index, encoded in enumerate(block.leaves):
        table, leaf = checked_leaf(state, header, encoded)
        key = table.revisions_prefix + leaf.key.encode() + b"\0" + keys.revision_suffix(header.seq, index)
        row = rows.decode_revision(received.get(key) or b"")
        revision = ImportedRevision(encoded, row.salt, row.payload, row.erased_by)
        put = check_revision(
            state, header, table, leaf, revision, legacy, lambda signatures: None, block.information
        )
        check_references(header.seq, [put], exists)
        if table.name == CATALOGUE_TABLE:
            state.take_entry(header.seq, decode_entry(row.payload))
