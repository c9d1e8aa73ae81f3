"""Compare a copy with the verified journal, row by row. Digests of both sides go to a temporary database."""

from __future__ import annotations

import sqlite3
import sys
from collections.abc import Iterator
from contextlib import aclosing, closing
from dataclasses import dataclass, field
from datetime import datetime
from hashlib import sha256
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa

from stele.client import Ledger, NotFound
from stele.sink.changes import ABSENT, RawChange, RawRevision, contexts_id, selected, seq_of
from stele.sink.delta import catalogue
from stele.sink.delta.checks import advising_new_folder
from stele.sink.delta.columns import PARTS, REVISIONS, fields_of, pieces_of, schema_of, with_typed_columns
from stele.sink.delta.folders import Folder, folder_at, storage_errors
from stele.sink.delta.table import Table
from stele.verify import shape

EXAMPLES_MAX = 20

# `slot` is the version in a table of revisions, and 0 in a current one. NULL in `ledger` matches anything:
# the content was erased after the copy's position, and the sink may have read it before or after that.
_TABLES = """
CREATE TABLE copy (part, key, slot, version, head, data, context);
CREATE TABLE ledger (part, key, slot, version, head, data, context, PRIMARY KEY (part, key, slot))
WITHOUT ROWID;
"""
_DIFFERENCES = """
SELECT 'missing', part, key, l.version FROM ledger l LEFT JOIN copy c USING (part, key, slot)
WHERE c.head IS NULL AND NOT (l.data IS NULL AND part LIKE '%/current')
UNION ALL
SELECT iif(l.head IS NULL, 'extra', 'altered'), part, key, c.version
FROM copy c LEFT JOIN ledger l USING (part, key, slot)
WHERE l.head IS NOT c.head OR l.data <> c.data OR l.context <> c.context
UNION ALL
SELECT 'extra', part, key, version FROM copy c WHERE EXISTS (
    SELECT 1 FROM copy d WHERE (d.part, d.key, d.slot) = (c.part, c.key, c.slot) AND d.rowid < c.rowid)
"""


class Difference(NamedTuple):
    """A row of the Delta copy that is missing, extra or altered.

    Without a `key`, the difference concerns a whole table, its columns or a file.
    """

    kind: str
    table: str
    key: str | None = None
    version: int | None = None


@dataclass
class Comparison:
    """The result of comparing a Delta Lake copy with the ledger as of block `seq`.

    `unchecked` counts rows whose contents the ledger no longer shows, and `later_blocks` the ledger's blocks
    after `seq`. `tables` are the copied tables; empty means all.
    """

    seq: int
    rows: int = 0
    unchecked: int = 0
    counts: dict[str, int] = field(default_factory=lambda: {"missing": 0, "extra": 0, "altered": 0})
    examples: list[Difference] = field(default_factory=list)
    later_blocks: int = 0
    tables: tuple[str, ...] = ()

    def add(self, difference: Difference) -> None:
        self.counts[difference.kind] += 1
        if len(self.examples) < EXAMPLES_MAX:
            self.examples.append(difference)


async def compare(ledger: Ledger, location: str) -> Comparison:
    """Compare the Delta Lake copy at `location` with the verified journal. Blocks while it reads files.

    Each Delta table is compared as of the last block it has received, so the sink may be running.
    Raises NotFound, DestinationDown, VerificationFailed, and as `Progress.check`.
    """
    root = folder_at(location)
    with storage_errors():
        folder = root.child(catalogue.FOLDER)
        progress = catalogue.read_progress(table := Table(folder)) if folder.has_log() else None
        if progress is None or progress.position is None:
            raise NotFound(f"no sink has completed a batch in {location}")
        entries, had_versioning = catalogue.read_entries(table), table.kept_versions()
    with advising_new_folder():
        await progress.check(ledger, progress.tables)
    with closing(sqlite3.connect("")) as database:
        sides = _Sides(database, seq_of(progress.position), entries, progress.tables)
        sides.read_copy(root)
        async with aclosing(ledger.export(0, sides.last_seq + 1, verify=True)) as lines:
            await anext(lines)
            async for line in lines:
                sides.read_block(msgspec.json.decode(line, type=shape.Block))
        if had_versioning and sides.has_erasure:
            sides.read_old_versions(root)
        result = sides.finish()
    result.later_blocks = max(0, (await ledger.info()).size - 1 - result.seq)
    result.tables = progress.tables
    return result


