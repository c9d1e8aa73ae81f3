"""Pages of a ledger, its tables and documents, and their histories."""

from __future__ import annotations

import asyncio
from functools import partial

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.parameters import Query, Version
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.contents import Changes, compare, laid_out, preview
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger

CONSOLE_HISTORY_CHARACTERS_MAX = 4 << 10
"""Characters of the differences that a history lists for each revision."""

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


class _Revision(msgspec.Struct):
    version: int
    seq: int
    at: str
    op: str
    data: msgspec.Raw | UnsetType = UNSET
    erased: int | None = None


class _Revisions(msgspec.Struct):
    revisions: list[_Revision]
    next: str | None = None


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
    found = await api.get(
        call,
        *("ledgers", ledger, "tables", table, "documents"),
        kind=_Documents,
        prefix=query.prefix,
        after=query.after,
        as_of_seq=query.block.strip() or None,
        limit=limits.CONSOLE_PAGE_ROWS,
    )
    rows = [(each, preview(each.data)) for each in found.documents]
    # As of an earlier block, the name may mean a table with other rules.
    rules = {} if query.block.strip() else await api.get(call, "ledgers", ledger, "tables", table)
    return await show_of_ledger(
        call, api, "table.html", table=table, rules=rules, rows=rows, query=query, next=found.next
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
    history = await _history(call, api, path, None if query.after is UNSET else query.after)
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
        revisions=await on_thread(
            partial(_with_changes, history.revisions, await _before(call, api, path, history))
        ),
        next=history.next,
    )


async def _history(call: Call, api: OwnApi, path: tuple[str, ...], after: str | None) -> _Revisions:
    """A page of the history; empty for a document that never existed."""
    limit = limits.CONSOLE_PAGE_REVISIONS
    try:
        found: _Revisions = await api.get(call, *path, "history", kind=_Revisions, after=after, limit=limit)
    except Refused as refused:
        if refused.slug != "not-found":
            raise
        return _Revisions([])
    return found


async def _before(call: Call, api: OwnApi, path: tuple[str, ...], history: _Revisions) -> msgspec.Raw | None:
    """The content of the revision before the oldest one on the page."""
    if history.next is None or not history.revisions:
        return None
    try:
        found = await api.get(call, *path, kind=_Document, version=history.revisions[-1].version - 1)
    except Refused as refused:
        if refused.slug not in ("gone", "erased"):
            raise
        return None
    return found.data  # type: ignore[no-any-return]


def _with_changes(
    revisions: list[_Revision], before_all: msgspec.Raw | None
) -> list[tuple[_Revision, Changes | None]]:
    """Each revision with its changes; None if there is nothing to compare."""
    contents = [None if each.data is UNSET else each.data for each in revisions] + [before_all]
    characters_max = CONSOLE_HISTORY_CHARACTERS_MAX
    return [
        (each, None if before is None or after is None else compare(before, after, characters_max))
        for each, after, before in zip(revisions, contents, contents[1:], strict=False)
    ]
