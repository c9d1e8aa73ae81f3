"""Comparisons of rows such as `(a, b)`, and of times, which JSON documents store as text.

The functions return trees of simpler comparisons, so that indexes and joins can use them. Statements over Ion
do not need them.
"""

from __future__ import annotations

from dataclasses import replace
from functools import reduce

from stele.query.syntax.tree import (
    AsTime,
    Call,
    Case,
    Cast,
    Collection,
    Column,
    In,
    IsType,
    Literal_,
    Node,
    Operation,
    Parameter,
    Select,
    SetOperation,
    Star,
)
from stele.query.values.timestamps import Timestamp

COMPARING = frozenset(("GREATEST", "LEAST", "NULLIF"))
"""Functions that compare their arguments."""

CHOOSING = COMPARING | {"COALESCE", "IFNULL"}
"""Functions that return one of their arguments."""


def is_time(node: Node) -> bool:
    """Whether an expression is known to be a time."""
    match node:
        case Literal_(value=Timestamp()) | Cast(type="TIMESTAMP"):
            return True
        case Call(function="NOW" | "UTCNOW" | "DATE_ADD" | "DATE_TRUNC" | "TO_TIMESTAMP" | "FROM_UNIXTIME"):
            return True
        case Call(arguments=sides) if node.function in CHOOSING:
            return any(map(is_time, sides))
        case Case(branches=branches, otherwise=otherwise):
            results = [then for _, then in branches]
            return any(map(is_time, results if otherwise is None else [*results, otherwise]))
    return is_date(node)


def is_date(node: Node) -> bool:
    match node:
        case Literal_(value=Timestamp(is_date=True)) | Cast(type="DATE"):
            return True
        case Call(function="DATE_ADD", arguments=(_, moment), option="YEAR" | "MONTH" | "DAY"):
            return is_date(moment)
    return False


def alike(*sides: Node) -> list[Node]:
    """Coerce all operands to times if any operand is known to be a time."""
    if not any(map(is_time, sides)):
        return [*sides]
    return [each if is_time(each) else AsTime(each, at=each.at) for each in sides]


def is_row(node: Node) -> bool:
    return isinstance(node, Collection) and node.is_row


def is_one_parameter(node: Node) -> bool:
    """Whether the right side of IN is `(?)`, the only IN list that is parsed as a one-item row."""
    return isinstance(node, Collection) and node.is_row and len(node.items) == 1


def compared(operator: str, left: Node, right: Node, at: int) -> Node:
    """Build a comparison, expanding rows by column. Raises ValueError if their lengths differ."""
    if is_row(left) or is_row(right):
        left, right = _with_row(right, left), _with_row(left, right)
    if not (isinstance(left, Collection) and isinstance(right, Collection) and left.is_row and right.is_row):
        return _plain(operator, left, right, at)
    if len(left.items) != len(right.items):
        raise ValueError(f"{operator} needs rows of the same length")
    if operator not in ("=", "<>"):
        return _order(operator, left.items, right.items, at)
    pairs = [_plain("=", *each, at) for each in zip(left.items, right.items, strict=True)]
    same = reduce(lambda before, each: _plain("AND", before, each, at), pairs)
    return same if operator == "=" else Operation("NOT", (same,), at=at)


def _with_row(row: Node, query: Node) -> Node:
    """Rewrite the subquery in `(a, b) = (SELECT x, y …)` to return one row value."""
    if not isinstance(row, Collection):
        return query
    if isinstance(query, SetOperation):
        return replace(query, left=_with_row(row, query.left), right=_with_row(row, query.right))
    columns = query.columns if isinstance(query, Select) else None
    if isinstance(columns, Star) or (isinstance(columns, tuple) and len(columns) != len(row.items)):
        raise ValueError(f"name {len(row.items)} columns, as many as the row has values")
    if not isinstance(query, Select) or not isinstance(columns, tuple):
        return query
    values = Collection(tuple([each.expression for each in columns]), is_row=True, at=query.at)
    return replace(query, columns=(Column(values, at=query.at),))


def is_null(row: Collection, at: int) -> Node:
    """Expand `(a, b) IS NULL` to `a IS NULL AND b IS NULL`."""
    parts: list[Node] = [IsType(each, "NULL", at=at) for each in row.items]
    return reduce(lambda before, each: _plain("AND", before, each, at), parts)


def is_not_null(row: Collection, at: int) -> Node:
    """Expand `(a, b) IS NOT NULL` to `a IS NOT NULL AND b IS NOT NULL`."""
    parts: list[Node] = [Operation("NOT", (IsType(each, "NULL", at=at),), at=at) for each in row.items]
    return reduce(lambda before, each: _plain("AND", before, each, at), parts)


def distinct(left: Node, right: Node, at: int) -> Node:
    """Build `IS DISTINCT FROM`. Raises ValueError if only one operand is a row."""
    if is_row(left) != is_row(right):
        raise ValueError("IS DISTINCT FROM needs two rows such as (a, b)")
    if isinstance(left, Collection) and isinstance(right, Collection) and len(left.items) == len(right.items):
        pairs = [distinct(*each, at) for each in zip(left.items, right.items, strict=True)]
        if left.is_row and right.is_row:
            return reduce(lambda before, each: _plain("OR", before, each, at), pairs)
    return Operation("IS DISTINCT FROM", tuple(alike(left, right)), at=at)


def _plain(operator: str, left: Node, right: Node, at: int) -> Node:
    return Operation(operator, (left, right), at=at)


def _order(operator: str, left: tuple[Node, ...], right: tuple[Node, ...], at: int) -> Node:
    """`(a, b) > (x, y)` as `a >= x AND (a > x OR b > y)`, where an index on `a` can be used."""
    if len(left) == 1:
        return _plain(operator, left[0], right[0], at)
    is_first = _plain(f"{operator[0]}=", left[0], right[0], at)
    rest = _order(operator, left[1:], right[1:], at)
    return _plain("AND", is_first, _plain("OR", _plain(operator[0], left[0], right[0], at), rest, at), at)


def among(element: Node, collection: Node, at: int) -> Node:
    """Build `element IN collection`. Raises ValueError for rows of different lengths."""
    if not isinstance(collection, Collection):
        collection = _with_row(element, collection)
        return In(element, collection, at=at)
    if isinstance(element, Collection) and element.is_row:
        have_rows = any(isinstance(each, Collection | Parameter) for each in collection.items)
        if collection.is_row and not have_rows:
            collection = replace(collection, items=(collection,))  # `((1, 2))` parses as a row, not a list.

        rows = [each for each in collection.items if isinstance(each, Collection) and each.is_row]
        if len(rows) == len(collection.items):
            return _row_among(element, rows, at)
        return In(element, collection, at=at)
    element, *items = alike(element, *collection.items)
    return In(element, replace(collection, items=tuple(items)), at=at)


def _row_among(element: Collection, rows: list[Collection], at: int) -> Node:
    """Build an IN test of rows, with a redundant test of the first column so that an index can be used.

    `(a, b) IN ((1, 2), (3, 4))` becomes `a IN (1, 3) AND (a, b) IN ((1, 2), (3, 4))`.
    """
    if any(len(each.items) != len(element.items) for each in rows):
        raise ValueError("IN needs rows of the same length")
    columns = [alike(*each) for each in zip(element.items, *[row.items for row in rows], strict=True)]
    first, *values = columns[0]
    wanted, *found = [replace(element, items=items) for items in zip(*columns, strict=True)]
    is_first = In(first, replace(element, items=tuple(values), is_row=False), at=at)
    return _plain("AND", is_first, In(wanted, Collection(tuple(found), at=at), at=at), at)
