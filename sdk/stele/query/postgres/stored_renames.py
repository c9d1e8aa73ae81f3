"""Rename in a table that has never had a row by changing its stored names, so that it needs no labels."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from stele.format.errors import InvalidName
from stele.format.names import check_index_name
from stele.query.postgres.labelled import labelled_definition, labelled_path
from stele.query.postgres.relations import Tables
from stele.query.postgres.schema_steps import Redeclare, Step, Unused
from stele.query.syntax.schema import CreateIndex, CreateTable, DropIndex, DropTable, Table
from stele.rules.declaration import Declaration, Reference
from stele.rules.keys import key_fields
from stele.rules.labels import with_targets
from stele.rules.redeclaration import pruned
from stele.rules.references import keys_of, unique_of
from stele.rules.sql import Sql
from stele.rules.table import TableEntry


def stored_rename(tables: Tables, table: Table, labels: Sql) -> list[Step] | None:
    """The steps that make `labels` the stored names of a table; None if it needs them as labels."""
    entry = replace(table.entry, sql=labels.stored)
    # A source writes by stored names, and a provable index cannot be created in a transaction.
    if not table.is_blank or table.is_beside_source or any(each.provable for each in table.indexes):
        return None
    keys = [key for each in tables.values() for key in keys_of(each) if key.table == table.name]
    if table.sql.computed or any(map(unique_of, keys)):
        return None
    if entry.write_once_seq is not None and entry.label != table.label:
        return None  # The rules then refuse the label.
    name = table.name if entry.label in (table.label, *tables) else entry.label
    declared, sql = labelled_definition(entry, [each.name for each in table.indexes], name)
    declared, sql = with_targets(pruned(declared), replace(sql, dropped=()), {table.name: name})
    old = [CreateIndex(table.name, each.name, each.fields, each.unique) for each in table.indexes]
    new = [_labelled(entry, name, each) for each in old]
    if not all(_is_storable(each.name) for each in new) or _changes_fixed_key(tables, table, declared, name):
        return None
    if name == table.name:
        dropped = [DropIndex(name, each.name) for each in old if each not in new]
        created = [each for each in new if each not in old]
        return [Unused(name, is_blank=True), *dropped, _redeclared(table, declared, sql), *created]
    creation = CreateTable(name, declaration=table.declaration and declared, sql=sql.stored)
    return [
        Unused(table.name, is_blank=True),
        creation,
        *new,
        *_followers(tables, table, name),
        DropTable(table.name),
    ]


def _labelled(entry: TableEntry, table: str, index: CreateIndex) -> CreateIndex:
    name = entry.sql.index_label(index.name) if entry.sql else index.name
    return CreateIndex(
        table, name, tuple([labelled_path(entry, each) for each in index.fields]), index.unique
    )


def _is_storable(index: str) -> bool:
    try:
        check_index_name(index)
    except InvalidName:
        return False
    return True


def _changes_fixed_key(tables: Tables, table: Table, declared: Declaration, name: str) -> bool:
    """Whether the primary key would change under a `Reference`, which allows no change of it."""
    keys = [key for each in tables.values() for key in keys_of(each) if key.table == table.name]
    is_fixed = any(isinstance(each, Reference) for each in keys)
    if name != table.name:  # The keys move to the new table, but may name its columns.
        return is_fixed and declared.primary_key != (table.declaration or Declaration()).primary_key
    return is_fixed and key_fields(declared) != key_fields(table.declaration)


def _followers(tables: Tables, table: Table, name: str) -> Iterator[Redeclare]:
    """Let the foreign keys of other tables refer to `name` instead of `table`."""
    for each in tables.values():
        if each is not table and each.declaration and any(key.table == table.name for key in keys_of(each)):
            yield _redeclared(each, *with_targets(each.declaration, each.sql, {table.name: name}))


def _redeclared(table: Table, declared: Declaration, sql: Sql) -> Redeclare:
    after = table.declaration and declared
    return Redeclare(table.name, table.declaration, after, after, sql=sql, replaced_sql=table.entry.sql)
