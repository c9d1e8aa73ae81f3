"""Finds the rows that reference given parents, as reads of a transaction."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile
from typing import Any

from node import limits
from node.ledger.transaction import Transaction
from stele.format.index_keys import equal
from stele.rules.declaration import Field, folded
from stele.rules.index_layout import key_value, parse_field
from stele.rules.keys import derived_key, fields_named, key_values
from stele.rules.sql import ForeignKey
from stele.rules.table import TableEntry
from stele.rules.values import Unfit
from storage.index.reading import IndexRange

Row = tuple[str, bytes]
"""A document's key and canonical JSON."""


def candidates(
    transaction: Transaction, entry: TableEntry, key: ForeignKey, parents: Collection[str]
) -> Iterator[Sequence[Row]]:
    """Yield pages that contain every row of `entry` which references one of `parents`, and perhaps others.

    The primary key or an index that begins with columns of `key` narrows the search. Else it is one scan.
    """
    table, fields = entry.name, fields_named(entry.declaration, key.columns)
    primary = entry.declaration.primary_key if entry.declaration else ()
    by_key = [*takewhile(key.columns.__contains__, primary)]
    index, by_index = _best_index(transaction, table, fields)
    if not by_key and not by_index:
        yield from rows_of(transaction, table)
        return
    is_by_key = len(by_key) >= len(by_index) or len(by_key) == len(primary) > 0
    for values in _distinct_values(
        fields, by_key if is_by_key else [each.name for each in by_index], parents
    ):
        if not is_by_key:
            typed = [key_value(*each) for each in zip(by_index, values, strict=True)]
            yield from _indexed(transaction, table, index, IndexRange(*equal(typed)))
        elif len(values) < len(primary):
            yield from rows_of(transaction, table, derived_key([*values, ""]))
        else:
            found = transaction.get(table, derived_key(values))
            yield [] if found is None else [found[:2]]


def rows_of(transaction: Transaction, table: str, prefix: str = "") -> Iterator[Sequence[Row]]:
    """Yield the pages of the rows whose keys have a prefix."""
    after: str | None = ""
    while after is not None:
        page, after = transaction.contents(
            table, prefix, after, limits.QUERY_PAGE_ROWS, limits.QUERY_PAGE_SIZE_BYTES
        )
        yield page


def _indexed(transaction: Transaction, table: str, index: str, wanted: IndexRange) -> Iterator[Sequence[Row]]:
    after: bytes | None = b""
    while after is not None:
        page, after = transaction.index_range(
            table, index, wanted._replace(after=after), limits.QUERY_PAGE_ROWS, limits.QUERY_PAGE_SIZE_BYTES
        )
        yield [each[:2] for each in page]


def _best_index(transaction: Transaction, table: str, fields: Sequence[Field]) -> tuple[str, list[Field]]:
    """The ready index that begins with the most of `fields`, and those fields in its order."""
    by_path: dict[tuple[str, ...], Field] = {(folded(each.name),): each for each in fields}
    best: tuple[str, list[Field]] = "", []
    for index in transaction.view.indexes(table):
        paths = [tuple(map(folded, parse_field(each))) for each in index.fields]
        leading = [by_path[each] for each in takewhile(by_path.__contains__, paths)]
        if index.state == "ready" and len(leading) > len(best[1]):
            best = index.name, leading
    return best


def _distinct_values(
    fields: Sequence[Field], names: Sequence[str], parents: Collection[str]
) -> Iterator[tuple[Any, ...]]:
    """Yield what the columns `names` of a row hold if it references one of `parents`."""
    seen = set()
    for parent in parents:
        try:
            members = key_values(fields, parent)
        except Unfit:  # The columns are too narrow for this key.
            continue
        if (values := tuple([members[each] for each in names])) not in seen:
            seen.add(values)
            yield values
