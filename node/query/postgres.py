"""Prepares statements in PostgreSQL's dialect, describes them, and adds SQLSTATE codes to their errors."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec import UNSET
from msgspec.json import encode
from msgspec.structs import replace

from node.query.messages import Postgres, Refusal
from stele.query.plan.statement import Plan
from stele.query.postgres import enums
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Failed, Invalid, Unparsable, Violation
from stele.query.postgres.tokens import without_literals
from stele.query.postgres.types import OIDS, UNKNOWN, Type
from stele.query.repeatable import changing_call
from stele.query.syntax.schema import Table
from stele.rules.declaration import Declaration
from stele.rules.table import TableEntry
from stele.wire.postgres import Column, Description
from stele.wire.problem_rules import GRAMMAR_RULE


class PostgresMetadata(NamedTuple):
    """A PostgreSQL statement's description, its encoded column header, and its planning warnings."""

    description: Description
    columns_line: bytes
    warnings: tuple[str, ...]
    conversions: Sequence[tuple[int, Callable[[str], object]]]
    """The checks of the constants, if the statement is a template (node.query.reuse)."""


def prepare_postgres(
    statement: str,
    tables: Sequence[Table],
    postgres: Postgres,
    former: Mapping[str, TableEntry | None],
    is_template: bool,
) -> tuple[Plan, str, PostgresMetadata]:
    """A plan, its statement with the literals masked, and its description. Raises QueryError."""
    # Imported on demand: not all nodes need it, and it loads slowly.
    from stele.query.postgres.statement import plan
    from stele.query.postgres.templates import conversions

    planned = plan(
        statement,
        tables,
        parameter_types=postgres.parameter_types,
        time_zone=postgres.time_zone,
        interval_style=postgres.interval_style,
        former=former,
    )
    read = {each.name: each.declaration for each in tables if each.name in planned.from_tables}
    read |= {name: each.declaration if each else None for name, each in former.items()}
    is_mirrored = any(field.mirrors for each in read.values() if each for field in each.fields)

    def described(type_: Type) -> Type:
        return type_.described_in_mirror if is_mirrored else type_.described

    columns = tuple(
        [Column(name, *described(Type(kind, modifier))[:2]) for name, kind, modifier in planned.columns]
    )
    # A client sends the described types back, and an unknown one is inferred again.
    known = {each for each in planned.parameter_names if each in OIDS and described(Type(each)).name == each}
    known.update(filter(enums.oid_of, planned.parameter_names))
    parameters = tuple([each if each in known else UNKNOWN.name for each in planned.parameter_names])
    description = Description(planned.command, parameters, columns)
    warnings = _untyped_mirrors(read) if any(each.is_beside_source for each in tables) else ()
    converted = conversions(planned) if is_template else ()
    return (
        planned,
        without_literals(statement),
        PostgresMetadata(description, encode(columns) + b"\n", warnings, converted),
    )


def _untyped_mirrors(declarations: Mapping[str, Declaration | None]) -> tuple[str, ...]:
    """Warnings for tables that may have been mirrored from PostgreSQL without their column types."""
    return tuple(
        f"{name} lacks PostgreSQL's types. If it is mirrored, the answer may be wrong: "
        "numeric, char(n) and jsonb may be texts, bigint is numeric, and NaN and infinity are null"
        for name, each in declarations.items()
        if each is not None and each == each.released_form
    )


def with_sqlstate(refusal: Refusal, error: Exception) -> Refusal:
    """Copy the error's SQLSTATE, position and constraint details to the refusal.

    A refusal without a SQLSTATE gets the default for its kind when it becomes an error response.
    """
    if isinstance(error, Unparsable):
        refusal = replace(refusal, rule=GRAMMAR_RULE)
    if isinstance(error, Invalid):
        return replace(refusal, sqlstate=error.sqlstate, position=error.at + 1 if error.at else UNSET)
    if isinstance(error, Violation):
        refusal = replace(
            refusal,
            table=error.table,
            constraint=error.constraint or UNSET,
            field=error.column or UNSET,
            duplicate=error.duplicate or UNSET,
        )
    return replace(refusal, sqlstate=error.sqlstate) if isinstance(error, Failed) else refusal


def check_repeatable_postgres(plan: Plan) -> None:
    """Raise QueryError unless every replica can give the statement's answer."""
    if plan.is_explained or plan.changes is not None or plan.schema_change is not None:
        raise Invalid(NOT_SUPPORTED, "only a query can be cosigned, not EXPLAIN or a statement that writes")
    if (name := changing_call((plan.tree, *getattr(plan, "moments", ())))) is not None:
        what = "the time" if name == "UTCNOW" else f"{name}()"
        raise Invalid(NOT_SUPPORTED, f"all replicas must give the same rows: pass {what} as a parameter")
