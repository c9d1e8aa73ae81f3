"""Compute the values of new rows without a table: defaults, initial values and the rows of an INSERT."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

import msgspec
from msgspec.structs import replace

from stele.common.sized_cache import SizedCache
from stele.format.canonical import canonicalize
from stele.query.execute import run
from stele.query.postgres.identity import with_identity
from stele.query.postgres.schema_steps import Redeclare, SchemaSteps
from stele.query.postgres.sqlstates import unsupported
from stele.query.postgres.statement import PostgresPlan, plan
from stele.query.syntax.schema import Table
from stele.query.values.answers import Encoded
from stele.query.values.model import Value
from stele.rules.declaration import ION, Declaration, Field

_DEFAULT_PLANS_SIZE_BYTES_MAX = 8 << 20
_default_plans: SizedCache[tuple[tuple[Field, ...], str], PostgresPlan] = SizedCache(
    _DEFAULT_PLANS_SIZE_BYTES_MAX
)


def with_initial_values(change: SchemaSteps, context: run.RunContext, time_zone: str) -> SchemaSteps:
    """Evaluate the defaults that a statement gives to existing rows. Raises QueryError."""
    values: dict[str, Any] = {}
    steps = []
    for step in change.steps:
        if isinstance(step, Redeclare) and step.sql is not None:
            if step.defaults:
                values = msgspec.json.decode(default_document(step.defaults, context, time_zone))
            if ION in values:
                raise unsupported("giving existing rows a default with so many digits")
            sql = step.sql
            for name, value in values.items():
                sql = sql.with_column(name, initial=canonicalize([value])[1:-1].decode())
            step = replace(step, sql=sql, defaults=())
        steps.append(step)
    return replace(change, steps=tuple(steps))


def default_document(fields: tuple[Field, ...], context: run.RunContext, time_zone: str = "UTC") -> bytes:
    """The stored form of a row that has the defaults of these columns. Raises QueryError."""
    [change] = _default_insert(fields, time_zone).changed({"t": _empty_table()}, (), context)
    return cast("Encoded", change.document).payload


def _default_insert(fields: tuple[Field, ...], time_zone: str) -> PostgresPlan:
    if (found := _default_plans.get((fields, time_zone))) is None:
        found = plan(
            "INSERT INTO t DEFAULT VALUES", [Table.new("t", Declaration(fields))], time_zone=time_zone
        )
        _default_plans.put((fields, time_zone), found, found.size_bytes)
    return found


def proposed_rows(
    table: str,
    declaration: Declaration | None,
    insert: str,
    parameters: Sequence[str | None],
    parameter_types: Sequence[str | None],
    time_zone: str,
    interval_style: str,
) -> list[dict[str, Value]]:
    """Evaluate the rows of an INSERT … VALUES without constraints and counters. Raises QueryError."""
    fields = (declaration or Declaration()).fields
    plain = [with_identity(each, None) if each.notes.identity else each for each in fields]
    loose = tuple([replace(each, not_null=False) for each in plain])
    tables = [Table.new(table, Declaration(loose))]
    made = plan(
        insert, tables, parameter_types=parameter_types, time_zone=time_zone, interval_style=interval_style
    )
    changes = made.changed({table: _empty_table()}, parameters)
    return [each.document if fields else {"key": each.key} for each in changes]


def _empty_table() -> run.Table:
    return run.Table(lambda: iter(()), lambda key: ())
