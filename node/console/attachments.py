"""The files of a document: their list, and downloads."""

from __future__ import annotations

import hashlib
from contextlib import aclosing

from aiohttp import web

from node.api.edge.answers import begin_stream
from node.api.edge.route import Call, Content, Routes
from node.config import Config
from node.console.own_api import OwnApi, Refused
from node.console.pages import ROOT, download_headers, page
from node.problems import Problem
from stele.format.attachment import MEDIA_TYPE_DEFAULT
from stele.wire.attachments import Attachment, Attachments

ROUTES = Routes("console", ROOT)


async def attachments_of(call: Call, api: OwnApi, path: tuple[str, ...]) -> list[Attachment]:
    """The files of the document at `path`, including superseded ones. Raises Refused."""
    try:
        found: Attachments = await api.get(call, *path, "attachments", kind=Attachments, history="true")
    except Refused as refused:
        if refused.slug not in ("not-found", "erased"):
            raise
        return []
    return found.attachments


@ROUTES(
    "GET",
    "/ledgers/{ledger}/tables/{table}/documents/{key}/attachments/{attachment}",
    "The file.",
    permission="public",
    content=Content(MEDIA_TYPE_DEFAULT),
    streams=True,
)
@page
async def download_attachment(call: Call, api: OwnApi, config: Config) -> web.StreamResponse:
    """Download a file, never with its own media type. The response breaks off unless its SHA-256 is right."""
    ledger, table, key, file_id = call.names
    path = ("ledgers", ledger, "tables", table, "documents", key, "attachments", file_id)
    file: Attachment = await api.get(call, *path, kind=Attachment)
    headers = {**download_headers(file.name), "Content-Length": str(file.size_bytes)}
    async with aclosing(api.stream(call, *path, "content")) as parts:
        # One part is held back: a browser keeps a file once it has all bytes.
        held = await anext(parts, b"")
        digest = hashlib.sha256(held)
        response = await begin_stream(call, config.node_id, MEDIA_TYPE_DEFAULT, headers)
        async for part in parts:
            await response.write(held)
            digest.update(held := part)
    if digest.hexdigest() != file.sha256:
        raise Problem("internal-error", f"attachment {file_id} does not match its SHA-256: run steled fsck")
    await response.write_eof(held)
    return response
