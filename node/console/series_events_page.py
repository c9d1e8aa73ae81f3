"""The page that searches a series of ledgers for events.

Events are assigned to periods by arrival, so each period can have events of any time.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from time import monotonic

from aiohttp import web

from node import limits
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.contents import Document
from node.console.event_search import EventsQuery, Match, newest, tabulated
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show
from node.console.series_page import EVENTS_TABLE, periods_of
from node.console.statements import explained

CONSOLE_SERIES_SEARCH_S = 30.0
"""A search through a series of ledgers does not start on another ledger after this many seconds."""

ROUTES = Routes("console", ROOT)


class SeriesEventsQuery(EventsQuery, kw_only=True, frozen=True):
    table: str = EVENTS_TABLE


@ROUTES("GET", "/series/{ledger}/events", "A page.", permission="public", content=HTML)
@page
async def show_series_events(call: Call, query: SeriesEventsQuery, api: OwnApi) -> web.Response:
    """Search all periods of a series for events, and list them newest first."""
    respond = partial(show, call, api, "series_events.html", name=call.names[0], query=query)
    try:
        query.times()
    except ValueError:
        return await respond(status=400, is_mistake=True)
    series, rows, unread = await periods_of(call, api)
    if unread and not rows:
        raise unread
    gaps: dict[str, list[str]] = defaultdict(list)
    if unread or series.faults:
        gaps["its list is unreadable or faulty, so further periods may exist."].append(series.name)
    matches: list[tuple[str, Document | Match]] = []
    end, deadline_s = "", monotonic() + CONSOLE_SERIES_SEARCH_S
    for row in rows:
        if row.fault or row.ledger is None:
            state = "deleted" if row.period and row.period.deletion else "unknown to your roles"
            gaps[f"{row.fault or state}, so events may be lacking here."].append(row.name)
        if row.ledger is None:
            continue
        if monotonic() > deadline_s:
            gaps["not searched for lack of time. Choose a shorter range, or add an index."].append(row.name)
            continue
        try:
            found = await newest(call, api, row.name, query.table, query)
        except Refused as refused:
            gaps[f"not searched. {explained(refused, 'Choose a shorter range')}"].append(row.name)
            continue
        if found.erased:
            gaps["some events were erased, and are not listed."].append(row.name)
        matches += [(row.name, each) for each in found.documents]
        matches.sort(key=lambda each: each[1].key, reverse=True)
        is_full = len(matches) > limits.CONSOLE_PAGE_ROWS
        end = max(end, found.end, matches[limits.CONSOLE_PAGE_ROWS - 1][1].key if is_full else "")
        # A retry can store a key in two periods. Both stay, because the next page begins below that key.
        matches = [each for each in matches if each[1].key >= end]
    columns, events = await on_thread(partial(tabulated, [each for _, each in matches], query.field))
    named = [(period, event) for (period, _), event in zip(matches, events, strict=True)]
    return await respond(is_mistake=False, gaps=gaps, columns=columns, events=named, next=end)
