"""Move expressions from a query into its subquery in FROM. For dialects with resolved names."""

from __future__ import annotations

from dataclasses import fields, replace
from functools import reduce
from typing import Any

from stele.query.syntax.tree import (
    Column,
    Literal_,
    Name,
    Node,
    Operation,
    Path,
    Select,
    Sort,
    Source,
    chain,
    has_query,
    name_of,
    names_in,
    outermost,
    parts_of,
)

NODES_MAX = 10_000
"""The size to which expressions may grow. Through nested subqueries, they could grow exponentially."""


def stays_small(expressions: object, query: Node) -> bool:
    """Whether `expressions` have at most NODES_MAX nodes after entering each part of a query."""
    columns = [each.columns for each in outermost(query, Select) if isinstance(each.columns, tuple)]
    return _size(expressions) * sum(max(map(_size, each)) for each in columns) <= NODES_MAX


def _size(node: object) -> int:
    size, rest = 0, [node.expression if isinstance(node, Column) else node]
    while rest and size <= NODES_MAX:
        for each in outermost(rest.pop(), Node):
            size += 1
            rest += () if isinstance(each, Path | Literal_) else parts_of(each)
    return size


def substituted(node: Any, source: Source, query: Select) -> Any:
    """Replace each column of `source` in a tree with the expression by which `query` computes it."""
    columns: tuple[Column, ...] = query.columns if isinstance(query.columns, tuple) else ()
    values = {each.name.text: each.expression for each in columns if each.name}

    def copy(part: Any) -> Any:
        match part:
            case tuple():
                return tuple(map(copy, part))
            case Path(Name(origin=origin)) if origin == source.at:
                return values[name_of(part) or ""]
            case Operation("AND" | "OR" as operator):  # A chain may be too long for recursion.
                return reduce(lambda *both: Operation(operator, both, at=part.at), map(copy, chain(part)))
            case Node() if not isinstance(part, Name | Literal_):
                return replace(part, **{each.name: copy(getattr(part, each.name)) for each in fields(part)})
        return part

    return copy(node)


def reads_only(node: Node, source: Source) -> bool:
    """Whether an expression depends on the row of `source`, and on no other."""
    return {each.origin for each in names_in(node)} == {source.at} and not has_query(node)


def all_of(*conditions: Node | None) -> Node | None:
    given = [each for each in conditions if each is not None]
    return reduce(lambda *both: Operation("AND", both), given) if given else None


def without_constants(order: tuple[Sort, ...]) -> tuple[Sort, ...]:
    """Drop literal sort keys, of which the planner would take a number for a column's position."""
    return tuple([each for each in order if not isinstance(each.expression, Literal_)])
