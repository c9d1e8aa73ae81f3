"""Descriptions of tables with labels in place of stored names, as PostgreSQL's dialect shows them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from stele.query.postgres.labelled import labelled_definition, labelled_path
from stele.rules.labels import with_targets
from stele.rules.sql import NO_SQL, Sql
from stele.rules.table import TableEntry
from stele.wire.ledgers import IndexInfo, TableInfo


def as_labelled(tables: Sequence[TableInfo]) -> list[TableInfo]:
    """Describe active tables as if their labels were their stored names. Only the ids stay."""
    labels = {each.name: each.label for each in tables}
    # The target of a foreign key may be missing here, and another table may have its stored name as a label.
    targets = dict.fromkeys(labels.values(), "") | labels
    properties = {each.name: each.sql or NO_SQL for each in tables}
    return [_labelled(each, targets, properties) for each in tables]


def _labelled(table: TableInfo, targets: Mapping[str, str], properties: Mapping[str, Sql]) -> TableInfo:
    entry = TableEntry(table.name, table.state, declaration=table.declaration, sql=table.sql)

    def index(stored: IndexInfo) -> IndexInfo:
        return replace(
            stored,
            name=(table.sql or NO_SQL).index_label(stored.name),
            fields=[labelled_path(entry, each) for each in stored.fields],
            sum=stored.sum and labelled_path(entry, stored.sum),
        )

    declared, sql = labelled_definition(entry, [each.name for each in table.indexes], table.label)
    keys = [
        replace(key, unique=tuple(map(properties.get(key.table, NO_SQL).column_label, key.unique)))
        for key in sql.foreign_keys
    ]
    declared, sql = with_targets(declared, replace(sql, foreign_keys=tuple(keys)), targets)
    return replace(
        table,
        name=table.label,
        indexes=[*map(index, table.indexes)],
        declaration=table.declaration and declared,
        sql=sql.stored,
    )
