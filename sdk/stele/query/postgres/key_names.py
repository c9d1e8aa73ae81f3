"""Read constraint names and foreign key actions, stored as notes on a constraint's first column."""

from __future__ import annotations

from stele.rules.declaration import Declaration
from stele.rules.field_notes import NoteName
from stele.rules.keys import key_fields

ACTIONS = {"a": "NO ACTION", "r": "RESTRICT", "c": "CASCADE", "n": "SET NULL", "d": "SET DEFAULT"}
"""Foreign key actions by code. They never run: a referenced table refuses deletes and key changes."""
NO_ACTIONS = "aa"


def key_name(table: str, declaration: Declaration | None) -> str:
    key = key_fields(declaration)
    return (key[0].note("key") if key else "") or f"{table}_pkey"


def noted_names(declaration: Declaration | None, note: NoteName) -> set[str]:
    """Collect one kind of constraint metadata, `note`, from all columns of a table.

    For example, "deferred" gives the names of deferred foreign keys, and "unique" the names of unique
    constraints (whose indexes may be gone).
    """
    return {name for each in (declaration.fields if declaration else ()) for name in each.notes(note)}


def noted_actions(declaration: Declaration | None, name: str) -> list[str]:
    """The stored ON UPDATE and ON DELETE actions of foreign key `name`, or [] if none are stored.

    The only item has one letter per action and then the name, as in `["ac orders_fk"]`.
    """
    return [each for each in noted_names(declaration, "actions") if each.partition(" ")[2] == name]


def delete_action(declaration: Declaration | None, name: str) -> str:
    """The ON DELETE action of foreign key `name`, such as "CASCADE"."""
    return ACTIONS[next(iter(noted_actions(declaration, name)), NO_ACTIONS)[1]]


def defers_deletes(declaration: Declaration | None, name: str) -> bool:
    """Whether PostgreSQL checks a delete against foreign key `name` only at the commit."""
    return name in noted_names(declaration, "deferred") and delete_action(declaration, name) != "RESTRICT"
