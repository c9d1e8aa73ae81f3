"""CSV files: their header, their limit of columns, and the file of a query's result."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec
from aiohttp import web

from node.background import on_thread
from node.console.pages import download_headers
from node.console.statements import Answer
from node.problems import Problem
from stele.client.models import QueryRows
from stele.client.results.rows import decode_exactly, rows_of
from stele.common.cells import csv_line

CONSOLE_CSV_COLUMNS_MAX = 1_000

CSV = "text/csv; charset=utf-8"
_BYTE_ORDER_MARK = "\ufeff"
"""Without it, Excel reads a file in the encoding of the locale."""


class Layout(NamedTuple):
    """The lines of a file. If its tables have `erased` documents, the last says so in the column _note."""

    columns: Sequence[str]
    erased: int

    @property
    def header(self) -> bytes:
        return header_line([*self.columns, "_note"] if self.erased else self.columns).encode()

    def lines(self, rows: Iterable[Iterable[Any]]) -> bytes:
        return "".join(csv_line([*row, None] if self.erased else row) for row in rows).encode()

    @property
    def ending(self) -> bytes:
        note = f"Erased documents in the tables read, which are not included: {self.erased}."
        return csv_line([*[None] * len(self.columns), note]).encode() if self.erased else b""


async def query_csv(ledger: str, answered: bytes, named: Iterable[str]) -> web.Response:
    """Convert the response to a query, which names the columns `named`, into a download. Raises Problem."""
    body = await on_thread(partial(_of_rows, answered, named))
    return web.Response(body=body, headers={**download_headers(f"{ledger}-query.csv"), "Content-Type": CSV})


def typed_rows(answered: bytes) -> list[Any]:
    """The rows of a query's response, with exact numbers."""
    # A file has no place for warnings, and `rows_of` would issue them in this process.
    answer = msgspec.structs.replace(decode_exactly(answered, QueryRows), warnings=(), notices=())
    return rows_of(answer, typed=True)


def _of_rows(answered: bytes, named: Iterable[str]) -> bytes:
    rows = [row if isinstance(row, dict) else {"_1": row} for row in typed_rows(answered)]
    columns = dict.fromkeys(named)
    add_columns(columns, rows)
    erased = msgspec.json.decode(answered, type=Answer[msgspec.Raw]).erased
    layout = Layout([*columns], erased)
    return layout.header + layout.lines(map(row.get, columns) for row in rows) + layout.ending


def header_line(columns: Iterable[str]) -> str:
    return _BYTE_ORDER_MARK + csv_line(columns)


def add_columns(columns: dict[str, None], rows: Iterable[dict[str, Any]]) -> None:
    for row in rows:
        columns.update(dict.fromkeys(row))
        if len(columns) > CONSOLE_CSV_COLUMNS_MAX:
            detail = f"a CSV file of the console has at most {CONSOLE_CSV_COLUMNS_MAX:,} columns"
            raise Problem("query-too-large", f"{detail}: select fewer, or use stele query -o csv")
