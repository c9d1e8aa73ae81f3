"""A table's entry in the catalogue. It holds all rules of the table, so they are in the journal."""

from __future__ import annotations

from typing import Literal, NamedTuple

import msgspec

from stele.format.canonical import canonicalize
from stele.format.hold import Hold
from stele.format.signed_write import ApprovalRule, Approvals, Signature
from stele.rules.declaration import Declaration
from stele.rules.holds import is_concealed
from stele.rules.sql import Sql


class Retention(msgspec.Struct, frozen=True, omit_defaults=True):
    """A table's retention rule: contents cannot be erased for `keep_days`.

    With `erase_after_days`, a document is erased once it has been unchanged for that long.
    """

    keep_days: int
    erase_after_days: int | None = None


class IndexDefinition(msgspec.Struct, frozen=True, omit_defaults=True):
    """An index, which block `created_seq` created.

    A field is a path, such as `address.city`. A step with a dot or a quote is in double quotes: `"a.b".c`.
    """

    name: str
    created_seq: int
    fields: tuple[str, ...]
    unique: bool
    roots: str | None = None
    """For a provable index, the id of the system table that has its root."""
    sum: str | None = None
    """The field whose sums a provable index keeps."""

    @property
    def provable(self) -> bool:
        return self.roots is not None


class TableEntry(msgspec.Struct, frozen=True, omit_defaults=True, cache_hash=True):
    """A table's document in the catalogue; its key is the name. A dropped table keeps its retention."""

    name: str
    state: Literal["active", "dropped"]
    created_seq: int | None = None
    undropped_seq: int | None = None
    """The newest block that restored the table."""
    indexes: tuple[IndexDefinition, ...] = ()
    retention: Retention | None = None
    approvals: Approvals | None = None
    holds: tuple[Hold, ...] = ()
    """The holds that prevent erasure. A concealed hold has only a placeholder (stele.rules.holds)."""
    released_by: tuple[Signature, ...] = ()
    """The signatures that approve the release of a legal hold, if this revision releases one."""
    released_in: str | None = None
    """The id of the ledger copy for which `released_by` signed. An import or recovery makes a new copy."""
    declaration: Declaration | None = None
    write_once_seq: int | None = None
    """The block after which a key of the table gets no second revision."""
    system: bool = False
    """Whether it is one of the tables in `stele.rules.system`."""
    counters: bool = False
    """Whether this is the system table that holds the counters of identity columns.

    `system` is then true in memory, but `encode` omits it, because older verifiers refuse unknown system
    tables. They treat the table as a user's table instead. Older nodes refuse the entry.
    """
    sql: Sql | None = None
    """What PostgreSQL's dialect adds to the declaration. Older verifiers skip it; older nodes refuse it."""

    def __post_init__(self) -> None:
        if self.counters:
            msgspec.structs.force_setattr(self, "system", True)

    @property
    def label(self) -> str:
        """The name by which PostgreSQL's dialect knows the table (stele.rules.labels)."""
        return (self.sql and self.sql.label) or self.name

    @property
    def is_creation(self) -> bool:
        """Whether the revision creates a table, and so gives the name a new id."""
        return self.state == "active" and self.created_seq is None

    @property
    def rules(self) -> tuple[ApprovalRule, ...]:
        return () if self.approvals is None else self.approvals.rules

    @property
    def keep_days(self) -> int:
        return 0 if self.retention is None else self.retention.keep_days

    @property
    def erase_after_days(self) -> int | None:
        return None if self.retention is None else self.retention.erase_after_days

    @property
    def live_indexes(self) -> tuple[IndexDefinition, ...]:
        """The indexes that exist. The revision that drops a table still lists those that end with it."""
        return self.indexes if self.state == "active" else ()

    @property
    def has_own_holds(self) -> bool:
        return bool(self.holds_on())

    @property
    def is_protected(self) -> bool:
        """Whether a rule keeps contents from being written or erased."""
        return bool(self.holds or self.rules or self.keep_days or self.write_once_seq)

    def rule(self, operation: str) -> ApprovalRule | None:
        return None if self.approvals is None else self.approvals.rule(operation)

    def holds_on(self, former: str | None = None) -> tuple[Hold, ...]:
        """The holds on this table, or with `former`, on the earlier table of this name with that id."""
        return tuple([each for each in self.holds if each.table_id == former])

    def number(self, seq: int, prev_seq: int | None) -> int | None:
        """The number of the block that created the table; None if it cannot be determined.

        If the entry does not store the number, it is `seq`, the block that wrote this entry. For a dropped
        table it is `prev_seq`, the block of the previous entry (docs/internals/decisions.md).
        """
        if self.created_seq is not None:
            return self.created_seq
        return seq if self.state == "active" else prev_seq

    def encode(self) -> bytes:
        """The canonical JSON, which always lists the indexes."""
        # Older nodes refuse to import this member. They would not enforce such holds.
        marked = {"concealed_holds": True} if any(map(is_concealed, self.holds)) else {}
        members = msgspec.to_builtins(self)
        if self.counters:
            del members["system"]
        return canonicalize({"indexes": [], **marked, **members})


class Table(NamedTuple):
    """The id and catalogue entry of the table that most recently had a given name."""

    id: str
    entry: TableEntry
