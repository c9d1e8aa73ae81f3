"""Tables and the results of queries as CSV files. A file is complete, or its download fails."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from node import limits
from node.api.edge.answers import begin_stream
from node.api.edge.connection import unless_client_leaves
from node.api.edge.parameters import Query
from node.api.edge.route import Call, Content, Routes
from node.background import on_thread
from node.config import Config
from node.console.own_api import OwnApi
from node.console.pages import ROOT, download_headers, page
from node.problems import Problem
from stele.client.models import QueryRows
from stele.client.results.rows import decode_exactly, rows_of
from stele.common.cells import csv_line
from stele.rules.value_types import with_types

CONSOLE_CSV_COLUMNS_MAX = 1_000

ROUTES = Routes("console", ROOT)

CSV = "text/csv; charset=utf-8"
_BYTE_ORDER_MARK = "\ufeff"
"""Without it, Excel reads a file in the encoding of the locale."""


class _Document(msgspec.Struct):
    key: str
    version: int
    at: str
    data: dict[str, Any]


class _Documents(msgspec.Struct):
    documents: list[_Document]
    read_seq: int
    types: Any = None
    next: str | None = None


class CsvQuery(Query, kw_only=True, frozen=True):
    prefix: str = ""
    block: str = ""
    """The block as of which to read the table. Default: the newest. The API validates it."""


@ROUTES(
    "GET",
    "/ledgers/{ledger}/tables/{table}/csv",
    "The file.",
    permission="public",
    content=Content("text/csv"),
    streams=True,
)
@page
async def get_table_csv(call: Call, query: CsvQuery, api: OwnApi, config: Config) -> web.StreamResponse:
    """Download the documents of a table as of one block, with a column for each member."""
    ledger, table = call.names
    # The header needs the names in all documents. Reading them twice keeps one page in memory.
    columns: dict[str, None] = {}
    block = query.block.strip()
    async with unless_client_leaves(call):
        async for found in _pages(call, api, query.prefix, block):
            block = str(found.read_seq)
            _add_columns(columns, (each.data for each in found.documents))
    headers = download_headers(f"{ledger}-{table}-block-{block}.csv")
    response = await begin_stream(call, config.node_id, CSV, headers)
    await response.write(header_line(["_key", "_version", "_written_at", *columns]).encode())
    async for found in _pages(call, api, query.prefix, block):
        await response.write(await on_thread(partial(_lines, found, columns)))
    await response.write_eof()
    return response


async def query_csv(ledger: str, answered: bytes) -> web.Response:
    """Convert the API's complete response to a query into a CSV download. Raises Problem."""
    body = await on_thread(partial(_of_rows, answered))
    return web.Response(body=body, headers={**download_headers(f"{ledger}-query.csv"), "Content-Type": CSV})


async def _pages(call: Call, api: OwnApi, prefix: str, block: str) -> AsyncIterator[_Documents]:
    """Yield pages of the documents whose keys begin with `prefix`. Raises Refused, Problem.

    All pages are read as of one block: `block`, or the newest block if that is empty.
    """
    ledger, table = call.names
    after: str | None = ""
    while after is not None:
        body = await api.get_body(
            call,
            *("ledgers", ledger, "tables", table, "documents"),
            prefix=prefix,
            after=after,
            as_of_seq=block or None,
            limit=limits.PAGE_LIMIT_MAX,
        )
        found = await on_thread(partial(decode_exactly, body, _Documents))
        yield found
        after, block = found.next, str(found.read_seq)


def _lines(found: _Documents, columns: Iterable[str]) -> bytes:
    return "".join(
        csv_line([each.key, each.version, each.at, *map(with_types(each.data, found.types).get, columns)])
        for each in found.documents
    ).encode()


def _of_rows(answered: bytes) -> bytes:
    # A file has no place for warnings, and `rows_of` would issue them in this process.
    answer = msgspec.structs.replace(decode_exactly(answered, QueryRows), warnings=(), notices=())
    rows = [row if isinstance(row, dict) else {"_1": row} for row in rows_of(answer, typed=True)]
    columns: dict[str, None] = {}
    _add_columns(columns, rows)
    return (header_line(columns) + "".join(csv_line(map(row.get, columns)) for row in rows)).encode()


def header_line(columns: Iterable[str]) -> str:
    return _BYTE_ORDER_MARK + csv_line(columns)


def _add_columns(columns: dict[str, None], rows: Iterable[dict[str, Any]]) -> None:
    for row in rows:
        columns.update(dict.fromkeys(row))
        if len(columns) > CONSOLE_CSV_COLUMNS_MAX:
            detail = f"a CSV file of the console has at most {CONSOLE_CSV_COLUMNS_MAX:,} columns"
            raise Problem("query-too-large", f"{detail}: select fewer, or use stele query -o csv")
