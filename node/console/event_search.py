"""Find the newest events of one table by time and field."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from node import limits
from node.api.edge.route import Call
from node.console.contents import Document, Documents
from node.console.event_fields import spellings
from node.console.filters import Filter, FilterQuery, Text, read_filter
from node.console.own_api import OwnApi
from node.console.statements import ask
from node.console.time_range import TimeRange, read_range
from stele.client.queries.changes import quoted
from stele.common.time_spans import Span, parse_span
from stele.format.event_keys import time_prefix
from stele.query.values.names import COMMITTED

BELOW_TIMES, ABOVE_TIMES = "0", ":"
"""Bounds of the keys that may begin with a timestamp: every key between them begins with a digit."""

NARROWING = "Choose a shorter range"


class EventsQuery(FilterQuery, kw_only=True, frozen=True):
    since: Text = ""
    until: Text = ""
    before: Text = ""
    """The key at which the previous page has ended."""

    @property
    def kept(self) -> dict[str, str]:
        """The query parameters to preserve in pagination links."""
        return msgspec.structs.asdict(self) | {"before": ""}


class EventSearch(NamedTuple):
    """A form for events, as it was read. `paths` are the spellings of the filter's field."""

    times: TimeRange[Span]
    filter: Filter | None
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
        condition, values = self._condition()
        hint = self.filter.hint if self.filter else ""
        text = (
            f'{hint}SELECT r.metadata.id AS "key", r.metadata.version, r.data '  # noqa: S608
            f"FROM {quoted(COMMITTED + table)} AS r WHERE r.metadata.id >= ? AND r.metadata.id < ? "
            f"AND r.erased IS MISSING AND {condition} ORDER BY r.metadata.id DESC LIMIT {count}"
        )
        return text, [*self.keys(before), *values]

    def _condition(self) -> tuple[str, list[object]]:
        if self.filter is None:
            return "TRUE", []
        if self.filter.needs is None:
            return self.filter.where(self.paths)
        # The statement fails at a value of another type. It must not fail where `a` of `a.b` is a text.
        tests = {path: self.filter.where([path]) for path in self.paths}
        either = " OR ".join(f"{path} IS NOT MISSING AND {test}" for path, (test, _) in tests.items())
        return f"({either})", [value for _, values in tests.values() for value in values]

    def doubts_field(self, *, has_matches: bool) -> bool:
        """Whether the result leaves open that any event has the filter's field."""
        return self.filter is not None and (self.filter.is_negated or not has_matches)


class Match(msgspec.Struct):
    key: str
    version: int
    data: msgspec.Raw


class Found(NamedTuple):
    """Events in descending order. There may be more before the key `end`, unless it is empty."""

    documents: Sequence[Document | Match]
    end: str
    erased: int
    read_seq: int
    notes: Sequence[str] = ()
    listed: Documents | None = None


def read_search(query: EventsQuery) -> EventSearch:
    """Read the form. Raises Problem."""
    times, found = read_range(query.since, query.until, parse_span), read_filter(query)
    return EventSearch(times, found, spellings(query.field) if found else ())


async def newest(call: Call, api: OwnApi, ledger: str, table: str, search: EventSearch, before: str) -> Found:
    """A page of events below the key `before`, if given. Raises Refused, Problem."""
    (low, high), rows = search.keys(before), limits.CONSOLE_PAGE_ROWS
    if search.filter:
        answer = await ask(call, api, Match, *search.statement(table, before, rows + 1), ledger=ledger)
        found = Found(answer.rows, "", answer.erased, answer.read_seq, answer.notes)
    else:
        listed = await preceding(call, api, ledger, table, high, rows + 1)
        end = (listed.next or "").partition("/")[0]
        documents = [document for document in listed.documents if document.key >= low]
        found = Found(documents, end if end >= low else "", listed.erased, listed.read_seq, listed=listed)
    if len(found.documents) > rows:
        return found._replace(documents=found.documents[:rows], end=found.documents[rows - 1].key)
    return found


async def preceding(call: Call, api: OwnApi, ledger: str, table: str, key: str, count: int) -> Documents:
    """The documents before `key`, in descending order; without a key, the last ones. Raises Refused."""
    path = ("ledgers", ledger, "tables", table, "documents")
    listed: Documents = await api.get(call, *path, kind=Documents, descending="true", after=key, limit=count)
    return listed
