"""The server's answers as immutable structs.

Unknown members of newer servers are ignored. `read_seq` is the block as of which something was read;
Ledger.write uses it.

Times are datetime objects in UTC with microseconds. `seq` counts blocks from 0, `version` counts the
revisions of one document from 0.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal, Protocol

import msgspec

from stele.format.signed_write import ApprovalRule
from stele.query.advice import Observed

Json = Mapping[str, Any] | msgspec.Raw
"""A document: a JSON object, or its encoded text as msgspec.Raw."""


class CorrectedTime(msgspec.Struct, frozen=True):
    """A correction of the time in block `seq`. Earlier blocks with a later time count as committed `at`."""

    seq: int
    at: datetime


class LedgerInfo(msgspec.Struct, frozen=True):
    """One ledger. `size` is the number of blocks in its journal.

    `copy_id` distinguishes one that was imported or recovered from others with its `id`. While it is
    `importing`, retention, holds and approval rules do not prevent its deletion.
    """

    name: str
    id: str
    size: int
    created_at: datetime
    deletion_protection: bool
    verifier_key: str
    quota_size_bytes: int = 0
    copy_id: str | None = None
    importing: bool = False
    time_corrections: list[CorrectedTime] | None = None


class Hold(msgspec.Struct, frozen=True):
    """A hold, which keeps contents until it is released.

    `id` is the block that placed it, `table_id` the table. The owners of `release_keys` release it by signing
    `release_text`.
    """

    id: int
    by: str
    reason: str
    release_text: str
    key: str | None = None
    prefix: str | None = None
    release_keys: list[str] = []
    release_quorum: int = 0
    table_id: str = ""


class TableRules(msgspec.Struct, frozen=True):
    """Retention of a table.

    In days: since a revision was written, and without a change before a document's contents are erased.
    `holds` include those on dropped tables whose name this one has taken, which have another `table_id`.
    """

    keep_days: int | None
    erase_after_days: int | None
    holds: list[Hold]
    read_seq: int
    table_id: str = ""


class ApprovalRules(msgspec.Struct, frozen=True):
    """The operations on a table's documents that need signatures.

    `since` is the block of the rules. Proved rules have the table's `erase_after_days`, after which contents
    are erased without approvals.
    """

    ledger_id: str
    table_id: str
    since: int | None
    rules: tuple[ApprovalRule, ...]
    read_seq: int = -1
    erase_after_days: int | None = None


class Approval(msgspec.Struct, frozen=True):
    """A request for approval of the transaction `id`.

    `statement` is what approvers sign. `op` is the operation: put or delete a document as `version`, erase
    some `versions` for a `reason`, or replace the table's approval `rules`. `demanded` lists the rules to
    satisfy, `signers` those who have signed, and `missing` the number of signatures still needed. `nonce`
    binds the signatures to this request.
    """

    id: str
    op: Literal["put", "delete", "erase", "rules"]
    table: str
    table_id: str
    ledger_id: str
    by: str
    at: datetime
    expires: str
    statement: str
    demanded: tuple[ApprovalRule, ...]
    signers: tuple[str, ...]
    missing: int = 0
    key: str | None = None
    version: int | None = None
    salt: str | None = None
    data: dict[str, Any] | None = None
    versions: tuple[tuple[int, int], ...] = ()
    reason: str | None = None
    rules: tuple[ApprovalRule, ...] = ()
    since: int | None = None
    nonce: str | None = None


class ApprovalList(msgspec.Struct, frozen=True):
    approvals: list[Approval]


class ApprovalState(msgspec.Struct, frozen=True):
    """The state of a request.

    It needs `missing` more signatures, or was committed as block `seq`.
    """

    id: str
    state: Literal["waiting", "committed", "refused"]
    missing: int = 0
    seq: int | None = None


class TableUsage(msgspec.Struct, frozen=True):
    """Storage used by a table.

    Counts live documents, revisions, and the bytes of all revisions' contents.
    """

    table: str
    id: str
    documents: int
    revisions: int
    content_size_bytes: int


class Usage(msgspec.Struct, frozen=True):
    """Storage used by a ledger, without indexes and other overhead on disk.

    `blocks_size_bytes` is the size of the journal's blocks without contents, and 0 for a client with roles on
    some tables only; `content_size_bytes` then counts these tables. A quota of 0 means none.
    """

    content_size_bytes: int
    blocks_size_bytes: int
    quota_size_bytes: int
    tables: list[TableUsage]
    read_seq: int


class IndexInfo(msgspec.Struct, frozen=True):
    """An index of a table.

    `documents_done` counts indexed documents; `detail` says why a build failed.
    """

    name: str
    fields: list[str]
    unique: bool
    state: Literal["building", "ready", "failed"]
    created_seq: int
    documents_done: int
    documents_total: int
    detail: str | None = None


class IndexList(msgspec.Struct, frozen=True):
    indexes: list[IndexInfo]


class QueryStatistics(msgspec.Struct, frozen=True):
    """How statements have read tables through one node since a point in time."""

    since: str
    observed: list[Observed]


class TableInfo(msgspec.Struct, frozen=True):
    """One table. `id` is its name with the seq of the block that created it."""

    name: str
    id: str
    state: Literal["active", "dropped"]
    created_seq: int
    indexes: list[IndexInfo] = []
    read_seq: int = -1


class Written(msgspec.Struct, frozen=True):
    """A committed put or delete of one document."""

    table: str
    key: str
    version: int
    seq: int
    tx: str
    at: datetime


class Document(msgspec.Struct, frozen=True, kw_only=True):
    """One revision of a document, written by block `seq`.

    Lists leave out `tx` and `signers`, the verifier keys of its signers. `proof` is set if requested.
    """

    key: str
    version: int
    seq: int
    read_seq: int = -1
    tx: str | None = None
    at: datetime
    data: dict[str, Any]
    signers: tuple[str, ...] = ()
    proof: dict[str, Any] | None = None


class Revision(msgspec.Struct, frozen=True):
    """One revision in a document's history.

    `data` is None for a delete, and after erasure by the block `erased`.
    """

    version: int
    seq: int
    tx: str
    at: datetime
    op: Literal["put", "delete"]
    data: dict[str, Any] | None = None
    erased: int | None = None
    read_seq: int = -1
    signers: tuple[str, ...] = ()


class DocumentPage(msgspec.Struct, frozen=True):
    documents: list[Document]
    read_seq: int = msgspec.field(name="seq")  # Nodes of the first release lack the member read_seq.
    next: str | None = None


class QueryRows(msgspec.Struct, frozen=True):
    rows: list[Any]
    read_seq: int
    reads: dict[str, list[str]] = {}


class RevisionPage(msgspec.Struct, frozen=True):
    revisions: list[Revision]
    next: str | int | None = None
    read_seq: int = -1


class ChangedRevision(msgspec.Struct, frozen=True, omit_defaults=True):
    """A revision in a change.

    `data` is None for a delete, and after erasure by the block `erased`. `table_id` distinguishes tables that
    have had the same name.
    """

    table: str
    table_id: str
    key: str
    version: int
    op: Literal["put", "delete"]
    data: dict[str, Any] | None = None
    erased: int | None = None


class ErasedVersions(msgspec.Struct, frozen=True):
    """The versions of a document whose content a block has erased.

    Ranges are inclusive.
    """

    table: str
    table_id: str
    key: str
    versions: list[tuple[int, int]]


class Change(msgspec.Struct, frozen=True, omit_defaults=True):
    """The changes of a block. Pass `position` to Ledger.changes to resume after it.

    `kind` is "tx" for a transaction; blocks of other kinds have no revisions. `prev` is the hash of the
    previous block.
    """

    seq: int
    kind: str
    at: datetime
    tx: str
    prev: str
    revisions: list[ChangedRevision]
    erasure: ErasedVersions | None = None
    position: str = ""


class Put(msgspec.Struct, frozen=True, tag_field="op", tag="put"):
    """A write of a transaction: `data` becomes the document's next revision."""

    table: str
    key: str
    data: Json


