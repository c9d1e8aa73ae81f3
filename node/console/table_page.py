"""The page of a table: its documents by key, now or in the past, in columns if it is declared."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

import msgspec
from aiohttp import web

from node import limits
from node.api.edge.parameters import Query
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.as_of import AsOf, parse_as_of
from node.console.columns import Cell, cells_of, columns_of
from node.console.contents import Document, Shown, preview
from node.console.erased import erased_between
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.protection import protection_of
from node.console.references import Links, links_of
from node.problems import Problem
from stele.rules.declaration import Field
from stele.wire.inventory import StoredRevision
from stele.wire.ledgers import TableInfo

ROUTES = Routes("console", ROOT)


class _Documents(msgspec.Struct):
    documents: list[Document]
    read_seq: int
    next: str | None = None
    erased: int = 0


class _Row(NamedTuple):
    """A document with its cells, with a preview if the table has no columns, or the block that erased it."""

    document: Document | StoredRevision
    cells: Sequence[Cell] = ()
    preview: Shown | None = None
    erased_in: int | None = None


class TableQuery(Query, kw_only=True, frozen=True):
    prefix: str = ""
    after: str = ""
    as_of: str = ""
    """The date, time or block as of which to show the table. Default: the present."""
    block: str = ""
    """The block, if `as_of` is empty. The API validates it."""


@ROUTES("GET", "/ledgers/{ledger}/tables/{table}", "A page.", permission="public", content=HTML)
@page
async def show_table(call: Call, query: TableQuery, api: OwnApi) -> web.Response:
    """List the documents of a table by key."""
    ledger, table = call.names
    path = ("ledgers", ledger, "tables", table)
    typed = query.as_of.strip() or query.block.strip()
    show = partial(show_of_ledger, call, api, "table.html", table=table, query=query, typed=typed)
    show = partial(show, rules=None, protection=None, denied=None, mistake=None, rows=[], erased=0, next=None)
    try:
        as_of = parse_as_of(typed, datetime.now(UTC)) if query.as_of.strip() else AsOf(seq=typed or None)
    except Problem as problem:
        return await show(status=problem.status, mistake=problem.detail)
    # As of an earlier block, the name may mean a table with other rules.
    protection = None if as_of.is_past else await protection_of(call, api, table)
    try:
        found: _Documents = await api.get(
            call,
            *path,
            "documents",
            kind=_Documents,
            prefix=query.prefix,
            after=query.after,
            as_of_seq=as_of.seq,
            as_of=as_of.at,
            limit=limits.CONSOLE_PAGE_ROWS,
        )
    except Refused as refused:
        if refused.slug == "forbidden" and protection is not None:  # An auditor sees only the rules.
            rules = await api.get(call, *path, kind=TableInfo)
            return await show(status=refused.status, rules=rules, protection=protection, denied=refused)
        if not as_of.is_past or (mistake := await _mistake(call, api, as_of, refused)) is None:
            raise
        return await show(status=refused.status, mistake=mistake)
    rules = await api.get(call, *path, kind=TableInfo, as_of_seq=found.read_seq)
    columns, reader = columns_of(rules.declaration), await api.principal(call)
    block = found.read_seq if as_of.is_past else None
    links = await links_of(call, api, reader, rules, block)
    rows = await on_thread(lambda: [_row(each, columns, links) for each in found.documents])
    rows, following = await _with_erased(call, api, query, found, rows)
    return await show(
        rules=rules,
        protection=protection,
        as_of=as_of,
        read_seq=found.read_seq,
        block=block,
        columns=columns,
        rows=rows,
        erased=found.erased,
        next=following,
        sees_blocks=reader.may("audit", ledger),
    )


async def _mistake(call: Call, api: OwnApi, as_of: AsOf, refused: Refused) -> str | None:
    """Why the table cannot be shown as of that time; None if the time is not the cause."""
    ledger, table = call.names
    when = as_of.meaning or f"block {as_of.seq}"
    match refused.slug:
        case "as-of-in-future":
            return f"Nothing can be shown as of {when}, which is in the future."
        case "not-found":
            created = (await api.get(call, "ledgers", ledger))["created_at"]
            return f"The ledger did not exist as of {when}. It begins at {created[:10]} {created[11:19]} UTC."
        case "block-unknown":
            newest = (await api.get(call, "ledgers", ledger))["size"] - 1
            return f"{refused.title}: the newest is {newest}. Write a date as YYYY-MM-DD."
        case "table-unknown" | "table-dropped":
            return f"There was no table {table} as of {when}."
    return None


async def _with_erased(
    call: Call, api: OwnApi, query: TableQuery, found: _Documents, rows: list[_Row]
) -> tuple[list[_Row], str | None]:
    """The rows of a page, with erased documents in their places, and `after` of the next page."""
    if not found.erased:
        return rows, found.next
    last, slash, tag = (found.next or "").partition("/")
    erased = await erased_between(
        call,
        api,
        seq=found.read_seq,
        prefix=query.prefix,
        after=query.after.partition("/")[0],
        last=last or None,
        live={each.key for each in found.documents},
    )
    rows += [_Row(each, erased_in=each.erased) for each in erased]
    rows.sort(key=lambda row: row.document.key)
    if len(rows) <= limits.CONSOLE_PAGE_ROWS:
        return rows, found.next
    del rows[limits.CONSOLE_PAGE_ROWS :]
    return rows, rows[-1].document.key + slash + tag


def _row(document: Document, columns: Sequence[Field], links: Links) -> _Row:
    if columns:
        return _Row(document, cells_of(document.data, columns, links))
    return _Row(document, preview=preview(document.data))
