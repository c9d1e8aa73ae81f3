"""Uploads of files: their chunks, and their commit with a revision of the owning document."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from node import limits
from node.ledger.committer import GROUP_SIZE_BYTES_MAX
from node.problems import Problem
from node.service.attachments import Owner, live_part
from node.service.writer import Stamp, Writer, committed, refusal
from node.upkeep.attachment_cleanup import paced
from node.upkeep.disk_space import DiskReserveReached, DiskSpace
from node.upkeep.quotas import Quotas
from stele.format.attachment import (
    CHUNK_SIZE_BYTES,
    FileKeys,
    UploadRecord,
    chunk_content,
    chunk_payload,
    decode_manifest,
    decode_record,
)
from stele.format.names import table_name, table_number
from stele.format.times import datetime_of
from stele.rules.system import ATTACHMENTS_TABLE
from stele.wire.attachments import Attached, Attachment, Upload
from storage.attachments import StoredFile, StoredFiles
from storage.commands import Condition, Erase, Operation, Transact
from storage.errors import TableDropped
from storage.journal.blocks import decode_leaf
from storage.outcomes import Committed, Refused

DIGESTS_KEPT_MAX = 1_024
"""The most uploads whose partial digests are cached. Evicted digests are computed again."""

HASHED_PER_CHUNK_MAX = 4
"""The most stored chunks that are hashed each time a chunk arrives, to leave little for the commit."""

HASHING_S_MAX = 5.0
"""How long one commit request may spend hashing uploaded files. A retry resumes the hashing."""

COMMIT_ATTEMPTS_MAX = 16
"""The most attempts to attach files to a document's current content while other clients change it."""


@dataclass
class _Digest:
    """The SHA-256 of an upload's first chunks."""

    state: hashlib._Hash = field(default_factory=hashlib.sha256)
    chunks: int = 0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class Open(NamedTuple):
    """An upload that the requesting principal began: in progress or already committed, but not erased."""

    files: StoredFiles
    stored: StoredFile
    record: UploadRecord

    @property
    def keys(self) -> FileKeys:
        return self.stored.keys

    @property
    def still_open(self) -> Condition:
        """The condition that the upload has not ended."""
        return Condition(ATTACHMENTS_TABLE, self.keys.record, None, None, "present")


class Commit(NamedTuple):
    """The document write that commits uploaded files. Without `payload`, the content stays the same.

    `context` returns the request's context, or raises Problem. A repeated commit does not call it.
    """

    payload: bytes | None
    conditions: tuple[Condition, ...]
    idempotency_key: str | None
    request_digest: bytes
    context: Callable[[], bytes]


