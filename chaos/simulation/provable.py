"""A model of provable indexes. It computes each root from scratch, without `stele.format.index_tree`."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Context
from fractions import Fraction
from hashlib import sha256
from itertools import groupby
from typing import Any

from chaos.simulation.declared import indexed
from chaos.simulation.state import Entry, Index, Ledger, Root, Table
from stele.format.index_keys import Instant, encode
from stele.rules.declaration import Declaration

_BUCKET_ENTRIES_MAX = 32
_FIRST_DAY = datetime(1, 1, 1, tzinfo=UTC)


def types_of(declaration: Declaration | None, index: Index) -> list[tuple[str, int]] | None:
    """Type and scale of the field and the sum; None if they allow no provable index."""
    declared = {each.name: (each.type, each.scale) for each in declaration.fields} if declaration else {}
    names = [each for each in (index.field, index.sum) if each]
    if not declared.keys() >= set(names) or (index.sum and declared[index.sum][0] not in ("INT", "DECIMAL")):
        return None
    return [declared[each] for each in names]


def lacks_amount(index: Index, payload: bytes) -> bool:
    return index.sum is not None and json.loads(payload).get(index.sum) is None


def amount_of(table: Table, index: Index, payload: bytes) -> int:
    """A document's amount in its smallest units."""
    types = types_of(table.declaration, index)
    if index.sum is None or types is None:
        return 0
    return int(Fraction(str(json.loads(payload)[index.sum])) * 10 ** types[-1][1])


def encoded(value: Any) -> bytes:
    """The index key of a value that `indexed` returns."""
    if isinstance(value, Fraction):
        value = Context(prec=38).divide(value.numerator, value.denominator)
    elif isinstance(value, datetime):
        value = Instant((value - _FIRST_DAY + timedelta(days=1)) // timedelta(microseconds=1) * 1_000)
    return encode([value])


def roots_of(ledger: Ledger) -> dict[int, Root]:
    """What the root documents would cover at a seal now, by the numbers of their indexes."""
    return {
        index.created_seq: Root(
            sum(each.erased_seq >= 0 for each in table.documents.values()), sorted(_entries(table, index))
        )
        for table in ledger.tables.values()
        for index in table.indexes.values()
        if index.provable and index.state == "ready"
    }


def _entries(table: Table, index: Index) -> Iterator[Entry]:
    for key, payload in table.live().items():
        document = table.documents[key]
        tree_key = encoded(indexed(table.declaration, index.field, payload)) + key.encode() + b"\0"
        yield Entry(tree_key, amount_of(table, index, payload), document.salt, document.seq, document.place)


def root_hash(entries: Sequence[Entry], created_seq: int, leaves: Mapping[int, Sequence[bytes]]) -> bytes:
    """The root of sorted entries. `leaves` has the revision leaves of their blocks."""
    items = []
    for each in entries:
        tag = _hash(5, each.salt, _hash(0, leaves[each.seq][each.place]), created_seq.to_bytes(8))
        items.append((each.key.hex(), each.amount, _hash(6, tag, each.key)))
    return _hash(9, _summary(items)) if items else _hash(9)


def _summary(items: Sequence[tuple[str, int, bytes]]) -> bytes:
    if len(items) <= _BUCKET_ENTRIES_MAX:
        digest = _hash(7, *(_i256(amount) + hashed for _, amount, hashed in items))
    else:
        prefix = os.path.commonprefix([key for key, _, _ in items])  # noqa: RUF071
        children = [
            bytes([int(digit, 16)]) + _summary(list(below))
            for digit, below in groupby(items, lambda item: item[0][len(prefix)])
        ]
        digest = _hash(8, len(prefix).to_bytes(2), prefix.encode(), *children)
    return len(items).to_bytes(8) + _i256(sum(amount for _, amount, _ in items)) + digest


def _hash(domain: int, *parts: bytes) -> bytes:
    return sha256(bytes([domain]) + b"".join(parts)).digest()


def _i256(number: int) -> bytes:
    return number.to_bytes(32, signed=True)
