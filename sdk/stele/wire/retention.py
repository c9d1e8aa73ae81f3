"""Responses about retention, holds and erasures."""

from __future__ import annotations

from typing import Annotated

from stele.wire.members import Always, Count, Hex32, Omitted, ReadSeq, Response, Time, one_of


class Hold(Response, frozen=True):
    """A hold, which keeps contents until it is released.

    `id` is the block that placed it, `table_id` the table. The owners of `release_keys` release it by signing
    `release_text`. A concealed hold has the `salt` of its commitment; receipts show a hold without it.
    """

    id: Count
    by: str
    reason: str
    release_text: str
    key: Omitted[str | None] = None
    prefix: Omitted[str | None] = None
    release_keys: Omitted[list[str]] = []
    release_quorum: Omitted[int] = 0
    table_id: Always[str] = ""
    salt: Omitted[str | None] = None


class TableRules(Response, frozen=True):
    """The retention periods and holds of a table.

    A revision's content is kept for at least `keep_days`. A document's contents are erased after
    `erase_after_days` without a change. `holds` include those on dropped tables whose name this one has
    taken, which have another `table_id`.
    """

    keep_days: int | None
    erase_after_days: int | None
    holds: list[Hold]
    read_seq: ReadSeq
    table_id: Always[str] = ""


class ExpiryResumed(Response, frozen=True):
    """The `ledgers` in which expiry was waiting, and runs again."""

    ledgers: list[str]


class ErasureReplica(Response, frozen=True):
    """The progress of an erasure on one node.

    `waiting_for` says what is pending: the block, clearing the Raft log, clearing the files, deleting copies
    of the database that an operator has left (the node's alarms name them), or an answer.
    `paused_until` is when the node resumes clearing, if it pauses after its previous pass.
    `awaited_members` are the members for which the node keeps its log, or which clear their files first.
    """

    id: str
    complete: bool
    completed_at: Omitted[Time | None] = None
    waiting_for: Omitted[Annotated[str, one_of("block", "log", "files", "copies", "answer")] | None] = None
    paused_until: Omitted[Time | None] = None
    awaited_members: Omitted[tuple[str, ...] | None] = None


class Erasure(Response, frozen=True):
    """An erasure. `versions` are inclusive ranges, `table` is the table's id.

    `complete`: no replica stores the erased contents any more.
    """

    ledger: str
    table: str
    key: str
    versions: list[tuple[Count, Count]]
    reason: str
    seq: Count
    tx: Hex32
    at: Time
    complete: bool
    replicas: list[ErasureReplica]
