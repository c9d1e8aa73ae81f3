"""Reads the files of a ledger's documents (stele.format.attachment), as of now."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

import msgspec

from stele.format.attachment import RECORDS_PREFIX, FileKeys, decode_manifest, owner_part, superseded_ids
from stele.format.erasure import parse_erasure
from stele.rules.system import ATTACHMENTS_TABLE
from storage import keys, rows
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.ledger_state import LedgerState, TableState, stored_block

UPLOADS_AT_ONCE = 64
_LIVE = rows.OP_NUMBERS["put"]


class StoredFile(NamedTuple):
    """An attachment's upload: the block that began it, and the block that committed it, if any."""

    keys: FileKeys
    begun_seq: int
    has_record: bool
    """Whether the record written at the upload's start is unerased. Its erasure aborts a running upload."""
    committed_seq: int | None


def owner_row_key(ledger_number: int, table_number: int, key: str, seq: int) -> bytes:
    """The database key of the revision of document `key` to which block `seq` attached files."""
    stem = keys.revisions_of_table(ledger_number, table_number) + key.encode() + b"\0"
    return stem + keys.revision_suffix(seq, 0)


def files_table(state: LedgerState) -> TableState | None:
    """The system table of files, if the ledger has it."""
    table = state.tables.get(ATTACHMENTS_TABLE)
    return table if table is not None and table.entry.system else None


