"""What the existing rows of a table get in a new column with a default."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from stele.query.postgres import volatile
from stele.query.postgres.columns import assigned, default_of
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.schema_steps import Run, columns_of
from stele.query.postgres.tokens import calls
from stele.query.syntax.schema import Table
from stele.query.syntax.tree import Literal_
from stele.rules.declaration import Declaration, Field
from stele.rules.sql import Sql

UNEVALUATED = "null"
"""Stands for an initial value in a plan, which does not know the time of its run. No table accepts it."""


def gives_value(column: Field) -> bool:
    """Whether a column's default is other than null."""
    if column.notes.identity is not None:
        return True
    node = assigned(default_of(column), column).node
    return not isinstance(node, Literal_) or node.value is not None


def is_volatile(column: Field) -> bool:
    """Whether each row gets its own value."""
    return column.notes.identity is not None or calls(column.plain_default, volatile.FUNCTIONS)


def before_rewrite(declared: Declaration, before: Declaration, columns: Iterable[Field]) -> Declaration:
    """`declared` while the rows still lack the values of some new columns."""
    nullable = {each.name: replace(each, not_null=False) for each in columns}
    return replace(
        declared,
        fields=tuple([nullable.get(each.name, each) for each in declared.fields]),
        checks=tuple(
            [each for each in declared.checks if nullable.keys().isdisjoint(columns_of(each.condition))]
        ),
        primary_key=declared.primary_key if declared.primary_key == before.primary_key else (),
    )


def rewrite(table: Table, sql: Sql, columns: Iterable[Field]) -> Run:
    assignments = [f"{quote_ident(sql.column_label(each.name))} = DEFAULT" for each in columns]
    return Run(table.name, f"UPDATE {quote_ident(table.label)} SET {', '.join(assignments)}")  # noqa: S608
