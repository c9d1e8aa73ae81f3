"""Responses about retention, holds and erasures."""

from __future__ import annotations

from typing import Annotated

from stele.wire.members import Always, Count, Hex32, Omitted, ReadSeq, Response, Time, one_of


class Hold(Response, frozen=True):
    """A legal hold, which prevents the erasure of contents until it is released.

    `id` is the block that placed it, `table_id` the table. The owners of `release_keys` release it by signing
    `release_text`. `salt` is present if the hold is concealed: the table's definition then has only a salted
    hash of the hold's details. If there is no `salt`, receipts reveal the details.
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
    `erase_after_days` without a change. `holds` also lists the holds on dropped tables of the same name.
    Those holds have a different `table_id`.
    """

    keep_days: int | None
    erase_after_days: int | None
    holds: list[Hold]
    read_seq: ReadSeq
    table_id: Always[str] = ""


class ExpiryResumed(Response, frozen=True):
    """The `ledgers` in which the automatic erasure of expired documents was paused, and has resumed."""

    ledgers: list[str]


class ErasureReplica(Response, frozen=True):
    """The progress of an erasure on one node.

    `waiting_for` names the pending step. `block`: the node must apply the erasure's block. `log`, `files`: it
    must purge the contents from its Raft log, or its database files. `copies`: an operator must delete copies
    of the database, which the node's alarms name. `answer`: the node has not responded.
    If the node is resting between two purges, `paused_until` is when it resumes.
    `awaited_members` are the members for which the node keeps its log, or which purge their files first.
    Only the leader reports `archived`, as in an `Erasure`.
    """

    id: str
    complete: bool
    completed_at: Omitted[Time | None] = None
    waiting_for: Omitted[Annotated[str, one_of("block", "log", "files", "copies", "answer")] | None] = None
    paused_until: Omitted[Time | None] = None
    awaited_members: Omitted[tuple[str, ...] | None] = None
    archived: Omitted[bool | None] = None


class Erasure(Response, frozen=True):
    """An erasure. `versions` are inclusive ranges, `table` is the table's id.

    `complete`: no replica stores the erased contents any more. `archived`: the cluster's archiver has
    confirmed that a restore would have the erasure; None without an archiver.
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
    archived: Omitted[bool | None] = None
