"""Responses about ledgers, tables, indexes and imports."""

from __future__ import annotations

from typing import Annotated, Literal, TypeGuard

from msgspec import Meta

from stele.query.plan.observed import Observed
from stele.rules.declaration import Declaration
from stele.rules.sql import Sql, label_texts
from stele.wire.journal import Departure
from stele.wire.members import Always, Count, Hex32, Omitted, ReadSeq, Response, Time


class CorrectedTime(Response, frozen=True):
    """A clock correction: block `seq` set the ledger's time back to `at`.

    Earlier blocks that are dated after `at` are treated as if they were committed at that time.
    """

    seq: Count
    at: Time


MoveState = Literal["paused", "committed", "moved"]
MoveStep = Literal["live", MoveState]


class Move(Response, frozen=True):
    """A ledger's move to the cluster `target`.

    The ledger is read-only in this cluster: permanently, unless `state` is `paused`.
    """

    state: MoveState
    target: str


COPY_HEADER = "Stele-Copy"
"""Has the value "importing" in responses about an unfinished import."""


def has_left(move: Move | None) -> TypeGuard[Move]:
    """Whether a move is committed, so that its target may have later writes."""
    return move is not None and move.state != "paused"


class LedgerInfo(Response, frozen=True):
    """One ledger. `size` is the number of blocks in its journal.

    An import or recovery keeps the ledger's `id`, and assigns a new `copy_id`. While the ledger is
    `importing`, retention, holds and approval rules do not prevent its deletion. A ledger that has moved to
    another cluster is `erasing` while the answering node has unfinished erasures of it. With `expiry_paused`,
    nothing expires until an administrator resumes expiry. Only the response about a single ledger has
    `erasing` and `expiry_paused`.
    """

    name: str
    id: Hex32
    size: Count
    created_at: Time
    deletion_protection: bool
    verifier_key: str
    quota_size_bytes: Always[Count] = 0
    copy_id: Omitted[Hex32 | None] = None
    importing: Omitted[bool] = False
    time_corrections: Omitted[list[CorrectedTime] | None] = None
    move: Omitted[Move | None] = None
    departure: Omitted[Departure | None] = None
    erasing: Omitted[bool] = False
    expiry_paused: Omitted[bool] = False


class LedgerList(Response, frozen=True):
    ledgers: list[LedgerInfo]


class TimeCorrection(Response, frozen=True):
    """Block `seq` set a ledger's time back from `previous_at` to `at`.

    Blocks from `first_seq` up to it count as committed at `at`.
    """

    ledger: str
    seq: Count
    at: Time
    tx: Hex32
    previous_at: Time
    first_seq: Count


class TableUsage(Response, frozen=True):
    """Storage used by a table.

    Counts live documents, revisions, and the bytes of all revisions' contents.
    """

    table: str
    id: str
    documents: Count
    revisions: Count
    content_size_bytes: Count


class Usage(Response, frozen=True):
    """Storage used by a ledger, without indexes and other overhead on disk.

    `blocks_size_bytes` is the size of the journal's blocks without contents, and 0 for a client with roles on
    some tables only; `content_size_bytes` then counts these tables. A quota of 0 means none.
    """

    content_size_bytes: Count
    blocks_size_bytes: Count
    quota_size_bytes: Count
    tables: list[TableUsage]
    read_seq: ReadSeq


class IndexInfo(Response, frozen=True):
    """An index of a table.

    `documents_done` counts indexed documents; `detail` says why a build failed. `sum` is the field whose
    sums a `provable` index keeps.
    """

    name: str
    fields: list[str]
    unique: bool
    state: Literal["building", "ready", "failed"]
    created_seq: Count
    documents_done: Count
    documents_total: Count
    detail: Omitted[str | None] = None
    provable: Omitted[bool] = False
    sum: Omitted[str | None] = None


class IndexList(Response, frozen=True):
    indexes: list[IndexInfo]
    read_seq: Always[ReadSeq] = -1


class TableInfo(Response, frozen=True):
    """One table. `id` is its name with the seq of the block that created it.

    `definitions` are the fields and checks of its `declaration` as in CREATE TABLE. After block
    `write_once_seq`, no key has got a second revision. In the response to a change of the table, `warnings`
    name the rules that the change has removed. `sql` has what PostgreSQL's dialect adds to the declaration.
    """

    name: str
    id: str
    state: Literal["active", "dropped"]
    created_seq: Count
    indexes: list[IndexInfo] = []
    read_seq: Omitted[ReadSeq] = -1
    declaration: Omitted[Declaration | None] = None
    definitions: Omitted[list[str] | None] = None
    write_once_seq: Omitted[Count | None] = None
    warnings: Omitted[list[str] | None] = None
    sql: Omitted[Sql | None] = None

    @property
    def label(self) -> str:
        """The name by which PostgreSQL's dialect knows the table. It differs from `name` after a rename."""
        return (self.sql and self.sql.label) or self.name

    @property
    def labels(self) -> list[str]:
        """The stored names that PostgreSQL's dialect knows by a label, such as `column email as mail`."""
        return label_texts(self.name, self.sql)


class TableList(Response, frozen=True):
    tables: list[TableInfo]
    read_seq: Always[ReadSeq] = -1
    next: Omitted[str | None] = None


class QueryStatistics(Response, frozen=True):
    """How statements have read tables through one node since a point in time."""

    since: Annotated[str, Meta(extra_json_schema={"format": "date-time"})]
    observed: list[Observed]


class Imported(Response, frozen=True):
    size: Count


class QldbImported(Response, frozen=True):
    """The progress of an import from QLDB.

    It has the number of blocks in the ledger, the sequenceNo of the next QLDB block to send, and whether the
    import was finished, after which the ledger takes no more of them.
    """

    size: Count
    next: Count | None
    finished: bool
