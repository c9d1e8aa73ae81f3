"""The page of a ledger's changes, newest first."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.parameters import Query, Seq
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.authors import Commit
from node.console.contents import Changes, compare_briefly
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.statements import Answer, ask, explained
from stele.client.errors import Invalid
from stele.client.queries.changes import ChangeFilter, bound_of
from stele.wire.problem_rules import is_answer_too_large

CONSOLE_LARGE_CHANGES_PER_PAGE = 2
"""Changes on a page if a full page exceeds the size of an answer."""

ROUTES = Routes("console", ROOT)

_Text = Annotated[str, msgspec.Meta(max_length=512)]


class ActivityQuery(Query, kw_only=True, frozen=True):
    since: _Text = ""
    until: _Text = ""
    table: _Text = ""
    key: _Text = ""
    by: _Text = ""
    last: Seq | UnsetType = UNSET
    """The block in which the page begins, after the `skip` changes that earlier pages have shown."""
    skip: Seq = 0


class _Change(Commit):
    recorded: str
    principal: str
    context: msgspec.Raw
    table_name: str
    key: str
    version: int
    operation: str
    before: msgspec.Raw
    after: msgspec.Raw
    erased: str | None

    @property
    def context_text(self) -> str:
        return "" if _content(self.context) is None else bytes(self.context).decode()

    def compared(self) -> Changes | None:
        """The differences. If the former content is erased, they would pass for those of an insert."""
        return None if self.erased else compare_briefly(_content(self.before), _content(self.after))


@ROUTES("GET", "/ledgers/{ledger}/activity", "A page.", permission="public", content=HTML)
@page
async def show_activity(call: Call, query: ActivityQuery, api: OwnApi) -> web.Response:
    """List the changes in the tables that the reader may read, newest first."""
    filters = {name: getattr(query, name) for name in ("since", "until", "table", "key", "by")}
    show = partial(show_of_ledger, call, api, "activity.html", filters=filters, rows=[], next=None, notes=())
    show = partial(show, is_first=query.last is UNSET, mistake=None)
    try:
        found, count = await _changes(call, api, query)
    except Invalid as error:
        return await show(status=400, mistake=f"Since or until is not valid: {error}.")
    except Refused as refused:
        return await show(status=refused.status, mistake=explained(refused, "Choose a shorter period"))
    shown, following = found.rows[:count], None
    if len(found.rows) > count:
        last = found.rows[count].block
        skip = sum(each.block == last for each in shown) + (query.skip if last == query.last else 0)
        following = {"last": last, "skip": skip}
    rows = await on_thread(lambda: [(each, each.compared()) for each in shown])
    sees_blocks = (await api.principal(call)).may("audit", call.names[0])
    return await show(rows=rows, next=following, notes=found.notes, sees_blocks=sees_blocks)


async def _changes(call: Call, api: OwnApi, query: ActivityQuery) -> tuple[Answer[_Change], int]:
    """The changes of a page and one more, and how many the page shows. Raises Invalid, Refused."""
    wanted = ChangeFilter(
        since=bound_of(query.since.strip() or None),
        until=bound_of(query.until.strip() or None, is_end=True),
        last_block=None if query.last is UNSET else query.last,
        table=query.table.strip() or None,
        key=query.key or None,
        by=query.by.strip() or None,
        newest=True,
    )

    async def first(count: int) -> tuple[Answer[_Change], int]:
        text, parameters = replace(wanted, limit=count + 1).statement()
        return await ask(call, api, _Change, f"{text} OFFSET ?", [*parameters, query.skip]), count

    try:
        return await first(limits.CONSOLE_PAGE_ROWS)
    except Refused as refused:
        if not is_answer_too_large(refused.problem):
            raise
        return await first(CONSOLE_LARGE_CHANGES_PER_PAGE)


def _content(value: msgspec.Raw) -> msgspec.Raw | None:
    return None if value == msgspec.Raw(b"null") else value
