"""Write batches to Delta tables exactly once.

Delta Lake has no transaction over several tables. The catalogue therefore records a batch as begun, then each
table commits its part with the number of the last block, and then the catalogue records the batch as done.
After a crash the batch is repeated, and each table skips the blocks that it has. The catalogue also records
each table's last block, which reveals a table that was replaced by an older copy.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from itertools import product
from uuid import uuid4

import msgspec
import pyarrow as pa

from stele.client import Ledger, NotTrusted, VerificationFailed
from stele.format.canonical import canonicalize
from stele.sink.changes import RawChange, seq_of
from stele.sink.delta import catalogue, checks
from stele.sink.delta.columns import PARTS, REVISIONS, schema_of
from stele.sink.delta.edits import Edit, Erasures, rows_by_table
from stele.sink.delta.folders import folder_at, storage_errors
from stele.sink.delta.table import POSITION, VERSIONED, Stamp, Table
from stele.sink.destination import Progress
from stele.sink.errors import DestinationRefused
from stele.verify.merkle import leaf_hash

OPEN_TABLES_MAX = 128


class DeltaDestination:
    """Writes a ledger's changes to Delta tables in a directory or s3://bucket/folder.

    If two sinks write to the same location, one stops.
    """

    batch_size_bytes = 16 << 20
    _catalogue: Table
    _progress: Progress

    def __init__(self, location: str, *, is_private: bool = True) -> None:
        """Use a directory or s3://bucket/folder. Raises Invalid for a bad location.

        Without `is_private`, a new directory relies on the mode of its parent.
        """
        self._root, self._is_private = folder_at(location), is_private
        self._writer = uuid4().hex
        self._known_version: int | None = None
        self._entries: dict[str, catalogue.Entry] = {}
        self._tables: dict[str, Table] = {}
        self._unrecorded_seqs: dict[str, int] = {}
        """The last block written to each Delta table, to be saved in the catalogue's next commit."""
        self._had_versioning = False

    @asynccontextmanager
    async def open(self, ledger: Ledger, tables: tuple[str, ...]) -> AsyncIterator[Progress]:
        if not ledger.verifies:
            raise NotTrusted("a Delta sink verifies checkpoints, so its client needs a trust policy")
        await asyncio.to_thread(self._load, tables)
        with checks.advising_new_folder():
            await self._progress.check(ledger, tables)
            for position in await asyncio.to_thread(self._check_tables):
                await ledger.check_position(position)
            yield self._progress

    async def write(self, ledger: Ledger, changes: Sequence[RawChange]) -> None:
        await asyncio.to_thread(self._write, changes, await _proved_stamp(ledger, changes[-1]))

    @storage_errors()
    def _load(self, tables: tuple[str, ...]) -> None:
        self._tables.clear()
        if self._is_private:
            self._root.make_private()
        self._catalogue = Table.ensure(self._root.child(catalogue.FOLDER), catalogue.SCHEMA)
        self._progress = catalogue.read_progress(self._catalogue) or Progress(tables)
        self._entries = catalogue.read_entries(self._catalogue)
        is_changed = self._known_version not in (None, self._catalogue.version)
        if is_changed and self._catalogue.metadata(catalogue.WRITER) != self._writer:
            raise DestinationRefused(f"another sink writes to {self._root.url}, or it was emptied")
        self._known_version = self._catalogue.version
        self._had_versioning = self._catalogue.kept_versions()

    @storage_errors()
    def _check_tables(self) -> set[str]:
        """Check all Delta tables. Return their stream positions that are past the sink's saved position."""
        self._unrecorded_seqs.clear()
        ahead = set()
        for name, table in checks.checked_tables(self._root, self._catalogue):
            if self._had_versioning:  # An earlier release, or another program, may have left versions.
                table.delete_old_versions()
            seq = self._unrecorded_seqs[name] = table.seq
            if seq > seq_of(self._progress.position) and (position := table.metadata(POSITION)):
                ahead.add(position)
            if len(self._tables) < OPEN_TABLES_MAX:
                self._tables[name] = table
        return ahead

    @storage_errors()
    def _write(self, changes: Sequence[RawChange], stamp: Stamp) -> None:
        position, entries = changes[-1].position, dict(self._entries)
        for change in changes:
            catalogue.note_change(entries, change)
        rows = rows_by_table(changes)
        erasing = [each for each in changes if each.erasure is not None]
        positions = {each.position for each in changes}
        if rows or erasing:
            self._record(stamp, msgspec.structs.replace(self._progress, begun=position), self._entries)
        for entry, (part, own) in product(entries.values(), PARTS.items()):
            erasures = Erasures(erasing, entry.id, is_current=own is not REVISIONS)
            if entry.id in rows or erasures or entry != self._entries.get(entry.id):
                schema = schema_of(own, entry.declared())
                name = f"{entry.folder}/{part}"
                table = self._table(entry, name, schema)
                if table.seq >= changes[0].seq and table.metadata(POSITION) not in positions:
                    raise DestinationRefused(
                        f"{name} has blocks that the catalogue does not record. Unless another sink runs, "
                        f"the catalogue was deleted or replaced: {checks.BEGIN_AGAIN}"
                    )
                new = rows.get(entry.id, REVISIONS.empty_table())
                Edit(table, schema, new, erasures, is_current=own is not REVISIONS).commit(stamp)
                self._unrecorded_seqs[name] = table.seq
        self._record(stamp, Progress(self._progress.tables, position), entries)

    def _table(self, entry: catalogue.Entry, name: str, schema: pa.Schema) -> Table:
        if name not in self._tables:
            if len(self._tables) >= OPEN_TABLES_MAX:
                self._tables.popitem()
            if entry.id in self._entries or self._root.child(name).has_log():
                self._tables[name] = checks.checked_table(self._root, self._catalogue, name)
            else:
                self._tables[name] = Table.ensure(self._root.child(name), schema)
        return self._tables[name]

    def _record(self, stamp: Stamp, progress: Progress, entries: dict[str, catalogue.Entry]) -> None:
        table = self._catalogue
        own = {catalogue.PROGRESS: msgspec.json.encode(progress).decode(), catalogue.WRITER: self._writer}
        own[VERSIONED] = self._root.child(catalogue.FOLDER).url if self._had_versioning else "no"
        stamp = Stamp(seq_of(progress.position), {**stamp.metadata, **own})
        seqs = self._unrecorded_seqs.items()
        if entries == self._entries:
            table.commit(stamp, table_seqs=seqs)
        else:
            table.commit(
                stamp, list(table.write([catalogue.rows_of(entries)])), table.files(), table_seqs=seqs
            )
        self._unrecorded_seqs.clear()
        self._progress, self._entries, self._known_version = progress, entries, table.version


async def _proved_stamp(ledger: Ledger, last: RawChange) -> Stamp:
    """Build Delta commit metadata with a verified checkpoint and the inclusion proof of block `last`.

    Raises VerificationFailed.
    """
    await ledger.check_position(last.position)  # A recovery is not a failed verification.
    receipt = msgspec.json.decode(await ledger.block_receipt(last.seq))
    header, proof = receipt["block"]["header"], receipt["proof"]
    hashed = leaf_hash(canonicalize(header))
    if header["prev"] != last.prev or not f"{last.seq}-{hashed.hex()}".startswith(last.position):
        raise VerificationFailed(f"the stream has another block {last.seq} than the checkpoint")
    metadata = {
        POSITION: last.position,
        "stele.checkpoint": proof["checkpoint"],
        "stele.block_hash": hashed.hex(),
        "stele.inclusion": proof.get("path", ""),
    }
    return Stamp(last.seq, metadata)
