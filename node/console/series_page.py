"""Shows a series (one ledger per day, month or year): its row in the list of ledgers, and its own page."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

import msgspec
from aiohttp import web

from node import limits
from node.access.roles import Principal
from node.api.edge.parameters import Query
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show
from node.console.protection import protection_of
from node.problems import Problem
from stele.period.names import LIST_SUFFIX, RECORDS_TABLE, is_open, list_name, periods_among
from stele.period.records import Period, Series, series_of
from stele.wire.ledgers import LedgerInfo, LedgerList

CONSOLE_RECORD_PAGES_MAX = 50
"""The most API pages that the console reads of a series' list: about 45 years of daily periods."""

ROUTES = Routes("console", ROOT)

EVENTS_TABLE = "events"
_TABLES_MAX = 10
_DATE_SUFFIX = re.compile(r"-[0-9]{4}(-[0-9]{2}){0,2}$")


class SeriesQuery(Query, kw_only=True, frozen=True):
    before: str = ""
    """The period at which the previous page has ended."""


class ListedLedger(NamedTuple):
    """A row of the list of ledgers: one ledger, or a whole `series` of dated ledgers, `periods` in number."""

    ledger: LedgerInfo
    series: str | None = None
    periods: int = 0


class _Record(msgspec.Struct):
    key: str
    seq: int
    at: datetime
    data: Any


class _Records(msgspec.Struct):
    documents: list[_Record]
    read_seq: int
    next: str | None = None
    erased: int = 0


class _Row(NamedTuple):
    """One ledger of a dated series: as recorded (`period`), as found (`ledger`), and any mismatch."""

    name: str
    period: Period | None
    ledger: LedgerInfo | None
    fault: str | None
    has_events: bool


class _Keeping(NamedTuple):
    is_held: bool = False
    days: int = 0
    is_known: bool = False


def series_named_by(ledger: str) -> str | None:
    """A ledger's name without its date suffix (`audit-2027-02` gives `audit`); None if it has none."""
    return ledger[: date.start()] if (date := _DATE_SUFFIX.search(ledger)) else None


def with_series(ledgers: Sequence[LedgerInfo]) -> list[ListedLedger]:
    """The rows of the list of ledgers, with each series (`audit-2027-01`, `audit-2027-02`, …) as one row.

    A series is recognized by the ledgers' names and quotas alone, so this needs no request.
    """
    rows = {ledger.name: ListedLedger(ledger) for ledger in ledgers}
    dated: dict[str, list[LedgerInfo]] = {}
    for ledger in sorted(ledgers, key=lambda ledger: ledger.name):
        if series := series_named_by(ledger.name):
            dated.setdefault(series, []).append(ledger)
        elif ledger.name.endswith(LIST_SUFFIX):
            rows[ledger.name] = ListedLedger(ledger, ledger.name.removesuffix(LIST_SUFFIX))
    for series, periods in dated.items():
        # A reader may have roles on the periods only. A closed one shows that they are a series.
        if list_name(series) in rows or not all(map(is_open, periods)):
            for ledger in periods:
                del rows[ledger.name]
            rows[list_name(series)] = ListedLedger(periods[-1], series, len(periods))
    return [rows[name] for name in sorted(rows)]


@ROUTES("GET", "/series/{ledger}", "A page.", permission="public", content=HTML)
@page
async def show_series(call: Call, query: SeriesQuery, api: OwnApi) -> web.Response:
    """List the periods of a series, newest first."""
    (name,) = call.names
    series, rows, unread = await periods_of(call, api)
    remaining = [row for row in rows if not query.before or row.name < query.before]
    shown = remaining[: limits.CONSOLE_PAGE_ROWS]
    return await show(
        call,
        api,
        "series.html",
        status=unread.status if unread and not rows else 200,
        series=series,
        list_name=list_name(name),
        unread=unread,
        faults=[*(f"{row.name} is {row.fault}" for row in rows if row.fault), *series.faults],
        rows=shown,
        keeping={row.name: await _keeping(call, api, row.name) for row in shown if row.ledger},
        is_held=(await _keeping(call, api, list_name(name))).is_held,
        events_table=EVENTS_TABLE,
        is_first=not query.before,
        next=shown[-1].name if len(remaining) > len(shown) else None,
    )


async def periods_of(call: Call, api: OwnApi) -> tuple[Series, list[_Row], Refused | None]:
    """Load the series of dated ledgers that the URL names.

    Returns (the series, a row per ledger with the newest first, the error if its records cannot be read).
    """
    (name,) = call.names
    ledgers = await _period_ledgers(call, api, name)
    unread = None
    try:
        series = await _listed_series(call, api, name)
    except Refused as refused:
        if refused.slug == "unauthenticated" or refused.status >= 500:
            raise
        series, unread = Series(name), refused
    # A period that is created or deleted meanwhile must not seem to be missing.
    ledgers |= await _period_ledgers(call, api, name)
    reader = await api.principal(call)
    names = sorted(series.periods.keys() | ledgers.keys(), reverse=True)
    rows = [_row(period, series, ledgers.get(period), reader) for period in names]
    return series, rows, unread


async def _keeping(call: Call, api: OwnApi, ledger: str) -> _Keeping:
    """The holds and the longest retention of a ledger's tables. Raises Refused, Problem."""
    try:
        names = [each["name"] for each in (await api.get(call, "ledgers", ledger, "tables"))["tables"]]
        read = [await protection_of(call, api, name, ledger=ledger) for name in names[:_TABLES_MAX]]
    except Refused as refused:
        if refused.status not in (403, 404):
            raise
        return _Keeping()
    rules = [each for each in read if each is not None]
    days = max((each.keep_days for each in rules), default=0)
    is_known = len(rules) == len(names) and (await api.principal(call)).may("audit", ledger)
    return _Keeping(any(each.holds for each in rules), days, is_known)


async def _period_ledgers(call: Call, api: OwnApi, series: str) -> dict[str, LedgerInfo]:
    listed: LedgerList = await api.get(call, "ledgers", kind=LedgerList)
    return {ledger.name: ledger for ledger in periods_among(series, listed.ledgers)}


async def _listed_series(call: Call, api: OwnApi, name: str) -> Series:
    """Load a series of dated ledgers from the permanent ledger that lists them. Raises Refused, Problem."""
    path = ("ledgers", list_name(name), "tables", RECORDS_TABLE, "documents")
    records: list[_Record] = []
    after, seq = None, None
    for _ in range(CONSOLE_RECORD_PAGES_MAX):
        listed: _Records = await api.get(
            call, *path, kind=_Records, after=after, as_of_seq=seq, limit=limits.PAGE_LIMIT_MAX
        )
        records += listed.documents
        after, seq = listed.next, listed.read_seq
        if after is None:
            series = await on_thread(partial(series_of, name, records))
            if listed.erased:
                series.faults.insert(0, f"{listed.erased} of the list's records were erased")
            return series
    raise Problem("query-too-large", f"the list is too long for the console: run stele period list {name}")


def _row(name: str, series: Series, ledger: LedgerInfo | None, reader: Principal) -> _Row:
    period, fault = series.periods.get(name), None
    if period is not None and ledger is None:
        # The list of ledgers omits those on which the reader has no role.
        fault = "missing" if period.state != "deleted" and reader.may("verify", name) else None
    elif period is not None and ledger is not None:
        if ledger.id != period.ledger_id:
            fault = "replaced"
        elif period.end is not None and ledger.size < period.end.size:
            fault = "shortened"
    return _Row(name, period, ledger, fault, ledger is not None and reader.may("read", name, EVENTS_TABLE))
