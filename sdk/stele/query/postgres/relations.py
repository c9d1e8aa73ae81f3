"""The names of tables, indexes and sequences, which share one namespace in PostgreSQL's dialect."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Literal, NamedTuple

from stele.query.postgres.enums import enums_in
from stele.query.postgres.identity import sequence_name
from stele.query.postgres.key_names import key_name, unique_names
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.syntax import Identifier
from stele.query.syntax.schema import Table
from stele.rules.declaration import Declaration
from stele.rules.labels import columns_by_label, table_labelled
from stele.rules.sql import constraint_names

Tables = Mapping[str, Table]
"""The tables that are visible to the client who sent the statement, by stored name."""


class Relation(NamedTuple):
    """A table, or its primary key, index or sequence.

    `name` is the stored name, which for a sequence is that of its column. Statements use the `label`.
    """

    kind: Literal["table", "key", "index", "sequence"]
    table: Table
    name: str
    label: str

    @property
    def is_constraint(self) -> bool:
        """Whether it is the index of the primary key or of a unique constraint."""
        is_unique = any(each.unique and each.name == self.name for each in self.table.indexes)
        is_noted = self.kind == "index" and self.name in unique_names(self.table.declaration)
        return self.kind == "key" or (is_unique and is_noted)


def relations_in(tables: Iterable[Table]) -> Iterator[Relation]:
    for table in tables:
        declared, sql = table.declaration or Declaration(), table.sql
        yield Relation("table", table, table.name, table.label)
        if declared.primary_key:
            name = key_name(table.name, declared)
            yield Relation("key", table, name, sql.index_label(name))
        for index in table.indexes:
            yield Relation("index", table, index.name, sql.index_label(index.name))
        for each in declared.fields:
            if each.notes.identity:
                yield Relation("sequence", table, each.name, sequence_name(table.name, each.name, sql))


def relations_named(tables: Tables, label: str) -> list[Relation]:
    """The relations with this label. There may be several, because Stele's dialect names indexes by table."""
    return [each for each in relations_in(tables.values()) if each.label == label]


def relations_of(tables: Tables) -> set[str]:
    """The labels of all relations."""
    return {each.label for each in relations_in(tables.values())}


def all_names(tables: Iterable[Table]) -> set[str]:
    """The labels of the tables and of their indexes, sequences, columns, constraints and enums."""
    found = set()
    for table in tables:
        found |= {each.label for each in relations_in([table])}
        found |= {*columns_by_label(table.declaration, table.sql)}
        found |= {each.name for each in enums_in([table.sql])}
        found |= constraint_names(table.declaration or Declaration(), table.sql)
    return found


def table_named(tables: Tables, name: Identifier) -> Table:
    """Look up a table by its label. Raises Invalid if it does not exist."""
    if (found := table_labelled(tables.values(), name.text)) is None:
        raise missing(name)
    return found


def missing(name: Identifier) -> Invalid:
    return Invalid("42P01", f'relation "{name.text}" does not exist', name.at)


def exists(name: Identifier) -> Invalid:
    return Invalid("42P07", f'relation "{name.text}" already exists', name.at)
