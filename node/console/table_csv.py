"""A table as a CSV file, filtered and sorted as on its page. The file is complete, or its download fails."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from node import limits
from node.api.edge.answers import begin_stream
from node.api.edge.connection import unless_client_leaves
from node.api.edge.route import Call, Content, Routes
from node.background import on_thread
from node.config import Config
from node.console.as_of import parse_as_of
from node.console.csv_files import CSV, Layout, add_columns, typed_rows
from node.console.own_api import OwnApi, Refused, address
from node.console.pages import ROOT, download_headers, page
from node.console.selection import Selection, TableQuery
from node.problems import Problem
from stele.client.results.rows import decode_exactly
from stele.rules.documents import rules_of
from stele.rules.initial_values import initial_values
from stele.rules.value_types import with_types
from stele.wire.ledgers import TableInfo

CONSOLE_CSV_SELECTED_MAX = 100_000
"""Rows of a filtered or sorted file. Their keys are kept in memory."""

CONSOLE_CSV_PART_KEYS = 10_000
CONSOLE_CSV_PART_DOCUMENTS = 500

ROUTES = Routes("console", ROOT)


class _Document(msgspec.Struct):
    key: str
    version: int
    at: str
    data: dict[str, Any]


class _Documents(msgspec.Struct):
    documents: list[_Document]
    read_seq: int
    erased: int = 0
    types: Any = None
    next: str | None = None


def download_parameters(selection: Selection) -> dict[str, object]:
    """The parameters of the file that has the rows of a page and of its other pages."""
    return {
        **selection.query.kept,
        **selection.fixed,
        "total": "",
        "block": selection.seq,
        "as_of": selection.source_time,
    }


@ROUTES(
    "GET",
    "/ledgers/{ledger}/tables/{table}/csv",
    "The file.",
    permission="public",
    content=Content("text/csv"),
    streams=True,
)
@page
async def get_table_csv(call: Call, query: TableQuery, api: OwnApi, config: Config) -> web.StreamResponse:
    """Download the matching documents of a table as of one block, with a column for each member."""
    ledger, table = call.names
    path = ("ledgers", ledger, "tables", table)
    as_of = parse_as_of(query.as_of.strip(), datetime.now(UTC))
    source_time = as_of.at if query.clock else None
    moment = {
        "as_of_seq": as_of.seq or query.block.strip() or None,
        "as_of": None if source_time else as_of.at,
    }
    seq = (await api.get(call, *path, "documents", kind=_Documents, limit=1, **moment)).read_seq
    rules = await api.get(call, *path, kind=TableInfo, as_of_seq=seq)
    parts: Callable[[], AsyncIterator[list[_Document]]] = partial(_listed, call, api, query.prefix, seq)
    # The header needs the names in all documents. Reading them twice keeps one part in memory.
    columns: dict[str, None] = {}
    selection = await Selection.checked(call, api, query, rules, seq, source_time)
    erased = await _erased_count(call, api, selection)
    if query.selects or source_time:
        parts = partial(_selected, call, api, selection, await _keys(call, api, selection))
    async with unless_client_leaves(call):
        async for documents in parts():
            add_columns(columns, (each.data for each in documents))
    add_columns(
        columns, [{each.name: None for each in rules.declaration.fields}] if rules.declaration else []
    )
    await _check_none_erased(call, api, selection, erased)
    layout = Layout(["_key", "_version", "_written_at", *columns], erased)
    headers = download_headers(f"{ledger}-{table}{'-filtered' if query.field else ''}-block-{seq}.csv")
    response = await begin_stream(call, config.node_id, CSV, headers)
    await response.write(layout.header)
    initials = rules_of(rules.declaration).typed(initial_values(rules.sql)) if rules.declaration else {}
    async for documents in parts():
        await response.write(await on_thread(partial(_lines, layout, documents, columns, initials)))
    await _check_none_erased(call, api, selection, erased)
    await response.write(layout.ending)
    await response.write_eof()
    return response


async def _erased_count(call: Call, api: OwnApi, selection: Selection) -> int:
    """How many documents the table has had at the selection's moment that are erased now. Raises Refused."""
    if selection.source_time:
        return (await selection.page(call, api, 0, 0)).erased
    path = ("ledgers", call.names[0], "tables", call.names[1], "documents")
    found: _Documents = await api.get(call, *path, kind=_Documents, limit=1, as_of_seq=selection.seq)
    return found.erased


async def _check_none_erased(call: Call, api: OwnApi, selection: Selection, earlier_count: int) -> None:
    if await _erased_count(call, api, selection) != earlier_count:
        raise Problem("erased", "a document was erased during the download: download the file again")


async def _listed(call: Call, api: OwnApi, prefix: str, seq: int) -> AsyncIterator[list[_Document]]:
    """Yield the documents whose keys begin with `prefix`, in parts. Raises Refused, Problem."""
    path = ("ledgers", call.names[0], "tables", call.names[1], "documents")
    after: str | None = ""
    while after is not None:
        body = await api.get_body(
            call, *path, prefix=prefix, after=after, as_of_seq=seq, limit=limits.PAGE_LIMIT_MAX
        )
        found = await on_thread(partial(_typed, body))
        yield found.documents
        after = found.next


def _typed(body: bytes) -> _Documents:
    found: _Documents = decode_exactly(body, _Documents)
    for each in found.documents:
        each.data = with_types(each.data, found.types)
    return found


async def _keys(call: Call, api: OwnApi, selection: Selection) -> list[str]:
    """The keys of all selected documents, in their order. Raises Refused, Problem."""
    keys: list[str] = []
    while len(keys) <= CONSOLE_CSV_SELECTED_MAX:
        part = (await selection.page(call, api, CONSOLE_CSV_PART_KEYS, len(keys))).rows
        keys += [each.id for each in part]
        if len(part) < CONSOLE_CSV_PART_KEYS and len(keys) <= CONSOLE_CSV_SELECTED_MAX:
            return keys
    detail = f"a filtered or sorted file has at most {CONSOLE_CSV_SELECTED_MAX:,} rows"
    raise Problem(
        "query-too-large", f"{detail}: narrow the filter, or download the table unfiltered and unsorted"
    )


async def _selected(
    call: Call, api: OwnApi, selection: Selection, keys: Sequence[str]
) -> AsyncIterator[list[_Document]]:
    """Yield the documents with these keys, unless erased, in parts and in order. Raises Refused, Problem."""
    source, parameters = selection.revisions(call.names[1])
    target = address("ledgers", call.names[0], "query", as_of_seq=selection.seq)
    columns = 'r.metadata.id AS "key", r.metadata.version, r.metadata.txTime AS "at", r.data'
    done, count = 0, CONSOLE_CSV_PART_DOCUMENTS
    while part := keys[done : done + count]:
        text = f"SELECT {columns} FROM {source} WHERE r.metadata.id IN ? AND r.erased IS MISSING"  # noqa: S608
        body = msgspec.json.encode({"statement": text, "parameters": [*parameters, part]})
        try:
            answered = await api.ask(call, "POST", target, body)
        except Refused as refused:
            if refused.slug != "query-too-large" or count == 1:
                raise
            count //= 2  # The documents are too large for one response.
            continue
        found = {row["key"]: _Document(**row) for row in await on_thread(partial(typed_rows, answered))}
        yield [found[key] for key in part if key in found]
        done += len(part)


def _lines(
    layout: Layout, documents: Iterable[_Document], columns: Iterable[str], initials: dict[str, Any]
) -> bytes:
    rows = (
        [each.key, each.version, each.at, *map((initials | each.data).get, columns)] for each in documents
    )
    return layout.lines(rows)
