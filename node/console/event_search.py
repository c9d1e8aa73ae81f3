"""Find the newest events of one table by time and field."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import date
from typing import Annotated, NamedTuple

import msgspec

from node import limits
from node.api.edge.route import Call
from node.console.contents import Document, Documents
from node.console.event_fields import spellings
from node.console.filters import Filter, FilterQuery, Text, read_filter
from node.console.own_api import OwnApi, Refused
from node.console.statements import Answer, answered, ask
from node.console.time_range import TimeRange, read_range
from node.console.unfit_values import Searched, check_values
from node.problems import Problem
from stele.client.queries.changes import quoted
from stele.common.time_spans import Span, parse_span
from stele.format.event_keys import has_time, time_prefix
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values.names import COMMITTED

BELOW_TIMES, ABOVE_TIMES = "0", ":"
"""Bounds of the keys that may begin with a timestamp: every key between them begins with a digit."""

NARROWING = "Choose a shorter range"

CONSOLE_KEY_SEARCH_S = 1.0
"""How long the days around From or Until are searched for a key with a time in another form."""

CONSOLE_PINNED_LEDGERS_MAX = 32
"""Links name the blocks of this many ledgers. The older periods of a series have ended."""

_UNCHECKED = (
    "The table is too large to check the keys around From and Until. Events whose keys have a time in "
    "another form than 2026-03-31T17:00:00.000000Z may be missing."
)
_BLOCKS = r"^([^ :]+:[0-9]{1,15}( |\Z))*\Z"
_has_date = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}").match


class EventsQuery(FilterQuery, kw_only=True, frozen=True):
    since: Text = ""
    until: Text = ""
    before: Text = ""
    """The key at which the previous page has ended."""
    blocks: Annotated[str, msgspec.Meta(pattern=_BLOCKS)] = ""
    """The blocks that the first page has read, such as "logs-2026:7 logs-2025:90"."""

    @property
    def seqs(self) -> dict[str, int]:
        return {ledger: int(seq) for ledger, seq in (each.split(":") for each in self.blocks.split())}

    def pinned(self, search: EventSearch, seqs: Mapping[str, int]) -> dict[str, str]:
        """The parameters that repeat this search later, for its file and its further pages."""
        read = sorted(seqs.items(), reverse=True)[:CONSOLE_PINNED_LEDGERS_MAX]
        blocks = self.blocks or " ".join(f"{ledger}:{seq}" for ledger, seq in read)
        value = (search.filter and search.filter.fixed_value) or self.value
        return self.kept | search.times.instants | {"value": value, "blocks": blocks}

    @property
    def kept(self) -> dict[str, str]:
        """The query parameters to preserve in links to a new search."""
        return msgspec.structs.asdict(self) | {"before": "", "blocks": ""}


class EventSearch(NamedTuple):
    """A form for events, as it was read. `paths` are the spellings of the filter's field."""

    times: TimeRange[Span]
    filter: Filter | None
    field: str
    paths: Sequence[str]

    @property
    def meaning(self) -> str:
        parts = [self.times.words, self.filter and f"with this filter: {self.filter.meaning}"]
        words = ", ".join(filter(None, parts))
        return f"Events {words}" if words else "All events with a time"

    def keys(self, before: str) -> tuple[str, str]:
        """The range of keys (low, high) below `before`, if given; `high` is exclusive."""
        since, until = self.times
        if self.filter and not (since or until):  # Also finds the events without a time.
            return "", before or "\U0010ffff"
        high = f"{time_prefix(until.last)}\U0010ffff" if until else ABOVE_TIMES
        return time_prefix(since.first) if since else BELOW_TIMES, min(high, before or high)

    def statement(self, table: str, before: str, count: int) -> tuple[str, list[object]]:
        """The query for the newest `count` matches below the key `before`, and its parameters."""
        condition, values = self.filter.where(self.paths) if self.filter else ("TRUE", [])
        text = (
            f'{PERMISSIVE}SELECT r.metadata.id AS "key", r.metadata.version, r.data '  # noqa: S608
            f"FROM {_between_keys(table)} AND {condition} ORDER BY r.metadata.id DESC LIMIT {count}"
        )
        return text, [*self.keys(before), *values]

    def doubts_field(self, *, has_matches: bool) -> bool:
        """Whether the result leaves open that any event has the filter's field."""
        return self.filter is not None and (self.filter.is_negated or not has_matches)


class Match(msgspec.Struct):
    key: str
    version: int
    data: msgspec.Raw


