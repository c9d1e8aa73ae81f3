"""Attachments: upload files, commit them with a document, list and download them."""

from __future__ import annotations

import re
from functools import partial
from typing import Annotated
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from node import limits
from node.api.edge.answers import WholeAnswer, answer, answer_struct, begin_stream, encode
from node.api.edge.bodies import Bodies, document_too_large
from node.api.edge.context import CONTEXT, sent_context
from node.api.edge.gate import Gate
from node.api.edge.parameters import (
    AnyTableId,
    Cosignatures,
    Cosigners,
    LedgerQuery,
    ReadQuery,
    ViewQuery,
    table_of,
)
from node.api.edge.preconditions import idempotency_key, request_digest, write_conditions
from node.api.edge.route import (
    IDEMPOTENCY_KEY,
    IF_MATCH,
    IF_NONE_MATCH,
    REPLAYED,
    Call,
    Content,
    Header,
    Routes,
)
from node.api.edge.sender import stamp
from node.api.v1 import schemas
from node.config import Config
from node.problems import Problem
from node.service.attachments import Owner
from node.service.proofs import Proofs
from node.service.uploads import Commit, Uploads
from node.service.views import Views, check_complete
from node.service.writer import Writer
from stele.format.attachment import (
    CHUNK_SIZE_BYTES,
    FILE_SIZE_BYTES_MAX,
    FILES_PER_COMMIT_MAX,
    MEDIA_TYPE_DEFAULT,
    UploadRecord,
    check_file_name,
    check_media_type,
)
from stele.format.errors import InvalidName
from stele.verify.proof_shape import BlockProof
from stele.wire.attachments import Attached, Attachment, Attachments, Upload
from stele.wire.members import Data
from storage.rows import Sealed

_NOT_PLAIN = re.compile(r"[^A-Za-z0-9 ._()+,=@-]")
_DOCUMENT = Header(
    "Stele-Document",
    "Refuse the upload unless the document exists, as a commit without `data` would.",
    "^exists$",
    "exists",
)
_BYTES = Content(MEDIA_TYPE_DEFAULT, {"type": "string", "format": "binary"})


class UploadBody(schemas.Strict, kw_only=True, frozen=True):
    """The file to upload. A name has up to 255 bytes, without control characters and slashes."""

    name: Annotated[str, Meta(min_length=1, max_length=255, examples=["scan.pdf"])]
    media_type: Annotated[str, Meta(examples=["application/pdf"])] = MEDIA_TYPE_DEFAULT
    size_bytes: Annotated[schemas.Count, Meta(description=f"At most {FILE_SIZE_BYTES_MAX}.")]
    sha256: schemas.Hash


class AttachBody(schemas.Strict, kw_only=True, frozen=True):
    """A request to attach finished uploads to a new revision of a document.

    Without `data`, the new revision keeps the document's current content.
    """

    uploads: Annotated[list[schemas.Hex32], Meta(min_length=1, max_length=FILES_PER_COMMIT_MAX)]
    data: Data | UnsetType = UNSET


class _CanonicalData(msgspec.Struct):
    data: msgspec.Raw | UnsetType = UNSET


class OwnerQuery(ReadQuery, kw_only=True, frozen=True):
    table_id: AnyTableId | UnsetType = UNSET


class AttachmentsQuery(ViewQuery, kw_only=True, frozen=True):
    table_id: AnyTableId | UnsetType = UNSET
    superseded: Annotated[bool, Meta(description="Also list files whose name a current one has.")] = False
    history: Annotated[bool, Meta(description="List all files that are not erased.")] = False


class ContentQuery(OwnerQuery, kw_only=True, frozen=True):
    offset_bytes: Annotated[
        int, Meta(ge=0, le=FILE_SIZE_BYTES_MAX, description="Skip so many bytes, to resume a download.")
    ] = 0


class ManifestQuery(OwnerQuery, kw_only=True, frozen=True):
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


ROUTES = Routes("attachments", "/v1/ledgers/{ledger}/tables/{table}/documents/{key}")


async def _owner(call: Call, query: LedgerQuery, views: Views) -> Owner:
    """Resolve the request's path to the document that owns the attachments.

    Raises what `Views.view` raises, and TableUnknown.
    """
    _, name, key = call.names[:3]
    view = await views.view(call.reading(query))
    if call.method != "GET":
        call.read_seq = None
    elif not (isinstance(query, ManifestQuery) or (isinstance(query, AttachmentsQuery) and query.history)):
        check_complete(view)  # Erasures and reads of the past need those two in the source of a move.
    table_id = query.table_id if isinstance(query, OwnerQuery | AttachmentsQuery) else UNSET
    return Owner.of(views.store, view, table_of(name, table_id), key)


