"""A table that is read through proofs of its provable indexes, with one request for each access."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, groupby
from typing import Any, NamedTuple

from stele.format.index_keys import Range
from stele.format.limits import TREE_KEY_SIZE_BYTES_MAX
from stele.query.execute.run import Documents, Row, Subtotals, Table, Total
from stele.query.plan.access_path import RANGES_MAX, Access
from stele.query.plan.index_entries import declared_in, entries_in, in_tree
from stele.query.plan.index_reading import distinct, documents_of, place_in_order, ranges_of
from stele.query.syntax.schema import Index, path_of
from stele.query.values import ranges
from stele.query.values.indexed import ALL_KINDS, Contents, Declared, IndexField, TimeTexts
from stele.query.values.model import Value
from stele.query.values.order import TEXT
from stele.rules.declaration import Declaration, field_at
from stele.rules.index_layout import layout_of

_ANY_TEXTS = Contents(TimeTexts(), has_digit_texts=True, has_number_texts=True, kinds=ALL_KINDS)


@dataclass(frozen=True, slots=True)
class IndexRead:
    """A request for disjoint index ranges, possibly none, in order. The first `limit` rows suffice."""

    index: str
    ranges: list[Range]
    descending: bool = False
    limit: int | None = None


class FirstRows(NamedTuple):
    """Index ranges whose rows all satisfy WHERE, and the number of those rows that the query needs."""

    ranges: list[Range]
    limit: int


class ProvableTable(Table):
    """A table read through proofs. It trusts the declaration, not a node's field statistics."""

    def __init__(
        self,
        declaration: Declaration,
        entries: Callable[[IndexRead], Documents],
        total: Total,
        read: Callable[[], Iterator[tuple[str, Value]]],
        get: Callable[[str], Documents],
        subtotals: Subtotals = lambda index, ranges, fields: None,
    ) -> None:
        """Create a table from callbacks that fetch its data.

        `entries` reads index ranges, `read` scans the table, and `get` looks up a document key. `total`
        counts and sums index ranges, and `subtotals` does so per group.
        """
        super().__init__(read, get, total=total, subtotals=subtotals)
        self._declaration = declaration
        self._entries = entries

    def accessed(self, access: Access, row: Row, first: FirstRows | None) -> Documents:
        """Read the documents of an access path through the provable indexes.

        `first` gives exact ranges and a row limit, if the query needs only the first rows.
        """
        arms = access.arms or (access,)
        index = arms[0].index
        if any(each.index != index for each in arms):
            return distinct(chain.from_iterable(self.accessed(each, row, None) for each in arms))
        if index is None:
            return documents_of(self, access, row)
        declared = declared_in(layout_of(index.fields, self._declaration))
        fields = [self._field(index, place, each) for place, each in enumerate(declared)]
        wanted = [each for arm in arms for each in ranges_of(arm, row, fields)]
        keys = (
            in_tree(entries_in(wanted, declared, TREE_KEY_SIZE_BYTES_MAX)) if first is None else first.ranges
        )
        if len(keys) > RANGES_MAX:
            keys, wanted = [Range(keys[0].low, keys[-1].high)], [ranges.Range()]
        read = IndexRead(index.name, keys[::-1] if access.descending else keys, access.descending)
        if access.order and any(len(each.equal) < access.fixed_fields for each in wanted):
            return _sorted(access, self._entries(read))
        if texts := [number for number, each in enumerate(access.order) if self._is_text(index, each.place)]:
            runs = groupby(self._entries(read), lambda each: _as_indexed(place_in_order(access, each), texts))
            return chain.from_iterable(_sorted(access, run) for _, run in runs)
        return self._entries(read if first is None else replace(read, limit=first.limit))

    def _field(self, index: Index, place: int, declared: Declared) -> IndexField:
        # A declared field has one kind of values, but a condition does not need to know which.
        contents = _ANY_TEXTS if self._is_text(index, place) else Contents(kinds=ALL_KINDS)
        return IndexField(declared, lambda _: contents)

    def _is_text(self, index: Index, place: int) -> bool:
        if place == len(index.fields):
            return False  # The document's key.
        field = field_at(self._declaration, path_of(index.fields[place]))
        return field is not None and field.type == "STRING"


def _sorted(access: Access, documents: Documents) -> Documents:
    return sorted(documents, key=partial(place_in_order, access), reverse=access.descending)


def _as_indexed(place: Sequence[Any], texts: Sequence[int]) -> Sequence[Any]:
    """Cut the sort key `place` to the prefix on which index order and ORDER BY are sure to agree.

    `texts` are the positions of string fields. The cut is at the first string that starts with a digit:
    ORDER BY may sort such a string as a timestamp, whereas the index sorts it as text.
    """
    for number in texts:
        if (TEXT, "0") <= place[number] < (TEXT, ":"):
            return place[:number]
    return place
