"""The messages between the node and a worker process that runs statements."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal

import msgspec
from msgspec import UNSET, UnsetType

from node.query.codec import CodecName
from node.query.pages import Page, Wanted
from stele.common.piped_child import with_size
from stele.query.plan.observed import Observed
from stele.query.plan.past import Past
from stele.query.postgres.schema_steps import SchemaSteps
from stele.query.syntax.schema import SchemaChange, Table
from stele.wire.postgres import DEFAULT_STYLE, DEFAULT_ZONE, LastNumbers, Waits, dialect_members


class Postgres(msgspec.Struct, frozen=True):
    """Options of a statement in PostgreSQL's dialect. A parameter type of None is inferred."""

    parameter_types: tuple[str | None, ...] = ()
    time_zone: str = DEFAULT_ZONE
    interval_style: str = DEFAULT_STYLE

    def members(self) -> dict[str, Any]:
        """The JSON members that state the dialect and these options in a request or receipt."""
        return dialect_members(self.parameter_types, self.time_zone, self.interval_style)


class StatementRequest(msgspec.Struct, frozen=True, tag=True):
    """Node to worker: run a statement on these tables.

    `rows_max` and `size_bytes_max` limit the answer; None means no limit. `writes_max` and
    `writes_size_bytes_max` limit its changes.
    """

    statement: str
    parameters: list[Any]
    tables: list[Table]
    rows_max: int | None = None
    size_bytes_max: int | None = None
    writes_max: int = 0
    writes_size_bytes_max: int = 0
    codec: CodecName = "json"
    scanned_max: int | None = None
    """How many documents may be scanned for lack of an index before a query gets a warning."""

    ledger_id: bytes = b""
    """The ledger under which query statistics are kept; empty to keep none."""

    transaction: str | None = None
    """The transaction's id, for TXID()."""

    strict: bool = False
    """Whether a missing field is an error."""

    now: int | None = None
    """The statement's time, in microseconds since the epoch; None for the present."""

    statement_us: int | None = None
    """The statement's own time, if `now` is that of its transaction."""

    new_keys: tuple[str, ...] = ()
    """Keys for documents inserted without a key, assigned in the order of the documents' canonical JSON."""

    types: dict[str, Any] | None = None
    """The types of the parameters (stele.rules.value_types)."""

    conversion: bytes = b""
    """An encoded task, such as converting a block to QLDB's format (qldb_blocks.py), to run instead of a
    statement. The task's result is returned instead of rows.
    """

    is_cosigned: bool = False
    """Whether to return the result in the canonical form that replicas sign, instead of as rows."""

    scans: bool = False
    """Whether indexes were left out of `tables` to force full scans. The scan limit does not apply."""

    postgres: Postgres | None = None
    """The options of a statement in PostgreSQL's dialect; None for other statements.

    In that dialect, the result's first line describes the columns, and each row is an array of text values.
    """

    describes: bool = False
    """Whether to run nothing, and to answer with a stele.wire.postgres.Description in place of rows."""

    refuses_scans: bool = False
    """Whether a query fails after scanning more than `scanned_max` documents, as writes always do."""

    prefers_speed: bool = False
    """Whether the statement may read extra documents to save time: they enter no read set or proof."""

    timeout_s: float | None = None
    """The statement's time limit; None for the default."""

    reads_all_digits: bool = False
    """Whether the client rounds no JSON number, so that a long number need not be a text."""

    user: str = ""
    ledger: str = ""
    """The ledger's name, for current_database(). `user` is the principal, for current_user."""

    as_of_us: int | None = None
    """The time as of which the request reads all tables, for warnings about mirrored ones."""

    numbers: LastNumbers | None = None
    """The session's numbers, for currval and lastval."""

    waits: Waits | None = None
    """Set if the statement locks its rows, and its transaction is refreshed."""


class Wants(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: a request for documents."""

    pages: list[Wanted]


class Given(msgspec.Struct, frozen=True, tag=True):
    """Node to worker: the requested pages, in order. May cover only the first requests of a batch."""

    pages: list[Page]


class Rows(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: result rows, a line of JSON each.

    If a row's field types differ from the previous row's, its line is `<row><tab><types>`. More rows may
    follow, and the statement always ends with an answer or a refusal.
    """

    lines: bytes


class Read(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: the conditions and indexes that the statement used on each table, for index advice.

    An answer or a refusal follows.
    """

    observed: list[Observed]


class Lacks(msgspec.Struct, frozen=True, tag=True):
    """Worker to node, before a query runs: CREATE INDEX statements for its missing indexes."""

    indexes: list[str]


class Write(msgspec.Struct, frozen=True):
    """A change of a document.

    `document` is canonical JSON, or None to delete it. `hash` comes from the codec. `undeclared` has the
    undeclared fields to which the statement itself gives a value.
    """

    table: str
    key: str
    document: bytes | None
    hash: bytes = b""
    undeclared: tuple[str, ...] = ()
    is_action: bool = False
    """Whether the leader has added it, as the action of a foreign key."""


class Answer(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: the last rows, a line of JSON each, and the changes to commit.

    Rows of a statement that writes are `{"documentId": key}`, unless it has RETURNING. A schema change has no
    rows.
    """

    lines: bytes
    writes: list[Write] = []
    schema_change: SchemaChange | SchemaSteps | None = None
    documents_read: int = 0
    """How many documents the statement read. Counted only for QLDB's drivers (the codec "ion")."""

    statement: str = ""
    """The statement for the journal, with its literals masked."""

    warnings: tuple[str, ...] = ()
    cheap_names: frozenset[str] | None = None
    """The statement's possible table names if this run was cheap enough for the node; otherwise None."""

    sources: tuple[Past, ...] | None = None
    """The tables that the statement reads. For a write, this is set only in PostgreSQL's dialect."""

    tag: str = ""
    """The command tag of a statement in PostgreSQL's dialect."""

    numbers: LastNumbers | None = None
    """The numbers that the statement has taken from counters."""

    restarted: tuple[str, ...] = ()
    """The tables whose counters TRUNCATE restarts. The node adds them."""

    locks: list[tuple[str, str, bool, bool]] = []
    """As `RunContext.locks`."""


class Refusal(msgspec.Struct, frozen=True, tag=True):
    kind: Literal["query-invalid", "query-too-large", "constraint-violation", "internal-error"]
    message: str
    field: str | UnsetType = UNSET
    rule: str | UnsetType = UNSET
    sqlstate: str | UnsetType = UNSET
    position: int | UnsetType = UNSET
    table: str | UnsetType = UNSET
    constraint: str | UnsetType = UNSET
    duplicate: str | UnsetType = UNSET
    is_unplanned: bool = False
    """Whether planning failed. The message may then depend on tables that the statement does not name."""


encode = msgspec.msgpack.encode
FromProcess = Wants | Lacks | Rows | Read | Answer | Refusal
decode_answer: Callable[[bytes], FromProcess] = msgspec.msgpack.Decoder(FromProcess).decode


def framed(message: msgspec.Struct) -> bytes:
    return with_size(encode(message))
