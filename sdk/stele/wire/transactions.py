"""Responses about writes and transactions."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Meta, Raw, field

from stele.wire.approvals import ApprovedChange
from stele.wire.members import Always, Count, Hex32, Omitted, ReadSeq, Response, Time
from stele.wire.receipted import Receipted

PROPOSED_ID = "Stele-Proposed-Id"
"""The header with the id that a client wants for the transaction that it opens."""

BATCH_STATEMENTS_MAX = 200
BATCH_SIZE_BYTES = 128 << 10
"""The size at which a client ends a batch of statements, and a node its results."""

BATCH_S = 0.1
"""The time after which a node begins no further statement of a batch."""


def transaction_id(at_us: int, random: int) -> bytes:
    """A UUID version 7 (RFC 9562, section 5.7): 48 bits of time in ms, and 74 of 80 `random` bits."""
    number = (at_us // 1000) << 80 | 0x7 << 76 | (random >> 68) << 64 | 0b10 << 62 | random & ((1 << 62) - 1)
    return number.to_bytes(16, "big")


class Written(Receipted, frozen=True):
    """A committed put or delete of one document."""

    table: str
    key: str
    version: Count
    seq: Count
    tx: Hex32
    at: Time


class Updated(Written, frozen=True):
    """A committed update of one document. `data` and `types` are as in RevisionMade."""

    data: Omitted[dict[str, Any] | None] = None
    types: Omitted[dict[str, Any] | None] = None


class RevisionMade(Receipted, frozen=True, omit_defaults=True):
    """The revision that an operation has made.

    An update has the new document as `data`, unless the request is repeated after an erasure.
    """

    table: str
    key: str
    version: Count
    data: Omitted[dict[str, Any] | None] = None
    types: Omitted[dict[str, Any] | None] = None


class Committed(Response, frozen=True):
    """A committed transaction, with one entry per operation, in order."""

    tx: Hex32
    seq: Count
    at: Time
    revisions: list[RevisionMade]


class TransactionStatus(Response, frozen=True):
    """The outcome of a transaction.

    A request that is `waiting` has `approvals`, and needs `missing` more. `detail` says how a request for
    approvals ended, if it was refused, withdrawn, or has expired. With the permission `audit`, it also names
    a hold or retention that was in the way, and `approved` describes a request that was committed.
    """

    tx: Hex32
    status: Literal["committed", "refused", "waiting", "unknown"]
    seq: Omitted[Count | None] = None
    approvals: Omitted[Count | None] = None
    missing: Omitted[Count | None] = None
    reason: Omitted[str | None] = None
    detail: Omitted[str | None] = None
    read_seq: Always[ReadSeq] = -1
    approved: Omitted[ApprovedChange | None] = None


class ApprovalState(Response, frozen=True):
    """The state of a request for the approval of a change.

    `missing` is the number of signatures still needed. `seq` is the block that committed the change.
    """

    id: Hex32
    state: Literal["waiting", "committed", "refused"]
    missing: Omitted[int] = 0
    seq: Omitted[Count | None] = None


class Begun(Response, frozen=True):
    """The response to the request that opens a transaction.

    If the request included a first read, `result` has the read's result, or `problem` has its error.
    `idempotency_key` confirms the request's key. If a transaction was already committed with that key,
    `committed` describes the earlier commit, and the new transaction is a replay of it.
    """

    session: Hex32
    read_seq: ReadSeq
    result: Omitted[Raw] = field(default_factory=Raw)
    problem: Omitted[Raw] = field(default_factory=Raw)
    idempotency_key: Omitted[str | None] = None
    committed: Omitted[Committed | None] = None


class BatchResults(Response, frozen=True):
    """The results of a batch's first statements. `problem` is the error of the next statement."""

    results: Annotated[list[Raw], Meta(min_length=1)]
    problem: Omitted[Raw] = field(default_factory=Raw)


class SessionCommitted(Response, frozen=True):
    """The response to the commit of an interactive transaction.

    Without `seq`, the transaction had no writes and made no block.
    """

    tx: Hex32
    revisions: list[RevisionMade]
    seq: Omitted[Count | None] = None
    at: Omitted[Time | None] = None
