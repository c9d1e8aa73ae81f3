"""Find the tuples of a list that may equal a given tuple, by hash."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence

from stele.query.values.model import Value, is_known

_Columns = tuple[int, ...]


class TupleIndex:
    """A hash table of tuples of one length, in which a null matches every value. `key` hashes a value."""

    def __init__(self, tuples: Sequence[Sequence[Value]], key: Callable[[Value], Hashable]) -> None:
        self._tuples, self._key = tuples, key
        self._by_known: dict[_Columns, list[int]] = defaultdict(list)
        for place, each in enumerate(tuples):
            self._by_known[tuple([column for column, value in enumerate(each) if is_known(value)])].append(
                place
            )
        self._tables: dict[tuple[_Columns, _Columns], dict[Hashable, list[int]]] = {}

    def matches(self, values: Sequence[Value]) -> Iterator[list[int]]:
        """Yield the positions of the matching tuples, in groups that have their nulls in the same columns."""
        for known, places in self._by_known.items():
            shared = tuple([column for column in known if is_known(values[column])])
            if (table := self._tables.get((known, shared))) is None:
                table = self._tables[known, shared] = defaultdict(list)
                for place in places:
                    table[self._keys(self._tuples[place], shared)].append(place)
            if found := table.get(self._keys(values, shared)):
                yield found

    def _keys(self, values: Sequence[Value], columns: _Columns) -> Hashable:
        return tuple([self._key(values[column]) for column in columns])
