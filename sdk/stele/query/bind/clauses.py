"""Resolve the numbers and names by which clauses of a query refer to its columns."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TypeVar

from stele.query.bind.binder import Binder
from stele.query.syntax.tree import (
    Aggregate,
    Binding,
    Column,
    GroupKey,
    Literal_,
    Name,
    Node,
    Pivot,
    Select,
    SetOperation,
    Sort,
    Window,
    column_names,
    name_of,
    names_in,
    outermost,
    own_parts,
)

_Part = TypeVar("_Part", GroupKey, Sort)


def aggregates_of(node: Select) -> tuple[Aggregate, ...]:
    if isinstance(node.columns, Pivot):
        return ()
    return tuple(own_parts((node.columns, node.having, node.order), Aggregate))


def numbered(node: Select) -> list[Node]:
    """The columns that ORDER BY and GROUP BY can name by their numbers."""
    named = node.columns if isinstance(node.columns, tuple) else ()
    return [] if any(each.spread for each in named) else [each.expression for each in named]


def key_names(keys: Sequence[GroupKey]) -> list[str]:
    """The names of the variables that hold the keys of GROUP BY."""
    return [name or "" for name in column_names(tuple([Column(key.expression, key.name) for key in keys]))]


def column_named_by(key: GroupKey, columns: Sequence[Column]) -> Column | None:
    """Find the SELECT column whose alias matches a GROUP BY key.

    Returns None if any column reads a field of that name, or the match has an aggregate or window function.
    """
    wanted, values = key.expression, tuple([each.expression for each in columns])
    if not isinstance(wanted, Name) or any(wanted.matches(each.text) for each in names_in(values)):
        return None
    found = next((each for each in columns if each.name and wanted.matches(each.name.text)), None)
    return None if any(own_parts(found, Aggregate)) or any(own_parts(found, Window)) else found


def is_constant(key: Node) -> bool:
    """Whether a sort or group key is a constant, and thus probably a mistake.

    TRUE, FALSE and NULL do not count, because people write `ORDER BY NULL` deliberately.
    """
    if isinstance(key, Literal_):
        return key.value is not None and type(key.value) is not bool
    return not any(outermost(key, (Name, Aggregate, Window, Select)))


def constant_key(clause: str) -> str:
    return (
        f"{clause} takes a field, and this is the same for all rows: write the name without single quotes, "
        "or t[?] for the field of t that a parameter names"
    )


def with_column(binder: Binder, part: _Part, columns: Sequence[Node]) -> _Part:
    """Resolve column numbers, as in `ORDER BY 2` and `GROUP BY 2`."""
    expression = part.expression
    if not isinstance(expression, Literal_) or type(expression.value) is not int:
        return part
    if 0 < expression.value <= len(columns):
        return replace(part, expression=columns[expression.value - 1])
    raise binder.wrong(f"there is no column {expression.value}: name the field", expression)


def with_column_name(sort: Sort, columns: object) -> Sort:
    """Resolve an ORDER BY key that names a column of the result."""
    wanted = sort.expression
    if isinstance(wanted, Name) and isinstance(columns, tuple):
        for column in columns:
            name = column.name.text if column.name else name_of(column.expression)
            if name is not None and not column.spread and wanted.matches(name):
                return replace(sort, expression=column.expression)
    return sort


def result_names(node: Node) -> list[str] | None:
    """The columns of a query; None if they depend on its rows."""
    if isinstance(node, SetOperation):
        return None if node.is_bag else result_names(node.left)
    columns = node.columns if isinstance(node, Select) else None
    names = column_names(columns) if isinstance(columns, tuple) else [None]
    known = [name for name in names if name is not None]
    return known if len(known) == len(names) else None


def uses_let(node: object, bindings: Sequence[Binding]) -> bool:
    """Whether an expression contains a name defined by LET."""
    return bool(bindings) and any(
        name.matches(each.name.text) for name in names_in(node) for each in bindings
    )
