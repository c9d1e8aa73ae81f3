"""Find the newest events of one table by time and field, and choose their columns."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import Annotated, NamedTuple

import msgspec

from node import limits
from node.api.edge.route import Call
from node.console.as_of import parse_bound
from node.console.columns import Cell, cells_of
from node.console.contents import Document, Documents
from node.console.own_api import OwnApi
from node.console.references import Links
from node.console.selection import FilterQuery, condition_of
from node.console.statements import ask
from node.problems import Problem
from stele.client.queries.changes import quoted
from stele.format.event_keys import has_time, time_prefix
from stele.query.values.names import COMMITTED
from stele.rules.declaration import Field

BELOW_TIMES, ABOVE_TIMES = "0", ":"
"""Bounds of the keys that may begin with a timestamp: every key between them begins with a digit."""

_LEADING_FIELDS = (
    *("severity", "level", "priority", "user", "actor", "action", "verb", "event"),
    *("message", "msg", "body", "_raw", "_attachment"),
)
"""Field names (case-insensitive) that get a column in the list of events, if a listed event has them."""

_DOTS_MAX = 6

_field_names = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_Text = Annotated[str, msgspec.Meta(max_length=512)]


class EventsQuery(FilterQuery, kw_only=True, frozen=True):
    since: _Text = ""
    until: _Text = ""
    before: _Text = ""
    """The key at which the previous page has ended."""

    @property
    def kept(self) -> dict[str, str]:
        """The query parameters to preserve in pagination links."""
        return msgspec.structs.asdict(self) | {"before": ""}

    def times(self) -> tuple[str | None, str | None]:
        """Convert `since` and `until` to key prefixes. Raises ValueError."""
        return _key_bound(self.since, is_end=False), _key_bound(self.until, is_end=True)

    def keys(self) -> tuple[str, str]:
        """The page's key range (low, high); `high` is exclusive. Raises ValueError."""
        since, until = self.times()
        if self.field and not (since or until):  # Also finds the events without a time.
            return "", self.before or "\U0010ffff"
        high = f"{until}\U0010ffff" if until else ABOVE_TIMES
        return since or BELOW_TIMES, min(high, self.before or high)


class Match(msgspec.Struct):
    key: str
    version: int
    data: msgspec.Raw


class Found(NamedTuple):
    """Events in descending order. There may be more before the key `end`, unless it is empty."""

    documents: Sequence[Document | Match]
    end: str
    erased: int
    listed: Documents | None = None


class Event(NamedTuple):
    key: str
    version: int
    cells: Sequence[Cell] = ()
    erased_in: int | None = None

    @property
    def has_time(self) -> bool:
        return has_time(self.key) is not None


def _key_bound(text: str, *, is_end: bool) -> str | None:
    return time_prefix(parse_bound(text.strip(), is_end=is_end)) if text.strip() else None


async def newest(call: Call, api: OwnApi, ledger: str, table: str, query: EventsQuery) -> Found:
    """A page of events. Raises Refused, Problem."""
    (low, high), rows = query.keys(), limits.CONSOLE_PAGE_ROWS
    if query.field:
        condition, value = condition_of(query, None)
        paths = _spellings(query.field)
        matches = " OR ".join(f"{each} IS NOT MISSING AND {condition.format(each)}" for each in paths)
        text = (
            'SELECT r.metadata.id AS "key", r.metadata.version, r.data '  # noqa: S608
            f"FROM {quoted(COMMITTED + table)} AS r WHERE r.metadata.id >= ? AND r.metadata.id < ? "
            f"AND ({matches}) ORDER BY r.metadata.id DESC LIMIT {rows + 1}"
        )
        values = [value] * condition.count("?") * len(paths)
        answer = await ask(call, api, Match, text, [low, high, *values], ledger=ledger)
        found = Found(answer.rows, "", answer.erased)
    else:
        listed = await preceding(call, api, ledger, table, high, rows + 1)
        end = (listed.next or "").partition("/")[0]
        documents = [document for document in listed.documents if document.key >= low]
        found = Found(documents, end if end >= low else "", listed.erased, listed)
    if len(found.documents) > rows:
        return found._replace(documents=found.documents[:rows], end=found.documents[rows - 1].key)
    return found


def _spellings(field: str) -> list[str]:
    """The query paths that user input can mean: `a.b` is `"a"."b"` or `"a.b"`. Raises Problem."""
    first, *rest = parts = field.strip().replace('"', "").split(".")
    if len(rest) > _DOTS_MAX or not all(parts):
        detail = f"A field is a name, or up to {_DOTS_MAX + 1} names with dots between them."
        raise Problem("invalid-parameter", detail, field="field")
    endings = product(*[(f'"."{name}', f".{name}") for name in rest])
    return [f'r.data."{first}{"".join(each)}"' for each in endings]


async def preceding(call: Call, api: OwnApi, ledger: str, table: str, key: str, count: int) -> Documents:
    """The documents before `key`, in descending order; without a key, the last ones. Raises Refused."""
    path = ("ledgers", ledger, "tables", table, "documents")
    listed: Documents = await api.get(call, *path, kind=Documents, descending="true", after=key, limit=count)
    return listed


def tabulated(documents: Sequence[Document | Match], searched: str) -> tuple[list[Field], list[Event]]:
    """Lay out documents as a table; return (columns, a row per document). The `searched` field is first."""
    present = {name for document in documents for name in _field_names(document.data)}
    names = [name for name in sorted(present) if f"{searched}.".startswith(f"{name}.") and name]
    names += [name for field in _LEADING_FIELDS for name in (field, field.title(), field.upper())]
    columns = [Field("STRING", name) for name in dict.fromkeys(names) if name in present]
    links = Links("", (), None, frozenset())
    return columns, [Event(each.key, each.version, cells_of(each.data, columns, links)) for each in documents]
