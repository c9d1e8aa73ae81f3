"""Derives the conditions of a write from the results of earlier reads.

A read result has no field for its table, and adding one would change how results compare and serialize. So
this module keeps each result's ledger, table and key in a side table, for as long as the result exists.
"""

from __future__ import annotations

import weakref
from collections.abc import Sequence
from typing import Any, TypeVar

from stele.client.errors import NotFound, UncheckedReadWarning
from stele.client.models import Condition, Document, Read, Revision, Unchanged, VersionIs
from stele.client.transport.write_order import DocumentName
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX, TRANSACTION_ROWS_ASSURED, TRANSACTION_ROWS_MAX

R = TypeVar("R", Document, Revision, NotFound)

_KEYS_LENGTH_MAX = TRANSACTION_ROWS_ASSURED * DOCUMENT_KEY_SIZE_BYTES_MAX
"""The most characters in the keys of derived conditions, which share a request with the documents."""


class _Origin(weakref.ref[Any]):
    __slots__ = ("document", "result_id")
    document: DocumentName
    result_id: int


_origins: dict[int, _Origin] = {}


def _forget(origin: Any, origins: dict[int, _Origin] = _origins) -> None:
    origins.pop(origin.result_id, None)  # The module's variables are gone when the interpreter ends.


def read_from(result: R, document: DocumentName) -> R:
    """Return `result`, remembering its document so that a later write can be conditional on this read."""
    origin = _origins[id(result)] = _Origin(result, _forget)
    origin.document, origin.result_id = document, id(result)
    return result


def conditions_of(ledger: str, reads: Sequence[Read], read_seq: int) -> list[Condition]:
    """Build write conditions that each document in `reads` is unchanged since it was read.

    Raises Invalid unless all reads can be traced to documents of `ledger`. `read_seq` is the oldest read's
    block.
    """
    if not reads:
        raise unchecked_read()
    found: dict[tuple[str, str], Condition] = {}
    # A document's oldest read counts, and of a history the newest revision.
    for read in sorted(reads, key=lambda each: (each.read_seq, -getattr(each, "seq", 0))):
        origin = _origins.get(id(read))
        if origin is None or origin.document[0] != ledger:
            raise unchecked_read()
        _, table, key = origin.document
        found.setdefault((table, key), _condition(read, table, key, read_seq))
    if len(found) > TRANSACTION_ROWS_MAX or sum(len(key) for _, key in found) > _KEYS_LENGTH_MAX:
        return [Unchanged(table) for table in dict.fromkeys(table for table, _ in found)]
    return list(found.values())


def _condition(read: Read, table: str, key: str, read_seq: int) -> Condition:
    """The condition that a document is still as `read` saw it.

    Usually Unchanged, which tests for changes after block `read_seq`. If `read` may already have seen such a
    change, Unchanged would fail needlessly, so the condition is VersionIs.
    """
    if not isinstance(read, Document | Revision):
        return Unchanged(table, key) if read.read_seq == read_seq else VersionIs(table, key, None)
    if read.seq <= read_seq:
        return Unchanged(table, key)
    return VersionIs(table, key, None if read.data is None else read.version)


def unchecked_read() -> UncheckedReadWarning:
    return UncheckedReadWarning(
        "nothing was written, because the write would not check all that was read: `read_seq` alone checks "
        "nothing, and `reads` checks only the objects that get, scan and history of this ledger have "
        "returned. Pass `conditions`, such as Unchanged(table, key), or pass those objects in a list"
    )
