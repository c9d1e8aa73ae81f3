"""Responses that list what a ledger stores, without contents."""

from __future__ import annotations

from stele.wire.members import Count, Omitted, ReadSeq, Response, Time


class StoredTable(Response, frozen=True):
    """A table, and whether the sender may read and erase its contents."""

    id: str
    system: bool
    may_read: bool
    may_erase: bool


class Inventory(Response, frozen=True):
    """All tables that a ledger ever had. `at` is the time by the node's clock."""

    tables: list[StoredTable]
    read_seq: ReadSeq
    at: Time


class StoredRevision(Response, frozen=True):
    """A revision without its content.

    `erased` is the block that erased it. `has_context` says that the application attached metadata (a
    context) to the revision's transaction. That metadata may have been erased since.
    """

    key: str
    version: Count
    seq: Count
    at: Time
    size_bytes: Count
    is_delete: Omitted[bool] = False
    erased: Omitted[Count | None] = None
    has_context: Omitted[bool] = False


class StoredRevisions(Response, frozen=True):
    """Revisions by key, oldest first. A page may be empty without being the last one."""

    revisions: list[StoredRevision]
    read_seq: ReadSeq
    next: Omitted[str | None] = None


class ErasureBlock(Response, frozen=True):
    """The block of an erasure, and its document. `table` is an id."""

    seq: Count
    table: str
    key: str


class ErasureBlocks(Response, frozen=True):
    """Erasures, oldest first."""

    erasures: list[ErasureBlock]
    next: Omitted[Count | None] = None


class UnfinishedUpload(Response, frozen=True):
    """An upload for the document `key`. `table` is an id; `record` is a key in `_stele_attachments`."""

    table: str
    key: str
    record: str


class UnfinishedUploads(Response, frozen=True):
    """A page of uncommitted file uploads. A page may be empty without being the last one."""

    uploads: list[UnfinishedUpload]
    next: Omitted[str | None] = None
