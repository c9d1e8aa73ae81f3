"""Predict what a DDL statement changes, to find out later whether an interrupted run executed it."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice
from typing import cast

from msgspec.structs import replace

from stele.client.queries.script import Step
from stele.query.errors import QueryInvalid
from stele.query.postgres import schema_steps, zones
from stele.query.postgres.columns import without_unfit_default
from stele.query.postgres.definitions import definition
from stele.query.postgres.schema_steps import Convert, Redeclare
from stele.query.syntax.parser import parse
from stele.query.syntax.schema import (
    CreateIndex,
    CreateTable,
    DropIndex,
    DropTable,
    Index,
    Table,
    UndropTable,
    quoted,
    quoted_path,
)
from stele.query.syntax.tokens import spans
from stele.query.syntax.tree import Define
from stele.rules.declaration import Declaration
from stele.rules.initial_values import with_not_nulls
from stele.rules.sql import NO_SQL
from stele.rules.table import TableEntry
from stele.wire.ledgers import IndexInfo, TableInfo

Effect = schema_steps.Step | UndropTable
Tables = Mapping[str, TableInfo]
"""The active tables, by name."""


def table_called(tables: Tables, name: str) -> TableInfo | None:
    """The table with this name, in another case if necessary."""
    return tables.get(name) or next((tables[each] for each in tables if each.lower() == name.lower()), None)


def entry_of(table: TableInfo) -> TableEntry:
    """The part of a table's catalogue entry that the API shows, without the indexes."""
    return TableEntry(
        table.name,
        table.state,
        declaration=table.declaration,
        write_once_seq=table.write_once_seq,
        sql=table.sql,
    )


def index_text(table: str, index: IndexInfo | CreateIndex) -> str:
    kind = "UNIQUE " * index.unique + "PROVABLE " * index.provable
    fields = ", ".join(map(quoted_path, index.fields))
    summed = "" if index.sum is None else f" SUM ({quoted_path(index.sum)})"
    return f"CREATE {kind}INDEX {quoted(index.name)} ON {quoted(table)} ({fields}){summed}"


def runs_alone(step: Step) -> bool:
    """Whether a statement is UNDROP, or CREATE INDEX, which builds in the background only if it is alone."""
    tokens = (step.text[begin:end].upper() for kind, begin, end in spans(step.text) if kind != "space")
    words = [each for each in islice(tokens, 4) if each not in ("UNIQUE", "PROVABLE")]
    return words[:1] == ["UNDROP"] or words[:2] == ["CREATE", "INDEX"]


def effects_of(step: Step, tables: Tables, seq: int) -> list[Effect]:
    """Predict the changes of a statement that runs alone. `tables` are those of block `seq`."""
    try:
        effects = _of_postgres(step.text, tables) if step.is_postgres else _of_partiql(step.text, tables)
    except QueryInvalid:
        return []  # The node will refuse the statement, and say why.
    return [each for each in effects if not has_happened(each, tables, seq)]


def _of_postgres(text: str, tables: Tables) -> list[Effect]:
    known = []
    for table in tables.values():
        indexes = [
            Index(each.name, tuple(each.fields), each.unique, sum=each.sum)
            for each in table.indexes
            if each.state == "ready"
        ]
        known.append(Table(entry_of(table), tuple(indexes)))
    with zones.planning_in("UTC"):
        return [*definition(text, known)[0].steps]


def _of_partiql(text: str, tables: Tables) -> list[Effect]:
    change = cast("CreateIndex | UndropTable", cast("Define", parse(text).tree).change)
    if isinstance(change, UndropTable):
        return [change]
    table = table_called(tables, change.table)
    return [] if table is None else [replace(change, table=table.name)]


def has_happened(effect: Effect, tables: Tables, seq: int) -> bool:
    """Whether the tables show a change that was planned at block `seq`.

    Records of earlier releases have changes of every kind.
    """
    if isinstance(effect, UndropTable):
        return any(effect.table_id in (each.id, each.name) for each in tables.values())
    if isinstance(effect, Convert):
        effect = effect.change
    if (table := tables.get(effect.table)) is None:
        return isinstance(effect, DropTable)
    match effect:
        case CreateTable():
            declared = effect.declaration and with_not_nulls(effect.declaration, effect.sql)
            return table.created_seq > seq and _is_like(table, declared, effect.write_once)
        case Redeclare():
            sql = table.sql if effect.sql is None else effect.sql
            has_keys = (sql or NO_SQL).foreign_keys == (table.sql or NO_SQL).foreign_keys
            return has_keys and _is_like(
                table, effect.after and with_not_nulls(effect.after, sql), effect.write_once
            )
        case DropTable():
            return table.created_seq > seq
        case CreateIndex():
            new = [each for each in table.indexes if each.created_seq > seq and each.state != "failed"]
            return any((each.name, each.unique) == (effect.name, effect.unique) for each in new)
        case DropIndex():
            return not any(each.name == effect.index and each.created_seq <= seq for each in table.indexes)
    return False


def _is_like(table: TableInfo, declaration: Declaration | None, write_once: bool | None) -> bool:
    def comparable(given: Declaration) -> object:
        """Normalize a declaration, so that a planned one can be compared with the stored one.

        Ignores what the server changes: it resolves foreign keys, drops defaults of the wrong type, and marks
        fields as unique in a later step.
        """
        fields = tuple([without_unfit_default(each).with_note("unique") for each in given.fields])
        references = [(each.name, each.fields, each.table.lower()) for each in given.references]
        return replace(given, fields=fields, references=()), references

    stored = with_not_nulls(table.declaration or Declaration(), table.sql)
    is_equal = comparable(stored) == comparable(declaration or Declaration())
    return is_equal and write_once in (None, table.write_once_seq is not None)
