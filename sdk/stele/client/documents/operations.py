"""The documents that a transaction writes."""

from __future__ import annotations

import msgspec

from stele.client.encoding import encoded_now
from stele.client.models import Operation, Put
from stele.client.transport.write_order import DocumentName


class _Operation(msgspec.Struct, gc=False):
    table: str
    key: str


class _Transaction(msgspec.Struct, gc=False):
    operations: list[_Operation]


_decode = msgspec.json.Decoder(_Transaction).decode


def documents_in(ledger: str, body: bytes) -> list[DocumentName]:
    """The documents of a transaction's JSON text. Empty for a malformed one, which the node refuses."""
    try:
        return [(ledger, each.table, each.key) for each in _decode(body).operations]
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return []


def with_encoded_data(operation: Operation) -> Operation:
    """Encode a Put's data now, so that the caller can mutate the original. Raises Invalid."""
    if isinstance(operation, Put):
        return Put(operation.table, operation.key, encoded_now(operation.data))
    return operation
