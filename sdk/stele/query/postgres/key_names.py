"""Read constraint names and foreign key actions, stored as notes on a constraint's first column."""

from __future__ import annotations

from typing import cast

from stele.rules.declaration import Declaration
from stele.rules.field_notes import Actions, Notes
from stele.rules.keys import key_fields
from stele.rules.references import AnyKey
from stele.rules.sql import Action, ForeignKey

ACTIONS = {"a": "NO ACTION", "r": "RESTRICT", "c": "CASCADE", "n": "SET NULL", "d": "SET DEFAULT"}
"""Foreign key actions by their codes in notes and in pg_constraint."""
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


def properties_of(declaration: Declaration | None, key: AnyKey) -> ForeignKey:
    """A foreign key with its actions and deferral. The noted actions of a `Reference` never run."""
    if isinstance(key, ForeignKey):
        return key
    noted, is_deferred = noted_actions(declaration, key.name), key.name in deferred_names(declaration)
    codes = (noted.on_delete, noted.on_update) if noted else NO_ACTIONS
    on_delete, on_update = (cast("Action", ACTIONS[each].lower()) for each in codes)
    columns = tuple([path[0] for path in key.fields])
    return ForeignKey(key.name, columns, key.table, on_delete, on_update, is_deferred, is_deferred)


def delete_action(declaration: Declaration | None, name: str) -> str:
    """The ON DELETE action of foreign key `name`, such as "CASCADE"."""
    actions = noted_actions(declaration, name)
    return "NO ACTION" if actions is None else ACTIONS[actions.on_delete]


def defers_deletes(declaration: Declaration | None, name: str) -> bool:
    """Whether PostgreSQL checks a delete against foreign key `name` only at the commit."""
    return name in deferred_names(declaration) and delete_action(declaration, name) != "RESTRICT"


def _notes_of(declaration: Declaration | None) -> list[Notes]:
    return [] if declaration is None else [each.notes for each in declaration.fields]
