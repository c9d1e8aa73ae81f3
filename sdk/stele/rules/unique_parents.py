"""Foreign keys to unique columns. An index finds their parents, so verifiers and imports cannot."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

from msgspec.json import decode, encode

from stele.rules.index_layout import key_in, layout_of, parse_field
from stele.rules.initial_values import filled
from stele.rules.keys import derived_key, fields_named, key_values
from stele.rules.sql import ForeignKey
from stele.rules.table import TableEntry
from stele.rules.values import Unfit


class _Index(Protocol):
    @property
    def fields(self) -> Sequence[str]: ...
    @property
    def unique(self) -> bool: ...


_AnyIndex = TypeVar("_AnyIndex", bound=_Index)


def unique_index(indexes: Iterable[_AnyIndex], columns: Sequence[str]) -> _AnyIndex | None:
    """The index on which a foreign key to these columns depends."""
    paths = sorted((each,) for each in columns)
    return next(
        (each for each in indexes if each.unique and sorted(map(parse_field, each.fields)) == paths), None
    )


def values_of(entry: TableEntry, columns: Sequence[str], payload: bytes | None) -> list[Any]:
    return [*map(decode(filled(entry.sql, payload) if payload else b"{}").get, columns)]


def value_key(entry: TableEntry, columns: Sequence[str], payload: bytes | None) -> str | None:
    """A row's values in the form of a key; None if one of them is null, or there is no row."""
    return None if None in (values := values_of(entry, columns, payload)) else derived_key(values)


@dataclass
class UniqueParents:
    """Finds parents among the rows of an index, and among the writes that the index does not have yet.

    `holders` takes a table, an index and encoded values, and returns keys. `stored` reads a row as it was.
    """

    written: Mapping[str, Mapping[str, bytes | None]]
    holders: Callable[[str, str, bytes], Iterable[str]]
    stored: Callable[[str, str], bytes | None] = lambda table, key: None
    _own: dict[tuple[str, str], dict[bytes, str]] = field(default_factory=dict)

    def is_kept(self, child: TableEntry, row: str, key: ForeignKey, wanted: str) -> bool:
        """Whether a row has had this parent before. Then it needs no check, and the parent may be erased."""
        return value_key(child, key.columns, self.stored(child.name, row)) == wanted

    def find(self, parent: TableEntry, key: ForeignKey, wanted: str) -> str:
        """The key of the row whose `value_key` is `wanted`; empty if there is none."""
        index, written = unique_index(parent.live_indexes, key.unique), self.written.get(parent.name, {})
        if index is None:
            return ""
        layout = layout_of(index.fields, parent.declaration, parent.sql)
        try:
            values = key_in(layout, encode(key_values(fields_named(parent.declaration, key.unique), wanted)))
        except Unfit:  # The parent's columns are too narrow for these values.
            return ""
        if (place := (parent.name, index.name)) not in self._own:
            self._own[place] = {key_in(layout, payload): row for row, payload in written.items() if payload}
        stored = (each for each in self.holders(*place, values) if each not in written)
        return self._own[place].get(values) or next(stored, "")
