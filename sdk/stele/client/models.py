"""Documents, changes, operations and conditions. `stele.wire` has the other responses.

Unknown members of newer servers are ignored. `read_seq` is the block as of which something was read;
Ledger.write uses it.

Times are datetime objects in UTC with microseconds. `seq` counts blocks from 0, `version` counts the
revisions of one document from 0.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, NamedTuple, Protocol

import msgspec

from stele import wire
from stele.format.deprecation import moved
from stele.format.signed_write import ApprovalRule

Json = Mapping[str, Any] | msgspec.Raw
"""A document: a JSON object, or its encoded text as msgspec.Raw."""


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

    `data` is None for a delete, and after erasure by the block `erased`. `principal` has written it, with
    `context`, unless the block `context_erased` has erased that. A verified history has only a proved
    `principal` and `context`.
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
    principal: str | None = None
    context: dict[str, Any] | None = None
    context_erased: int | None = None


class DocumentPage(msgspec.Struct, frozen=True):
    documents: list[Document]
    read_seq: int = msgspec.field(name="seq")  # Nodes of the first release lack the member read_seq.
    next: str | None = None
    types: Any = None


class QueryRows(msgspec.Struct, frozen=True):
    """`types` has those of the rows from each position on."""

    rows: list[Any]
    read_seq: int
    reads: dict[str, list[str]] = {}
    types: dict[str, Any] = {}
    warnings: tuple[str, ...] = ()
    erased: int | None = None


class RevisionPage(msgspec.Struct, frozen=True):
    revisions: list[Revision]
    next: str | int | None = None
    read_seq: int = -1
    types: Any = None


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
    previous block. `principal`, `context` and `context_erased` are as in Revision.
    """

    seq: int
    kind: str
    at: datetime
    tx: str
    prev: str
    revisions: list[ChangedRevision]
    erasure: ErasedVersions | None = None
    position: str = ""
    principal: str | None = None
    context: dict[str, Any] | None = None
    context_erased: int | None = None


class Put(msgspec.Struct, frozen=True, tag_field="op", tag="put"):
    """A write of a transaction: `data` becomes the document's next revision."""

    table: str
    key: str
    data: Json


class Delete(msgspec.Struct, frozen=True, tag_field="op", tag="delete"):
    """A delete of a transaction: a revision without data; the history stays."""

    table: str
    key: str


class Update(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="op", tag="update"):
    """A change of some fields, which the cluster makes to the document's newest revision. It cannot conflict.

    `add` has exact amounts, negative to subtract. A field is named by its path: `balance`, `address.city`, or
    `"a.b".c` for a name with a dot.
    """

    table: str
    key: str
    add: Mapping[str, Any] = {}
    set: Mapping[str, Any] = {}
    remove: Sequence[str] = ()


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


class Write(NamedTuple):
    """One transaction of Ledger.write_many. Its members are as the arguments of Ledger.write."""

    operations: Sequence[Operation | Update]
    conditions: Sequence[Condition] = ()
    read_seq: int | None = None
    idempotency_key: str | None = None


class Read(Protocol):
    """The result of a read.

    It is a Document, Revision or TableInfo, or the NotFound that was raised.
    """

    @property
    def read_seq(self) -> int | None: ...


class TransactionDocument(msgspec.Struct, frozen=True):
    """A document as seen by a transaction.

    It has no version if the transaction itself wrote it.
    """

    key: str
    data: dict[str, Any]
    version: int | None = None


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


class BlockPage(msgspec.Struct, frozen=True):
    blocks: list[msgspec.Raw]
    next: int | None = None


moved(__name__, *(f"stele.wire.{each}" for each in wire.SUBJECTS))