class _Sides:
    def __init__(
        self,
        database: sqlite3.Connection,
        seq: int,
        listed: dict[str, catalogue.Entry],
        tables: tuple[str, ...],
    ) -> None:
        database.executescript(_TABLES)
        self.last_seq = seq
        self.has_erasure = False
        self._database = database
        self._result = Comparison(seq)
        self._listed = listed
        self._tables = tables
        self._entries: dict[str, catalogue.Entry] = {}
        self._contexts_id: str | None = None
        self._seqs: dict[str, int] = {}
        self._schemas: dict[str, pa.Schema] = {}
        self._expected_schemas: dict[str, pa.Schema] = {}

    @storage_errors()
    def read_copy(self, root: Folder) -> None:
        for entry in self._listed.values():
            for name, own in PARTS.items():
                part = f"{entry.folder}/{name}"
                if root.child(part).has_log():
                    self._read_table(part, Table(root.child(part)), own)
                else:
                    self._result.add(Difference("missing", part))

    @storage_errors()
    def read_old_versions(self, root: Folder) -> None:
        """Report the replaced files that a bucket keeps, because they can hold erased contents."""
        for part in self._seqs:
            for name in sorted(Table(root.child(part)).deleted_files()):
                self._result.add(
                    Difference("extra", f"{part}/{name} (an old version; run the sink to delete it)")
                )

    def _read_table(self, part: str, table: Table, own: pa.Schema) -> None:
        self._seqs[part] = max(table.seq, self._result.seq)
        self.last_seq = max(self.last_seq, table.seq)
        self._schemas[part] = table.schema
        schema = schema_of(own, fields_of(table.schema))
        for file in table.files():
            try:
                rows = table.open(file).read().select(schema.names).cast(schema)
            except FileNotFoundError:
                self._result.add(Difference("missing", f"{part}/{file.name}"))
            except (pa.ArrowException, KeyError):
                self._result.add(Difference("altered", f"{part}/{file.name}"))
            else:
                self._result.rows += len(rows)
                self._database.executemany(
                    "INSERT INTO copy VALUES (?,?,?,?,?,?,?)", _copied(part, rows, own)
                )

    def read_block(self, block: shape.Block) -> None:
        header = block.header
        revisions = [_revision(each) for each in block.revisions]
        self.has_erasure |= any(
            each.erased is not None and each.erased <= self.last_seq for each in revisions
        )
        at = datetime.fromisoformat(header.at)
        whole = RawChange(header.seq, header.kind, at, header.tx, header.prev, revisions)
        self._contexts_id = self._contexts_id or contexts_id(whole)
        change = selected(whole, self._tables)
        if entry := catalogue.note_change(self._entries, change):
            for part, own, _ in self._parts(entry.id, change.seq):
                self._expected_schemas[part] = schema_of(own, entry.declared())
        if change.seq == self._result.seq and self._entries != self._listed:
            self._result.add(Difference("altered", catalogue.FOLDER))
        contexts = (
            each for each in revisions if each.key == header.tx and each.table_id == self._contexts_id
        )
        context = next(contexts, None)
        for each in change.revisions:
            head = _digest(change.seq, change.tx, at, block.info.by, each.version, each.op)
            for part, own, last_seq in self._parts(each.table_id, change.seq):
                data = _content(each, last_seq)
                if own is not REVISIONS and (each.op == "delete" or (data and each.erased)):
                    self._database.execute("DELETE FROM ledger WHERE part = ? AND key = ?", (part, each.key))
                    continue
                slot, kept = (each.version, context) if own is REVISIONS else (0, None)
                row = part, each.key, slot, each.version, head, data, _content(kept, last_seq)
                self._database.execute("REPLACE INTO ledger VALUES (?,?,?,?,?,?,?)", row)

    def _parts(self, table_id: str, seq: int) -> Iterator[tuple[str, pa.Schema, int]]:
        """Yield the Delta tables that hold ledger table `table_id` up to at least block `seq`.

        Each item is (name, schema without the declared fields' columns, last block copied).
        """
        if entry := self._entries.get(table_id):
            for name, own in PARTS.items():
                part = f"{entry.folder}/{name}"
                if seq <= (last_seq := self._seqs.get(part, self._result.seq)):
                    yield part, own, last_seq

    def finish(self) -> Comparison:
        for part, schema in self._schemas.items():
            expected = self._expected_schemas.get(part)
            if expected is None or schema != expected or fields_of(schema) != fields_of(expected):
                self._result.add(Difference("altered", part))
        self._database.execute("CREATE INDEX places ON copy (part, key, slot)")
        for row in self._database.execute(_DIFFERENCES):
            self._result.add(Difference(*row))
        unchecked = self._database.execute(
            "SELECT count(*) FROM ledger WHERE data IS NULL OR context IS NULL"
        )
        (self._result.unchecked,) = unchecked.fetchone()
        return self._result


def _revision(served: shape.Revision) -> RawRevision:
    """Convert a revision from an export to the change stream's representation.

    If the export omits the content but names no erasure block, `sys.maxsize` is used as that block.
    """
    leaf, data = served.leaf, served.data if isinstance(served.data, msgspec.Raw) else ABSENT
    erased = served.erased if isinstance(served.erased, int) else None
    if erased is None and served.salt is msgspec.UNSET:
        erased = sys.maxsize
    return RawRevision(leaf.table, leaf.key, leaf.version, leaf.op, data, erased)


def _content(revision: RawRevision | None, last_seq: int) -> bytes | None:
    """The digest of a revision's content as of block `last_seq`; None if a later erasure made it unknown."""
    if revision is None:
        return _digest(None, None)
    if revision.erased is not None and revision.erased > last_seq:
        return None
    return _digest(bytes(revision.data).decode() or None, revision.erased)


def _copied(part: str, rows: pa.Table, own: pa.Schema) -> Iterator[tuple[Any, ...]]:
    for piece in pieces_of(rows):
        for row, is_consistent in zip(piece.select(own.names).to_pylist(), _consistent(piece), strict=True):
            version = row["_version"]
            head = _digest(
                row["_seq"], row["_tx"], row["_at"], row["_principal"], version, row.get("_op", "put")
            )
            data = _digest(row["_data"], row.get("_erased"))
            context = _digest(row.get("_context"), row.get("_context_erased"))
            slot = version if own is REVISIONS else 0
            yield part, row["_key"], slot, version, head if is_consistent else b"", data, context


def _consistent(rows: pa.Table) -> list[bool]:
    """For each row, whether its typed columns are those of its `_data`."""
    try:
        all_are = pa.concat_tables(with_typed_columns(rows, rows.schema)).equals(rows)
    except msgspec.DecodeError:
        all_are = False
    if all_are or len(rows) == 1:
        return [all_are] * len(rows)
    return _consistent(rows[: len(rows) // 2]) + _consistent(rows[len(rows) // 2 :])


def _digest(*values: object) -> bytes:
    return sha256(msgspec.json.encode(values)).digest()[:16]
