"""Documents, changes, operations and conditions. `stele.wire` has the other responses.

Unknown members of newer servers are ignored. `read_seq` is the block as of which something was read;
Ledger.write uses it.

Times are datetime objects in UTC with microseconds. `seq` counts blocks from 0, `version` counts the
revisions of one document from 0.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, ClassVar, Literal, NamedTuple, Protocol, Self, TypeVar
from uuid import UUID

import msgspec

from stele.wire.approvals import Approval as Approval
from stele.wire.approvals import ApprovalList as ApprovalList
from stele.wire.approvals import RulesAnswer
from stele.wire.documents import Document as Document
from stele.wire.documents import QueryRows as QueryRows
from stele.wire.documents import TransactionDocument as TransactionDocument
from stele.wire.results import Result

T = TypeVar("T")

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

    class _Model(Protocol):
        def model_dump(self, *, by_alias: bool) -> Any: ...

    class _Attrs(Protocol):
        __attrs_attrs__: ClassVar[Any]

    Key = str | UUID
    Members = Mapping[str, Any] | _Model
    Json = Members | DataclassInstance | _Attrs | msgspec.Struct | msgspec.Raw
    """A document: an object with named members, or its encoded text as msgspec.Raw."""
else:
    # Programs decode operations with msgspec, which refuses the unions above.
    Key = str
    Members = Mapping[str, Any]
    Json = Members | msgspec.Raw


def key_text(key: UUID | T) -> str | T:
    """Convert a UUID to text; keep other values. Keys are ordered, signed and proved as text."""
    return str(key) if isinstance(key, UUID) else key


class ApprovalRules(RulesAnswer, frozen=True):
    """The operations on a table's documents that need signatures.

    `since` is the number of the block that set the rules. `erase_after_days` is filled only if the rules
    come from a proof. After that many days, contents are erased without approvals.
    """

    erase_after_days: int | None = None


class Revision(Result, frozen=True, weakref=True):
    """One revision in a document's history.

    `data` is None for a delete and after an erasure. `principal` is the author, and `context` is the JSON
    metadata of the transaction. `erased` and `context_erased` are the numbers of the blocks that erased
    `data` and `context`, if any. In a verified history, `principal` and `context` are None unless proved.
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
    erased: int = 0


class RevisionPage(msgspec.Struct, frozen=True):
    revisions: list[Revision]
    next: str | int | None = None
    read_seq: int = -1
    types: Any = None


class ChangedRevision(Result, frozen=True, omit_defaults=True):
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


class Change(Result, frozen=True, omit_defaults=True):
    """The changes of a block. Pass `position` to Ledger.changes to resume after it.

    `kind` is "tx" for a transaction; blocks of other kinds have no revisions. `prev` is the hash of the
    previous block. `principal`, `context` and `context_erased` are as in Revision. With `continues`, more
    changes of the same transaction follow.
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
    continues: bool = False


class Put(msgspec.Struct, frozen=True, tag_field="op", tag="put"):
    """A write of a transaction: `data` becomes the document's next revision."""

    table: str
    key: Key
    data: Json


class Delete(msgspec.Struct, frozen=True, tag_field="op", tag="delete"):
    """An operation that deletes a document by adding a revision without data. The history stays."""

    table: str
    key: Key


class Update(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="op", tag="update"):
    """A change of some fields, which the cluster makes to the document's newest revision. It cannot conflict.

    `add` has exact amounts, negative to subtract. A field is named by its path: `balance`, `address.city`, or
    `"a.b".c` for a name with a dot.
    """

    table: str
    key: Key
    add: Mapping[str, Any] = {}
    set: Members = {}
    remove: Sequence[str] = ()


Operation = Put | Delete


class VersionIs(msgspec.Struct, frozen=True):
    """Condition: the document is at this version; None: it does not exist."""

    table: str
    key: Key
    version: int | None


class Unchanged(msgspec.Struct, frozen=True, omit_defaults=True):
    """Condition: no change since read_seq to a key, a key prefix, or the whole table."""

    table: str
    key: Key | None = None
    prefix: str | None = None


Condition = VersionIs | Unchanged


class _WriteMembers(NamedTuple):
    operations: Sequence[Operation | Update]
    conditions: Sequence[Condition] = ()
    read_seq: int | None = None
    idempotency_key: Key | None = None


class Write(_WriteMembers):
    """One transaction of Ledger.write_many. Its fields match the arguments of Ledger.write.

    `context` overrides `Ledger.with_context` for this transaction. It is a plain attribute, not a tuple
    item: unpacking and comparison use only the other four fields.
    """

    context: Members | None = None

    def __new__(
        cls,
        operations: Sequence[Operation | Update],
        conditions: Sequence[Condition] = (),
        read_seq: int | None = None,
        idempotency_key: Key | None = None,
        context: Members | None = None,
    ) -> Self:
        write = tuple.__new__(cls, (operations, conditions, read_seq, idempotency_key))
        if context is not None:
            write.context = context
        return write

    def _replace(self, **changes: Any) -> Self:
        context = changes.pop("context", self.context)
        write = super()._replace(**changes)
        write.context = context
        return write

    __replace__ = _replace


class Read(Protocol):
    """The result of a read.

    It is a Document, Revision or TableInfo, or the NotFound that was raised.
    """

    @property
    def read_seq(self) -> int | None: ...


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