class Delete(msgspec.Struct, frozen=True, tag_field="op", tag="delete"):
    """A delete of a transaction: a revision without data; the history stays."""

    table: str
    key: str


Operation = Put | Delete


class VersionIs(msgspec.Struct, frozen=True):
    """Condition: the document is at this version; None: it does not exist."""

    table: str
    key: str
    version: int | None


class Unchanged(msgspec.Struct, frozen=True, omit_defaults=True):
    """Condition: no change since read_seq to a key, a key prefix, or the whole table."""

    table: str
    key: str | None = None
    prefix: str | None = None


Condition = VersionIs | Unchanged


class Read(Protocol):
    """The result of a read.

    It is a Document, Revision or TableInfo, or the NotFound that was raised.
    """

    @property
    def read_seq(self) -> int | None: ...


class RevisionMade(msgspec.Struct, frozen=True):
    table: str
    key: str
    version: int


class Committed(msgspec.Struct, frozen=True):
    """A committed transaction, with one entry per operation, in order."""

    tx: str
    seq: int
    at: datetime
    revisions: list[RevisionMade]


class TransactionDocument(msgspec.Struct, frozen=True):
    """A document as seen by a transaction.

    It has no version if the transaction itself wrote it.
    """

    key: str
    data: dict[str, Any]
    version: int | None = None


