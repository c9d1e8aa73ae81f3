"""The result of a cosigned query, in a form that is the same on all replicas (docs/reference/formats.md)."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache, reduce
from typing import Any

from msgspec.json import decode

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
"""The types in a value: None, the type of a text, a dict for an object, and for an array either a tuple
with the shape of all elements or a list with that of each."""

_TEXT = "text"
_STATEMENTS_KEPT = 64

_changing_function = lru_cache(_STATEMENTS_KEPT)(changing_function)


class _Conflict(Exception):
    """Two values have different types at one place."""


def check_repeatable(statement: str, plan: Plan) -> None:
    """Raise QueryError unless every replica can give the statement's answer."""
    if plan.is_explained or plan.changes is not None or plan.schema_change is not None:
        raise QueryError("only a query can be cosigned, not EXPLAIN or a statement that writes")
    if (name := _changing_function(statement)) is not None:
        raise QueryError(
            f"all replicas must give the same rows, and {name}() changes: pass its value as a parameter"
        )


def canonical_result(plan: Plan, values: Iterable[Value]) -> bytes:
    """The canonical JSON of `columns`, `rows` and `row_types`. Raises EvaluationFailed."""
    found = [*map(_plain, values)]
    try:
        if plan.query is None or not plan.query.is_ordered:
            found.sort(key=_sort_key)
        rows = [row for row, _ in found]
        known = columns_of(plan.row_type) if plan.row_type.kind == "OBJECT" else {}
        columns = dict.fromkeys([*known, *(name for row in rows if type(row) is dict for name in row)])
        types = _types(_of_array([shape for _, shape in found]))
        return canonicalize({"columns": [*columns], "rows": rows, **({"row_types": types} if types else {})})
    except CanonicalError as error:
        raise EvaluationFailed(
            f"the rows do not fit a receipt, whose JSON has at most {JSON_DEPTH_MAX} levels: {error}"
        ) from error


def canonical_texts(plan: Plan, columns: list[str], rows: Iterable[list[str | None]]) -> bytes:
    """As `canonical_result`, for rows in PostgreSQL's dialect."""
    is_ordered = plan.query is not None and plan.query.is_ordered
    return canonicalize(
        {"columns": columns, "rows": [*rows] if is_ordered else sorted(rows, key=canonicalize)}
    )


def _sort_key(found: tuple[Any, _Shape]) -> tuple[bytes, str]:
    row, shape = found
    return canonicalize(row), repr(shape)


def _plain(value: Value) -> tuple[Any, _Shape]:
    """A value as JSON whose only numbers are integers that every reader keeps."""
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
