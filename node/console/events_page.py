"""The page of a table whose keys begin with a time: its events, newest first."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from node import limits
from node.api.edge.route import Call, Content, Routes
from node.background import on_thread
from node.config import Config
from node.console.contents import Documents
from node.console.erased import erased_between
from node.console.event_fields import check_field
from node.console.event_file import EventFile
from node.console.event_rows import Event, tabulated
from node.console.event_search import (
    ABOVE_TIMES,
    BELOW_TIMES,
    NARROWING,
    EventsQuery,
    newest,
    preceding,
    read_search,
)
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.series_page import series_named_by
from node.console.statements import explained
from node.console.table_names import table_named
from node.problems import Problem

ROUTES = Routes("console", ROOT)


@ROUTES("GET", "/ledgers/{ledger}/tables/{table}/events", "A page.", permission="public", content=HTML)
@page
async def show_events(call: Call, query: EventsQuery, api: OwnApi) -> web.Response:
    """List the events of a range of time, newest first."""
    ledger, table = call.names
    await table_named(call, api, ledger, table)
    show = partial(show_of_ledger, call, api, "events.html", table=table, query=query, mistake=None)
    try:
        search = read_search(query)
        found = await newest(
            call,
            api,
            ledger,
            table,
            search,
            before=query.before,
            seq=query.seqs.get(ledger),
            count=limits.CONSOLE_PAGE_ROWS,
        )
        notes = [*found.notes]
        if not query.before and search.doubts_field(has_matches=bool(found.documents)):
            notes += await check_field(call, api, [ledger], table, query.field)
    except Problem as problem:
        return await show(status=problem.status, mistake=problem.detail)
    except Refused as refused:
        return await show(status=refused.status, mistake=explained(refused, NARROWING))
    (low, high), end, listed = search.keys(query.before), found.end, found.listed
    columns, events = await on_thread(partial(tabulated, found.documents, query.field))
    erased = await _erased(call, api, listed, max(low, end), high) if listed and listed.erased else []
    return await show(
        search=search,
        notes=notes,
        read_seq=found.read_seq,
        pinned=query.pinned(search, {ledger: found.read_seq}),
        columns=columns,
        events=sorted([*events, *(erased or ())], key=lambda event: event.key, reverse=True),
        erased=found.erased,
        unlisted_after=max(low, end) if erased is None else None,
        untimed=await _untimed(call, api, ledger, table) if low else [],
        series=series_named_by(ledger),
        next=end,
    )


@ROUTES(
    "GET",
    "/ledgers/{ledger}/tables/{table}/events/csv",
    "The file.",
    permission="public",
    content=Content("text/csv"),
    streams=True,
)
@page
async def get_events_csv(call: Call, query: EventsQuery, api: OwnApi, config: Config) -> web.StreamResponse:
    """Download the matching events of all pages, newest first."""
    ledger, table = call.names
    file = EventFile(call, api, [ledger], table, read_search(query), query.seqs)
    return await file.send(config, f"{ledger}-{table}", query.field)


async def _erased(call: Call, api: OwnApi, listed: Documents, low: str, high: str) -> list[Event] | None:
    """The erased events from `low` to before `high`; None if they exceed a page. Raises Refused."""
    live = {document.key for document in listed.documents}
    after = low[:-1]  # The search begins after this key, but must include `low`.
    erased = await erased_between(
        call, api, seq=listed.read_seq, prefix="", after=after, last=high, live=live
    )
    if len(erased) > limits.CONSOLE_PAGE_ROWS:
        return None
    return [Event(row.key, row.version, erased_in=row.erased) for row in erased if low <= row.key < high]


async def _untimed(call: Call, api: OwnApi, ledger: str, table: str) -> list[str]:
    """Find keys that do not begin with a timestamp; return `after` cursors for links that list them.

    There is one cursor if such keys sort before the digits, and one if such keys sort after the digits.
    """
    below = await preceding(call, api, ledger, table, BELOW_TIMES, 1)
    last = await preceding(call, api, ledger, table, "", 1)
    last_key = last.documents[0].key if last.documents else last.next or ""
    places = {"": bool(below.documents or below.next), "9\U0010ffff": last_key >= ABOVE_TIMES}
    return [after for after, has_keys in places.items() if has_keys]
