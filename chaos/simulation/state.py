"""What the model knows of ledgers, tables and documents."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from chaos.simulation.rules import Request, Rules
from stele.rules.declaration import Declaration
from stele.rules.sql import Sql


class Answer(NamedTuple):
    """An outcome without texts and transaction ids, which the model does not know."""

    kind: str
    seq: int = -1
    versions: tuple[int, ...] = ()
    repeated: bool = False
    at: int = 0
    documents: tuple[bytes, ...] = ()
    """Of a transaction with updates, the content that each operation has left."""


class Shown(NamedTuple):
    """A live document as a read shows it."""

    version: int
    payload: bytes


@dataclass(slots=True)
class Document:
    version: int
    seq: int
    payload: bytes | None
    salt: bytes
    place: int
    """The position of the newest revision in its block."""
    erased: set[int] = field(default_factory=set)
    seqs: list[int] = field(default_factory=list)
    """The block of each version."""
    ats: list[int] = field(default_factory=list)
    """The time of each version."""
    erased_seq: int = -1
    """The block that erased the content of the newest version."""
    payloads: list[bytes | None] = field(default_factory=list)
    """The content of each version."""
    erased_at: dict[int, int] = field(default_factory=dict)
    """The blocks that erased versions."""

    def fresh(self, versions: tuple[int, ...] | None) -> tuple[str, tuple[int, ...]]:
        """Of these versions, None for all, those that can be erased; or why none can be."""
        wanted = range(self.version + 1) if versions is None else sorted(set(versions))
        if wanted[-1] > self.version:
            return "revision-unknown", ()
        found = tuple([version for version in wanted if version not in self.erased])
        return "" if found else "already-erased", found


@dataclass(slots=True)
class Index:
    """An index of one field. If its build failed, writes do not maintain it."""

    created_seq: int
    field: str
    unique: bool
    ready_seq: int
    """The block that built it last."""
    failed: bool = False
    provable: bool = False
    sum: str | None = None
    built_to: str | None = None
    """During a build, the last key that it has seen."""

    @property
    def state(self) -> str:
        return "failed" if self.failed else "ready" if self.built_to is None else "building"


class Entry(NamedTuple):
    """A document in a provable index. `seq` and `place` locate the leaf of its revision."""

    key: bytes
    amount: int
    salt: bytes
    seq: int
    place: int


class Root(NamedTuple):
    """What the root document of a provable index covers."""

    erased: int
    entries: list[Entry]


class Change(NamedTuple):
    """What a block did to a document: the versions that it had before and after."""

    seq: int
    key: str
    versions: tuple[int, int]


@dataclass(slots=True)
class Table:
    created_seq: int
    active: bool = True
    last_seq: int = -1
    rules: Rules = field(default_factory=Rules)
    documents: dict[str, Document] = field(default_factory=dict)
    indexes: dict[str, Index] = field(default_factory=dict)
    indexes_at_drop: dict[str, Index] = field(default_factory=dict)
    changes: list[Change] = field(default_factory=list)
    declaration: Declaration | None = None
    write_once_seq: int | None = None
    sql: Sql | None = None
    counters: set[str] = field(default_factory=set)
    """The columns that have a counter."""

    def live(self) -> dict[str, bytes]:
        """The contents of the live documents."""
        return {
            key: each.payload
            for key, each in self.documents.items()
            if each.payload is not None and each.erased_seq < 0
        }


@dataclass(slots=True)
class Ledger:
    id: bytes
    protected: bool
    last_at: int
    closed_at: int = 0
    written_at: int = 0
    """The time of the last block that wrote documents or changed a table."""
    size: int = 1
    sealed_size: int = 0
    move: str = "live"
    move_target: str = ""
    moved_at: int = 0
    """The time of the last block before the move."""
    keep_days: int = 0
    """The longest retention that a table has had."""
    tables: dict[str, Table] = field(default_factory=dict)
    replaced: list[tuple[str, Table]] = field(default_factory=list)
    """Dropped tables whose names others have taken."""
    catalogue: dict[str, int] = field(default_factory=dict)
    answers: dict[str, tuple[bytes, Answer]] = field(default_factory=dict)
    forgotten_size: int = 0
    forgotten_until: int = 0
    """As in `storage.rows.LedgerRow`."""
    requests: dict[bytes, Request] = field(default_factory=dict)
    has_roots_table: bool = False
    has_counters_table: bool = False
    run_at: int | None = None
    """While steps are applied, the time of their blocks."""
    roots: dict[int, Root] = field(default_factory=dict)
    """As of the newest seal, by the block that created the index."""
    root_blocks: dict[int, dict[int, Root | None]] = field(default_factory=dict)
    """The root documents that each block has written or deleted."""

    def next_at(self, now: int) -> int:
        """The time of the next block. Only steps share one, and none has one that a reader was told about."""
        return self.run_at or max(now, self.last_at + 1, self.closed_at + 1)

    def named(self, name: str) -> list[Table]:
        """All tables that have or had this name."""
        current = [self.tables[name]] if name in self.tables else []
        return current + [table for each, table in self.replaced if each == name]

    def table(self, name_or_id: str) -> Table | None:
        """The table with this name or id, even if it was dropped."""
        name, _, seq = name_or_id.partition("@")
        if not seq:
            return self.tables.get(name)
        return next((each for each in self.named(name) if each.created_seq == int(seq)), None)


def table_refusal(ledger: Ledger, name: str) -> str:
    """Why the table cannot be written to; empty if it can."""
    table = ledger.tables.get(name)
    if table is None:
        return "table-unknown"
    return "" if table.active else "table-dropped"
