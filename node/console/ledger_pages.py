"""Pages of a ledger, and of a document with its history."""

from __future__ import annotations

import asyncio

from aiohttp import web
from msgspec import UNSET, UnsetType

from node.api.edge.parameters import Query, Seq, Version
from node.api.edge.route import Call, Routes
from node.console.attachments import attachments_of
from node.console.authors import commits_of
from node.console.contents import Document, laid_out
from node.console.history import history_page
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, path_of, redirect, show_of_ledger
from node.console.protection import protection_of
from node.console.source_state import source_state_of
from node.console.table_names import labels_of
from stele.rules.contexts import SOURCE_TABLE
from stele.wire.ledgers import TableInfo

CONSOLE_PROTECTIONS_MAX = 200
"""A ledger's page shows retention and holds for at most this many tables, because each takes a request."""

ROUTES = Routes("console", ROOT)

_PROVABLE = {"not-found": "missing", "gone": "deleted", "erased": "erased", "table-dropped": "dropped"}
"""Maps the API's error code for an absent document to the state that the document's proof must show."""


class DocumentQuery(Query, kw_only=True, frozen=True):
    version: Version | UnsetType = UNSET
    after: str | UnsetType = UNSET
    block: Seq | UnsetType = UNSET
    """The block whose table is meant. Without `version`, show the version that was the newest then."""


@ROUTES("GET", "/ledgers/{ledger}", "A page.", permission="public", content=HTML)
@page
async def show_ledger(call: Call, api: OwnApi) -> web.Response:
    """Show the tables of a ledger."""
    (ledger,) = call.names
    tables, usage = await asyncio.gather(
        api.get(call, "ledgers", ledger, "tables"), api.get(call, "ledgers", ledger, "usage")
    )
    held = {each["id"]: each for each in usage["tables"]}
    reader = await api.principal(call)
    audited = [each["name"] for each in tables["tables"] if reader.may("audit", ledger, each["name"])]
    protections = {name: await protection_of(call, api, name) for name in audited[:CONSOLE_PROTECTIONS_MAX]}
    is_mirrored = any(each["name"] == SOURCE_TABLE for each in tables["tables"])
    return await show_of_ledger(
        call,
        api,
        "ledger.html",
        source=await source_state_of(call, api) if is_mirrored else None,
        tables=tables["tables"],
        usage=usage,
        held=held,
        audited=set(audited),
        protections=protections,
    )


@ROUTES(
    "GET",
    "/ledgers/{ledger}/tables/{table}/documents/{key}",
    "A page.",
    permission="public",
    content=HTML,
)
@page
async def show_document(call: Call, query: DocumentQuery, api: OwnApi) -> web.Response:
    """Show a document and the changes in each of its revisions."""
    ledger, table, key = call.names
    path = ("ledgers", ledger, "tables", table, "documents", key)
    version = None if query.version is UNSET else query.version
    block = None if query.block is UNSET else query.block
    if block is not None:
        present: TableInfo = await api.get(call, "ledgers", ledger, "tables", table, kind=TableInfo)
        if present.created_seq > block:  # Only a table's page can show a former table of the same name.
            return redirect(path_of("ledgers", ledger, "tables", table, as_of=block, prefix=key))
        if version is not None:
            return redirect(path_of(*path, version=version))
    # The badge tells a change from a lie by a proof as of this block.
    read_seq = (await api.get(call, "ledgers", ledger))["size"] - 1 if block is None else block
    document, missing = None, None
    try:
        document = await api.get(call, *path, kind=Document, version=version, as_of_seq=read_seq)
    except Refused as refused:
        if refused.slug not in _PROVABLE:
            raise
        missing = refused
    if block is not None:
        version = missing.members.get("current_version") if missing else document and document.version
        return redirect(path_of(*path, version=version))
    history = await history_page(call, api, path, None if query.after is UNSET else query.after)
    blocks = {each.seq for each, _ in history.revisions if "committed_at" in each.context_text}
    if document is not None and all(each.seq != document.seq for each, _ in history.revisions):
        blocks.add(document.seq)
    return await show_of_ledger(
        call,
        api,
        "document.html",
        table=table,
        key=key,
        version=version,
        read_seq=read_seq,
        document=document,
        content=None if document is None else laid_out(document.data),
        missing=missing,
        expected=None if missing is None else _PROVABLE[missing.slug],
        protection=await protection_of(call, api, table, key),
        attachments=await attachments_of(call, api, path),
        labels=await labels_of(call, api, ledger, table),
        history=history,
        authors=await commits_of(call, api, blocks),
    )