@ROUTES(
    "POST",
    "/uploads",
    {200: "The unfinished upload of this file.", 201: "The upload is begun."},
    permission="write",
    headers=(_DOCUMENT,),
    body=UploadBody,
    problems=(
        "attachment-too-large",
        "attachment-limit",
        "write-once",
        "approval-required",
        "rule-refused",
        "not-found",
        "gone",
        "erased",
    ),
)
async def begin_upload(
    call: Call, query: LedgerQuery, bodies: Bodies, views: Views, writer: Writer, uploads: Uploads
) -> WholeAnswer[Upload]:
    """Begin to upload a file for a document, which need not exist yet.

    If the same principal repeats the request, its unfinished upload resumes, and the response lists the
    chunks that are still missing.
    """
    body, _ = await bodies.parse(call, UploadBody)
    if body.size_bytes > FILE_SIZE_BYTES_MAX:
        detail = f"a file has at most {FILE_SIZE_BYTES_MAX} bytes, not {body.size_bytes}: split it"
        raise Problem("attachment-too-large", detail, field="size_bytes", limit=FILE_SIZE_BYTES_MAX)
    try:
        name, media_type = check_file_name(body.name), check_media_type(body.media_type)
    except InvalidName as error:
        raise Problem("invalid-field", str(error), field=error.field) from error
    owner = await _owner(call, query, views)
    sha256, principal = body.sha256.strip(), call.principal.name
    wanted = UploadRecord(name, media_type, body.size_bytes, sha256, owner.table_id, owner.key, principal)
    needs_document = call.has_flag(_DOCUMENT)
    upload, is_new = await uploads.begin(owner, wanted, stamp(call, writer), needs_document=needs_document)
    return answer_struct(upload, status=201 if is_new else 200)


@ROUTES(
    "PUT",
    "/uploads/{upload}/{chunk}",
    {204: "The chunk is stored."},
    permission="write",
    body=_BYTES,
    body_size_bytes_max=CHUNK_SIZE_BYTES,
    problems=("upload-unknown", "upload-mismatch", "erased"),
)
async def put_chunk(
    call: Call, query: LedgerQuery, bodies: Bodies, views: Views, writer: Writer, uploads: Uploads
) -> web.Response:
    """Store a chunk of an upload.

    Chunks are numbered from 0, and may come in any order. All but the last have `chunk_size_bytes`.
    """
    content = await bodies.read(call)
    owner = await _owner(call, query, views)
    upload = uploads.open(owner, call.names[3], call.principal.name)
    await uploads.put_chunk(owner, upload, int(call.names[4]), content, stamp(call, writer))
    return web.Response(status=204)


@ROUTES(
    "DELETE",
    "/uploads/{upload}",
    {204: "The upload is ended."},
    permission="write",
    problems=("upload-unknown", "upload-committed"),
)
async def abort_upload(
    call: Call, query: LedgerQuery, views: Views, writer: Writer, uploads: Uploads
) -> web.Response:
    """Abort an unfinished upload. Its chunks are erased in the background."""
    owner = await _owner(call, query, views)
    await uploads.abort(uploads.open(owner, call.names[3], call.principal.name), stamp(call, writer))
    return web.Response(status=204)


@ROUTES(
    "POST",
    "/attachments",
    {201: "The files and a new revision of the document are committed."},
    permission="write",
    headers=(IF_MATCH, IF_NONE_MATCH, IDEMPOTENCY_KEY, CONTEXT),
    body=AttachBody,
    body_size_bytes_max=limits.DOCUMENT_SIZE_BYTES_MAX + (8 << 10),
    problems=(
        "upload-unknown",
        "upload-incomplete",
        "upload-mismatch",
        "upload-committed",
        "check-incomplete",
        "condition-failed",
        "constraint-violation",
        "write-once",
        "unique-violation",
        "index-value-too-large",
        "approval-required",
        "rule-refused",
        "not-found",
        "gone",
        "erased",
    ),
)
async def commit_attachments(
    call: Call, query: LedgerQuery, bodies: Bodies, views: Views, writer: Writer, uploads: Uploads
) -> WholeAnswer[Attached]:
    """Commit uploads in one block with a new revision of their document.

    The node checks each file's SHA-256 first. The files are kept as long as the content of this revision.
    """
    body, canonical = await bodies.change(call, AttachBody)
    data = msgspec.json.decode(canonical, type=_CanonicalData).data
    payload = None if isinstance(data, UnsetType) else bytes(data)
    if payload is not None and len(payload) > limits.DOCUMENT_SIZE_BYTES_MAX:
        raise document_too_large("data")
    conditions, repeat_key = write_conditions(call, *call.names[1:3]), idempotency_key(call)
    owner = await _owner(call, query, views)
    found = [uploads.open(owner, each, call.principal.name) for each in body.uploads]
    # Not the ids: a client that repeats the whole operation has uploaded the files again.
    asked = b"\n".join([*(each.record.payload() for each in found), payload or b""])
    digest = b"" if repeat_key is None else request_digest(call, asked)
    wanted = Commit(payload, conditions, repeat_key, digest, partial(sent_context, call))
    attached, is_repeated = await uploads.commit(owner, found, wanted, stamp(call, writer))
    response = answer_struct(attached, status=201)
    if is_repeated:
        response.headers[REPLAYED] = "true"
    return response


