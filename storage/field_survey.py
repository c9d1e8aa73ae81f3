"""Tracks whether a table's documents have undeclared fields, so that ADD COLUMN need not look for them.

Like the survey of an index (storage/index/survey.py), the result belongs to one node. It records no name,
because a name may be erased content.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from stele.rules.declaration import ION
from stele.rules.redeclaration import dropped_columns
from stele.rules.table import TableEntry

_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class FieldSurvey:
    """Writes note each document. Stored ones were noted up to the key `after`; None once all were."""

    __slots__ = ("_known", "after", "has_undeclared")

    def __init__(self, after: str | None = "") -> None:
        self.after = after
        self.has_undeclared = False
        self._known: frozenset[str] = frozenset()

    @property
    def is_all_declared(self) -> bool:
        """Whether each top-level field of each current document is or was declared."""
        return self.after is None and not self.has_undeclared

    def declare(self, entry: TableEntry) -> None:
        """Take a table's new entry. If it declares more fields, an earlier finding may be outdated."""
        names = [each.name for each in entry.declaration.fields] if entry.declaration else []
        known = frozenset([*names, *dropped_columns(entry.declaration, entry.sql), ION] if names else ())
        if self.has_undeclared and not known <= self._known:
            self.after, self.has_undeclared = "", False
        self._known = known

    def note(self, payload: bytes) -> None:
        if self.has_undeclared or not payload:
            return
        try:
            is_declared = bool(self._known) and self._known.issuperset(_decode_members(payload))
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            is_declared = False  # Apply must not fail on what an earlier release has accepted.
        if not is_declared:
            self.after, self.has_undeclared = None, True

    def note_page(self, documents: Iterable[tuple[str, bytes]], after: str | None) -> None:
        """Note the stored documents that follow `self.after`, up to the key `after`."""
        self.after = after
        for _, payload in documents:
            self.note(payload)
