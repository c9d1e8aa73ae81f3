"""Read constraint names and foreign key actions, stored as notes on a constraint's first column."""

from __future__ import annotations

from stele.rules.declaration import Declaration
from stele.rules.field_notes import Notes
from stele.rules.keys import key_fields
from stele.rules.references import AnyKey
from stele.rules.sql import Action, ForeignKey

ACTIONS: dict[str, Action] = {
    "a": "no action",
    "r": "restrict",
    "c": "cascade",
    "n": "set null",
    "d": "set default",
}
"""Foreign key actions by their codes in notes and in pg_constraint."""


def key_name(table: str, declaration: Declaration | None) -> str:
    key = key_fields(declaration)
    return (key[0].notes.key if key else "") or f"{table}_pkey"


def unique_names(declaration: Declaration | None) -> set[str]:
    """The names of a table's UNIQUE constraints, whose indexes may be gone."""
    return {name for each in _notes_of(declaration) for name in each.unique}


def properties_of(declaration: Declaration | None, key: AnyKey) -> ForeignKey:
    """A foreign key with its actions and deferral. The noted actions of a `Reference` never run."""
    if isinstance(key, ForeignKey):
        return key
    notes = _notes_of(declaration)
    noted = [each for found in notes for each in found.actions if each.reference == key.name]
    on_delete, on_update = (noted[0].on_delete, noted[0].on_update) if noted else ("a", "a")
    is_deferred = any(key.name in each.deferred for each in notes)
    columns = tuple([path[0] for path in key.fields])
    return ForeignKey(
        key.name, columns, key.table, ACTIONS[on_delete], ACTIONS[on_update], is_deferred, is_deferred
    )


def code_of(action: Action) -> str:
    return next(code for code, each in ACTIONS.items() if each == action)


def options_text(key: ForeignKey) -> str:
    """The clauses that follow REFERENCES and its columns, as PostgreSQL prints them."""
    actions = (("UPDATE", key.on_update), ("DELETE", key.on_delete))
    text = "".join(f" ON {event} {action.upper()}" for event, action in actions if action != "no action")
    return text + " DEFERRABLE" * key.deferrable + " INITIALLY DEFERRED" * key.deferred


def _notes_of(declaration: Declaration | None) -> list[Notes]:
    return [] if declaration is None else [each.notes for each in declaration.fields]
