"""Notes: properties of a declared field for which `Field` has no member.

Released nodes and verifiers refuse new members. So each note is a comment before the field's default, which
they ignore: `/* key account_pk */ /* type json */ NULL`. `read_notes` decodes them.

The kinds of notes are final. A new property belongs in a new member of `TableEntry`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Literal, NamedTuple, cast

NoteName = Literal["mirrors", "type", "key", "unique", "deferred", "actions", "identity", "without"]
Note = tuple[NoteName, str]

IdentityKind = Literal["serial", "always", "default"]


class Identity(NamedTuple):
    """The sequence settings of a serial or identity column."""

    kind: IdentityKind
    start: int
    step: int
    least: int
    most: int

    @property
    def note(self) -> str:
        return " ".join(map(str, self))


class Actions(NamedTuple):
    """The ON UPDATE and ON DELETE actions of a foreign key, each as its letter in `pg_constraint`."""

    reference: str
    on_update: str
    on_delete: str

    @property
    def note(self) -> str:
        return f"{self.on_update}{self.on_delete} {self.reference}"


class Notes(NamedTuple):
    """What a field's stored default says. A property that the field lacks is empty."""

    expression: str
    """The DEFAULT expression."""
    mirrors: str
    """The type of the column that a source mirrors."""
    type: str
    """A type of PostgreSQL that has no subtype."""
    key: str
    """The name of the primary key that begins with this column."""
    unique: tuple[str, ...]
    """The indexes that begin with this column, and belong to UNIQUE constraints."""
    deferred: tuple[str, ...]
    """The foreign keys that begin with this column, and are checked only at the commit."""
    actions: tuple[Actions, ...]
    """The actions of the foreign keys that begin with this column."""
    identity: Identity | None
    without: tuple[str, ...]
    """Other columns, which DROP COLUMN has dropped."""


_TYPE = r"\w+(?:\(\d{1,9}(?:,\d{1,9})?\))?"
_NAME = "[^/]+"
_FORMS: dict[NoteName, str] = {
    "mirrors": _TYPE,
    "type": _TYPE,
    "key": _NAME,
    "unique": _NAME,
    "deferred": _NAME,
    "actions": f"[acdnr]{{2}} {_NAME}",
    "identity": r"(?:serial|always|default) -?\d{1,19} [1-9]\d{0,18} -?\d{1,19} -?\d{1,19}",
    "without": _NAME,  # It sorts last, because a reader stops at an unknown note.
}
_ANY_FORM = "|".join(f"{name} {form}" for name, form in _FORMS.items())
_note_at = re.compile(rf"/\* ({_ANY_FORM}) \*/ ", re.ASCII).match


def read_notes(default: str) -> Notes:
    """Decode a field's stored default. If a note that has one value is repeated, the first counts."""
    notes, expression = split_notes(default)

    def all_of(name: NoteName) -> tuple[str, ...]:
        return tuple([value for each, value in notes if each == name])

    first = dict(reversed(notes))
    return Notes(
        expression,
        mirrors=first.get("mirrors", ""),
        type=first.get("type", ""),
        key=first.get("key", ""),
        unique=all_of("unique"),
        deferred=all_of("deferred"),
        actions=tuple([Actions(each[3:], each[0], each[1]) for each in all_of("actions")]),
        identity=_identity(first["identity"]) if "identity" in first else None,
        without=all_of("without"),
    )


def _identity(note: str) -> Identity:
    kind, *numbers = note.split()
    return Identity(cast("IdentityKind", kind), *map(int, numbers))


def split_notes(default: str) -> tuple[list[Note], str]:
    """Split `/* name value */ … expression` into ([(name, value), …], expression).

    A bare NULL after such comments means that there is no default, and is returned as "".
    """
    notes: list[Note] = []
    place = 0
    while found := _note_at(default, place):
        name, _, value = found[1].partition(" ")
        notes.append((cast("NoteName", name), value.replace("%2F", "/").replace("%25", "%")))
        place = found.end()
    return notes, "" if notes and default[place:] == "NULL" else default[place:]


def join_notes(notes: Iterable[Note], expression: str) -> str:
    """Build `/* name value */ … expression`. Slashes are escaped: they could open or close a comment."""
    comments = "".join(
        f"/* {name} {value.replace('%', '%25').replace('/', '%2F')} */ " for name, value in sorted(notes)
    )
    return comments + (expression or "NULL") if comments else expression
