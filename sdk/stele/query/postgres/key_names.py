"""The names of a table's constraints that are notes of their first columns."""

from __future__ import annotations

from stele.rules.declaration import Declaration
from stele.rules.field_notes import NoteName
from stele.rules.keys import key_fields


def key_name(table: str, declaration: Declaration | None) -> str:
    key = key_fields(declaration)
    return (key[0].note("key") if key else "") or f"{table}_pkey"


def noted_names(declaration: Declaration | None, note: NoteName) -> set[str]:
    """The names of unique constraints, whose indexes may no longer exist, or of deferred foreign keys."""
    return {name for each in (declaration.fields if declaration else ()) for name in each.notes(note)}
