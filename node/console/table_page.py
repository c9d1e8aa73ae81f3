"""The page of a table: its documents by key or sorted, now or in the past, in columns if it is declared."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

import msgspec
from aiohttp import web

from node import limits
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.as_of import AsOf, parse_as_of
from node.console.authors import authors_of, lag_warnings
from node.console.columns import Cell, cells_of, columns_of
from node.console.contents import Document, Documents, Shown, preview
from node.console.erased import erased_between
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.protection import protection_of
from node.console.references import Links, links_of
from node.console.selection import CONSOLE_SKIPPED_ROWS_MAX, NARROWING, Selected, Selection, TableQuery
from node.console.source_state import has_source
from node.console.statements import explained
from node.console.table_csv import download_parameters
from node.problems import Problem
from stele.format.event_keys import is_event_key
from stele.rules.declaration import Field
from stele.rules.sql import Sql
from stele.wire.inventory import StoredRevision
from stele.wire.ledgers import TableInfo

ROUTES = Routes("console", ROOT)


class _Row(NamedTuple):
    """A row of the table page: a document with its cells.

    Without columns, it has a `preview` instead. For an erased document, `erased_in` is the erasure's block.
    """

    document: Document | StoredRevision
    cells: Sequence[Cell] = ()
    preview: Shown | None = None
    erased_in: int | None = None


@ROUTES("GET", "/ledgers/{ledger}/tables/{table}", "A page.", permission="public", content=HTML)
@page
async def show_table(call: Call, query: TableQuery, api: OwnApi) -> web.Response:
    """List the documents of a table: by key, or filtered and sorted, and with a total."""
    ledger, table = call.names
    path = ("ledgers", ledger, "tables", table)
    typed = query.as_of.strip() or query.block.strip()
    show = partial(show_of_ledger, call, api, "table.html", table=table, query=query)
    show = partial(show, typed="" if query.is_pinned else typed)
    show = partial(show, rules=None, protection=None, denied=None, mistake=None, rows=[], erased=0, next=None)
    show = partial(show, is_dropped=False, total=None, notes=(), is_mirrored=False, has_events=False)
    try:
        as_of = parse_as_of(typed, datetime.now(UTC)) if query.as_of.strip() else AsOf(seq=typed or None)
    except Problem as problem:
        return await show(status=problem.status, mistake=problem.detail)
    source_time = as_of.at if query.clock else None
    selects = query.selects or source_time is not None
    # As of an earlier block, the name may mean a table with other rules.
    protection = None if as_of.is_past else await protection_of(call, api, table)
    try:
        found: Documents = await api.get(
            call,
            *path,
            "documents",
            kind=Documents,
            prefix=query.prefix,
            after=query.after,
            as_of_seq=as_of.seq,
            as_of=None if source_time else as_of.at,
            limit=1 if selects else limits.CONSOLE_PAGE_ROWS,
        )
    except Refused as refused:
        if refused.slug == "forbidden" and protection is not None:  # An auditor sees only the rules.
            rules = await api.get(call, *path, kind=TableInfo)
            return await show(status=refused.status, rules=rules, protection=protection, denied=refused)
        if refused.slug in ("ledger-importing", "ledger-read-only"):  # The form can still choose a block.
            return await show(status=refused.status, mistake=refused.detail)
        if refused.slug == "table-dropped" and not as_of.is_past:
            dropped = f"The table {table} was dropped. To see its documents, enter an earlier time in As of."
            return await show(status=refused.status, mistake=dropped, is_dropped=True)
        if not as_of.is_past or (mistake := await _mistake(call, api, as_of, refused)) is None:
            raise
        return await show(status=refused.status, mistake=mistake)
    rules = await api.get(call, *path, kind=TableInfo, as_of_seq=found.read_seq)
    columns, reader = columns_of(rules.declaration), await api.principal(call)
    block = found.read_seq if as_of.is_past else None
    links = await links_of(call, api, reader, rules, block)
    row_of = partial(_row, columns, links, rules.sql)
    show = partial(show, rules=rules, protection=protection)
    try:
        selection = await Selection.checked(call, api, query, rules, found.read_seq, source_time)
        total = await selection.total(call, api) if query.total else None
        selected = (
            await selection.page(call, api, limits.CONSOLE_PAGE_ROWS + 1, query.skip) if selects else None
        )
    except Problem as problem:
        return await show(status=problem.status, mistake=problem.detail)
    except Refused as refused:
        return await show(status=refused.status, mistake=explained(refused, NARROWING))
    following: dict[str, object] | None
    if selected is None:
        rows = await on_thread(lambda: [row_of(each) for each in found.documents])
        rows, after = await _with_erased(call, api, query, found, rows)
        following = {"as_of": typed, "after": after} if after else None
    else:
        listed = selected.rows[: limits.CONSOLE_PAGE_ROWS]
        rows = await _rows_of(call, api, listed, found.read_seq, row_of)
        # Later pages read the same block, so that a write cannot repeat or hide a row.
        following = {"skip": query.skip + len(rows), **selection.fixed}
        following |= {"as_of": "", "block": found.read_seq} if query.is_pinned or not as_of.is_past else {}
        following = following if len(selected.rows) > len(rows) else None
    live = [each.document.key for each in rows if each.erased_in is None]
    authors = await authors_of(call, api, live, selection)
    lag = await lag_warnings(call, api, as_of.at) if as_of.at and not source_time else []
    notes = [*lag, *(note for each in (selected, total) if each for note in each.notes), *authors.notes]
    return await show(
        authors=authors,
        has_events=any(map(is_event_key, [found.next or "", *(row.document.key for row in rows)])),
        is_mirrored=bool(lag or authors.commits) or await has_source(call, api),
        source_time=source_time,
        selects=selects,
        skip_max=CONSOLE_SKIPPED_ROWS_MAX,
        meaning=selection.meaning,
        download=download_parameters(selection),
        total=total and total.rows[0],
        notes=[*dict.fromkeys(notes)],
        as_of=as_of,
        read_seq=found.read_seq,
        block=block,
        columns=columns,
        key_column=_key_column(columns, rows),
        rows=rows,
        erased=(selected or found).erased,
        next=following,
        sees_blocks=reader.may("audit", ledger),
    )


async def _rows_of(
    call: Call, api: OwnApi, listed: Sequence[Selected], seq: int, row_of: Callable[[Document], _Row]
) -> list[_Row]:
    """Build rows from the stored documents, since the browser checks rows against proofs. Raises Refused."""
    path, rows = ("ledgers", call.names[0], "tables", call.names[1], "documents"), []
    for each in listed:
        document = await api.get(call, *path, each.id, kind=Document, version=each.version, as_of_seq=seq)
        rows.append(await on_thread(partial(row_of, document)))
        document.data = msgspec.Raw()  # The size of an answer does not limit this page.
    return rows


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
    call: Call, api: OwnApi, query: TableQuery, found: Documents, rows: list[_Row]
) -> tuple[list[_Row], str | None]:
    """Merge erased documents into a page's rows by key. Return (rows, cursor of the next page or None)."""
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


def _key_column(columns: Sequence[Field], rows: Sequence[_Row]) -> Field | None:
    """The column that only repeats the keys, if any. Never a numeric column, which sorts differently."""
    for place, column in enumerate(columns):
        repeats = [row.cells[place] == Cell([(row.document.key, None)]) for row in rows if row.cells]
        if repeats and all(repeats) and column.type not in ("INT", "DECIMAL", "FLOAT"):
            return column
    return None


def _row(columns: Sequence[Field], links: Links, sql: Sql | None, document: Document) -> _Row:
    if columns:
        return _Row(document, cells_of(document.data, columns, links, sql))
    return _Row(document, preview=preview(document.data))