@ROUTES("GET", "/attachments", "The files.", permission="read", problems=("not-found", "erased"))
async def list_attachments(call: Call, query: AttachmentsQuery, views: Views) -> WholeAnswer[Attachments]:
    """List the files of a document.

    Like its history, they stay readable after a delete, and in a dropped table.
    """
    owner = await _owner(call, query, views)
    listed = await owner.attachments()
    if query.history:
        return answer_struct(listed)
    found = [each for each in listed.attachments if not each.superseded]
    if query.superseded:
        names = {each.name for each in found}
        found = [each for each in listed.attachments if each.name in names]
    return answer_struct(msgspec.structs.replace(listed, attachments=found))


@ROUTES("GET", "/attachments/{attachment}", "The file.", permission="read", problems=("not-found", "erased"))
async def get_attachment(call: Call, query: OwnerQuery, views: Views) -> WholeAnswer[Attachment]:
    """Describe a file of a document."""
    owner = await _owner(call, query, views)
    file = owner.attachment(call.names[3])
    listed = (await owner.attachments()).attachments
    return answer_struct(next((each for each in listed if each.id == file.id), file))


@ROUTES(
    "GET",
    "/attachments/{attachment}/proof",
    "The block of the file's manifest.",
    permission="read",
    problems=("not-found", "erased", "not-sealed", "not-cosigned", "cosigners-unknown", "log-key-missing"),
)
async def prove_attachment(
    call: Call, query: ManifestQuery, views: Views, proofs: Proofs
) -> WholeAnswer[schemas.Block]:
    """Prove a file's manifest, and which document it belongs to, against a signed checkpoint.

    Returns the block that committed the file. The first revision in that block is the document's. All
    contents but the manifest are left out.
    """
    owner, ledger, file_id = await _owner(call, query, views), call.names[0], call.names[3]
    seq = owner.attachment(file_id).seq

    async def make() -> tuple[tuple[bytes, BlockProof], Sealed]:
        sealed = await views.sealing.covering(ledger, seq)
        manifest, block = owner.manifest(file_id), views.store.journal(ledger).block(seq)
        opened = b',"salt":"%b","data":%b' % (manifest.salt.hex().encode(), manifest.payload)
        revisions = [
            b'{"leaf":%b%b}' % (leaf, opened if index == manifest.leaf_index else b"")
            for index, leaf in enumerate(block.leaves)
        ]
        members = b'"header":%b,"info":%b,"revisions":[%b]' % (
            block.header,
            block.information,
            b",".join(revisions),
        )
        return (members, proofs.prover(ledger, sealed).block(seq)), sealed

    (members, proof), note = await proofs.cosigned(ledger, query, make)
    return answer(b'{%b,"proof":%b}' % (members, encode(msgspec.structs.replace(proof, checkpoint=note))))


@ROUTES(
    "GET",
    "/attachments/{attachment}/content",
    "The file's bytes, with its own media type.",
    permission="read",
    content=Content("*/*", _BYTES.schema),
    answer_headers={"Content-Disposition": "`attachment`, with the file's name."},
    problems=("not-found", "erased"),
    streams=True,
)
async def get_attachment_content(
    call: Call, query: ContentQuery, views: Views, config: Config, gate: Gate
) -> web.StreamResponse:
    """Download a file. The response breaks off if the file is erased meanwhile."""
    owner = await _owner(call, query, views)
    file, offset = owner.attachment(call.names[3]), query.offset_bytes
    if offset > file.size_bytes:
        raise Problem("invalid-parameter", f"the file has {file.size_bytes} bytes", field="offset_bytes")
    headers = {"Content-Length": str(file.size_bytes - offset), **_download_headers(file.name)}
    response = await begin_stream(call, config.node_id, file.media_type, headers)
    while offset < file.size_bytes:
        await gate.check(call)
        number, skipped = divmod(offset, CHUNK_SIZE_BYTES)
        async with views.reads.slice():
            content = owner.chunk(file.id, number)[skipped:]
        await response.write(content)
        offset = (number + 1) * CHUNK_SIZE_BYTES
    await response.write_eof()
    return response


def _download_headers(name: str) -> dict[str, str]:
    """Headers with which a browser saves a file, and never runs it (RFC 6266)."""
    plain = _NOT_PLAIN.sub("_", name)
    return {
        "Content-Disposition": f"attachment; filename=\"{plain}\"; filename*=UTF-8''{quote(name, safe='')}",
        "X-Content-Type-Options": "nosniff",
        "Content-Security-Policy": "sandbox; default-src 'none'",
        "Cache-Control": "no-store",
    }