class Uploads:
    """Begins file uploads, stores their chunks and commits them, on the leader.

    Its methods raise Problem, and the errors of `Writer.submit`.
    """

    def __init__(self, writer: Writer, quotas: Quotas, disk_space: DiskSpace) -> None:
        self._writer, self._quotas, self._disk_space = writer, quotas, disk_space
        self._digests: dict[tuple[bytes, FileKeys], _Digest] = {}

    async def begin(
        self, owner: Owner, wanted: UploadRecord, stamp: Stamp, *, needs_document: bool = False
    ) -> tuple[Upload, bool]:
        """Begin an upload, or find the unfinished one of the same principal and file.

        Returns it, and whether it is new.
        """
        self._check_table(owner)
        files, count, was_attached = owner.files, 0, False
        async for each in paced(
            () if files is None else files.files_of(table_number(owner.table_id), owner.key)
        ):
            record = files.part(each.keys.record) if files is not None and each.has_record else None
            if files is None or record is None or record.erased_by is not None:
                continue
            count += 1
            if decode_record(record.payload) == wanted:
                was_attached = was_attached or each.committed_seq is not None
                if each.committed_seq is None and self._is_resumable(owner, each, record.at):
                    resumed = _described(each.keys, wanted, files.chunks(each.keys), record.at)
                    self._check_room(owner, sum(map(wanted.chunk_size_bytes, resumed.missing)))
                    return resumed, False
        if count >= limits.FILES_PER_DOCUMENT_MAX:
            detail = (
                f"document {owner.key!r} has {count} files and unfinished uploads: attach this to another "
                "document, or erase old versions"
            )
            raise Problem("attachment-limit", detail, limit=limits.FILES_PER_DOCUMENT_MAX)
        if not was_attached:  # Otherwise the commit may be a repetition, which its idempotency key shows.
            self._check_write_once(owner)
            if needs_document:
                _current_content(owner)
        self._check_room(owner, wanted.size_bytes)
        view = owner.view
        await self._writer.make_system_table(view.ledger, ATTACHMENTS_TABLE, view.ledger_id)
        keys = owner.keys_of(self._writer.stamps.salt()[:16].hex())
        draft = self._draft(owner, wanted.principal, [(keys.record, wanted.payload())])
        command, outcome = await self._writer.write(draft, stamp, context=b"", turn=None)
        return _described(keys, wanted, [], committed(self._writer.accepted(command, outcome)).at), True

    def open(self, owner: Owner, upload_id: str, principal: str) -> Open:
        """An upload that `principal` has begun. Raises Problem (upload-unknown)."""
        files = owner.files
        stored = None if files is None else files.file(owner.keys_of(upload_id))
        if files is not None and stored is not None and stored.has_record:
            record = decode_record(live_part(files, stored.keys.record).payload)
            is_ended = stored.committed_seq is None and _is_erased_since(owner, stored)
            if record.principal == principal and not is_ended:
                return Open(files, stored, record)
        raise _unknown(upload_id)

    async def put_chunk(self, owner: Owner, upload: Open, number: int, content: bytes, stamp: Stamp) -> None:
        """Store a chunk. A repetition has no effect."""
        record, key = upload.record, upload.keys.chunk(number)
        if number >= record.chunks:
            detail = f"a file of {record.size_bytes} bytes has {record.chunks} chunks, numbered from 0"
            raise Problem("invalid-name", detail, field="chunk")
        if len(content) != record.chunk_size_bytes(number):
            detail = f"chunk {number} must have {record.chunk_size_bytes(number)} bytes, not {len(content)}"
            raise Problem("upload-mismatch", detail)
        payload = chunk_payload(content)
        if upload.files.part(key) is None:
            draft = self._draft(owner, record.principal, [(key, payload)], (upload.still_open,))
            command = await self._writer.prepare(draft, stamp, context=b"")
            is_small = len(payload) <= GROUP_SIZE_BYTES_MAX
            try:
                outcome = await self._writer.committer.commit_step(command, is_small=is_small)
            except DiskReserveReached as error:
                kept = "Earlier chunks keep their space until the upload is aborted or expires"
                raise DiskReserveReached(f"chunk {number} is refused: {error}. {kept}") from error
            if not isinstance(outcome, Refused):
                await self._hash(upload, HASHED_PER_CHUNK_MAX, {number: content})
                return
            if outcome.reason != "write-once":
                raise _unknown(upload.keys.id) if outcome.reason == "version-mismatch" else refusal(outcome)
        if live_part(upload.files, key).payload != payload:
            raise Problem(
                "upload-mismatch",
                f"chunk {number} is already stored with different content: abort the upload",
            )

    async def abort(self, upload: Open, stamp: Stamp, reason: str = "the upload was aborted") -> None:
        """End an upload. Its chunks are erased in the background (node/upkeep/attachment_cleanup.py)."""
        files, by = upload.files, upload.record.principal
        self._digests.pop((files.ledger_id, upload.keys), None)
        command = Erase(
            files.ledger,
            ATTACHMENTS_TABLE,
            upload.keys.record,
            None,
            reason,
            *stamp,
            by,
            ledger_id=files.ledger_id,
        )
        is_open = upload.stored.committed_seq is None
        outcome = await self._writer.committer.submit(command) if is_open else None
        if outcome is None or (isinstance(outcome, Refused) and outcome.reason == "retained"):
            raise _committed_before(upload)
        if isinstance(outcome, Refused) and outcome.reason != "already-erased":
            raise refusal(outcome)

    async def commit(
        self, owner: Owner, uploads: Sequence[Open], wanted: Commit, stamp: Stamp
    ) -> tuple[Attached, bool]:
        """Commit uploaded files together with a new revision of the document that they are attached to.

        Returns (the attached files, whether an earlier request had already made this commit).
        """
        writer, ledger = self._writer, owner.view.ledger
        outcome = self._first_outcome(owner, wanted)
        if outcome is None:
            self._check_table(owner)
            if len({each.record.name for each in uploads}) < len(uploads):
                raise Problem("invalid-field", "the files of one commit must differ in name", field="uploads")
            until_s = asyncio.get_running_loop().time() + HASHING_S_MAX
            for each in uploads:
                if each.stored.committed_seq is not None:
                    raise _committed_before(each)
                await self._check_content(each, until_s, stamp)
            outcome = await self._write(owner, uploads, wanted, stamp)
            for each in uploads:
                self._digests.pop((each.files.ledger_id, each.keys), None)
        writer.store.check_identity(ledger, owner.view.ledger_id)
        version, files, at = outcome.versions[0], uploads[0].files, datetime_of(outcome.at)
        found = []
        for leaf in map(decode_leaf, writer.store.journal(ledger).block(outcome.seq).leaves[1:]):
            if (keys := FileKeys.of(leaf.key)) is not None:
                manifest = decode_manifest(live_part(files, leaf.key).payload)
                found.append(Attachment.of(keys.id, manifest, version, outcome.seq, at))
        table = table_name(owner.table_id)
        return Attached(table, owner.key, version, outcome.seq, outcome.tx.hex(), at, found), outcome.repeated

    def _first_outcome(self, owner: Owner, wanted: Commit) -> Committed | None:
        key = wanted.idempotency_key
        found = None if key is None else owner.store.repeated(owner.view.ledger, key, wanted.request_digest)
        if isinstance(found, Refused):
            raise refusal(found)
        if found is not None and found.seq < table_number(owner.table_id):
            raise Problem(
                "idempotency-key-reused", "the idempotency key was used for a table that was dropped"
            )
        return found

    async def _write(self, owner: Owner, uploads: Sequence[Open], wanted: Commit, stamp: Stamp) -> Committed:
        writer, (tx, at_us) = self._writer, stamp
        ledger, table = owner.view.ledger, table_name(owner.table_id)
        manifests = [(each.keys.manifest, each.record.manifest.payload()) for each in uploads]
        conditions = (*wanted.conditions, *(each.still_open for each in uploads))
        for attempt in range(COMMIT_ATTEMPTS_MAX):
            if attempt:
                tx = writer.next_attempt(ledger, tx)
            draft = self._draft(owner, uploads[0].record.principal, manifests, conditions)
            command = await writer.prepare(draft, (tx, at_us), context=wanted.context())
            payload = wanted.payload
            if payload is None:
                payload, read_seq = _current_content(owner)
                unchanged = Condition(table, owner.key, None, None, "unchanged")
                command = replace(command, conditions=(*conditions, unchanged), read_seq=read_seq)
            command = replace(
                command,
                operations=(Operation("put", table, owner.key, payload, writer.stamps.salt()),),
                idempotency_key=wanted.idempotency_key,
                request_digest=wanted.request_digest,
            )
            outcome = await writer.submit_prepared(command, turn="shared")
            if not isinstance(outcome, Refused):
                return committed(outcome)
            if outcome.condition == len(conditions):
                continue
            if outcome.condition is not None and outcome.condition >= len(wanted.conditions):
                raise _unknown(uploads[outcome.condition - len(wanted.conditions)].keys.id)
            for each in uploads:
                if each.files.part(each.keys.manifest) is not None:
                    raise _committed_before(each)
            writer.accepted(command, outcome)
        detail = f"others keep writing to document {owner.key!r}: repeat the commit, or give it `data`"
        raise Problem("condition-failed", detail)

    async def _check_content(self, upload: Open, until_s: float, stamp: Stamp) -> None:
        """Raise Problem unless the stored chunks are the announced file."""
        record = upload.record
        if missing := record.chunks - len(upload.files.chunks(upload.keys)):
            detail = f"upload {upload.keys.id} lacks {missing} chunks; begin it again to get their numbers"
            raise Problem("upload-incomplete", detail)
        while (digest := await self._hash(upload, 1, {})).chunks < record.chunks:
            if asyncio.get_running_loop().time() > until_s:
                raise Problem("check-incomplete", "the file's digest is being computed; repeat the commit")
            async with self._writer.reads.slice():
                pass
        if digest.state.hexdigest() != record.sha256:
            await self.abort(upload, stamp, "the chunks do not have the announced digest")
            detail = f"the chunks of upload {upload.keys.id} do not have the announced SHA-256; it is aborted"
            raise Problem("upload-mismatch", detail, field="sha256")

    async def _hash(self, upload: Open, chunks_max: int, known: Mapping[int, bytes]) -> _Digest:
        """Add up to `chunks_max` more stored chunks to an upload's running hash.

        `known` maps chunk numbers to contents already in memory. Stored chunks never change.
        """
        place = upload.files.ledger_id, upload.keys
        digest = self._digests[place] = self._digests.pop(place, _Digest())
        if len(self._digests) > DIGESTS_KEPT_MAX:
            del self._digests[next(iter(self._digests))]
        async with digest.lock:
            for _ in range(chunks_max):
                content = known.get(digest.chunks) or _stored_chunk(upload, digest.chunks)
                if content is None:
                    break
                state = digest.state.copy()  # The thread goes on if the request is cancelled.
                await asyncio.to_thread(state.update, content)
                digest.state, digest.chunks = state, digest.chunks + 1
        return digest

    def _draft(
        self,
        owner: Owner,
        by: str,
        documents: Sequence[tuple[str, bytes]],
        conditions: tuple[Condition, ...] = (),
    ) -> Transact:
        salt, view = self._writer.stamps.salt, owner.view
        system = tuple([Operation("put", ATTACHMENTS_TABLE, *each, salt()) for each in documents])
        draft = Transact(view.ledger, b"", 0, by, (), conditions, system=system)
        return replace(draft, ledger_id=view.ledger_id, table_ids=(owner.table_id,))

    def _is_resumable(self, owner: Owner, upload: StoredFile, begun_us: int) -> bool:
        """Whether an upload has not ended, and has enough time left."""
        age_s = (self._writer.stamps.now_us() - begun_us) / 1_000_000
        return age_s < limits.UPLOAD_RESUMED_S_MAX and not _is_erased_since(owner, upload)

    def _check_table(self, owner: Owner) -> None:
        """Raise an error if the table cannot take attachments, before the client uploads the whole file."""
        name = table_name(owner.table_id)
        table = owner.view.table(name)
        if table is None or table.state != "active":
            raise TableDropped(name)
        if table.entry.system:
            raise Problem("rule-refused", f"table {name!r} is a system table, which only the cluster writes")
        approvals = owner.store.table_rules(owner.view.ledger, name).approvals
        if approvals is not None and any(rule.operation == "put" for rule in approvals.rules):
            detail = (
                f"table {name!r} requires approvals of each put, and signatures do not cover files: attach "
                "the file to a document of another table, and have its SHA-256 approved here"
            )
            raise Problem("approval-required", detail)

    def _check_room(self, owner: Owner, missing_size_bytes: int) -> None:
        """Refuse a file that cannot fit, before its chunks take the room of other writes."""
        if base64_size_bytes := missing_size_bytes * 4 // 3:
            self._quotas.admit_upload(owner.view.ledger, base64_size_bytes)
            self._disk_space.admit_upload(base64_size_bytes)

    def _check_write_once(self, owner: Owner) -> None:
        table = owner.view.table(table_name(owner.table_id))
        if table is None or table.entry.write_once_seq is None:
            return
        if owner.view.get(table.name, owner.key) is not None:
            detail = (
                f"table {table.name!r} is write-once, and document {owner.key!r} was written before: commit "
                "all files together with the data of a new document"
            )
            raise Problem("write-once", detail)


