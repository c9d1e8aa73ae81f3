"""The page that searches a series of ledgers for events.

Events are assigned to periods by arrival, so each period can have events of any time.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from time import monotonic
from typing import NamedTuple

from aiohttp import web

from node import limits
from node.api.edge.route import Call, Content, Routes
from node.background import on_thread
from node.config import Config
from node.console.contents import Document
from node.console.event_fields import check_field
from node.console.event_file import EventFile
from node.console.event_rows import tabulated
from node.console.event_search import NARROWING, EventSearch, EventsQuery, Match, newest, read_search
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show
from node.console.series_page import EVENTS_TABLE, periods_of
from node.console.statements import explained
from node.console.table_names import table_named
from node.problems import Problem
from stele.format.names import table_name

CONSOLE_SERIES_SEARCH_S = 30.0
"""A search through a series of ledgers does not start on another ledger after this many seconds."""

ROUTES = Routes("console", ROOT)


class SeriesEventsQuery(EventsQuery, kw_only=True, frozen=True):
    table: str = EVENTS_TABLE

    @property
    def name(self) -> str:
        """The table's name. An id such as events@1 has another number in each period."""
        return table_name(self.table.strip()) or EVENTS_TABLE


class _Periods(NamedTuple):
    """The ledgers to search, newest first. `gaps` has the periods that may lack events, by reason."""

    ledgers: list[str]
    gaps: defaultdict[str, list[str]]


@ROUTES("GET", "/series/{ledger}/events", "A page.", permission="public", content=HTML)
@page
async def show_series_events(call: Call, query: SeriesEventsQuery, api: OwnApi) -> web.Response:
    """Search all periods of a series for events, and list them newest first."""
    respond = partial(show, call, api, "series_events.html", name=call.names[0], query=query, mistake=None)
    try:
        search = read_search(query)
        periods = await _periods(call, api, query)
        matches, end, searched = await _newest(call, api, query, search, periods)
        notes = []
        if not query.before and search.doubts_field(has_matches=bool(matches)):
            notes = await check_field(call, api, [*searched], query.name, query.field)
    except Problem as problem:
        return await respond(status=problem.status, mistake=problem.detail)
    columns, events = await on_thread(partial(tabulated, [each for _, each in matches], query.field))
    named = [(period, event) for (period, _), event in zip(matches, events, strict=True)]
    return await respond(
        search=search,
        notes=notes,
        gaps=periods.gaps,
        columns=columns,
        events=named,
        next=end,
        pinned=query.pinned(search, searched),
    )


@ROUTES(
    "GET",
    "/series/{ledger}/events/csv",
    "The file.",
    permission="public",
    content=Content("text/csv"),
    streams=True,
)
@page
async def get_series_events_csv(
    call: Call, query: SeriesEventsQuery, api: OwnApi, config: Config
) -> web.StreamResponse:
    """Download the matching events of all periods. The last lines name the periods that may lack events."""
    search, periods = read_search(query), await _periods(call, api, query)
    gaps = [f"{', '.join(names)}: {why}" for why, names in periods.gaps.items()]
    file = EventFile(call, api, periods.ledgers, query.name, search, query.seqs)
    return await file.send(config, f"{call.names[0]}-{query.name}", query.field, gaps)


async def _periods(call: Call, api: OwnApi, query: SeriesEventsQuery) -> _Periods:
    """Find the periods that have the table. Raises Refused, and Problem if no period has it."""
    series, rows, unread = await periods_of(call, api)
    if unread and not rows:
        raise unread
    found, lacking = _Periods([], defaultdict(list)), list[Problem]()
    if unread or series.faults:
        found.gaps["its list is unreadable or faulty, so further periods may exist."].append(series.name)
    for row in rows:
        if row.fault or row.ledger is None:
            state = "deleted" if row.period and row.period.deletion else "unknown to your roles"
            found.gaps[f"{row.fault or state}, so events may be lacking here."].append(row.name)
        if row.ledger is None:
            continue
        if row.name > max(query.seqs, default=row.name):
            found.gaps["not searched, because the first page of this search did not have it."].append(
                row.name
            )
            continue
        try:
            await table_named(call, api, row.name, query.name)
        except Problem as problem:
            lacking.append(problem)
            found.gaps[f"not searched. {problem.detail}"].append(row.name)
        except Refused as refused:
            found.gaps[f"not searched. {explained(refused, NARROWING)}"].append(row.name)
        else:
            found.ledgers.append(row.name)
    if lacking and not found.ledgers:
        raise lacking[0]
    return found


async def _newest(
    call: Call, api: OwnApi, query: SeriesEventsQuery, search: EventSearch, periods: _Periods
) -> tuple[list[tuple[str, Document | Match]], str, dict[str, int]]:
    """A page of (period, event), the key at which it ends, and the block of each period. Adds to the gaps."""
    matches: list[tuple[str, Document | Match]] = []
    end, searched, deadline_s = "", dict[str, int](), monotonic() + CONSOLE_SERIES_SEARCH_S
    for ledger in periods.ledgers:
        if monotonic() > deadline_s:
            periods.gaps[f"not searched for lack of time. {NARROWING}."].append(ledger)
            continue
        try:
            found = await newest(
                call,
                api,
                ledger,
                query.name,
                search,
                before=query.before,
                seq=query.seqs.get(ledger),
                count=limits.CONSOLE_PAGE_ROWS,
            )
        except Refused as refused:
            periods.gaps[f"not searched. {explained(refused, NARROWING)}"].append(ledger)
            continue
        searched[ledger] = found.read_seq
        for note in found.notes:
            periods.gaps[note].append(ledger)
        if found.erased:
            periods.gaps["some events were erased, and are not listed."].append(ledger)
        matches += [(ledger, each) for each in found.documents]
        matches.sort(key=lambda each: each[1].key, reverse=True)
        is_full = len(matches) > limits.CONSOLE_PAGE_ROWS
        end = max(end, found.end, matches[limits.CONSOLE_PAGE_ROWS - 1][1].key if is_full else "")
        # A retry can store a key in two periods. Both stay, because the next page begins below that key.
        matches = [each for each in matches if each[1].key >= end]
    return matches, end, searched
