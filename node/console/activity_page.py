"""The activity page and its CSV file: a ledger's writes, erasures and schema changes, newest first.

An applied schema file has one line, beside the changes that its statements made. An unfinished file has the
line "Began schema file", as does a file that ends on a newer page. A change of the table `stele_schema` that
does not look like the next step of a file is always shown in full.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Annotated, TypeVar

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.answers import begin_stream
from node.api.edge.parameters import Query, Seq
from node.api.edge.route import Call, Content, Routes
from node.background import on_thread
from node.config import Config
from node.console.activity_search import Search
from node.console.authors import Commit
from node.console.chart import chart_of
from node.console.contents import Changes, compare_briefly
from node.console.csv_files import CSV, header_line
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, download_headers, page, show_of_ledger
from node.console.schema_files import Progress, progress_of
from node.console.statements import explained
from node.problems import Problem
from stele.client.errors import Invalid
from stele.client.queries.changes import ACT_COLUMNS, ChangeFilter, bound_of
from stele.common.cells import csv_line
from stele.wire.acts import Act
from stele.wire.schema_claims import RECORDS

CONSOLE_SEARCH_S = 3.0
"""How long the activity page searches before it stops and shows the results so far."""

CONSOLE_CHART_S = 0.5
CONSOLE_CHART_CHANGES_MAX = 5_000
CONSOLE_CSV_PART_CHANGES = 2_000

ROUTES = Routes("console", ROOT)

_NULL = msgspec.Raw(b"null")

_Row = TypeVar("_Row", bound=Commit)
_Text = Annotated[str, msgspec.Meta(max_length=512)]


class ActivityQuery(Query, kw_only=True, frozen=True):
    since: _Text = ""
    until: _Text = ""
    table: _Text = ""
    key: _Text = ""
    by: _Text = ""
    last: Seq | UnsetType = UNSET
    """The newest block on the page. `skip` counts this block's changes that earlier pages have shown."""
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

    @property
    def context_user(self) -> str | None:
        user = msgspec.json.decode(self.context_text or "{}", type=dict[str, object]).get("user")
        return user if isinstance(user, str) else None

    def compared(self) -> Changes | None:
        """The changed fields; None if content is erased, because an update would look like an insert."""
        return None if self.erased else compare_briefly(_content(self.before), _content(self.after))

    def progress(self) -> Progress | None:
        """The state of a schema file, if this change is a step of its deployment."""
        if self.table_name != RECORDS or self.erased or self.context_text:
            return None
        return progress_of(self.before, self.after)


_Shown = tuple[_Change | Act, Changes | None, Progress | None]


class _WholeChange(_Change):
    ordinal: int
    tx: str | None
    changed: list[str] | None


@ROUTES("GET", "/ledgers/{ledger}/activity", "A page.", permission="public", content=HTML)
@page
async def show_activity(call: Call, query: ActivityQuery, api: OwnApi) -> web.Response:
    """List the writes, erasures and other events that the reader may see, newest first."""
    filters = {name: getattr(query, name) for name in ("since", "until", "table", "key", "by")}
    show = partial(show_of_ledger, call, api, "activity.html", filters=filters, rows=[], next=None, notes=())
    show = partial(show, is_first=query.last is UNSET, mistake=None, search=None, chart=None)
    try:
        search = await _search(call, api, query, _Change)
        found = await search.take(limits.CONSOLE_PAGE_ROWS, CONSOLE_SEARCH_S)
        charted: Sequence[Commit | Act] = found
        is_whole = not search.left
        if search.has_more and query.last is UNSET:
            wider = Search(call, api, Commit, search.wanted, search.head_seq)
            charted = await wider.take(CONSOLE_CHART_CHANGES_MAX, CONSOLE_CHART_S)
            is_whole = not wider.left
    except Invalid as error:
        return await show(status=400, mistake=f"Since or until is not valid: {error}.")
    except Refused as refused:
        return await show(status=refused.status, mistake=explained(refused, "Choose a shorter period"))
    if len(charted) > 1 and query.last is UNSET:
        chart = await on_thread(lambda: chart_of([each.time for each in charted]))
        show = partial(show, chart=chart, charted=charted, is_whole=is_whole)
    rows = await on_thread(partial(_rows, found, folds=search.wanted.table is None))
    following = {"last": search.left.start, "skip": search.skip} if search.left else None
    sees_blocks = (await api.principal(call)).may("audit", call.names[0])
    return await show(rows=rows, next=following, search=search, notes=search.notes, sees_blocks=sees_blocks)


@ROUTES(
    "GET",
    "/ledgers/{ledger}/activity/csv",
    "The file.",
    permission="public",
    content=Content("text/csv"),
    streams=True,
)
@page
async def get_activity_csv(
    call: Call, query: ActivityQuery, api: OwnApi, config: Config
) -> web.StreamResponse:
    """Download all matching activity as CSV, or fail. The last lines say what the file covers."""
    try:
        search = await _search(call, api, query, _WholeChange)
    except Invalid as error:
        raise Problem("invalid-parameter", f"since or until is not valid: {error}") from error
    found = await search.take(CONSOLE_CSV_PART_CHANGES, 0)
    headers = download_headers(f"{call.names[0]}-activity-block-{search.head_seq}.csv")
    response = await begin_stream(call, config.node_id, CSV, headers)
    await response.write(header_line(ACT_COLUMNS).encode() + await on_thread(partial(_lines, found)))
    while search.left:
        found = await search.take(CONSOLE_CSV_PART_CHANGES, 0)
        await response.write(await on_thread(partial(_lines, found)))
    filters = [f"only {name} {value!r}" for name in ("table", "key", "by") if (value := getattr(query, name))]
    for note in (search.covered, *filters, *search.notes):
        await response.write(csv_line(map({"operation": "note", "act": note}.get, ACT_COLUMNS)).encode())
    await response.write_eof()
    return response


async def _search(call: Call, api: OwnApi, query: ActivityQuery, kind: type[_Row]) -> Search[_Row]:
    """Build a search from the activity page's filters. Raises Invalid, Refused."""
    wanted = ChangeFilter(
        since=bound_of(query.since.strip() or None),
        until=bound_of(query.until.strip() or None, is_end=True),
        last_block=None if query.last is UNSET else query.last,
        table=query.table.strip() or None,
        key=query.key or None,
        by=query.by.strip() or None,
        newest=True,
    )
    described = await api.get(call, "ledgers", call.names[0])
    return Search(call, api, kind, wanted, described["size"] - 1, query.skip)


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


def _lines(found: Sequence[_WholeChange | Act]) -> bytes:
    items = ({"recorded": each.time} | msgspec.structs.asdict(each) for each in found)
    rows = (map(item.get, ACT_COLUMNS) for item in items)
    return "".join(csv_line(None if cell == _NULL else cell for cell in row) for row in rows).encode()


def _content(value: msgspec.Raw) -> msgspec.Raw | None:
    return None if value == _NULL else value
