"""Reads the committed files of a document."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from node.problems import Problem
from node.upkeep.sweeping import paced
from stele.format.attachment import FileKeys, chunk_content, decode_manifest, owner_part
from stele.format.times import datetime_of
from stele.wire.attachments import Attachment
from storage.attachments import StoredFiles
from storage.errors import TableUnknown
from storage.journal.blocks import table_number
from storage.rows import RevisionRow
from storage.store import Store
from storage.view import View


@dataclass(frozen=True)
class Owner:
    """A document that has files or may get some. Its table may be dropped."""

    store: Store
    view: View
    table_id: str
    key: str

    @classmethod
    def of(cls, store: Store, view: View, table: str, key: str) -> Owner:
        """`table` is a name or an id. Raises TableUnknown."""
        view.check_table(table)
        if "@" not in table:
            info = view.table(table)
            if info is None:
                raise TableUnknown(table)
            table = info.id
        return cls(store, view, table, key)

    @property
    def files(self) -> StoredFiles | None:
        """Raises LedgerUnknown and LedgerReplaced."""
        self.store.check_identity(self.view.ledger, self.view.ledger_id)
        return self.store.files(self.view.ledger)

    def keys_of(self, file_id: str) -> FileKeys:
        return FileKeys(owner_part(table_number(self.table_id), self.key), file_id)

    async def attachments(self) -> list[Attachment]:
        """The files that are not erased, by name, and then newest first. Raises Problem."""
        newest = self.view.history(self.table_id, self.key, None, 1)
        if not newest:
            raise Problem("not-found", f"there is no document {self.key!r} in table {self.table_id!r}")
        files, found = self.files, list[Attachment]()
        async for each in paced(
            () if files is None else files.files_of(table_number(self.table_id), self.key)
        ):
            if files is not None and each.has_record and each.committed_seq is not None:
                revision = files.owner(each.keys, self.key, each.committed_seq)
                if revision.erased_by is None and each.committed_seq <= self.view.seq:
                    found.append(_described(files, each.keys, revision, each.committed_seq))
        if not found and newest[0].erased_by is not None:
            raise self._erased(newest[0].version, newest[0].erased_by)
        found.sort(key=lambda each: (each.name, -each.seq))
        return [
            replace(each, superseded=place > 0 and found[place - 1].name == each.name)
            for place, each in enumerate(found)
        ]

    def attachment(self, file_id: str) -> Attachment:
        """A committed file. Raises Problem (not-found, erased)."""
        files, keys, revision, seq = self._committed(file_id)
        return _described(files, keys, revision, seq)

    def manifest(self, file_id: str) -> RevisionRow:
        """The revision of a file's manifest. Raises as `attachment`."""
        files, keys, _, _ = self._committed(file_id)
        return live_part(files, keys.manifest)

    def chunk(self, file_id: str, number: int) -> bytes:
        """The content of a chunk. Raises as `attachment`, also if the file was erased since the last one."""
        files, keys, _, _ = self._committed(file_id)
        return chunk_content(live_part(files, keys.chunk(number)).payload)

    def _committed(self, file_id: str) -> tuple[StoredFiles, FileKeys, RevisionRow, int]:
        files, keys = self.files, self.keys_of(file_id)
        found = None if files is None else files.file(keys)
        if files is None or found is None or found.committed_seq is None:
            raise Problem("not-found", f"document {self.key!r} has no attachment {file_id}")
        revision = files.owner(keys, self.key, found.committed_seq)
        if revision.erased_by is not None:
            raise self._erased(revision.version, revision.erased_by)
        return files, keys, revision, found.committed_seq

    def _erased(self, version: int, erased_by: int) -> Problem:
        detail = f"version {version} of document {self.key!r} was erased by block {erased_by}, with its files"
        return Problem("erased", detail, erasure=erased_by)


def live_part(files: StoredFiles, key: str) -> RevisionRow:
    """A document of a file. Raises Problem (erased)."""
    part = files.part(key)
    if part is None or part.erased_by is not None:
        raise Problem("erased", "a part of the file is erased")
    return part


def _described(files: StoredFiles, keys: FileKeys, owner: RevisionRow, seq: int) -> Attachment:
    manifest = decode_manifest(live_part(files, keys.manifest).payload)
    return Attachment.of(keys.id, manifest, owner.version, seq, datetime_of(owner.at))
