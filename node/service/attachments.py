"""Reads the committed files of a document."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise

from msgspec.structs import replace

from node.problems import Problem
from node.upkeep.attachment_cleanup import paced
from stele.format.attachment import FileKeys, chunk_content, decode_manifest, owner_part
from stele.format.names import is_table_id, table_number
from stele.format.times import datetime_of
from stele.wire.attachments import Attachment, Attachments
from storage.attachments import StoredFiles
from storage.errors import TableUnknown
from storage.rows import RevisionRow
from storage.store import Store
from storage.view import Revision, View

_REVISIONS_AT_ONCE = 64


@dataclass
class _Superseding:
    """Finds which of a document's attachments were replaced by a later file of the same name.

    First call `add` for every committed file of the document, including erased files.
    """

    before_seq: int = 0
    """Files committed before this block may have been replaced by an erased file of unknown name."""
    ids: set[str] = field(default_factory=set)
    newest_seqs: dict[str, int] = field(default_factory=dict)
    """By file name: the newest block that committed a file of that name."""

    def add(self, files: StoredFiles, file: FileKeys, seq: int) -> None:
        if (name := files.name(file)) is not None:
            self.newest_seqs[name] = max(seq, self.newest_seqs.get(name, 0))
        elif (ids := files.superseded_by(file)) is not None:
            self.ids.update(ids)
        else:  # Version 0.2.0 has erased it. It may have had the name of any earlier file.
            self.before_seq = max(seq, self.before_seq)

    def covers(self, file: Attachment) -> bool:
        return file.id in self.ids or file.seq < self.newest_seqs[file.name]

    def marked(self, file: Attachment, created_version: int) -> Attachment:
        """Return `file`, flagged if a later file has replaced it, or may have (`uncertain`).

        A file from before the document was last created, at `created_version`, also counts as superseded.
        """
        if file.version < created_version or self.covers(file):
            return replace(file, superseded=True)
        return replace(file, superseded=True, uncertain=True) if file.seq < self.before_seq else file


@dataclass(frozen=True)
class Owner:
    """Identifies a document, even in a dropped table, for reading or adding its attachments."""

    store: Store
    view: View
    table_id: str
    key: str

    @classmethod
    def of(cls, store: Store, view: View, table: str, key: str) -> Owner:
        """Identify a document for access to its attachments.

        `table` is a name or an id. Raises TableUnknown.
        """
        view.check_table(table)
        if not is_table_id(table):
            info = view.table(table)
            if info is None:
                raise TableUnknown(table)
            table = info.id
        return cls(store, view, table, key)

    @property
    def files(self) -> StoredFiles | None:
        """The ledger's stored attachments, if any. Raises LedgerUnknown and LedgerReplaced."""
        self.store.check_identity(self.view.ledger, self.view.ledger_id)
        return self.store.files(self.view.ledger)

    def keys_of(self, file_id: str) -> FileKeys:
        return FileKeys(owner_part(table_number(self.table_id), self.key), file_id)

    async def attachments(self) -> Attachments:
        """The files that are not erased, by name, and then newest first. Raises Problem."""
        newest = self.view.history(self.table_id, self.key, None, 1)
        if not newest:
            raise Problem("not-found", f"there is no document {self.key!r} in table {self.table_id!r}")
        files, found = self.files, list[Attachment]()
        superseding, erasure = _Superseding(), None
        async for each in paced(
            () if files is None else files.files_of(table_number(self.table_id), self.key)
        ):
            if files is None or each.committed_seq is None or each.committed_seq > self.view.seq:
                continue
            superseding.add(files, each.keys, each.committed_seq)
            revision = files.owner(each.keys, self.key, each.committed_seq)
            if revision.erased_by is not None:
                erasure = max(revision.erased_by, erasure or 0)
            elif each.has_record:
                found.append(_described(files, each.keys, revision, each.committed_seq))
        if not found and newest[0].erased_by is not None:
            raise self._erased(newest[0].version, newest[0].erased_by)
        found.sort(key=lambda each: (each.name, -each.seq))
        current = [each.version for each in found if not superseding.covers(each)]
        created = await self._created_again(min(current)) if current else 0
        return Attachments([superseding.marked(each, created) for each in found], self.view.seq, erasure)

    async def _created_again(self, after_version: int) -> int:
        """The newest version after `after_version` that recreated a deleted or erased document, or 0."""
        async for revision, before in paced(pairwise(self._history())):
            if revision.version <= after_version:
                break
            was_erased = before.erased_by is not None and before.erased_by < revision.seq
            if revision.op == "put" and (before.op == "delete" or was_erased):
                return revision.version
        return 0

    def _history(self) -> Iterator[Revision]:
        version = None
        while page := self.view.history(self.table_id, self.key, version, _REVISIONS_AT_ONCE):
            yield from page
            version = page[-1].version

    def attachment(self, file_id: str) -> Attachment:
        """A committed file. Raises Problem (not-found, erased)."""
        files, keys, revision, seq = self._committed(file_id)
        return _described(files, keys, revision, seq)

    def manifest(self, file_id: str) -> RevisionRow:
        """The revision of a file's manifest. Raises as `attachment`."""
        files, keys, _, _ = self._committed(file_id)
        return live_part(files, keys.manifest)

    def chunk(self, file_id: str, number: int) -> bytes:
        """Read one chunk of a file. Raises as `attachment` does, also after an erasure mid-download."""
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
    """Read a stored part of a file, such as a chunk. Raises Problem (erased) if it is gone."""
    part = files.part(key)
    if part is None or part.erased_by is not None:
        raise Problem("erased", "a part of the file is erased")
    return part


def _described(files: StoredFiles, keys: FileKeys, owner: RevisionRow, seq: int) -> Attachment:
    manifest = decode_manifest(live_part(files, keys.manifest).payload)
    return Attachment.of(keys.id, manifest, owner.version, seq, datetime_of(owner.at))
