"""Check that a query with groups reads columns only in its keys and aggregates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import fields

from stele.query.postgres.scopes import Namespace, Range, variables_in
from stele.query.postgres.sqlstates import Invalid
from stele.query.syntax import tree


def group_keys(
    given: Sequence[tree.Node], uses: object, own: Namespace, at: int
) -> tuple[tree.GroupKey, ...]:
    """Return the GROUP BY keys `given`, plus the used columns that a grouped primary key determines.

    `uses` holds the expressions evaluated after grouping, and `own` the query's FROM items. Raises Invalid if
    any other column of those items is used outside the keys and aggregates.
    """
    keys, variables = dict.fromkeys(given), own.variables
    for node in _ungrouped(uses, set(given), variables, is_nested=False):
        (variable,) = variables_in(node)
        holder = variables[variable]
        if not holder.key or not all(each in keys for each in holder.key):
            name = next((each.name for each in holder.columns if _reads(each.value.node, node)), "?column?")
            message = f'column "{holder.name}.{name}" must appear in GROUP BY or be used in an aggregate'
            raise Invalid("42803", message, at)
        keys[node] = None
    # The engine would read a literal number as a column position.
    nodes = [tree.Literal_(None) if isinstance(each, tree.Literal_) else each for each in keys]
    return tuple(map(tree.GroupKey, nodes))


def _reads(value: tree.Node, column: tree.Node) -> bool:
    return any(each == column for each in tree.own_references(value))


def _ungrouped(
    node: object, keys: set[tree.Node], variables: dict[str, Range], *, is_nested: bool
) -> Iterator[tree.Node]:
    """Yield the references to columns of `variables` that are in neither a GROUP BY key nor an aggregate.

    Inside a subquery, only keys that are single columns count.
    """
    if isinstance(node, tree.Name | tree.Path):
        if node not in keys and not variables_in(node).isdisjoint(variables):
            yield node
    elif isinstance(node, tuple):
        for each in node:
            yield from _ungrouped(each, keys, variables, is_nested=is_nested)
    elif isinstance(node, tree.Node) and (
        is_nested or not (isinstance(node, tree.Aggregate) or node in keys)
    ):
        parts = tuple([getattr(node, each.name) for each in fields(node)])
        is_query = isinstance(node, tree.Select | tree.SetOperation)
        yield from _ungrouped(parts, keys, variables, is_nested=is_nested or is_query)
