"""Finds the rows that reference given parents, as reads of a transaction."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile
from typing import Any
from urllib.parse import unquote

from msgspec.json import decode

from node import limits
from node.ledger.transaction import Transaction
from stele.format.index_keys import equal
from stele.rules.declaration import Field, folded
from stele.rules.index_layout import key_value, parse_field
from stele.rules.initial_values import filled
from stele.rules.keys import derived_key
from stele.rules.sql import ForeignKey
from stele.rules.table import TableEntry
from stele.rules.values import Unfit, stored_value
from storage.index.reading import IndexRange

Row = tuple[str, bytes]
"""A document's key and canonical JSON."""


def fields_of(entry: TableEntry, key: ForeignKey) -> list[Field]:
    fields = {each.name: each for each in entry.declaration.fields} if entry.declaration else {}
    return [fields[each] for each in key.columns]


def parent_of(entry: TableEntry, key: ForeignKey, payload: bytes) -> str | None:
    """The key of the row that a document references; None if one of the columns is null."""
    values = [*map(decode(filled(entry.sql, payload)).get, key.columns)]
    return None if None in values else derived_key(values)


def candidates(
    transaction: Transaction, entry: TableEntry, key: ForeignKey, parents: Collection[str]
) -> Iterator[Sequence[Row]]:
    """Yield pages that contain every row of `entry` which references one of `parents`, and perhaps others.

    The primary key or an index that begins with columns of `key` narrows the search. Else it is one scan.
    """
    table, fields = entry.name, fields_of(entry, key)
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


def key_values(fields: Sequence[Field], key: str) -> dict[str, Any]:
    """The inverse of `derived_key`: the stored values that give `fields` this key. Raises Unfit."""
    texts = key.split(",") if len(fields) > 1 else ["" if key == "%" else key]
    found = {}
    for field, text in zip(fields, map(unquote, texts), strict=True):
        value = int(text) if field.type == "INT" else text == "true" if field.type == "BOOL" else text
        found[field.name] = stored_value(field, value)
    return found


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