class TransactionStatus(msgspec.Struct, frozen=True):
    """The outcome of a transaction.

    A request that is `waiting` has `approvals`, and needs `missing` more. `detail` says how a request for
    approvals ended, if it was refused, withdrawn, or has expired.
    """

    tx: str
    status: Literal["committed", "refused", "waiting", "unknown"]
    seq: int | None = None
    approvals: int | None = None
    missing: int | None = None
    reason: str | None = None
    detail: str | None = None
    read_seq: int = -1


class TimeCorrection(msgspec.Struct, frozen=True):
    """Block `seq` set a ledger's time back from `previous_at` to `at`.

    Blocks from `first_seq` up to it count as committed at `at`.
    """

    ledger: str
    seq: int
    at: datetime
    tx: str
    previous_at: datetime
    first_seq: int


class ErasureReplica(msgspec.Struct, frozen=True):
    """The progress of an erasure on one node.

    `waiting_for` says what is pending: the block, clearing the Raft log, clearing the files, deleting copies
    of the database that an operator has left (the node's alarms name them), or an answer.
    """

    id: str
    complete: bool
    completed_at: datetime | None = None
    waiting_for: str | None = None


class Erasure(msgspec.Struct, frozen=True):
    """An erasure. `versions` are inclusive ranges, `table` is the table's id.

    `complete`: no replica stores the erased contents any more.
    """

    ledger: str
    table: str
    key: str
    versions: list[tuple[int, int]]
    reason: str
    seq: int
    tx: str
    at: datetime
    complete: bool
    replicas: list[ErasureReplica]


class Inclusion(msgspec.Struct, frozen=True):
    """RFC 6962 inclusion proof of block `seq` in the tree of `size` blocks.

    Hashes are in hex.
    """

    seq: int
    size: int
    leaf_hash: str
    path: list[str]


class Consistency(msgspec.Struct, frozen=True, rename={"from_size": "from", "to_size": "to"}):
    """RFC 6962 consistency proof between two tree sizes; hashes in hex."""

    from_size: int
    to_size: int
    path: list[str]


class Timestamp(msgspec.Struct, frozen=True):
    """A timestamp authority's response for the checkpoint of `size` blocks.

    Format: RFC 3161, DER. It covers `note`, the checkpoint with the signatures that it had then. Timestamps
    of earlier versions have no `note`, and cover only the checkpoint's text.
    """

    size: int
    root: str
    token: bytes
    note: str | None = None


class TimestampList(msgspec.Struct, frozen=True):
    timestamps: list[Timestamp]
    signed: list[Timestamp] = []


class MemberInfo(msgspec.Struct, frozen=True):
    """A member of the cluster.

    A non-voting member is a learner: it receives the log but does not vote.
    """

    id: str
    zone: str
    http: str
    raft: str
    voter: bool


class MemberStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A member as seen by one node.

    Only the leader knows the others' `lag`, in log entries.
    """

    id: str
    zone: str
    http: str
    raft: str = ""
    role: str = ""
    voter: bool = True
    connected: bool | None = None
    healthy: bool | None = None
    match_index: int | None = None
    lag: int | None = None
    caught_up: bool | None = None
    last_heard_s: float | None = None
    snapshotting: bool | None = None


class ZoneStatus(msgspec.Struct, frozen=True):
    """Whether the cluster would survive the loss of this zone now, and if not, `why`."""

    voters: list[str]
    can_lose: bool
    why: str | None = None


class ClusterWarning(msgspec.Struct, frozen=True):
    kind: str
    detail: str


class ClusterStatus(msgspec.Struct, frozen=True):
    """The cluster as seen by the node `node`. `leader` is None while there is none."""

    cluster: str
    node: str
    members: list[MemberStatus]
    leader: str | None = None
    term: int = 0
    quorum: int = 0
    zones: dict[str, ZoneStatus] = {}
    warnings: list[ClusterWarning] = []
    commit_index: int = 0
    applied_index: int = 0
    membership_index: int = 0
    change_pending: bool = False
    missing: list[str] | None = None
    """What the cluster lacks for full redundancy, such as a lagging voter. Only the leader knows."""

    def member(self, member_id: str) -> MemberStatus | None:
        """The member with this id, or None."""
        return next((member for member in self.members if member.id == member_id), None)


class Imported(msgspec.Struct, frozen=True):
    size: int


class QldbImported(msgspec.Struct, frozen=True):
    """The progress of an import from QLDB.

    It has the number of blocks in the ledger, the sequenceNo of the next QLDB block to send, and whether the
    import was finished, after which the ledger takes no more of them.
    """

    size: int
    next: int | None
    finished: bool


class Readiness(msgspec.Struct, frozen=True):
    alarms: list[str] = []


class Transferred(msgspec.Struct, frozen=True):
    leader: str


class LedgerList(msgspec.Struct, frozen=True):
    ledgers: list[LedgerInfo]


class TableList(msgspec.Struct, frozen=True):
    tables: list[TableInfo]
    read_seq: int = -1
    next: str | None = None


class BlockPage(msgspec.Struct, frozen=True):
    blocks: list[msgspec.Raw]
    next: int | None = None


class KeptCheckpoint(msgspec.Struct, frozen=True):
    """A checkpoint stored by a node, as a signed note."""

    size: int
    note: str


class CheckpointPage(msgspec.Struct, frozen=True):
    checkpoints: list[KeptCheckpoint]
    next: int | None = None


class ReplicaKeys(msgspec.Struct, frozen=True):
    """The keys with which a replica cosigns, its Ed25519 key first."""

    node: str
    verifier_keys: list[str]
    state: str


class ClusterKeys(msgspec.Struct, frozen=True):
    """The keys of a cluster as it states them, unverified."""

    cluster: str
    replicas: list[ReplicaKeys]
    log: str | None = None


Role = Literal["reader", "writer", "auditor", "eraser", "operator", "admin"]


class TokenInfo(msgspec.Struct, frozen=True):
    """An API token. `id` is its part after "stele_", which is not secret."""

    id: str
    principal: str
    expires_at: datetime
    revoked: bool


class TokenList(msgspec.Struct, frozen=True):
    tokens: list[TokenInfo]


class GrantInfo(msgspec.Struct, frozen=True, omit_defaults=True):
    """A role of a principal on a table, on a ledger, or on the cluster."""

    principal: str
    role: Role
    ledger: str | None = None
    table: str | None = None


class GrantList(msgspec.Struct, frozen=True):
    grants: list[GrantInfo]


class AwsKey(msgspec.Struct, frozen=True):
    """An access key for Amazon's SDKs, valid as long as the API token it belongs to."""

    access_key_id: str
    secret_access_key: str


class Whoami(msgspec.Struct, frozen=True):
    """The sender as the cluster identifies it.

    Without access control, everybody may do everything.
    """

    principal: str
    access_control: bool
    grants: list[GrantInfo]
