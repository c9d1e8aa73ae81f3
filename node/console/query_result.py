"""Lays out the result of a query as a table."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec

from node import limits
from node.api.edge.route import Call
from node.background import on_thread
from node.console.as_of import AsOf
from node.console.contents import preview
from node.console.own_api import OwnApi
from stele.query.bind.result_columns import UNNAMED, result_columns
from stele.query.syntax.tokens import may_change
from stele.wire.ledgers import TableList

CONSOLE_QUERY_ROWS_MAX = 200
CONSOLE_QUERY_CELLS_MAX = 12_000
"""A result shows all its columns, so a wide result shows fewer rows."""

_NOT_FACTS = ("rows", "types", "warnings", "notices", "erased", "read_seq")
_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?")


class _Answer(msgspec.Struct):
    """The answer of `POST …/query`: rows and further members."""

    rows: list[msgspec.Raw]
    types: dict[int, Any] = {}
    """Maps a row index to the types of that row and the following rows, up to the next entry."""
    warnings: list[str] = []
    notices: list[str] = []
    read_seq: int = -1
    erased: int = 0


class _Cell(NamedTuple):
    text: str
    whole: bool
    is_number: bool


async def named_columns(call: Call, api: OwnApi, statement: str, as_of: AsOf) -> list[str]:
    """The columns that a query names or that its tables declare, even if no row has them. Raises Refused."""
    if may_change(statement):
        return []
    path = ("ledgers", call.names[0], "tables")
    moment = {"as_of": as_of.at, "as_of_seq": as_of.seq}
    found: TableList = await api.get(call, *path, kind=TableList, limit=limits.PAGE_LIMIT_MAX, **moment)
    declarations = {each.name: each.declaration for each in found.tables}
    return [*await on_thread(partial(result_columns, statement, declarations))]


def result_table(answered: bytes, named: Sequence[str]) -> dict[str, Any]:
    """Convert a query's JSON response to template variables for the result table.

    Each member of the rows becomes a column. `others` has the response's other metadata.
    """
    answer = msgspec.json.decode(answered, type=_Answer)
    shown = answer.rows[:CONSOLE_QUERY_ROWS_MAX]
    columns = dict.fromkeys(name for name in named if name != UNNAMED or len(named) > 1)
    rows: list[tuple[dict[str, msgspec.Raw], dict[str, Any]]] = []
    types = None
    for place, raw in enumerate(shown):
        types = answer.types.get(place, types)
        try:
            row, of_row = msgspec.json.decode(raw, type=dict[str, msgspec.Raw]), types or {}
        except msgspec.ValidationError:
            row, of_row = {"": raw}, {"": types}  # SELECT VALUE may return any value.
        columns.update(dict.fromkeys(row))
        rows.append((row, of_row))
    others = msgspec.json.decode(answered, type=dict[str, msgspec.Raw])
    names = list(columns)
    rows_max = max(1, min(CONSOLE_QUERY_ROWS_MAX, CONSOLE_QUERY_CELLS_MAX // max(1, len(names))))
    cells = [
        [_cell(row[name], of_row.get(name)) if name in row else None for name in names]
        for row, of_row in rows[:rows_max]
    ]
    return {
        "columns": [name[: limits.CONSOLE_PREVIEW_CHARACTERS] for name in names],
        "rows": cells,
        "numbers": {place for row in cells for place, cell in enumerate(row) if cell and cell.is_number},
        "count": len(answer.rows),
        "read_seq": answer.read_seq,
        "rows_max": rows_max,
        "characters_max": limits.CONSOLE_PREVIEW_CHARACTERS,
        "erased": answer.erased,
        "warnings": answer.warnings + answer.notices,
        "others": {name: preview(value) for name, value in others.items() if name not in _NOT_FACTS},
    }


def _cell(value: msgspec.Raw, kind: object) -> _Cell:
    """Format a result value as a cell of JSON text. A decimal, a string in JSON, loses its quotes."""
    text, whole = preview(value)
    digits = text.strip('"') if kind == "decimal" else text
    return _Cell(digits, whole, True) if _NUMBER.fullmatch(digits) else _Cell(text, whole, False)
