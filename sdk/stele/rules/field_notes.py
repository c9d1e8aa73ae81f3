"""Notes: properties of a declared field for which `Field` has no member.

Released nodes and verifiers refuse new members. So each note is a comment before the field's default, which
they ignore: `/* key account_pk */ /* type json */ NULL`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Literal, cast

NoteName = Literal["mirrors", "type", "key", "unique", "deferred", "actions", "identity", "without"]
Note = tuple[NoteName, str]

_TYPE = r"\w+(?:\(\d{1,9}(?:,\d{1,9})?\))?"
_NAME = "[^/]+"
_FORMS: dict[NoteName, str] = {
    "mirrors": _TYPE,  # The type of the column that a source mirrors.
    "type": _TYPE,  # A type of PostgreSQL that has no subtype.
    "key": _NAME,  # The name of the primary key that begins with this column.
    "unique": _NAME,  # An index that begins with this column, and belongs to a UNIQUE constraint.
    "deferred": _NAME,  # A foreign key that begins with this column, and is checked only at the commit.
    "actions": f"[acdnr]{{2}} {_NAME}",  # A foreign key's ON UPDATE and ON DELETE, and its name.
    "identity": r"(?:serial|always|default) -?\d{1,19} [1-9]\d{0,18} -?\d{1,19} -?\d{1,19}",
    # A column that DROP COLUMN has dropped. It sorts last, because a reader stops at an unknown note.
    "without": _NAME,
}
_ANY_FORM = "|".join(f"{name} {form}" for name, form in _FORMS.items())
_note_at = re.compile(rf"/\* ({_ANY_FORM}) \*/ ", re.ASCII).match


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
