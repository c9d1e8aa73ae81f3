"""The columns of a statement's result as clients get them, as far as the binder knows their types.

Documents can have further fields, so clients complete the result from the rows.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from stele.query.bind.binder import Binder
from stele.query.bind.dialect import Dialect
from stele.query.bind.scope import Scope
from stele.query.bind.statement import bind
from stele.query.errors import QueryError
from stele.query.syntax.parser import parse
from stele.query.syntax.tree import Delete, Insert, Select, SetOperation, Update
from stele.query.values.static_types import TIMES, Type, as_field
from stele.rules.declaration import Declaration, Field

Columns = dict[str, Field | None]
"""Types by column name, in result order. None: the type is known only at run time."""

UNNAMED = "_1"
"""The column name used when result rows are not objects, as with `SELECT VALUE 1`."""


def result_columns(statement: str, declarations: Mapping[str, Declaration | None]) -> Columns:
    """The result columns that are known without running the statement.

    `declarations` has all tables. It may include past tables, by their names in `past_sources`.
    """
    # The node reports the error, or has a newer parser.
    with suppress(QueryError, RecursionError):
        tree, _, past_tables = parse(statement)
        scope = Scope((*declarations, *past_tables))
        declared = {name: each for name, each in declarations.items() if each is not None}
        if isinstance(tree, Select | SetOperation | Insert | Update | Delete):
            binder = Binder(statement, Dialect.of(), declarations=declared)
            return columns_of(bind(tree, binder, scope, past_tables).rows)
    return {}


def columns_of(rows: Type) -> Columns:
    """The columns of rows with this type."""
    rows = _as_sent(rows)
    if rows.kind == "OBJECT":
        return {name: as_field(each, name) for name, each in rows.fields.items()}
    field = as_field(rows)
    return {} if field is None else {UNNAMED: field}


def _as_sent(type_: Type) -> Type:
    """The type as a client receives it: undeclared times become strings."""
    if type_.kind in TIMES and not type_.is_declared:
        return replace(type_, kind="STRING")
    fields = {name: _as_sent(each) for name, each in type_.fields.items()}
    return replace(type_, fields=fields, items=type_.items and _as_sent(type_.items))
