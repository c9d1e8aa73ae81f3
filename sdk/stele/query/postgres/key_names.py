"""Read constraint names and foreign key actions, stored as notes on a constraint's first column."""

from __future__ import annotations

from stele.rules.declaration import Declaration
from stele.rules.field_notes import Actions, Notes
from stele.rules.keys import key_fields

ACTIONS = {"a": "NO ACTION", "r": "RESTRICT", "c": "CASCADE", "n": "SET NULL", "d": "SET DEFAULT"}
"""Foreign key actions by code. They never run: a referenced table refuses deletes and key changes."""
NO_ACTIONS = "aa"


def key_name(table: str, declaration: Declaration | None) -> str:
    key = key_fields(declaration)
    return (key[0].notes.key if key else "") or f"{table}_pkey"


def unique_names(declaration: Declaration | None) -> set[str]:
    """The names of a table's UNIQUE constraints, whose indexes may be gone."""
    return {name for each in _notes_of(declaration) for name in each.unique}


def deferred_names(declaration: Declaration | None) -> set[str]:
    """The names of a table's foreign keys that are checked only at the commit."""
    return {name for each in _notes_of(declaration) for name in each.deferred}


def noted_actions(declaration: Declaration | None, name: str) -> Actions | None:
    """The actions of foreign key `name`; None if none are stored."""
    found = (each for notes in _notes_of(declaration) for each in notes.actions if each.reference == name)
    return next(found, None)


def delete_action(declaration: Declaration | None, name: str) -> str:
    """The ON DELETE action of foreign key `name`, such as "CASCADE"."""
    actions = noted_actions(declaration, name)
    return "NO ACTION" if actions is None else ACTIONS[actions.on_delete]


def defers_deletes(declaration: Declaration | None, name: str) -> bool:
    """Whether PostgreSQL checks a delete against foreign key `name` only at the commit."""
    return name in deferred_names(declaration) and delete_action(declaration, name) != "RESTRICT"


def _notes_of(declaration: Declaration | None) -> list[Notes]:
    return [] if declaration is None else [each.notes for each in declaration.fields]
