"""Lay out events as the rows of a table, and choose their columns."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from node.console.columns import Cell, cells_of
from node.console.contents import Document
from node.console.event_search import Match
from node.console.references import Links
from stele.format.event_keys import has_time
from stele.rules.declaration import Field

_LEADING_FIELDS = (
    *("severity", "level", "priority", "user", "actor", "action", "verb", "event"),
    *("message", "msg", "body", "_raw", "_attachment"),
)
"""Field names (case-insensitive) that get a column in the list of events, if a listed event has them."""

_field_names = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class Event(NamedTuple):
    key: str
    version: int
    cells: Sequence[Cell] = ()
    erased_in: int | None = None

    @property
    def has_time(self) -> bool:
        return has_time(self.key) is not None


def tabulated(documents: Sequence[Document | Match], searched: str) -> tuple[list[Field], list[Event]]:
    """Lay out documents as a table; return (columns, a row per document). The `searched` field is first."""
    present = {name for document in documents for name in _field_names(document.data)}
    names = [name for name in sorted(present) if f"{searched}.".startswith(f"{name}.") and name]
    names += [name for field in _LEADING_FIELDS for name in (field, field.title(), field.upper())]
    columns = [Field("STRING", name) for name in dict.fromkeys(names) if name in present]
    links = Links("", (), None, frozenset())
    return columns, [Event(each.key, each.version, cells_of(each.data, columns, links)) for each in documents]
