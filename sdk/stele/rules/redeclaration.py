"""Carry defaults, subtypes and constraint metadata over from a table's old schema to its new schema.

Stele's dialect has no syntax for these properties, so a schema change would otherwise lose them.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache

from msgspec.structs import replace

from stele.rules.declaration import Declaration, Field, field_named, folded
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.sql import Sql


def pruned(declaration: Declaration, ended_indexes: Collection[str] = ()) -> Declaration:
    """Remove the fields' metadata (notes) about constraints that no longer exist.

    Call it before adding constraints, which would inherit the notes of former constraints with their names.
    """
    fields, declared = [], {each.name for each in declaration.fields}
    for field in declaration.fields:
        names = {each.name for each in declaration.references if each.fields[0][0] == field.name}
        kept = field if field.name in declaration.primary_key[:1] else field.with_note("key")
        if field.name not in declaration.primary_key:  # The key of a referenced table cannot change.
            kept = kept.with_note("without", *set(field.notes.without) - declared)
        fields.append(
            kept.with_note("deferred", *names.intersection(field.notes.deferred))
            .with_note("actions", *[each.note for each in field.notes.actions if each.reference in names])
            .with_note("unique", *set(field.notes.unique).difference(ended_indexes))
        )
    return replace(declaration, fields=tuple(fields))


@lru_cache(DECLARATIONS_CACHED)
def dropped_columns(declaration: Declaration | None, sql: Sql | None = None) -> frozenset[str]:
    """The names of the columns that DROP COLUMN in PostgreSQL's dialect has dropped."""
    fields = () if declaration is None else declaration.fields
    names = frozenset(name for each in fields for name in each.notes.without)
    return names.union(sql.dropped if sql else ()).difference(each.name for each in fields)


def retyped(old: Field, new: Field) -> Field:
    """The field `old` with the type of `new`. It keeps its default and its constraints."""
    field = replace(new, name=old.name, not_null=old.not_null, default=old.default)
    return field.with_note("type", new.notes.type).with_note("mirrors", new.mirrors)


def merged(given: Declaration, stored: Declaration | None) -> Declaration:
    """Copy subtypes, defaults and field notes from the stored declaration into a new one.

    `given` comes from Stele's dialect, which cannot state them.
    """
    if stored is None:
        return given
    keys = {*given.primary_key, *[path[0] for each in given.references for path in each.fields]}
    fields = tuple(
        [_merged(each, field_named(stored.fields, each.name), each.name in keys) for each in given.fields]
    )
    if replace(given, fields=fields) == stored:
        return stored
    former = {(each.name, each.fields, folded(each.table)) for each in stored.references}
    references = [each for each in given.references if (each.name, each.fields, folded(each.table)) in former]
    key = given.primary_key if given.primary_key == stored.primary_key else ()
    kept = pruned(Declaration(fields, primary_key=key, references=tuple(references)))
    return replace(given, fields=kept.fields)


def _merged(given: Field, stored: Field | None, is_key: bool) -> Field:
    if stored is None:
        return given
    is_same = (given.type, given.precision, given.scale) == (stored.type, stored.precision, stored.scale)
    if is_key and stored.subtype == "numeric":  # A key needs a fixed scale.
        is_same = False
    field = stored if is_same and given.fields == stored.fields else retyped(stored, given)
    items = given.items and _merged(given.items, stored.items, is_key)
    field = replace(field, name=given.name, not_null=given.not_null, items=items)
    return field.with_note("mirrors", given.mirrors)
