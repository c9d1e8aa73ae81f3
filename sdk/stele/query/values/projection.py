"""The parts of a table's documents that a statement uses.

Unused fields need not be decoded. Decoding may also be lazy: first the fields needed to select rows, and then
the other used fields, only for the selected documents.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from stele.query.values.model import Value
from stele.query.values.names import fold

Paths = frozenset[tuple[str, ...]]
"""Case-insensitive field paths. Each path includes everything nested below it."""

WHOLE: Final[Paths] = frozenset({()})

COMPLETION: Final = "\ud800"
"""The field of an incomplete document that holds the function which completes it, in place.

No document or statement can have this name, because it is not valid Unicode.
"""


class Projection(NamedTuple):
    """The field paths that a statement uses. Only those in `first` may be read before `complete`."""

    used: Paths = WHOLE
    first: Paths = WHOLE


def complete(document: Value) -> None:
    if type(document) is dict and (completion := document.pop(COMPLETION, None)) is not None:
        completion(document)


def below(paths: Paths, name: str) -> Paths:
    """The paths relative to the field `name`: ("a", "b") below "a" is ("b",)."""
    folded = fold(name)
    return frozenset([each[1:] for each in paths if not each or fold(each[0]) == folded])


def names_of(paths: Paths) -> frozenset[str] | None:
    """The top-level field names in `paths`; None if the whole document is used."""
    return None if () in paths else frozenset([each[0] for each in paths])
