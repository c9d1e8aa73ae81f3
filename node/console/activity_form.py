"""The form of the activity page: the search that it asks for, and the words for how it was read."""

from __future__ import annotations

from typing import NamedTuple

from msgspec import UNSET, UnsetType

from node.api.edge.parameters import Query, Seq
from node.api.edge.route import Call
from node.console.filters import Text
from node.console.own_api import OwnApi
from node.console.table_names import table_named
from node.console.time_range import read_range
from node.problems import Problem
from stele.client.queries.changes import ChangeFilter, bound_of
from stele.common.time_spans import parse_block_or_span
from stele.format.names import is_table_id


class ActivityQuery(Query, kw_only=True, frozen=True):
    since: Text = ""
    until: Text = ""
    table: Text = ""
    key: Text = ""
    by: Text = ""
    last: Seq | UnsetType = UNSET
    """The newest block on the page. `skip` counts this block's changes that earlier pages have shown."""
    skip: Seq = 0
    block: Seq | UnsetType = UNSET
    """The ledger's last block when the first page was made."""

    @property
    def filters(self) -> dict[str, str]:
        """The query parameters to preserve in links."""
        return {name: getattr(self, name) for name in ("since", "until", "table", "key", "by")}


class ActivityForm(NamedTuple):
    wanted: ChangeFilter
    head_seq: int
    meaning: str
    pinned: dict[str, object]
    """The parameters that repeat this search later, for its file and its further pages."""


async def read_form(call: Call, api: OwnApi, query: ActivityQuery) -> ActivityForm:
    """Read the filters of the page or of its file. Raises Problem, Refused."""
    ledger, typed = call.names[0], query.table.strip()
    described = await api.get(call, "ledgers", ledger)
    times = read_range(query.since, query.until, parse_block_or_span)
    head_seq, fixed = described["size"] - 1, query.filters | times.instants
    if isinstance(times.until, int) and times.until > head_seq:
        detail = (
            f"Until: there is no block {times.until}; the last is {head_seq}. A date looks like 2026-03-31."
        )
        raise Problem("invalid-parameter", detail, field="until")
    if query.block is not UNSET:
        head_seq = min(head_seq, query.block)
    wanted = ChangeFilter(
        since=bound_of(fixed["since"].strip() or None),
        until=bound_of(fixed["until"].strip() or None, is_end=True),
        last_block=None if query.last is UNSET else query.last,
        table=await table_named(call, api, ledger, typed) if typed else None,
        key=query.key or None,
        by=query.by.strip() or None,
        newest=True,
    )
    tables = "every table that has had the name" if is_table_id(typed) else "the table"
    parts = [
        times.words,
        wanted.table and f"in {tables} {wanted.table}",
        wanted.key and f"to the key “{wanted.key}”",
        wanted.by and f"by the principal or claimed user “{wanted.by}”",
    ]
    words = "; ".join(filter(None, parts))
    meaning = f"Changes {words}" if words else "All changes"
    return ActivityForm(wanted, head_seq, meaning, {**fixed, "block": head_seq})
