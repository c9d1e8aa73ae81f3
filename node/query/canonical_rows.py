"""The result of a cosigned query, in a form that is the same on all replicas (docs/reference/formats.md)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import reduce
from sys import intern
from typing import Any

from msgspec.json import decode

from stele.common.sized_cache import sized_cache
from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.format.limits import INTEGER_MAX, JSON_DEPTH_MAX
from stele.query.bind.result_columns import columns_of
from stele.query.errors import EvaluationFailed, QueryError
from stele.query.plan.statement import Plan
from stele.query.repeatable import changing_function
from stele.query.values.answers import json_of, types_of
from stele.query.values.model import Value
from stele.rules.value_types import EVERY, Types

_Shape = Any
"""The type structure of a value.

It is the type's name for a JSON string, None for other scalars, and a dict for an object. For an array, it is
a 1-tuple with the shape that all elements share, or else a list with each element's shape.
"""

_TEXT = "text"

PIECE_SIZE_BYTES = 256 << 10

_changing_function = sized_cache(changing_function)


class _Conflict(Exception):
    """Two shapes cannot be merged, because they have different types at the same path."""


def check_repeatable(statement: str, plan: Plan) -> None:
    """Raise QueryError unless every replica can give the statement's answer."""
    if plan.is_explained or plan.changes is not None or plan.schema_change is not None:
        raise QueryError("only a query can be cosigned, not EXPLAIN or a statement that writes")
    if (name := _changing_function(statement)) is not None:
        raise QueryError(
            f"all replicas must give the same rows, and {name}() changes: pass its value as a parameter"
        )


def canonical_pieces(plan: Plan, values: Iterable[Any], names: list[str] | None) -> Iterator[bytes]:
    """Yield a query's result as canonical JSON, in pieces. Raises EvaluationFailed.

    The JSON has the keys "columns", "row_types" and "rows". In PostgreSQL's dialect, `names` has the column
    names, and each row is an array of strings. Otherwise, `names` is None.
    """
    # A row is kept as its text and the name of its shape, which take a fraction of its objects' memory.
    found: list[tuple[bytes, str]] = []
    shapes: dict[str, _Shape] = {}
    for value in values:
        row, shape = _plain(value) if names is None else (value, None)
        shapes.setdefault(shape_name := intern(repr(shape)), shape)
        found.append((_element(row), shape_name))
    if plan.query is None or not plan.query.is_ordered:
        found.sort()
    shapes = {name: shapes[name] for _, name in found}  # In the order of the rows.
    if names is None:
        known = columns_of(plan.row_type) if plan.row_type.kind == "OBJECT" else {}
        members = (name for shape in shapes.values() if type(shape) is dict for name in shape)
        names = [*dict.fromkeys([*known, *members])]
    piece = bytearray()
    for part in _parts(names, found, shapes):
        piece += part
        if len(piece) >= PIECE_SIZE_BYTES:
            yield bytes(piece)
            piece.clear()
    yield bytes(piece)


def _parts(columns: list[str], found: list[tuple[bytes, str]], shapes: dict[str, _Shape]) -> Iterator[bytes]:
    yield b'{"columns":' + _element(columns)
    common = _of_array([*shapes.values()])
    if type(common) is tuple:
        if types := _types(common[0]):
            yield b',"row_types":{"%b":%b}' % (EVERY.encode(), _element(types))
    elif texts := {name: _element(types) for name, shape in shapes.items() if (types := _types(shape))}:
        places = sorted(str(place) for place, (_, name) in enumerate(found) if name in texts)
        for number, place in enumerate(places):
            yield b"," if number else b',"row_types":{'
            yield b'"%b":%b' % (place.encode(), texts[found[int(place)][1]])
        yield b"}"
    yield b',"rows":['
    for number, (row, _) in enumerate(found):
        yield b"," + row if number else row
    yield b"]}"


def _element(value: Any) -> bytes:
    """Encode a value as canonical JSON, under the depth limit that a row has inside a receipt."""
    try:
        return canonicalize({"rows": [value]})[len(b'{"rows":[') : -len(b"]}")]
    except CanonicalError as error:
        raise EvaluationFailed(
            f"the rows do not fit a receipt, whose JSON has at most {JSON_DEPTH_MAX} levels: {error}"
        ) from error


def _plain(value: Value) -> tuple[Any, _Shape]:
    """Return a value's JSON form, and a matching tree of type tags for the strings in that form.

    Numbers other than safe integers become strings.
    """
    kind = type(value)
    if kind is str:
        return value, _TEXT
    if value is None or kind is bool or (kind is int and abs(value) <= INTEGER_MAX):
        return value, None
    if isinstance(value, dict):
        members, shapes = {}, {}
        for name, each in value.items():
            members[name], shapes[name] = _plain(each)
        return members, shapes
    if isinstance(value, list):
        parts = [*map(_plain, value)]
        return [each for each, _ in parts], _of_array([shape for _, shape in parts])
    text = json_of(value)
    if text[:1] in b'"ntf':
        return decode(text), (types_of(value) or _TEXT) if text[:1] == b'"' else None
    if len(text) <= len(str(-INTEGER_MAX)) and text.lstrip(b"-").isdigit() and abs(int(text)) <= INTEGER_MAX:
        return int(text), None
    return text.decode(), "number"


def _of_array(shapes: list[_Shape]) -> _Shape:
    try:
        return (reduce(_merged, shapes, None),)
    except _Conflict:
        return shapes


def _merged(left: _Shape, right: _Shape) -> _Shape:
    if right is None or left == right:
        return left
    if left is None:
        return right
    if type(left) is type(right) is dict:
        return left | {name: _merged(left.get(name), each) for name, each in right.items()}
    if type(left) is type(right) is tuple:
        return (_merged(left[0], right[0]),)
    raise _Conflict


def _types(shape: _Shape) -> Types:
    if shape is None or type(shape) is str:
        return None if shape == _TEXT else shape
    if type(shape) is not dict:
        shape = {EVERY: shape[0]} if type(shape) is tuple else {str(n): each for n, each in enumerate(shape)}
    return {name: found for name, each in shape.items() if (found := _types(each))} or None
