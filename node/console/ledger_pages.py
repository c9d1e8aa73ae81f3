"""Pages of a ledger, its tables and documents, and their histories."""

from __future__ import annotations

import asyncio
from http import HTTPStatus

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.parameters import Query, Version
from node.api.edge.route import Call, Routes
from node.console.attachments import attachments_of
from node.console.contents import laid_out, preview
from node.console.history import history_page
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.protection import protection_of

ROUTES = Routes("console", ROOT)

_PROVABLE = {"not-found": "missing", "gone": "deleted", "erased": "erased", "table-dropped": "missing"}
"""Why there is no document to show, and the state that its proof shows."""


class _Document(msgspec.Struct):
    """A document as the API returns it; its content stays JSON text."""

    key: str
    version: int
    seq: int
    at: str
    data: msgspec.Raw


class _Documents(msgspec.Struct):
    documents: list[_Document]
    next: str | None = None
    erased: int = 0


class TableQuery(Query, kw_only=True, frozen=True):
    prefix: str = ""
    after: str = ""
    block: str = ""
    """The block as of which to show the table. Default: the newest. The API validates it."""


class DocumentQuery(Query, kw_only=True, frozen=True):
    version: Version | UnsetType = UNSET
    after: str | UnsetType = UNSET


@ROUTES("GET", "/ledgers/{ledger}", "A page.", permission="public", content=HTML)
@page
async def show_ledger(call: Call, api: OwnApi) -> web.Response:
    """Show the tables of a ledger."""
    (ledger,) = call.names
    tables, usage = await asyncio.gather(
        api.get(call, "ledgers", ledger, "tables"), api.get(call, "ledgers", ledger, "usage")
    )
    held = {each["id"]: each for each in usage["tables"]}
    return await show_of_ledger(call, api, "ledger.html", tables=tables["tables"], usage=usage, held=held)


@ROUTES("GET", "/ledgers/{ledger}/tables/{table}", "A page.", permission="public", content=HTML)
@page
async def show_table(call: Call, query: TableQuery, api: OwnApi) -> web.Response:
    """List the documents of a table by key."""
    ledger, table = call.names
    # As of an earlier block, the name may mean a table with other rules.
    block = query.block.strip() or None
    protection = None if block else await protection_of(call, api, table)
    found, denied = _Documents([]), None
    try:
        found = await api.get(
            call,
            *("ledgers", ledger, "tables", table, "documents"),
            kind=_Documents,
            prefix=query.prefix,
            after=query.after,
            as_of_seq=block,
            limit=limits.CONSOLE_PAGE_ROWS,
        )
    except Refused as refused:
        if refused.slug != "forbidden" or protection is None:
            raise
        denied = refused  # An auditor sees the rules, but no documents.
    return await show_of_ledger(
        call,
        api,
        "table.html",
        status=HTTPStatus.OK if denied is None else denied.status,
        table=table,
        rules={} if block else await api.get(call, "ledgers", ledger, "tables", table),
        protection=protection,
        erased=found.erased,
        denied=denied,
        rows=[(each, preview(each.data)) for each in found.documents],
        query=query,
        next=found.next,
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
    document, missing = None, None
    try:
        document = await api.get(call, *path, kind=_Document, version=version)
    except Refused as refused:
        if refused.slug not in _PROVABLE:
            raise
        missing = refused
    return await show_of_ledger(
        call,
        api,
        "document.html",
        table=table,
        key=key,
        version=version,
        document=document,
        content=None if document is None else laid_out(document.data),
        missing=missing,
        expected=None if missing is None else _PROVABLE[missing.slug],
        protection=await protection_of(call, api, table, key),
        attachments=await attachments_of(call, api, path),
        history=await history_page(call, api, path, None if query.after is UNSET else query.after),
    )
