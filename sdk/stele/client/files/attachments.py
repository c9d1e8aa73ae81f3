"""Attaching, listing, proving and downloading the files of a document."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from datetime import datetime
from typing import Any

import msgspec

from stele.client.documents.single import _precondition
from stele.client.encoding import encode_json
from stele.client.errors import (
    PROBLEM_PREFIX,
    Gone,
    Invalid,
    NotFound,
    Problem,
    ServerFailed,
    SteleError,
    VerificationFailed,
)
from stele.client.files.local_files import Content, File, Place, Source, Staged, sources_of, staged
from stele.client.limits import ATTEMPT_TIMEOUT_S, STALL_TIMEOUT_S
from stele.client.models import Json, Key, Members, key_text
from stele.client.proofs.reads import Floor, checked
from stele.client.proofs.receipts import Receipts
from stele.client.session import LedgerSession, idempotency_key_of, name_and_id
from stele.client.transport import retry
from stele.client.transport.http import Request
from stele.common.observer import Warn, log_warning
from stele.common.user_files import FileChanged
from stele.format.attachment import (
    CHUNK_SIZE_BYTES,
    FILE_SIZE_BYTES_MAX,
    FILES_PER_COMMIT_MAX,
    ID_PATTERN,
    MEDIA_TYPE_DEFAULT,
)
from stele.format.names import table_name
from stele.verify.attachment import files_in
from stele.wire import attachments as wire
from stele.wire.attachments import Attached, Attachment, Upload

CHUNKS_AT_ONCE = 2
"""Chunks in transit. With more, other clients' writes wait longer."""

ATTEMPTS_MAX = 8
"""Maximum attempts to attach files, if another request ends the upload or the server's hash check is slow."""

_RESTARTED = ("upload-committed", "check-incomplete")
_NO_ROOM = ("quota-exceeded", "disk-space-short")

_logger = logging.getLogger("stele.client")

OnProgress = Callable[[int, int], object]
"""A progress callback that takes (bytes transferred, total bytes). It must not block."""

_is_id = re.compile(ID_PATTERN).fullmatch


def _uncertainty(file: Attachment) -> str:
    return (
        f"an erased file may have replaced {file.name!r} of version {file.version}. If that is current, "
        f"download it by its id {file.id}, and attach it again"
    )