class StoredFiles:
    """The files of one ledger. Its methods raise `LedgerUnknown` once the ledger is deleted."""

    def __init__(self, disk: Disk, state: LedgerState, table: TableState) -> None:
        self._disk = disk
        self._state = state
        self._table = table
        self.ledger = state.name
        self.ledger_id = state.row.id

    @property
    def erased_seq(self) -> int:
        """The ledger's newest erasure since the node has started; -1 without one."""
        return self._state.erased_seq

    @property
    def swept_size(self) -> int:
        """See `LedgerState.swept_size`."""
        return self._state.swept_size

    @swept_size.setter
    def swept_size(self, size: int) -> None:
        self._state.swept_size = size

    def file(self, file: FileKeys) -> StoredFile | None:
        record = self._current(file.record)
        return None if record is None else self._stored(file, record)

    def files_of(self, table_number: int, key: str) -> Iterator[StoredFile]:
        """Yield all uploads for a document, erased ones too. It is safe to pause the iteration."""
        return self._files(f"{RECORDS_PREFIX}{owner_part(table_number, key)}.")

    def all_files(self, after: str = "") -> Iterator[StoredFile]:
        """The uploads of all documents, erased ones too, after the upload record with the key `after`."""
        return self._files(RECORDS_PREFIX, after)

    def part(self, key: str) -> rows.RevisionRow | None:
        """Read an attachment's upload record, chunk or manifest, even if erased. Each has one revision."""
        current = self._current(key)
        if current is None:
            return None
        stem = self._table.revisions_prefix + key.encode() + b"\0"
        return self._revision(stem + keys.revision_suffix(current.seq, current.leaf_index))

    def owner(self, file: FileKeys, key: str, committed_seq: int) -> rows.RevisionRow:
        """The revision of document `key` that owns a committed file."""
        return self._revision(owner_row_key(self._state.number, file.table_number, key, committed_seq))

    def name(self, file: FileKeys) -> str | None:
        """The name of a committed file, until its manifest is erased."""
        manifest = self.part(file.manifest)
        if manifest is None or manifest.erased_by is not None:
            return None
        try:
            return decode_manifest(manifest.payload).name
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return None  # No honest leader has written it.

    def earlier_namesakes(self, file: FileKeys) -> Iterator[tuple[int, str] | None]:
        """Yield (commit block, id) of the document's earlier files with the same name.

        Yields None for each of the document's other uploads.
        """
        name, manifest = self.name(file), self._current(file.manifest)
        if name is None or manifest is None:
            return
        for each in self._files(f"{RECORDS_PREFIX}{file.owner}."):
            seq = each.committed_seq
            yield (seq, each.keys.id) if seq and seq < manifest.seq and self.name(each.keys) == name else None

    def superseded_by(self, file: FileKeys) -> list[str] | None:
        """The ids of the files that an erased file had replaced; None unless its erasure recorded them."""
        manifest = self.part(file.manifest)
        # During an import, the erasure's block may be yet to come.
        if manifest is None or manifest.erased_by is None or manifest.erased_by >= self._state.size:
            return None
        block = stored_block(self._disk, self._state.number, manifest.erased_by)
        return superseded_ids(parse_erasure(block.information).reason)

    def chunks(self, file: FileKeys) -> list[str]:
        """The keys of the chunks that are stored and not erased."""
        return [key for key, current in self._scan(file.chunks_prefix) if current.op == _LIVE]

    def parts_left(self, file: FileKeys) -> list[str]:
        """The keys of a file's unerased parts, in the order to erase them: record, chunks, manifest."""

        def left(key: str) -> list[str]:
            current = self._current(key)
            return [key] if current is not None and current.op == _LIVE else []

        return left(file.record) + self.chunks(file) + left(file.manifest)

    def erasures(self, from_seq: int, limit: int) -> list[tuple[int, rows.ErasureRow]]:
        """The ledger's erasures from a block on, each with its block."""
        self._state.check_not_deleted()
        number = self._state.number
        found = self._disk.scan(keys.erasure(number, from_seq), keys.end_of(keys.of_ledger(b"E", number)))
        return [(rows.U64.unpack(key[-8:])[0], rows.decode_erasure(row)) for key, row in islice(found, limit)]

    def ended_by(self, seq: int, erasure: rows.ErasureRow) -> Iterator[FileKeys | None]:
        """Yield the attachments that the erasure in block `seq` must remove, and None for each it keeps.

        A file must go if its revision was erased in or before that block. An unfinished upload must go if the
        document's newest revision is erased, or if the upload's own record is erased.
        """
        if erasure.table == self._table.number:
            named = FileKeys.of(erasure.key)
            yield named if named is not None and named.record == erasure.key else None
            return
        for each in self.files_of(erasure.table, erasure.key):
            if each.begun_seq > seq:
                yield None
            elif each.committed_seq is None:
                yield each.keys if self._was_erased(erasure.table, erasure.key, seq) else None
            else:
                erased_by = self.owner(each.keys, erasure.key, each.committed_seq).erased_by
                yield each.keys if erased_by is not None and erased_by <= seq else None

    def cleared_at(self, file: FileKeys) -> int | None:
        """When an erased attachment was purged from this node's disk, in microseconds; None until then."""
        if self.parts_left(file):
            return None
        if any(self._table.number in each.keys for each in self._state.erasures.summaries):
            return None
        for pending in self._state.erasures.values():
            if pending.table == self._table.number and FileKeys.of(pending.key) == file:
                return None
        last_chunk = [key for key, _ in self._scan(file.chunks_prefix)][-1:]
        parts = map(self.part, (file.record, *last_chunk, file.manifest))
        seq = max(each.erased_by or 0 for each in parts if each is not None)
        # During an import, the erasure's block may be yet to come.
        return next((row.completed_at for _, row in self.erasures(seq, 1)), None)

    def _was_erased(self, table_number: int, key: str, seq: int) -> bool:
        """Whether a document's newest revision was erased as of block `seq`."""
        stem = keys.revisions_of_table(self._state.number, table_number) + key.encode() + b"\0"
        found = self._disk.cursor(keys.end_of(stem)).seek(stem + keys.revision_suffix(seq, 0))
        erased_by = None if found is None else rows.decode_revision(found[1]).erased_by
        return erased_by is not None and erased_by <= seq

    def _files(self, prefix: str, after: str = "") -> Iterator[StoredFile]:
        while page := list(islice(self._scan(prefix, after), UPLOADS_AT_ONCE)):
            for after, record in page:
                if (file := FileKeys.of(after)) is not None:
                    yield self._stored(file, record)

    def _stored(self, file: FileKeys, record: rows.Current) -> StoredFile:
        manifest = self._current(file.manifest)
        return StoredFile(file, record.seq, record.op == _LIVE, None if manifest is None else manifest.seq)

    def _scan(self, prefix: str, after: str = "") -> Iterator[tuple[str, rows.Current]]:
        self._state.check_not_deleted()
        base = self._table.current_prefix
        start = base + (after.encode() + b"\0" if after else prefix.encode())
        for key, row in self._disk.scan(start, keys.end_of(base + prefix.encode())):
            yield key[len(base) :].decode(), rows.decode_current(row)

    def _current(self, key: str) -> rows.Current | None:
        self._state.check_not_deleted()
        row = self._disk.get(self._table.current_prefix + key.encode())
        return None if row is None else rows.decode_current(row)

    def _revision(self, row_key: bytes) -> rows.RevisionRow:
        self._state.check_not_deleted()
        row = self._disk.get(row_key)
        if row is None:
            raise InvariantBroken(
                f"ledger {self._state.number}: a revision of a file or its owner is missing"
            )
        return rows.decode_revision(row)