class Found(NamedTuple):
    """Events in descending order. There may be more before the key `end`, unless it is empty.

    `body` is the API's response, which begins with these events: a listing if `listed` is set.
    """

    documents: Sequence[Document | Match]
    end: str
    erased: int
    read_seq: int
    body: bytes
    notes: Sequence[str] = ()
    listed: Documents | None = None


def _between_keys(table: str) -> str:
    """FROM and WHERE for the events in a range of keys, whose bounds are two parameters."""
    keys = "r.metadata.id >= ? AND r.metadata.id < ?"
    return f"{quoted(COMMITTED + table)} AS r WHERE {keys} AND r.erased IS MISSING"


def read_search(query: EventsQuery) -> EventSearch:
    """Read the form. Raises Problem."""
    times, found = read_range(query.since, query.until, parse_span), read_filter(query)
    return EventSearch(times, found, query.field, spellings(query.field) if found else ())


async def newest(
    call: Call,
    api: OwnApi,
    ledger: str,
    table: str,
    search: EventSearch,
    *,
    before: str,
    seq: int | None,
    count: int,
) -> Found:
    """Up to `count` events below the key `before`, for a page or a file. Raises Refused, Problem."""
    low, high = search.keys(before)
    is_checked = bool(before) or await _check_bounds(call, api, ledger, table, search.times, seq)
    if search.filter:
        statement = search.statement(table, before, count + 1)
        body = await answered(call, api, *statement, ledger=ledger, as_of_seq=seq)
        answer = msgspec.json.decode(body, type=Answer[Match])
        found = Found(answer.rows, "", answer.erased, answer.read_seq, body, answer.notes)
        passed = [answer.rows[count].key if len(answer.rows) > count else low, high]
        searched = Searched(ledger, answer.read_seq, _between_keys(table), passed, "From and Until")
        await check_values(call, api, searched, search.field, search.paths, search.filter)
    else:
        path = ("ledgers", ledger, "tables", table, "documents")
        limit = min(count + 1, limits.PAGE_LIMIT_MAX)
        body = await api.get_body(call, *path, descending="true", after=high, limit=limit, as_of_seq=seq)
        listed = msgspec.json.decode(body, type=Documents)
        end = (listed.next or "").partition("/")[0]
        documents = [document for document in listed.documents if document.key >= low]
        found = Found(documents, end if end >= low else "", listed.erased, listed.read_seq, body, (), listed)
    _check_keys(ledger, (each.key for each in found.documents))
    if not is_checked:
        found = found._replace(notes=[*found.notes, _UNCHECKED])
    if len(found.documents) > count:
        return found._replace(documents=found.documents[:count], end=found.documents[count - 1].key)
    return found


def _check_keys(ledger: str, keys: Iterable[str]) -> None:
    """Raise Problem for a key with a time in another form, whose place among the keys is not its time."""
    for key in keys:
        if _has_date(key) and not has_time(key):
            detail = (
                f"The key “{key}” in {ledger} does not begin like 2026-03-31T17:00:00.000000Z, so these "
                "events cannot be listed by time. The table's page lists all documents."
            )
            raise Problem("invalid-parameter", detail)


async def _check_bounds(
    call: Call, api: OwnApi, ledger: str, table: str, times: TimeRange[Span], seq: int | None
) -> bool:
    """Check the keys of the days around each bound: with an offset, a key can sort outside its range.

    Returns False if those days have too many keys.
    """
    is_checked = True
    text = (
        f"SELECT VALUE k FROM {quoted(table)} AS r BY k WHERE k >= ? AND k < ? "  # noqa: S608
        "AND k NOT LIKE '____-__-__T__:__:__.______Z%' LIMIT 1"
    )
    for day in {each.first.toordinal() for each in times if each}:
        first, last = date.fromordinal(max(day - 1, 1)), date.fromordinal(min(day + 2, date.max.toordinal()))
        days = [f"{first}", f"{last}\U0010ffff"]
        try:
            answer = await ask(
                call, api, str, text, days, ledger=ledger, as_of_seq=seq, timeout_s=CONSOLE_KEY_SEARCH_S
            )
        except Refused as refused:
            if refused.slug != "query-too-large":
                raise
            is_checked = False
        else:
            _check_keys(ledger, answer.rows)
    return is_checked


async def preceding(call: Call, api: OwnApi, ledger: str, table: str, key: str, count: int) -> Documents:
    """The documents before `key`, in descending order; without a key, the last ones. Raises Refused."""
    path = ("ledgers", ledger, "tables", table, "documents")
    listed: Documents = await api.get(call, *path, kind=Documents, descending="true", after=key, limit=count)
    return listed
