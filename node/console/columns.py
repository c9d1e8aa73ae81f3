"""Formats documents as table rows, a cell per declared field. assets/cells.js checks cells against proofs."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from node.console.references import Linked, Links
from stele.rules.declaration import Declaration, Field
from stele.rules.initial_values import filled, initial_values
from stele.rules.sql import Sql

CONSOLE_COLUMNS_MAX = 50
"""Declared fields with a column of their own. The rest share one with undeclared fields."""

CONSOLE_CELL_CHARACTERS_MAX = 300
CONSOLE_CELL_LINES_MAX = 6

_STORED_TIME = re.compile(r"([0-9-]{10})T([0-9:]{8})(\.[0-9]+)Z")
_is_figure = re.compile(r"-?[0-9][0-9.:TZ-]*").fullmatch
_is_word = re.compile(r"[A-Za-z0-9_$]+").fullmatch


class _Number(NamedTuple):
    """A JSON number with the digits that it was stored with."""

    text: str


_decode = msgspec.json.Decoder(dict[str, Any], float_hook=_Number).decode


class Cell(NamedTuple):
    """The text of a value in parts, each with its link if any. `whole` is False if it is cut.

    An initial value belongs to the table's entry, and is not in the document or its proof.
    """

    parts: Sequence[tuple[str, str | None]] = ()
    whole: bool = True
    is_null: bool = False
    is_initial: bool = False


def columns_of(declaration: Declaration | None) -> Sequence[Field]:
    """The declared fields that the console shows as columns: the first CONSOLE_COLUMNS_MAX."""
    return () if declaration is None else declaration.fields[:CONSOLE_COLUMNS_MAX]


def cells_of(data: msgspec.Raw, columns: Sequence[Field], links: Links, sql: Sql | None = None) -> list[Cell]:
    """A cell for each column, and a last one for all other members. A missing value has no text."""
    members = _decode(filled(sql, bytes(data)))
    lacking = members.keys() - _decode(data).keys() if initial_values(sql) else set()
    links.add_to(members)
    cells = [_cell(members.pop(each.name), each.type) if each.name in members else Cell() for each in columns]
    cells = [
        cell._replace(is_initial=each.name in lacking) for each, cell in zip(columns, cells, strict=True)
    ]
    members = {name: value for name, value in members.items() if name not in lacking}
    return [*cells, _cell(members, "OBJECT") if members else Cell()]


def _cell(value: Any, kind: str) -> Cell:
    parts: list[tuple[str, str | None]] = []
    characters, lines = CONSOLE_CELL_CHARACTERS_MAX, CONSOLE_CELL_LINES_MAX
    for piece in _pieces(value, kind):
        text, address = piece if isinstance(piece, Linked) else (piece, None)
        shown = "\n".join(text[:characters].split("\n")[:lines])
        parts.append((shown, address))
        if shown != text:
            return Cell(parts, whole=False)
        characters, lines = characters - len(shown), lines - shown.count("\n")
    return Cell(parts, is_null=value is None)


def _pieces(value: Any, kind: str) -> Iterator[str | Linked]:
    """Yield the texts and links that show a value in a cell, without outer quotes or brackets.

    Each member of an object, and each element of a list of objects, gets its own line.
    """
    if isinstance(value, Linked):
        yield from (Linked(each, value.address) for each in _pieces(value.value, kind))
    elif isinstance(value, str):
        time = _STORED_TIME.fullmatch(value) if kind == "TIMESTAMP" else None
        yield f"{time[1]} {time[2]}{time[3].rstrip('0').rstrip('.')}" if time else value
    elif value and type(value) is list and type(value[0]) is dict:
        for number, each in enumerate(value):
            yield "\n" if number else ""
            yield from _inside(each, ", ") if each and type(each) is dict else _nested(each)
    elif value and type(value) in (list, dict):
        yield from _inside(value, "\n" if type(value) is dict else ", ")
    else:
        yield from _nested(value)


def _inside(value: list[Any] | dict[str, Any], separator: str) -> Iterator[str | Linked]:
    for number, each in enumerate(value):
        yield separator if number else ""
        if isinstance(value, dict):
            yield f"{each if _is_word(each) else _json(each)}: "
        yield from _nested(value[each] if isinstance(value, dict) else each)


def _nested(value: Any) -> Iterator[str | Linked]:
    """Yield a nested value as pieces of one line. Text is quoted, so that it cannot imitate more fields."""
    if type(value) in (list, dict):
        begin, end = ("[", "]") if type(value) is list else ("{", "}")
        yield begin
        yield from _inside(value, ", ")
        yield end
    elif isinstance(value, Linked):
        yield from (Linked(each, value.address) for each in _nested(value.value))
    elif isinstance(value, _Number):
        yield value.text
    else:
        yield value if isinstance(value, str) and _is_figure(value) else _json(value)


def _json(value: Any) -> str:
    return msgspec.json.encode(value).decode()
