"""The activity page: a ledger's writes, erasures and schema changes, newest first.

An applied schema file has one line, beside the changes that its statements made. An unfinished file has the
line "Began schema file", as does a file that ends on a newer page. A change of the table `stele_schema` that
does not look like the next step of a file is always shown in full.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import msgspec
from aiohttp import web
from msgspec import UNSET

from node import limits
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.activity_form import ActivityQuery, read_form
from node.console.activity_search import Search
from node.console.authors import Commit
from node.console.chart import chart_of
from node.console.contents import Changes, compare_briefly
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.schema_files import Progress, progress_of
from node.console.statements import explained
from node.problems import Problem
from stele.client.queries.changes import user_in
from stele.wire.acts import Act
from stele.wire.schema_claims import RECORDS

CONSOLE_SEARCH_S = 3.0
"""How long the activity page searches before it stops and shows the results so far."""

CONSOLE_CHART_S = 0.5
CONSOLE_CHART_CHANGES_MAX = 5_000

ROUTES = Routes("console", ROOT)

_NULL = msgspec.Raw(b"null")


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

    @property
    def context_user(self) -> str | None:
        return user_in(msgspec.json.decode(self.context_text or "{}"))

    def compared(self) -> Changes | None:
        """The changed fields; None if content is erased, because an update would look like an insert."""
        return None if self.erased else compare_briefly(_content(self.before), _content(self.after))

    def progress(self) -> Progress | None:
        """The state of a schema file, if this change is a step of its deployment."""
        if self.table_name != RECORDS or self.erased or self.context_text:
            return None
        return progress_of(self.before, self.after)


_Shown = tuple[_Change | Act, Changes | None, Progress | None]


@ROUTES("GET", "/ledgers/{ledger}/activity", "A page.", permission="public", content=HTML)
@page
async def show_activity(call: Call, query: ActivityQuery, api: OwnApi) -> web.Response:
    """List the writes, erasures and other events that the reader may see, newest first."""
    show = partial(show_of_ledger, call, api, "activity.html", filters=query.filters, rows=[], next=None)
    show = partial(show, is_first=query.last is UNSET, mistake=None, search=None, chart=None, notes=())
    try:
        form = await read_form(call, api, query)
        search = Search(call, api, _Change, form.wanted, form.head_seq, query.skip)
        found = await search.take(limits.CONSOLE_PAGE_ROWS, CONSOLE_SEARCH_S)
        charted: Sequence[Commit | Act] = found
        is_whole = not search.left
        if search.has_more and query.last is UNSET:
            wider = Search(call, api, Commit, search.wanted, search.head_seq)
            charted = await wider.take(CONSOLE_CHART_CHANGES_MAX, CONSOLE_CHART_S)
            is_whole = not wider.left
    except Problem as problem:
        return await show(status=problem.status, mistake=problem.detail)
    except Refused as refused:
        return await show(status=refused.status, mistake=explained(refused, "Choose a shorter period"))
    if len(charted) > 1 and query.last is UNSET:
        chart = await on_thread(lambda: chart_of([each.time for each in charted]))
        show = partial(show, chart=chart, charted=charted, is_whole=is_whole)
    rows = await on_thread(partial(_rows, found, folds=search.wanted.table is None))
    following = {"last": search.left.start, "skip": search.skip} if search.left else None
    sees_blocks = (await api.principal(call)).may("audit", call.names[0])
    show = partial(show, search=search, meaning=form.meaning, pinned=form.pinned, notes=search.notes)
    return await show(rows=rows, next=following, sees_blocks=sees_blocks)


def _rows(found: Sequence[_Change | Act], *, folds: bool) -> list[_Shown]:
    """The page's rows, as (change or event, changed fields, progress of `stele schema apply`).

    With `folds`, one principal's consecutive progress records for one schema file become a single row.
    """
    rows: list[_Shown] = []
    steps: set[tuple[str, str, int]] = set()
    for each in found:
        if isinstance(each, Act):
            rows.append((each, None, None))
        elif folds and (progress := each.progress()):
            steps.add((each.key, each.principal, each.version))
            if progress.sha256 or (each.key, each.principal, each.version + 1) not in steps:
                rows.append((each, None, progress))
        else:
            rows.append((each, each.compared(), None))
    return rows


def _content(value: msgspec.Raw) -> msgspec.Raw | None:
    return None if value == _NULL else value
