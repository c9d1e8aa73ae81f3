"""Explain why a query cannot be proved to miss no row of a table, and which index the table needs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from stele.query.plan.explain import Reading
from stele.query.syntax.schema import create_index, path_of, quoted
from stele.rules.declaration import Field, field_at
from stele.rules.errors import RuleBroken
from stele.rules.provable import provable_of
from stele.rules.table import IndexDefinition, TableEntry
from stele.wire.errors import NotProvable

CANNOT = "the answer cannot be proved complete"

ADVISED_FIELDS_MAX = 8
"""The most fields in a suggested index. Nodes refuse an index with more."""


def lacking_index(entry: TableEntry, readings: Sequence[Reading]) -> NotProvable:
    """Build the error that says that a table's provable index is missing or not yet built."""
    table = entry.name
    if entry.system:
        return NotProvable(f"{CANNOT}: system table {table!r} has no provable index; state the keys to read")
    if building := [each.name for each in entry.indexes if each.provable]:
        return NotProvable(
            f"{CANNOT}: provable index {building[0]!r} of table {table!r} is still building, or its build "
            "has failed; `stele index list` shows which",
            code="index-building",
        )
    own = [each for each in readings if each.table == table]
    wanted = next((each.wanted for each in own if each.wanted), ())[:ADVISED_FIELDS_MAX]
    summed = next((each.summed for each in own if each.summed), None)
    fields = [each for each in wanted if _fits(entry, each)]
    if not wanted and entry.declaration is not None:
        # Any provable index holds the whole table.
        fields = [each for each in _paths(entry.declaration.fields) if _fits(entry, each)][:1]
    if not fields:
        return _undeclared(table, wanted or ([summed] if summed else []), summed)
    summed = summed if _fits(entry, fields[0], summed) else None
    statement = create_index(table, fields, provable=True, sum=summed)
    amount = field_at(entry.declaration, path_of(summed)) if summed and entry.declaration else None
    proviso = f", whose SUM needs {summed} in every document" if amount and not amount.not_null else ""
    return NotProvable(
        f"{CANNOT} without a provable index{proviso}: {statement}",
        code="index-missing",
        missing_index=statement,
    )


def scan_warnings(entry: TableEntry, readings: Sequence[Reading]) -> list[str]:
    """Return warnings that a query's proof covers a whole table, each with a CREATE INDEX to avoid that."""
    return [
        f"the proof covers all of table {entry.name!r}, because no provable index serves the condition. "
        "On declared fields, this one would: "
        + create_index(entry.name, each.wanted, provable=True, sum=each.summed)
        for each in readings
        if each.table == entry.name and each.wanted
    ]


def _undeclared(table: str, fields: Sequence[str], summed: str | None) -> NotProvable:
    statement = create_index(table, fields, provable=True, sum=summed) if fields else None
    return NotProvable(
        f"{CANNOT} without a provable index, whose fields must be declared with scalar types. Declare them "
        f"with ALTER TABLE {quoted(table)} ADD …, then run: "
        + (statement or f"CREATE PROVABLE INDEX ON {quoted(table)} (…)"),
        code="fields-undeclared",
        missing_index=statement,
    )


def _fits(entry: TableEntry, field: str, summed: str | None = None) -> bool:
    try:
        provable_of(IndexDefinition("", 0, (field,), False, sum=summed), entry.declaration)
    except RuleBroken:
        return False
    return True


def _paths(fields: Sequence[Field]) -> Iterator[str]:
    for field in fields:
        yield quoted(field.name)
        yield from (f"{quoted(field.name)}.{each}" for each in _paths(field.fields))
