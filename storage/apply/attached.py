"""Keeps a file as long as the revision that owns it, and so under that revision's retention and holds."""

from __future__ import annotations

import msgspec

from stele.format.attachment import FileKeys, decode_manifest
from storage import keys, rows
from storage.apply.transition import Transition
from storage.attachments import files_table, owner_row_key
from storage.ledger_state import LedgerState
from storage.outcomes import Refused

_LIVE = rows.OP_NUMBERS["put"]


def file_kept(state: LedgerState, transition: Transition, number: int, key: str) -> Refused | None:
    """The refusal to erase a document of the table `number`, if it is a part of a file that must stay."""
    table = files_table(state)
    file = None if table is None or table.number != number else FileKeys.of(key)
    if table is None or file is None:
        return None
    manifest = transition.current(table, table.current_prefix + file.manifest.encode())
    if manifest is None:
        # A commit requires the record, so it cannot follow the erasure of a chunk.
        record = transition.current(table, table.current_prefix + file.record.encode())
        if key == file.record or record is None or record.op != _LIVE:
            return None
        return Refused(
            "retained", f"the chunk belongs to an unfinished upload: erase {file.record!r} instead"
        )
    if manifest.op != _LIVE:
        return None
    stem = table.revisions_prefix + file.manifest.encode() + b"\0"
    row = transition.revision(stem + keys.revision_suffix(manifest.seq, manifest.leaf_index))
    try:
        named = decode_manifest(b"" if row is None else rows.decode_revision(row).payload)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None  # No honest leader has written it, and it is no file.
    if file.table_number >= state.size:
        return None
    row = transition.revision(owner_row_key(state.number, file.table_number, named.key, manifest.seq))
    owner = None if row is None else rows.decode_revision(row)
    if owner is None or owner.erased_by is not None:
        return None
    detail = (
        f"the file belongs to version {owner.version} of document {named.key!r} in table {named.table!r}: "
        "erase that version, and the file is erased with it"
    )
    return Refused("retained", detail)
