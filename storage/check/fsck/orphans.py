"""fsck: each row has the parents that its foreign keys name.

Replicas trust the leader's search for the children of a deleted row, so no other pass finds an orphan.
Keys to unique columns are left out, because an erasure of the parent leaves orphans there.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.json import decode

from stele.rules.initial_values import filled
from stele.rules.references import References
from stele.rules.sql import ForeignKey
from storage import keys, rows
from storage.check.findings import FsckReport, Progress, with_progress
from storage.check.fsck.indexes import stored_tables
from storage.database.engine import Engine
from storage.ledger_state import TableState


def check_orphans(
    engine: Engine, report: FsckReport, progress: Progress, name: str, row: rows.LedgerRow
) -> None:
    """Check the keys that allow deletes, in a ledger in which the other passes have found nothing."""
    tables = {each.name: each for each in stored_tables(engine, row) if each.active}
    references = References(each.entry for each in tables.values())
    for table in tables.values():
        if table.entry.sql is None or not table.entry.sql.foreign_keys:
            continue
        stored = engine.walk(table.current_prefix, keys.end_of(table.current_prefix))
        for key, value in with_progress(stored, progress, f"{name}: foreign keys", table.documents):
            document, current = key[len(table.current_prefix) :], rows.decode_current(value)
            if current.op != rows.OP_NUMBERS["put"]:
                continue
            place = keys.revision_suffix(current.seq, current.leaf_index)
            revision = rows.decode_revision(
                engine.get(table.revisions_prefix + document + b"\0" + place) or b""
            )
            members = decode(filled(table.entry.sql, revision.payload)) if revision.payload else None
            put = references.referring(table.entry, document.decode(), members)
            for parent, target, each in put.targets if put else ():
                if isinstance(each, ForeignKey) and not _exists(engine, tables, parent, target):
                    where = f"ledger {name!r} table {table.name!r} document {document.decode()!r}"
                    report.add(where, f"foreign key {each.name!r} references no document of table {parent!r}")


def _exists(engine: Engine, tables: Mapping[str, TableState], table: str, key: str) -> bool:
    row = engine.get(tables[table].current_prefix + key.encode())
    return row is not None and rows.decode_current(row).op != rows.OP_NUMBERS["delete"]
