"""A table's definition as PostgreSQL's dialect shows it: with its labels in place of its stored names."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from stele.query.postgres.identity import sequence_name
from stele.query.postgres.key_names import key_name
from stele.query.syntax.schema import path_of
from stele.rules.declaration import Declaration, Field, field_named, quoted
from stele.rules.labels import columns_by_label, sql_with_names, with_names
from stele.rules.sql import NO_SQL, Sql, SqlIndex
from stele.rules.table import TableEntry


def labelled_definition(entry: TableEntry, indexes: Iterable[str], name: str) -> tuple[Declaration, Sql]:
    """The definition of a table called `name` that looks like `entry`, but labels no column or index.

    `indexes` are the stored names of its indexes. Foreign keys keep the stored names of their targets.
    """
    declared, sql = entry.declaration or Declaration(), entry.sql or NO_SQL
    columns = {each.name: label for label, each in columns_by_label(declared, sql).items()}
    key = key_name(entry.name, declared)

    def field(stored: Field) -> Field:
        found = stored.with_note("unique", *map(sql.index_label, stored.notes.unique))
        if stored.name not in declared.primary_key[:1]:
            return found
        label = sql.index_label(key)
        return found.with_note("key", "" if label == key_name(name, None) else label)

    shown = replace(sql, label="" if name == entry.label else entry.label, indexes=())
    for each in declared.fields:
        sequence = sequence_name(entry.name, each.name, sql)
        is_usual = not each.notes.identity or sequence == sequence_name(name, columns[each.name])
        shown = shown.with_column(each.name, label="", sequence="" if is_usual else sequence)
    for index in (key, *indexes):
        found = replace(sql.index(index), name=sql.index_label(index), label="")
        if found != SqlIndex(found.name):
            shown = replace(shown, indexes=(*shown.indexes, found))
    noted = replace(declared, fields=tuple(map(field, declared.fields)))
    return with_names(noted, columns), sql_with_names(shown, columns)


def labelled_path(entry: TableEntry, path: str) -> str:
    """The path of an indexed field, beginning with the label of its column."""
    first, *rest = path_of(path)
    column = field_named((entry.declaration or Declaration()).fields, first)
    label = column and (entry.sql or NO_SQL).column(column.name).label
    return ".".join(map(quoted, (label, *rest))) if label else path
