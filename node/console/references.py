"""Links from the referring fields of a document to the documents that they name."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from node.console.pages import path_of
from stele.rules.declaration import Reference

key_of_values = lambda v: str(v[0])  # TEMP

CONSOLE_LINKED_ELEMENTS_MAX = 100
"""Elements of an array that get links. A cell has no room for more."""


class Linked(NamedTuple):
    """A value of a document, and the page that it leads to."""

    value: Any
    address: str


class Links(NamedTuple):
    """The references into tables that the reader may read, to be followed as of `block` if it is given."""

    ledger: str
    references: Sequence[Reference]
    block: int | None

    def add_to(self, members: dict[str, Any]) -> None:
        """Replace the referring values of a document by Linked. A field keeps its first link."""
        for each in self.references:
            if len(each.fields) == 1:
                _replaced(members, each.fields[0], partial(self._linked, each.table, None))
                continue
            values = [_value_at(members, path) for path in each.fields]
            for path in each.fields if None not in values else ():
                _replaced(members, path, partial(self._linked, each.table, values))

    def _linked(self, table: str, values: list[Any] | None, value: Any) -> Linked:
        key = key_of_values(values or [value])
        return Linked(
            value, path_of("ledgers", self.ledger, "tables", table, "documents", key, block=self.block)
        )


def _value_at(value: Any, path: Sequence[str]) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value.value if isinstance(value, Linked) else value


def _replaced(value: Any, path: Sequence[str], link: Callable[[Any], Linked]) -> Any:
    """Link the values at a path, which may lead through arrays. Changes containers in place."""
    if isinstance(value, list):
        shown = slice(CONSOLE_LINKED_ELEMENTS_MAX)
        value[shown] = [_replaced(each, path, link) for each in value[shown]]
    elif isinstance(value, dict):
        if path and path[0] in value:
            value[path[0]] = _replaced(value[path[0]], path[1:], link)
    elif not path and isinstance(value, str | int):
        return link(value)
    return value