def _stored_chunk(upload: Open, number: int) -> bytes | None:
    """The content of a chunk, if it is stored. Raises Problem (upload-unknown) if it is erased."""
    part = upload.files.part(upload.keys.chunk(number))
    if part is not None and part.erased_by is not None:
        raise _unknown(upload.keys.id)
    return None if part is None else chunk_content(part.payload)


def _current_content(owner: Owner) -> tuple[bytes, int]:
    """Read the document to which files will be attached. Raises Problem.

    Returns (its newest content, number of the ledger's newest block at the time of the read).
    """
    owner.store.check_identity(owner.view.ledger, owner.view.ledger_id)
    view = owner.store.view(owner.view.ledger)
    newest = view.history(owner.table_id, owner.key, None, 1)
    if newest and newest[0].payload:
        return newest[0].payload, view.seq
    slug, what = "not-found", "does not exist"
    if newest:
        slug, what = ("gone", "was deleted") if newest[0].op == "delete" else ("erased", "was erased")
    raise Problem(slug, f"document {owner.key!r} {what}: give `data` to write it together with its files")


def _is_erased_since(owner: Owner, upload: StoredFile) -> bool:
    """Whether the owner's newest revision was erased after the upload began, which ends the upload."""
    newest = owner.view.history(owner.table_id, owner.key, None, 1)
    return bool(newest) and (newest[0].erased_by or 0) > upload.begun_seq


def _described(keys: FileKeys, record: UploadRecord, stored: list[str], begun_us: int) -> Upload:
    known = set(stored)
    missing = [number for number in range(record.chunks) if keys.chunk(number) not in known]
    return Upload(
        keys.id, CHUNK_SIZE_BYTES, missing, datetime_of(begun_us + limits.UPLOAD_LIFE_S * 1_000_000)
    )


def _unknown(upload_id: str) -> Problem:
    detail = (
        f"the principal has no upload {upload_id} for this document; it may have been aborted, have expired, "
        "or have ended with the document's erasure"
    )
    return Problem("upload-unknown", detail)


def _committed_before(upload: Open) -> Problem:
    return Problem("upload-committed", f"another request has committed upload {upload.keys.id}")
