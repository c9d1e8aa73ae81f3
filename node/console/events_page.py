"""The page of a table whose keys begin with a time: its events, newest first."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import Annotated, NamedTuple

import msgspec
from aiohttp import web

from node import limits
from node.api.edge.parameters import Query
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.as_of import parse_bound
from node.console.columns import Cell, cells_of
from node.console.contents import Document, Documents
from node.console.erased import erased_between
from node.console.own_api import OwnApi
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.references import Links
from stele.format.event_keys import UNTIMED_PREFIX, time_prefix
from stele.rules.declaration import Field

ROUTES = Routes("console", ROOT)

_LEADING_FIELDS = ("severity", "level", "priority", "message", "msg", "body", "_raw", "_attachment")
"""Fields that get a column, in any case of letters, if an event on the page has them."""

_BELOW_TIMES, _ABOVE_TIMES = "0", ":"
"""The keys between these two begin with a digit."""

_has_time = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\.[0-9]{6}Z").match
_field_names = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_Text = Annotated[str, msgspec.Meta(max_length=512)]


class EventsQuery(Query, kw_only=True, frozen=True):
    since: _Text = ""
    until: _Text = ""
    before: _Text = ""
    """The key at which the previous page has ended."""


class _Event(NamedTuple):
    key: str
    version: int
    cells: Sequence[Cell] = ()
    erased_in: int | None = None

    @property
    def has_time(self) -> bool:
        return _has_time(self.key) is not None


def is_event_key(key: str) -> bool:
    return key.startswith(UNTIMED_PREFIX) or _has_time(key) is not None


@ROUTES("GET", "/ledgers/{ledger}/tables/{table}/events", "A page.", permission="public", content=HTML)
@page
async def show_events(call: Call, query: EventsQuery, api: OwnApi) -> web.Response:
    """List the events of a range of time, newest first."""
    ledger, table = call.names
    show = partial(show_of_ledger, call, api, "events.html", table=table, query=query)
    try:
        since, until = _key_bound(query.since, is_end=False), _key_bound(query.until, is_end=True)
    except ValueError:
        return await show(status=400, is_mistake=True)
    low, high = since or _BELOW_TIMES, f"{until}\U0010ffff" if until else _ABOVE_TIMES
    high = min(high, query.before or high)
    listed = await _preceding(call, api, high, limits.CONSOLE_PAGE_ROWS + 1)
    documents = [document for document in listed.documents if document.key >= low]
    end = (listed.next or "").partition("/")[0]
    if len(documents) > limits.CONSOLE_PAGE_ROWS:
        del documents[limits.CONSOLE_PAGE_ROWS :]
        end = documents[-1].key
    columns, events = await on_thread(partial(_tabulated, ledger, documents))
    erased = await _erased(call, api, listed, max(low, end), high) if listed.erased else []
    return await show(
        is_mistake=False,
        since=since,
        until=until,
        columns=columns,
        events=sorted([*events, *(erased or ())], key=lambda event: event.key, reverse=True),
        erased=listed.erased,
        unlisted_after=max(low, end) if erased is None else None,
        untimed=await _untimed(call, api),
        next=end if end >= low else None,
    )


def _key_bound(text: str, *, is_end: bool) -> str | None:
    """The beginning of the first or last keys of a typed time. Raises ValueError."""
    return time_prefix(parse_bound(text.strip(), is_end=is_end)) if text.strip() else None


async def _preceding(call: Call, api: OwnApi, key: str, count: int) -> Documents:
    """The documents before `key`, in descending order; without a key, the last ones. Raises Refused."""
    path = ("ledgers", call.names[0], "tables", call.names[1], "documents")
    listed: Documents = await api.get(call, *path, kind=Documents, descending="true", after=key, limit=count)
    return listed


def _tabulated(ledger: str, documents: Sequence[Document]) -> tuple[list[Field], list[_Event]]:
    present = {name for document in documents for name in _field_names(document.data)}
    spellings = [name for field in _LEADING_FIELDS for name in (field, field.title(), field.upper())]
    columns = [Field("STRING", name) for name in spellings if name in present]
    links = Links(ledger, (), None, frozenset())
    return columns, [
        _Event(document.key, document.version, cells_of(document.data, columns, links))
        for document in documents
    ]


async def _erased(call: Call, api: OwnApi, listed: Documents, low: str, high: str) -> list[_Event] | None:
    """The erased events from `low` to before `high`; None if they exceed a page. Raises Refused."""
    live = {document.key for document in listed.documents}
    after = low[:-1]  # The search begins after this key, but must include `low`.
    erased = await erased_between(
        call, api, seq=listed.read_seq, prefix="", after=after, last=high, live=live
    )
    if len(erased) > limits.CONSOLE_PAGE_ROWS:
        return None
    return [_Event(row.key, row.version, erased_in=row.erased) for row in erased if low <= row.key < high]


async def _untimed(call: Call, api: OwnApi) -> list[str]:
    """For keys that sort before all times, and for those after: `after` of the table's page."""
    below = await _preceding(call, api, _BELOW_TIMES, 1)
    last = await _preceding(call, api, "", 1)
    last_key = last.documents[0].key if last.documents else last.next or ""
    places = {"": bool(below.documents or below.next), "9\U0010ffff": last_key >= _ABOVE_TIMES}
    return [after for after, has_keys in places.items() if has_keys]
