"""Tables as PostgreSQL's dialect shows them: with labels in place of stored names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from stele.query.postgres.identity import sequence_name
from stele.query.postgres.key_names import key_name
from stele.query.syntax.schema import path_of
from stele.rules.declaration import Declaration, Field, folded, quoted
from stele.rules.labels import columns_by_label, sql_with_names, with_names, with_targets
from stele.rules.sql import NO_SQL
from stele.wire.ledgers import IndexInfo, TableInfo


def as_labelled(tables: Sequence[TableInfo]) -> list[TableInfo]:
    """Describe active tables as if their labels were their stored names. Only the ids stay."""
    labels = {each.name: each.label for each in tables}
    # The target of a foreign key may be missing here, and another table may have its stored name as a label.
    targets = dict.fromkeys(labels.values(), "") | labels
    return [_labelled(each, targets) for each in tables]


def _labelled(table: TableInfo, targets: Mapping[str, str]) -> TableInfo:
    declared, sql = table.declaration or Declaration(), table.sql or NO_SQL
    columns = {each.name: label for label, each in columns_by_label(declared, sql).items()}
    by_folded = {folded(name): label for name, label in columns.items() if label != name}
    key = sql.index_label(key_name(table.name, declared))

    def field(stored: Field) -> Field:
        found = stored.with_note("unique", *map(sql.index_label, stored.notes.unique))
        if stored.name in declared.primary_key[:1]:
            return found.with_note("key", "" if key == key_name(table.label, None) else key)
        return found

    def path(text: str) -> str:
        first, *rest = path_of(text)
        label = by_folded.get(folded(first))
        return text if label is None else ".".join(map(quoted, (label, *rest)))

    def index(stored: IndexInfo) -> IndexInfo:
        name, fields = sql.index_label(stored.name), [*map(path, stored.fields)]
        return replace(stored, name=name, fields=fields, sum=stored.sum and path(stored.sum))

    shown = replace(sql, label="", indexes=())
    for each in declared.fields:
        sequence = sequence_name(table.name, each.name, sql)
        is_usual = not each.notes.identity or sequence == sequence_name(table.label, columns[each.name])
        shown = shown.with_column(each.name, label="", sequence="" if is_usual else sequence)
    for name in (key_name(table.name, declared), *[each.name for each in table.indexes]):
        comments = {
            "comment": sql.index(name).comment,
            "constraint_comment": sql.index(name).constraint_comment,
        }
        shown = shown.with_index(sql.index_label(name), **comments)
    named = with_names(replace(declared, fields=tuple(map(field, declared.fields))), columns)
    named, shown = with_targets(named, sql_with_names(shown, columns), targets)
    return replace(
        table,
        name=table.label,
        indexes=[*map(index, table.indexes)],
        declaration=table.declaration and named,
        sql=shown.stored,
    )
