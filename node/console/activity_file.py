"""A ledger's activity as a CSV file, with the rows of `stele changes --all`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from node.api.edge.answers import begin_stream
from node.api.edge.route import Call, Content, Routes
from node.background import on_thread
from node.config import Config
from node.console.activity_form import ActivityQuery, read_form
from node.console.activity_search import Search
from node.console.authors import Commit
from node.console.csv_files import CSV, header_line
from node.console.own_api import OwnApi
from node.console.pages import ROOT, download_headers, page
from stele.client.queries.changes import ACT_COLUMNS, listed_row
from stele.client.results.rows import decode_exactly
from stele.common.cells import csv_line
from stele.wire.acts import Act

CONSOLE_CSV_PART_CHANGES = 2_000

ROUTES = Routes("console", ROOT)


class _Change(Commit):
    ordinal: int
    tx: str | None
    recorded: str
    principal: str
    context: msgspec.Raw
    table_name: str
    key: str
    version: int
    operation: str
    before: msgspec.Raw
    after: msgspec.Raw
    changed: list[str] | None
    erased: str | None

    def decoded(self) -> dict[str, Any]:
        """The row as the client decodes it for the command."""
        row: dict[str, Any] = decode_exactly(msgspec.json.encode(self), dict)
        return row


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
    form = await read_form(call, api, query)
    search = Search(call, api, _Change, form.wanted, form.head_seq, query.skip)
    found = await search.take(CONSOLE_CSV_PART_CHANGES, 0)
    headers = download_headers(f"{call.names[0]}-activity-block-{search.head_seq}.csv")
    response = await begin_stream(call, config.node_id, CSV, headers)
    await response.write(header_line(ACT_COLUMNS).encode() + await on_thread(partial(_lines, found)))
    while search.left:
        found = await search.take(CONSOLE_CSV_PART_CHANGES, 0)
        await response.write(await on_thread(partial(_lines, found)))
    for note in (f"{form.meaning}: {search.covered}", *search.notes):
        await response.write(csv_line(map({"operation": "note", "act": note}.get, ACT_COLUMNS)).encode())
    await response.write_eof()
    return response


def _lines(found: Sequence[_Change | Act]) -> bytes:
    rows = (listed_row(each if isinstance(each, Act) else each.decoded()) for each in found)
    return "".join(csv_line(map(row.get, ACT_COLUMNS)) for row in rows).encode()
