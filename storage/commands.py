"""Commands of the state machine. A Raft entry has a group of them, as MessagePack.

Commands contain everything that `apply` must not determine itself: the leader sets the time, the transaction
ids and the salts, because `apply` must give the same bytes on every replica. The time that counts is the
entry's, taken when it is proposed.

A command names its ledger. With a `ledger_id`, it is refused if another ledger has that name now.

`command_versions.py` says from which version on nodes know each command and its fields.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import ClassVar, Literal

import msgspec

from stele.format.signed_write import ApprovalRule, Signature, Signed
from stele.rules.declaration import Declaration
from stele.rules.sql import Sql
from stele.wire.ledgers import MoveStep


class Operation(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One write to a document. `payload` is the canonical JSON for a put, and empty for a delete.

    An update's `payload` is a `stele.rules.updates.Change` as JSON. Only `Updating` commands have updates.
    """

    op: Literal["put", "delete", "update"]
    table: str
    key: str
    payload: bytes
    salt: bytes


class SignedOperation(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The signatures on a write, and the version that the document must have after the write."""

    version: int
    signed: Signed


class Condition(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A precondition that must hold for a transaction to commit.

    With `key`, the document must: have `version` (kind "version"), not exist ("absent"), exist ("present"),
    match a version or ETag in `tags` ("tagged"), or be "unchanged" since the transaction's `read_seq`.
    Without `key`, no document in a range may have changed since `read_seq`. The range is the keys with
    `prefix`, or low <= key < high (in UTF-8; empty: no bound). With `index`, the range applies to the
    documents' current and former values in that index.

    An erased document counts as absent. However, "absent" fails if the transaction puts the erased key into
    a table that foreign keys refer to.
    """

    table: str
    key: str | None
    prefix: str | None
    version: int | None
    kind: Literal["version", "absent", "present", "tagged", "unchanged"]
    tags: tuple[str, ...] = ()
    index: str | None = None
    low: bytes = b""
    high: bytes = b""


class CreateLedger(msgspec.Struct, array_like=True, frozen=True, tag="create-ledger"):
    ledger: str
    id: bytes
    tx: bytes
    at: int
    by: str
    deletion_protection: bool


class SetLedger(msgspec.Struct, array_like=True, frozen=True, tag="set-ledger"):
    """Change a ledger's deletion protection or quota. None keeps a setting; a quota of 0 is no limit."""

    ledger: str
    deletion_protection: bool | None
    ledger_id: bytes = b""
    quota_size_bytes: int | None = None


class MoveLedger(msgspec.Struct, array_like=True, frozen=True, tag="move-ledger"):
    """Set the state of a ledger's transfer to the cluster `target` (storage/lifecycle.py).

    `size` is the number of blocks in the target's copy.
    """

    ledger: str
    state: MoveStep
    target: str
    size: int = 0
    ledger_id: bytes = b""


class DropLedger(msgspec.Struct, array_like=True, frozen=True, tag="drop-ledger"):
    ledger: str
    ledger_id: bytes = b""


class CreateTable(msgspec.Struct, array_like=True, frozen=True, tag="create-table"):
    ledger: str
    table: str
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""


class CreateDeclaredTable(CreateTable, array_like=True, frozen=True, tag="create-declared-table"):
    declaration: Declaration | None = None
    write_once: bool = False


class CreateSqlTable(CreateDeclaredTable, array_like=True, frozen=True, tag="create-sql-table"):
    """Create a table with properties of PostgreSQL's dialect."""

    sql: Sql | None = None


class CreateSystemTable(CreateTable, array_like=True, frozen=True, tag="create-system-table"):
    """Create one of the system tables that `stele.rules.system` defines."""


class DeclareTable(msgspec.Struct, array_like=True, frozen=True, tag="declare-table"):
    """Replace a table's declaration (schema), provided that the current declaration equals `replaced`.

    The leader has checked the documents as of block `checked_seq`, so none may have changed since; None if
    there was nothing to check. A `table_id` excludes a later table with the same name.
    """

    ledger: str
    table: str
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes
    table_id: str
    declaration: Declaration | None
    write_once: bool
    replaced: Declaration | None
    checked_seq: int | None


class AlterTable(DeclareTable, array_like=True, frozen=True, tag="alter-table"):
    """Replace a table's declaration and its `sql`, provided that the current one equals `replaced_sql`."""

    sql: Sql | None = None
    replaced_sql: Sql | None = None


class DropTable(msgspec.Struct, array_like=True, frozen=True, tag="drop-table"):
    """Drop a table. With `table_id`, only that table, not a later one with its name."""

    ledger: str
    table: str
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""


class UndropTable(msgspec.Struct, array_like=True, frozen=True, tag="undrop-table"):
    """Restore the table with this id, if no other one has had its name since it was dropped."""

    ledger: str
    table: str
    table_id: str
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""


class CreateIndex(msgspec.Struct, array_like=True, frozen=True, tag="create-index"):
    """Index some fields of documents (storage/index/definition.py). `table_id` as in `DropTable`."""

    ledger: str
    table: str
    index: str
    fields: tuple[str, ...]
    unique: bool
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""


class CreateProvableIndex(CreateIndex, array_like=True, frozen=True, tag="create-provable-index"):
    """Create an index with a Merkle tree, which proves ranges, counts and the totals of the field `sum`."""

    sum: str | None = None


class UndropWithIndexes(UndropTable, array_like=True, frozen=True, tag="undrop-with-indexes"):
    """Restore a table, and then its unique and provable indexes, before any write."""

    indexes: tuple[CreateIndex | CreateProvableIndex, ...] = ()
    checked_seq: int | None = None
    """For a table with foreign keys: the block at which the leader found that all referenced rows exist."""


class DropIndex(msgspec.Struct, array_like=True, frozen=True, tag="drop-index"):
    """Drop an index. With `created_seq`, only the index that this block created.

    `table_id` as in `DropTable`.
    """

    ledger: str
    table: str
    index: str
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""
    created_seq: int | None = None


class SetRetention(msgspec.Struct, array_like=True, frozen=True, tag="set-retention"):
    """Set how long a table's contents must be kept, and when they expire (stele.rules).

    With `keeps_expiry`, `erase_after_days` is ignored and the table keeps its current setting. A `table_id`
    excludes a later table with the same name.
    """

    ledger: str
    table: str
    keep_days: int
    erase_after_days: int | None
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""
    keeps_expiry: bool = False


class PlaceHold(msgspec.Struct, array_like=True, frozen=True, tag="place-hold"):
    """Place a legal hold, which prevents the erasure of a table's contents until it is released.

    With `terms_salt`, the hold is concealed: the catalogue has only a salted hash of its details.
    """

    ledger: str
    table: str
    key: str | None
    prefix: str | None
    reason: str
    release_keys: tuple[str, ...]
    release_quorum: int
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""
    terms_salt: bytes = b""


class ConcealHold(msgspec.Struct, array_like=True, frozen=True, tag="conceal-hold"):
    """Replace a legal hold's details in the catalogue by their salted hash.

    One block places the concealed copy of the hold, and the next block removes the original.
    """

    ledger: str
    table: str
    hold: int
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""
    terms_salt: bytes = b""


class PlaceHoldById(PlaceHold, array_like=True, frozen=True, tag="place-hold-by-id"):
    """A hold on the table `table_id`, even if it was dropped and another one has taken its name."""


class ReleaseHold(msgspec.Struct, array_like=True, frozen=True, tag="release-hold"):
    """Release a hold on a table, so that the hold no longer prevents erasure.

    `signatures` are pairs of an Ed25519 public key and its signature (`stele.format.hold.check_release`).
    """

    ledger: str
    table: str
    hold: int
    signatures: tuple[tuple[bytes, bytes], ...]
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""


class SignedRelease(ReleaseHold, array_like=True, frozen=True, tag="signed-release"):
    """Release a hold, and keep the signatures in the journal."""


class SetApprovals(msgspec.Struct, array_like=True, frozen=True, tag="set-approvals"):
    """Set a table's approval rules, which say who must sign which operations.

    `signed` has the approvals that the current rules require. `table_id` excludes a later table of that name.
    """

    ledger: str
    table: str
    rules: tuple[ApprovalRule, ...]
    signed: Signed | None
    tx: bytes
    at: int
    by: str
    salt: bytes
    ledger_id: bytes = b""
    table_id: str = ""


class ChangeApprovals(SetApprovals, array_like=True, frozen=True, tag="change-approvals"):
    """Set a table's approval rules. Replaces the less strict `SetApprovals`, kept for older Raft logs.

    Adding a rule for another operation also needs the approvals of all current rules. If `replaced` is given,
    it must be the block that set the current rules, or 0 if the table never had any. This is a separate
    command so that older replicas stop at it, instead of accepting an unapproved rule and diverging.
    """

    replaced: int | None = None


class BuildIndex(msgspec.Struct, array_like=True, frozen=True, tag="build-index"):
    """Add the next documents to an index that is not ready; block `created_seq` created it."""

    ledger: str
    table: str
    created_seq: int
    ledger_id: bytes = b""


class StreamPart(msgspec.Struct, array_like=True, frozen=True):
    """The place of a transaction in a bulk stream: its operations are the lines from `first_line` on.

    `after` is the id of the part before it on the same connection, empty for the first.
    """

    first_line: int
    after: bytes = b""


class Transact(msgspec.Struct, array_like=True, frozen=True, tag="transact"):
    """An atomic transaction: every operation in one block, or a refusal and no block.

    `request_digest` identifies the request; an idempotency key that is reused with another digest is refused.
    With `stream`, the idempotency key covers a whole bulk stream (apply/bulk_lines.py). The transaction
    is refused if a table in `table_ids` was replaced by another table of the same name. `information` adds
    to the block's metadata (stele.format.block.information_bytes). `signed` has one item for each operation,
    if any is signed. `system` has puts to system tables, which `operations` cannot write. They come last in
    the block, and must create new documents, except that they may overwrite a column's counter.
    """

    ledger: str
    tx: bytes
    at: int
    by: str
    operations: tuple[Operation, ...]
    conditions: tuple[Condition, ...] = ()
    read_seq: int | None = None
    idempotency_key: str | None = None
    request_digest: bytes = b""
    stream: StreamPart | None = None
    ledger_id: bytes = b""
    table_ids: tuple[str, ...] = ()
    information: bytes = b""
    signed: tuple[SignedOperation | None, ...] = ()
    system: tuple[Operation, ...] = ()


class Updating(Transact, array_like=True, frozen=True, tag="updating"):
    """A transaction with partial updates, which each replica evaluates against the newest documents."""


class Load(Transact, array_like=True, frozen=True, tag="load"):
    """A part of a bulk load: a transaction that skips invalid lines instead of failing.

    It skips deletes of missing documents, and writes that an index or a table's rules forbid. It is refused
    if a table that the load has written to was dropped and created again. Older Raft logs have bulk loads as
    `Transact`, which neither skips lines nor makes that check.
    """


class SignedLoad(Load, array_like=True, frozen=True, tag="signed-load"):
    """A `Load` with signed lines. It leaves out lines whose signatures are invalid."""


class StartCounter(msgspec.Struct, array_like=True, frozen=True, tag="start-counter"):
    """A step that gives a serial column its counter, with `next` as the first free number.

    The counter's key has the table's id, which the leader does not know if the same run creates the table.
    """

    table: str
    column: str
    next: int
    salt: bytes
    replaces: bool = False
    """Whether it restarts a counter. Otherwise the column must not have a counter yet."""


Step = (
    CreateTable
    | CreateDeclaredTable
    | CreateSqlTable
    | DeclareTable
    | AlterTable
    | DropTable
    | CreateIndex
    | CreateProvableIndex
    | DropIndex
    | Transact
    | StartCounter
)


class Steps(Transact, array_like=True, frozen=True, tag="steps"):
    """A transaction that applies `steps` before its own operations: all of them, or none (apply/steps.py).

    The steps get this command's ledger, id and author, and have no conditions of their own. The leader has
    validated the documents of `checked_tables` as of block `checked_seq`, so none may have changed since.
    That and the conditions are checked once, before the first step.
    """

    steps: tuple[Step, ...] = ()
    checked_seq: int = 0
    checked_tables: tuple[str, ...] = ()

    @property
    def all_operations(self) -> tuple[Operation, ...]:
        """The operations of the steps, and then the command's own."""
        earlier = [each for step in self.steps if isinstance(step, Transact) for each in step.operations]
        return (*earlier, *self.operations)


class Expiry(msgspec.Struct, array_like=True, frozen=True):
    """The grounds for an automatic erasure: the newest `version` is older than the table's limit, `days`."""

    days: int
    version: int


class Erase(msgspec.Struct, array_like=True, frozen=True, tag="erase"):
    """Remove the payload and salt of some `versions` of one document, or of all versions if None.

    `table` is a name, or an id `name@number`, which also reaches a dropped table whose name was reused.
    `signed` has the signatures of an erasure that lists its versions. With `ignores_deletions`, retention
    does not protect deletions, which have no content. `expiry` marks an automatic erasure, which applies only
    if the table's expiry period is still `expiry.days` and the newest version is still `expiry.version`.
    """

    ledger: str
    table: str
    key: str
    versions: tuple[int, ...] | None
    reason: str
    tx: bytes
    at: int
    by: str
    idempotency_key: str | None = None
    request_digest: bytes = b""
    ledger_id: bytes = b""
    signed: Signed | None = None
    ignores_deletions: bool = False
    expiry: Expiry | None = None

    @property
    def ends_requests(self) -> bool:
        """Whether the erasure also cancels writes to the document that are waiting for approval.

        Commands of earlier versions leave those requests, and the contents in them, in place.
        """
        return self.ignores_deletions or self.expiry is not None


class RequestApproval(msgspec.Struct, array_like=True, frozen=True, tag="request-approval"):
    """Store the command `wanted` until its approvers have signed it, or until `expires_at` (Unix µs).

    If `wanted` is a transaction, it must have exactly one operation. `wanted.tx` is the request's id.
    """

    ledger: str
    wanted: Transact | Erase | SetApprovals | ChangeApprovals
    expires_at: int
    ledger_id: bytes = b""


class RequestApprovalOnce(RequestApproval, array_like=True, frozen=True, tag="request-approval-once"):
    """Keep a command until its approvers have signed it, with signatures that cannot be reused.

    They are valid only until the request ends, and only in this copy of the ledger.
    """


class SignApproval(msgspec.Struct, array_like=True, frozen=True, tag="sign-approval"):
    """Sign a pending approval request. The last required signature executes the requested command."""

    ledger: str
    request: bytes
    signature: Signature
    ledger_id: bytes = b""


class EndApproval(msgspec.Struct, array_like=True, frozen=True, tag="end-approval"):
    """End an approval request: rejected with an approver's signature, withdrawn, or removed as expired.

    If `any_author` is true, the principal `by` may also withdraw other principals' requests.
    """

    ledger: str
    request: bytes
    by: str
    reason: str
    signature: Signature | None = None
    ledger_id: bytes = b""
    any_author: bool = False


class Seal(msgspec.Struct, array_like=True, frozen=True, tag="seal"):
    """Append a seal: a block that records the Merkle root of all keys' newest revisions (the state map).

    `id` is the ledger's, so that a new one with the same name is not sealed instead. `previous_size` and
    `previous_root` are the journal's size and Merkle root right after the last seal that the proposer has
    applied (0 and 32 zero bytes when there is none): a replica that has something else there reports a
    dispute.
    """

    ledger: str
    id: bytes
    tx: bytes
    at: int
    by: str
    previous_size: int
    previous_root: bytes


class CloseTime(msgspec.Struct, array_like=True, frozen=True, tag="close-time"):
    """Guarantee that all future blocks have a time after `at` (microseconds since the epoch).

    This must precede a read as of time `at`, so that the result cannot change later.
    """

    ledger: str
    at: int


class CorrectTime(msgspec.Struct, array_like=True, frozen=True, tag="correct-time"):
    """Set the ledger's time back to the entry's, after a wrong clock had put it ahead."""

    ledger: str
    tx: bytes
    by: str
    reason: str
    ledger_id: bytes = b""


class ForgetRequests(msgspec.Struct, array_like=True, frozen=True, tag="forget-requests"):
    """Delete the records of expired idempotency keys in blocks `from_seq` to `end_seq`.

    Blocks before `from_seq` have no such records left. At most `limits.FORGET_BLOCKS_MAX` blocks are read.
    """

    ledger: str
    from_seq: int
    end_seq: int
    ledger_id: bytes = b""


class ImportedRevision(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A revision with its leaf. If block `erased_by` erased it, salt and payload are empty."""

    leaf: bytes
    salt: bytes
    payload: bytes
    erased_by: int | None = None


class ImportedBlock(msgspec.Struct, array_like=True, frozen=True):
    """A block that another cluster has made: the canonical JSON of its header and information."""

    header: bytes
    information: bytes
    revisions: tuple[ImportedRevision, ...] = ()


class Import(msgspec.Struct, array_like=True, frozen=True, tag="import"):
    """Append blocks of another cluster unchanged. The first block creates the ledger.

    With `finish`, the ledger accepts other writes from then on. It gets a new `copy_id`, derived from
    `copy_nonce`, which tells it apart from the original. With `index`, index builds start before the end.
    """

    ledger: str
    blocks: tuple[ImportedBlock, ...]
    finish: bool = False
    ledger_id: bytes = b""
    copy_nonce: bytes = b""
    index: bool = False


class SeparateCopies(msgspec.Struct, array_like=True, frozen=True, tag="separate-copies"):
    """After a recovery, give each ledger a new `copy_id`, to tell it apart from the former cluster's copy.

    Signatures that were given to the former cluster are then invalid, and its requests for approvals end.
    """

    ledger: ClassVar[str] = ""
    copy_nonce: bytes


class RequireVersion(msgspec.Struct, array_like=True, frozen=True, tag="require-version"):
    """Stop nodes that do not speak this version of the protocol.

    They would ignore new fields of later commands, and compute another state. The others apply later commands
    more strictly (storage/versions/legacy.py).
    """

    ledger: ClassVar[str] = ""
    version: int


class ReplayedTransaction(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A transaction that another database has committed.

    `at` is microseconds since the epoch. `information` is the block's metadata, as canonical JSON.
    """

    tx: bytes
    at: int
    information: bytes
    operations: tuple[Operation, ...] = ()


class Replay(msgspec.Struct, array_like=True, frozen=True, tag="replay"):
    """Commit transactions of another database's journal, with their ids and times.

    The ledger must be importing. `first` is the number of the first of them in that journal.
    """

    ledger: str
    first: int
    transactions: tuple[ReplayedTransaction, ...]
    ledger_id: bytes = b""


Command = (
    CreateLedger
    | SetLedger
    | MoveLedger
    | DropLedger
    | CreateTable
    | CreateDeclaredTable
    | CreateSqlTable
    | CreateSystemTable
    | DeclareTable
    | AlterTable
    | DropTable
    | UndropTable
    | UndropWithIndexes
    | CreateIndex
    | CreateProvableIndex
    | DropIndex
    | SetRetention
    | PlaceHold
    | PlaceHoldById
    | ConcealHold
    | ReleaseHold
    | SignedRelease
    | SetApprovals
    | ChangeApprovals
    | RequestApproval
    | RequestApprovalOnce
    | SignApproval
    | EndApproval
    | BuildIndex
    | Transact
    | Updating
    | Load
    | SignedLoad
    | Steps
    | Erase
    | Seal
    | CloseTime
    | CorrectTime
    | ForgetRequests
    | Import
    | SeparateCopies
    | Replay
    | RequireVersion
)


class Group(msgspec.Struct, array_like=True, frozen=True):
    """The commands of one Raft entry, and when the leader proposed it (microseconds since the epoch)."""

    at: int
    commands: list[Command]


class UndatedGroup(Group, array_like=True, frozen=True):
    """A Raft entry of store formats 5 and 6, which has no timestamp. `at` is its commands' latest time."""


_UndatedCommand = CreateLedger | SetLedger | DropLedger | CreateTable | DropTable | Transact | Erase | Seal

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Group)
_GROUP_HEAD = struct.Struct(">BBQBI")
_ARRAY_OF_TWO, _UINT64, _ARRAY32 = 0x92, 0xCF, 0xDD


def encode_group(commands: Sequence[Command], at: int) -> bytes:
    """The payload of one Raft entry proposed at `at` (microseconds since the epoch)."""
    return join_group([encode_command(command) for command in commands], at)


def encode_command(command: Command) -> bytes:
    """Encode one command. `join_group` combines such results into a Raft entry without re-encoding."""
    return _encoder.encode(command)


def join_group(encoded: Sequence[bytes], at: int) -> bytes:
    """The payload of an entry proposed at `at`, from commands that `encode_command` made."""
    return _GROUP_HEAD.pack(_ARRAY_OF_TWO, _UINT64, at, _ARRAY32, len(encoded)) + b"".join(encoded)


def decode_group(payload: bytes) -> Group:
    """Decodes the payload of a Raft entry into its group of commands.

    Raises `msgspec.ValidationError` or `msgspec.DecodeError` on anything that is not a group.
    """
    if payload and payload[0] == _ARRAY32:
        return _decode_undated(payload)
    return _decoder.decode(payload)


def _decode_undated(payload: bytes) -> UndatedGroup:
    listed = msgspec.msgpack.decode(payload, type=list[list[object]])
    for fields in listed:
        if fields[:1] == ["transact"] and isinstance(fields[-1], int):
            fields[-1] = [fields[-1]]  # Format 5 has a line's number in place of a StreamPart.
    commands: list[Command] = [*msgspec.convert(listed, list[_UndatedCommand])]
    return UndatedGroup(max((getattr(each, "at", 0) for each in commands), default=0), commands)