class Attachments:
    """The files of documents.

    `table` is a name, or an id, which also reaches a dropped table whose name another one has taken. `file`
    is an Attachment, its id, or a name, which means the current file of that name.
    """

    def __init__(self, session: LedgerSession, receipts: Receipts) -> None:
        self._session, self._receipts = session, receipts

    async def attachments(
        self,
        table: str,
        key: Key,
        *,
        superseded: bool = False,
        as_of_seq: int | None = None,
        verify: bool | None = None,
        warn: Warn = log_warning,
        on_erased: Callable[[int], object] | None = None,
    ) -> list[Attachment]:
        """List the files attached to a document, sorted by name, even if the document is deleted.

        `superseded`: include files that are no longer current. `as_of_seq`: list the files as of that block.
        `verify`, the default with a trust policy, proves each file, but not that the list is complete. `warn`
        is called for each file left out only because a since-erased file may have replaced it. `on_erased`
        gets the newest block that has erased files of the document. Raises NotFound, Gone (erased),
        VerificationFailed.
        """
        key = key_text(key)
        listed = await self._files(table, key, superseded=superseded, as_of_seq=as_of_seq)
        found = listed.attachments
        if listed.erasure is not None and on_erased is not None:
            on_erased(listed.erasure)
        if listed.erasure is not None and not superseded:
            for each in (await self._files(table, key, superseded=True, as_of_seq=as_of_seq)).attachments:
                if each.uncertain:
                    warn(f"document {key!r} of table {table!r}: {_uncertainty(each)}")
        if self._session.should_verify(verify):
            for each in found:
                await self._proved(table, key, each)
        return found

    async def attachment_receipt(self, table: str, key: Key, file: str | Attachment) -> bytes:
        """A verified receipt of a file, as JSON text, which `stele verify` checks together with the file.

        It proves name, size and SHA-256, and the table, key and version of the document, without its
        content. Raises as `attachments`.
        """
        key = key_text(key)
        found = await self._find(table, key, file)
        return await self._session.for_others(lambda: self._proved(table, key, found))

    async def download(
        self,
        table: str,
        key: Key,
        file: str | Attachment,
        destination: Place,
        *,
        progress: OnProgress | None = None,
        verify: bool | None = None,
    ) -> Attachment:
        """Download a file to a path or a binary file, which gets nothing unless size and SHA-256 are right.

        `verify`, the default with a trust policy, proves the expected size and hash against the ledger.
        Raises NotFound, Gone (erased), VerificationFailed and OSError.
        """
        key = key_text(key)
        with staged(destination) as copy:
            found = await self._find(table, key, file)
            if self._session.should_verify(verify):
                await self._proved(table, key, found)
            await self._receive(table, key, found, copy, progress)
            if (copy.size_bytes, copy.sha256) != (found.size_bytes, found.sha256):
                raise VerificationFailed(f"the server has sent other content than that of {found.name!r}")
            await asyncio.to_thread(copy.publish)
        return found

    def _files_path(self, table: str, key: str, file_id: str | None = None) -> tuple[str, dict[str, str]]:
        name, query = name_and_id(table)
        if file_id is not None and not _is_id(file_id):
            raise Invalid(f"the id of an attachment is 32 lowercase hex digits, not {file_id[:40]!r}")
        path = self._session.document_path(name, key) + "/attachments"
        return f"{path}/{file_id}" if file_id else path, query

    async def _files(
        self, table: str, key: str, *, superseded: bool, as_of_seq: int | None = None
    ) -> wire.Attachments:
        path, query = self._files_path(table, key)
        if as_of_seq is not None:
            query |= {"as_of_seq": str(as_of_seq)}
        history = {"history": "true"} if superseded else {}
        return await self._session.fetch(Request("GET", path, query | history), wire.Attachments)

    async def _find(self, table: str, key: str, file: str | Attachment) -> Attachment:
        """Look up an attachment by its id or name. The server's response is not verified."""
        if isinstance(file, Attachment):
            return file
        if not isinstance(file, str):
            raise Invalid(f"a file is an Attachment, its id or its name, not {type(file).__name__}")
        listed = await self._files(table, key, superseded=True)
        named = [each for each in listed.attachments if each.name == file]
        matches = [each for each in listed.attachments if each.id == file] or [
            each for each in named if not each.superseded
        ]
        if matches:
            return matches[0]
        if _is_id(file):  # The server says whether it was erased.
            path, query = self._files_path(table, key, file)
            found = await self._session.fetch(Request("GET", path, query), Attachment)
            if found.id == file:
                return found
        detail = f"document {key!r} of table {table!r} has no current file {file!r}"
        if listed.erasure is not None:
            detail += f": block {listed.erasure} has erased files of it, with their names"
        if named and named[0].uncertain:
            detail += f"; {_uncertainty(named[0])}"
        elif named:
            detail += f". The superseded file of version {named[0].version} has the id {named[0].id}"
        if listed.erasure is None:
            raise NotFound(detail)
        raise Gone(
            detail,
            problem=Problem(PROBLEM_PREFIX + "erased", status=410, detail=detail, erasure=listed.erasure),
        )

    async def _proved(self, table: str, key: str, file: Attachment) -> bytes:
        """The receipt of a file. Raises VerificationFailed unless it proves all that `file` says."""
        path, query = self._files_path(table, key, file.id)

        async def read() -> bytes:
            guard = await self._session.guard()
            request = Request("GET", path + "/proof", query | guard.wait_query())
            members = await self._session.fetch(request, dict[str, Any])
            proof = members.pop("proof", None)
            text, report = await self._receipts.checked_receipt("block", {"block": members}, proof, Floor())
            if (block := report.block) is not None:
                seq, at = block.header.seq, datetime.fromisoformat(block.header.at)
                for each in checked("the manifest is invalid", report.note, lambda: files_in(block)):
                    named = each.manifest
                    is_owner = named.key == key and table in (named.table, table_name(named.table))
                    proved = Attachment.of(each.id, named, each.version, seq, at)
                    if is_owner and proved == msgspec.structs.replace(
                        file, superseded=False, uncertain=False
                    ):
                        return text
            raise VerificationFailed(
                f"the journal does not hold {file.name!r} as a file of document {key!r}", seen=report.note
            )

        return await self._session.with_quorum(read)

    async def _receive(
        self, table: str, key: str, file: Attachment, copy: Staged, progress: OnProgress | None
    ) -> None:
        """Download a file into `copy`. Resumes on any node, until no bytes arrive for a whole timeout."""
        path, query = self._files_path(table, key, file.id)
        clock, failures = asyncio.get_running_loop().time, 0
        until_s = clock() + self._session.transport.timeout_s
        while True:
            before = copy.size_bytes
            request = Request("GET", path + "/content", query | {"offset_bytes": str(before)})
            try:
                return await self._stream(self._session.of_this_ledger(request), file, copy, progress)
            except (SteleError, retry.RetryLater, *retry.CONNECTION_ERRORS) as error:
                if copy.size_bytes > before:
                    until_s, failures = clock() + self._session.transport.timeout_s, 0
                if not retry.passes(error) or clock() >= until_s:
                    final = retry.final_error(error)
                    raise final from (error.__cause__ if final is error else error)
                failures += 1
                await asyncio.sleep(retry.wait_s(error, failures))

    async def _stream(
        self, request: Request, file: Attachment, copy: Staged, progress: OnProgress | None
    ) -> None:
        clock = asyncio.get_running_loop().time
        async with (
            asyncio.timeout(ATTEMPT_TIMEOUT_S) as patience,
            self._session.transport.open(request) as response,
        ):
            with self._session.transport.watching(response, patience):
                while True:
                    if progress is not None:
                        progress(copy.size_bytes, file.size_bytes)
                    if not patience.expired():
                        patience.reschedule(clock() + STALL_TIMEOUT_S)
                    if not (piece := await response.content.readany()):
                        return
                    if copy.size_bytes + len(piece) > min(file.size_bytes, FILE_SIZE_BYTES_MAX):
                        raise VerificationFailed(f"the server sends more than the bytes of {file.name!r}")
                    # Not on a thread: a timeout in between would leave the size unknown.
                    copy.write(piece)

    async def attach(
        self,
        table: str,
        key: Key,
        source: Content,
        *,
        name: str | None = None,
        media_type: str | None = None,
        data: Json | None = None,
        context: Members | None = None,
        if_version: int | None = None,
        if_absent: bool = False,
        idempotency_key: Key | None = None,
        progress: OnProgress | None = None,
        refuse_growth: bool = True,
    ) -> Attachment:
        """Attach a file of up to 1 GiB to a document.

        `source` is a path, bytes or an open binary file. By default, `name` is the last part of the path, and
        `media_type` follows from the name.

        The file is committed with a new revision, which has `data`, or else the document's present content.
        It is kept as long as that revision's content. After an interruption, the same call sends only the
        missing chunks; a failed call rewinds an open file to where it was. Raises as `put`, OSError, and
        Invalid if the file grows or changes before the commit. To store a live log up to the size that it had
        when the call began, pass `refuse_growth=False`.

            await ledger.attach("patients", "p-4", "scan.pdf")
        """
        attached = await self.attach_many(
            table,
            key,
            [File(source, name, media_type)],
            data=data,
            context=context,
            if_version=if_version,
            if_absent=if_absent,
            idempotency_key=idempotency_key,
            progress=progress,
            refuse_growth=refuse_growth,
        )
        return attached.attachments[0]

    async def attach_many(
        self,
        table: str,
        key: Key,
        files: Sequence[File],
        *,
        data: Json | None = None,
        context: Members | None = None,
        if_version: int | None = None,
        if_absent: bool = False,
        idempotency_key: Key | None = None,
        progress: OnProgress | None = None,
        refuse_growth: bool = True,
    ) -> Attached:
        """Attach up to 100 files in one revision, as a write-once table requires. See `attach`."""
        if self._session.signer is not None:
            raise Invalid("a signature does not cover files: attach without a signer")
        if not 1 <= len(files) <= FILES_PER_COMMIT_MAX or not all(isinstance(each, File) for each in files):
            raise Invalid(f"give 1 to {FILES_PER_COMMIT_MAX} files, each a stele.client.File")
        path = self._session.document_path(table, key_text(key))
        headers = _precondition(if_version, if_absent)
        repeat_key = idempotency_key_of(idempotency_key)
        data_member = b"" if data is None else b',"data":' + encode_json(data, "data")
        begin_headers = {"Stele-Document": "exists"} if data is None else {}
        writer = self._session if context is None else self._session.with_context(context)
        uploader = Attachments(self._session.with_context(None), self._receipts)
        async with (
            sources_of(files, refuse_growth=refuse_growth) as sources,
            uploader._releasing_space(path) as ids,
        ):
            for attempt in range(1, ATTEMPTS_MAX + 1):
                ids.clear()
                uploads = []
                for source in sources:
                    uploads.append(await uploader._begin(path, begin_headers, source))
                    ids.append(uploads[-1].id)
                await uploader._upload(path, sources, uploads, progress)
                writer.note_ledger(uploader._session.pinned_id)
                body = b'{"uploads":%b%b}' % (msgspec.json.encode(ids), data_member)
                request = Request(
                    "POST", path + "/attachments", body=body, headers=headers, idempotency_key=repeat_key
                )
                try:
                    attached = await writer.fetch(request, Attached)
                    break
                except SteleError as error:
                    if error.slug not in _RESTARTED or attempt == ATTEMPTS_MAX:
                        raise
            self._session.note_written(attached.seq)
            wanted = [(each.name, each.file.size_bytes, each.file.sha256) for each in sources]
            if [(each.name, each.size_bytes, each.sha256) for each in attached.attachments] != wanted:
                raise VerificationFailed(f"the server answers with other files, in block {attached.seq}")
            for upload_id, committed in zip(ids, attached.attachments, strict=True):
                if upload_id != committed.id:  # The idempotency key has committed an earlier upload.
                    await uploader._abort(path, upload_id)
        return attached

    @asynccontextmanager
    async def _releasing_space(self, path: str) -> AsyncIterator[list[str]]:
        """Yield a list to add upload ids to. Aborts those uploads if a file changes or space runs out."""
        ids: list[str] = []
        try:
            yield ids
        except (FileChanged, SteleError) as error:
            if isinstance(error, FileChanged) or error.slug in _NO_ROOM:
                for upload_id in ids:
                    await self._abort(path, upload_id)
            raise

    async def _upload(
        self, path: str, sources: Sequence[Source], uploads: Sequence[Upload], progress: OnProgress | None
    ) -> None:
        """Send the chunks that the uploads lack. Raises FileChanged."""
        missing = [
            (source, upload.id, number)
            for source, upload in zip(sources, uploads, strict=True)
            for number in upload.missing
        ]
        total_bytes = sum(each.file.size_bytes for each in sources)
        done_bytes = total_bytes - sum(source.chunk_size_bytes(number) for source, _, number in missing)

        async def send(chunks: Iterator[tuple[Source, str, int]]) -> None:
            nonlocal done_bytes
            for source, upload_id, number in chunks:
                content = await asyncio.to_thread(
                    source.file.read, number * CHUNK_SIZE_BYTES, CHUNK_SIZE_BYTES
                )
                place, headers = f"{path}/uploads/{upload_id}/{number}", {"Content-Type": MEDIA_TYPE_DEFAULT}
                await self._session.call(Request("PUT", place, body=content, headers=headers))
                done_bytes += len(content)
                if progress is not None:
                    progress(done_bytes, total_bytes)

        if progress is not None:
            progress(done_bytes, total_bytes)
        shared = iter(missing)
        senders = [asyncio.create_task(send(shared)) for _ in range(CHUNKS_AT_ONCE)]
        try:
            await asyncio.gather(*senders)
        finally:
            for each in senders:
                each.cancel()
            await asyncio.wait(senders)
        for source in sources:
            await asyncio.to_thread(source.file.check_unchanged)

    async def _begin(self, path: str, headers: dict[str, str], source: Source) -> Upload:
        body = encode_json(
            {
                "name": source.name,
                "media_type": source.media_type,
                "size_bytes": source.file.size_bytes,
                "sha256": source.file.sha256,
            }
        )
        request = Request("POST", path + "/uploads", body=body, headers=headers)
        upload = await self._session.fetch(request, Upload)
        is_known = upload.chunk_size_bytes == CHUNK_SIZE_BYTES and upload.id.isalnum()
        if not is_known or not all(0 <= each < source.chunks for each in upload.missing):
            raise ServerFailed(f"the server asks for chunks that {source.name} does not have")
        return upload

    async def _abort(self, path: str, upload_id: str) -> None:
        try:
            await self._session.call(Request("DELETE", f"{path}/uploads/{upload_id}"))
        except SteleError as error:  # The upload expires by itself.
            _logger.info("cannot abort the upload %s: %r", upload_id, error)
