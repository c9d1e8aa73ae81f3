"""Links from the referring fields of a document to the documents that they name."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from node.access.roles import Principal
from node.api.edge.route import Call
from node.console.own_api import OwnApi
from node.console.pages import path_of
from stele.rules.keys import derived_key, value_text
from stele.rules.references import AnyKey, keys_of, unique_of
from stele.wire.ledgers import TableInfo

CONSOLE_LINKED_ELEMENTS_MAX = 100
"""Elements of an array that get links. A cell has no room for more."""


class Linked(NamedTuple):
    """A value of a document, and the page that it leads to."""

    value: Any
    address: str


class Links(NamedTuple):
    """Turns a table's foreign keys into links to the referenced documents.

    `references` includes only tables that the reader may read. With `block`, links show the state as of it.
    """

    ledger: str
    references: Sequence[AnyKey]
    block: int | None
    keyed: frozenset[str]
    """The referenced tables with a primary key. In other tables, the referring value is the document key."""

    def add_to(self, members: dict[str, Any]) -> None:
        """Wrap a document's foreign-key values in `Linked`, in place. A field's first foreign key wins."""
        for each in self.references:
            if len(each.fields) == 1:
                _replaced(members, each.fields[0], partial(self._linked, each.table, None))
                continue
            values = [_value_at(members, path) for path in each.fields]
            for path in each.fields if None not in values else ():
                _replaced(members, path, partial(self._linked, each.table, values))

    def _linked(self, table: str, values: list[Any] | None, value: Any) -> Linked:
        key = derived_key(values or [value]) if table in self.keyed else value_text(value)
        return Linked(
            value, path_of("ledgers", self.ledger, "tables", table, "documents", key, block=self.block)
        )


async def links_of(call: Call, api: OwnApi, reader: Principal, table: TableInfo, block: int | None) -> Links:
    """Prepare hyperlinks for a table's foreign keys, to the tables that `reader` may read. Raises Refused."""
    ledger = call.names[0]
    # The value of a unique column is not a document's key, so it cannot be linked.
    by_key = [each for each in keys_of(table) if not unique_of(each)]
    readable = [each for each in by_key if reader.may("read", ledger, each.table)]
    targets: list[TableInfo] = [
        await api.get(call, "ledgers", ledger, "tables", name, kind=TableInfo, as_of_seq=table.read_seq)
        for name in {each.table for each in readable}
    ]
    keyed = frozenset(each.name for each in targets if each.declaration and each.declaration.primary_key)
    return Links(ledger, readable, block, keyed)


def _value_at(value: Any, path: Sequence[str]) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value.value if isinstance(value, Linked) else value


def _replaced(value: Any, path: Sequence[str], link: Callable[[Any], Linked]) -> Any:
    """Replace each string or integer at `path` with `link(value)`, in place. The path may cross arrays."""
    if isinstance(value, list):
        shown = slice(CONSOLE_LINKED_ELEMENTS_MAX)
        value[shown] = [_replaced(each, path, link) for each in value[shown]]
    elif isinstance(value, dict):
        if path and path[0] in value:
            value[path[0]] = _replaced(value[path[0]], path[1:], link)
    elif not path and isinstance(value, str | int):
        return link(value)
    return value
