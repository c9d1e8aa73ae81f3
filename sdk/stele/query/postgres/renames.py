"""RENAME of tables, columns, indexes, sequences and constraints. The functions raise Invalid."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TypeVar

from msgspec.structs import replace

from stele.query.postgres.relations import Relation, Tables, exists, relations_in, relations_of
from stele.query.postgres.schema_steps import Redeclare, Step
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.stored_renames import stored_rename
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.table_draft import TableDraft
from stele.query.syntax.schema import CreateTable, Table
from stele.rules.declaration import Check, Declaration, Field, Reference
from stele.rules.sql import NO_SQL, ForeignKey, constraint_names

_Constraint = TypeVar("_Constraint", Check, Reference, ForeignKey)


def rename_relation(tables: Tables, relation: Relation, new: Identifier) -> list[Step]:
    if new.text in relations_of(tables):
        raise exists(new)
    draft = TableDraft(relation.table, tables)
    if relation.kind == "table":
        draft.sql = replace(draft.sql, label="" if new.text == relation.name else new.text)
    elif relation.kind == "sequence":
        draft.name_sequence(relation.name, new.text)
    else:
        if relation.is_constraint:
            _check_constraint_free(relation.table, new)
        draft.label_index(relation.name, new.text)
    return stored_rename(tables, draft.table, draft.sql) or draft.alteration()


def rename_column(tables: Tables, draft: TableDraft, old: Identifier, new: Identifier) -> list[Step]:
    if not draft.has(old):
        raise Invalid("42703", f'column "{old.text}" does not exist', old.at)
    draft.free_column(new)
    draft.label_column(draft.column(old).name, new.text)
    return stored_rename(tables, draft.table, draft.sql) or draft.alteration()


def rename_constraint(tables: Tables, table: Table, old: Identifier, new: Identifier) -> list[Step]:
    """Rename a constraint. Checks and foreign keys need no label, because no document has their names."""
    for each in relations_in([table]):
        if each.is_constraint and each.label == old.text:
            return rename_relation(tables, each, new)
    if old.text not in _constraint_names(table):
        raise Invalid("42704", f'constraint "{old.text}" for table "{table.label}" does not exist', old.at)
    _check_constraint_free(table, new)

    def renamed(constraints: Iterable[_Constraint]) -> tuple[_Constraint, ...]:
        return tuple(
            [replace(each, name=new.text) if each.name == old.text else each for each in constraints]
        )

    draft = TableDraft(table, tables)
    draft.change(
        fields=tuple([_with_key_renamed(each, old.text, new.text) for each in draft.declared.fields]),
        checks=renamed(draft.declared.checks),
        references=renamed(draft.declared.references),
    )
    draft.sql = replace(draft.sql, foreign_keys=renamed(draft.sql.foreign_keys))
    draft.sql = draft.sql.with_constraint_comment(
        new.text, dict(table.sql.constraint_comments).get(old.text, "")
    )
    return draft.alteration()


def _constraint_names(table: Table) -> set[str]:
    indexes = {each.label for each in relations_in([table]) if each.is_constraint}
    return indexes | constraint_names(table.declaration or Declaration(), table.sql)


def _check_constraint_free(table: Table, name: Identifier) -> None:
    if name.text in _constraint_names(table):
        message = f'constraint "{name.text}" for relation "{table.label}" already exists'
        raise Invalid("42710", message, name.at)


def _with_key_renamed(field: Field, old: str, new: str) -> Field:
    """Copy a column, renaming a foreign key in its notes."""
    deferred = [new if each == old else each for each in field.notes.deferred]
    actions = [
        each._replace(reference=new) if each.reference == old else each for each in field.notes.actions
    ]
    return field.with_note("deferred", *deferred).with_note("actions", *[each.note for each in actions])


def label_notices(steps: Iterable[Step]) -> Iterator[str]:
    """Tell of each table, column and index that the steps give a label."""
    for step in steps:
        if not isinstance(step, CreateTable | Redeclare) or step.sql is None:
            continue
        before = (step.replaced_sql if isinstance(step, Redeclare) else None) or NO_SQL
        if step.sql.label not in ("", before.label):
            yield _notice("table", step.sql.label, step.table)
        for each in step.sql.columns:
            if each.label not in ("", before.column(each.name).label):
                yield _notice("column", each.label, each.name)
        for index in step.sql.indexes:
            if index.label not in ("", before.index(index.name).label):
                yield _notice("index", index.label, index.name)


def _notice(kind: str, label: str, name: str) -> str:
    return f'{kind} "{label}" is stored as "{name}": use that name outside PostgreSQL\'s dialect'
