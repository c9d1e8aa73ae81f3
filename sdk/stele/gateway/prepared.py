"""A connection's prepared statements and portals."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import chain
from typing import Literal, NamedTuple

from stele.client.queries.postgres import Statement
from stele.gateway import limits
from stele.gateway.catalogue import Column
from stele.gateway.errors import LIMIT_EXCEEDED, Refusal
from stele.gateway.kinds import Kind
from stele.gateway.memory import Account

_DATA_ERROR_CLASSES = ("21", "22")

Row = Sequence[str | None]
Columns = tuple[Column, ...]


def memory_bytes_of(rows: Sequence[Row]) -> int:
    """Estimate the memory that rows of strings occupy, including the overhead of their lists."""
    texts_bytes = sum(map(str.__sizeof__, filter(None, chain.from_iterable(rows))))
    return texts_bytes + 8 * sum(map(len, rows)) + 64 * len(rows)


class Batch(NamedTuple):
    """Some rows of a result. The last batch has the command tag."""

    columns: Columns = ()
    rows: Sequence[Row] = ()
    tag: str | None = None


class Declare(NamedTuple):
    """A parsed DECLARE. `is_held` means WITH HOLD."""

    name: str
    query: Prepared
    is_held: bool


class Fetch(NamedTuple):
    """A parsed FETCH or MOVE, as `verb` says. `rows_max` is None for all rows."""

    verb: str
    name: str
    rows_max: int | None


@dataclass(slots=True)
class Prepared:
    """A prepared statement, which begins at `offset` of the client's text.

    Until the statement is described, `columns` is None and the parameters' OIDs may be 0.
    """

    text: str
    offset: int
    parameter_oids: list[int]
    kind: Kind
    verb: str
    """The first word in capitals."""
    command: Callable[[Row], Awaitable[Batch]] | None = None
    ends_failure: bool = False
    is_of_catalogue: bool = False
    """Whether the catalogue is asked first. It may leave the statement to the ledger."""
    columns: Columns | None = None
    of_cursor: Declare | Fetch | None = None

    @property
    def is_query(self) -> bool:
        """Whether it reads the ledger or the catalogue."""
        return self.kind is Kind.QUERY

    @property
    def size_bytes(self) -> int:
        return len(self.text) + 8 * len(self.parameter_oids)

    @property
    def memory_bytes(self) -> int:
        return memory_bytes_of([[self.text]]) + 8 * len(self.parameter_oids)


@dataclass(slots=True)
class Portal:
    """A statement with bound parameters, and the state of its result.

    `rows` have arrived and are not yet sent. `owes_description`: the client waits for the columns.
    """

    statement: Prepared
    parameters: Row = ()
    formats: Sequence[int] = ()
    columns: Columns | None = None
    batches: AsyncGenerator[Batch, None] | None = None
    rows: deque[Row] = field(default_factory=deque)
    tag: str | None = None
    owes_description: bool = False
    shares_query: bool = False
    """Whether it is one of several statements in a simple query."""
    is_committed: bool = False
    """The write is committed, so an error in sending its rows must not pass for a failed write."""
    is_cosigned: bool = False
    ahead: deque[bytes | Refusal] = field(default_factory=deque)
    """Prefetched batches of encoded rows. If the query failed, the last item is its error."""
    is_read: bool = False
    """Whether nothing remains in `batches`."""
    is_in_transaction: bool = False
    """Whether the rows stream from an open Stele transaction, which runs only one statement at a time."""
    scope: Literal["portal", "cursor", "held", "session"] = "portal"
    """The portal's kind, which decides its lifetime.

    A cursor WITH HOLD is "held" until its transaction commits, and then "session".
    """
    number: int = 0
    """How many portals the connection had made before this one."""
    sent: Statement | None = None
    read_seq: int | None = None
    erased: int = 0
    """The number of erased rows in the tables that this portal's query read. Set when the query finishes."""

    @property
    def size_bytes(self) -> int:
        return self.statement.size_bytes + sum([len(each or "") for each in self.parameters])

    @property
    def memory_bytes(self) -> int:
        return self.statement.memory_bytes + memory_bytes_of([self.parameters]) + 8 * len(self.formats)


class StatementRegistry:
    """Statements and portals by name; the empty name is the unnamed one. Methods raise Refusal."""

    def __init__(self, memory: Account) -> None:
        self.memory = memory
        self._statements: dict[str, Prepared] = {}
        self._portals: dict[str, Portal] = {}
        self._size_bytes = 0
        self.portals_made = 0

    def statement(self, name: str) -> Prepared:
        if name not in self._statements:
            # JDBC looks for this routine's name, and then prepares the statement again.
            raise Refusal("26000", f'prepared statement "{name}" does not exist', R="FetchPreparedStatement")
        return self._statements[name]

    def portal(self, name: str) -> Portal:
        if name not in self._portals:
            raise Refusal("34000", f'portal "{name}" does not exist')
        return self._portals[name]

    def unread_portals(self) -> list[Portal]:
        return [each for each in self._portals.values() if not each.is_read]

    def held_failure(self) -> Refusal | None:
        """Return the first data error from prefetching this transaction's WITH HOLD cursors, or None.

        Such an error fails the commit, because PostgreSQL computes these cursors' rows at the commit.
        """
        ends = [each.ahead[-1] for each in self._portals.values() if each.scope == "held" and each.ahead]
        failures = (each for each in ends if isinstance(each, Refusal))
        return next((each for each in failures if each.sqlstate.startswith(_DATA_ERROR_CLASSES)), None)

    def keep_cursors(self) -> None:
        """After a commit, keep the remaining cursors for the rest of the session."""
        for each in self._portals.values():
            each.scope = "session"

    def add_statement(self, name: str, statement: Prepared) -> None:
        if name in self._statements:
            raise Refusal("42P05", f'prepared statement "{name}" already exists')
        self._admit(name, statement, len(self._statements), limits.STATEMENTS_MAX, "prepared statements")
        self._statements[name] = statement

    def add_portal(self, name: str, portal: Portal) -> None:
        if name in self._portals:
            raise Refusal("42P03", f'portal "{name}" already exists')
        self._admit(name, portal, len(self._portals), limits.PORTALS_MAX, "portals")
        self._portals[name], portal.number = portal, self.portals_made
        self.portals_made += 1

    def _admit(self, name: str, added: Prepared | Portal, count: int, count_max: int, what: str) -> None:
        """Count a new statement or portal against the connection's limits.

        A small unnamed one is always admitted, so that a client can still send DEALLOCATE.
        """
        if not name:
            self.memory.hold(added, added.memory_bytes, must_fit=added.memory_bytes > limits.SMALL_SIZE_BYTES)
            return
        if count >= count_max:
            raise Refusal(LIMIT_EXCEEDED, f"a connection may have {count_max} {what}; close some")
        if self._size_bytes + len(name) + added.size_bytes > limits.HELD_SIZE_BYTES_MAX:
            detail = f"a connection's statements and portals may have {limits.HELD_SIZE_BYTES_MAX} bytes"
            raise Refusal(LIMIT_EXCEEDED, detail)
        self.memory.hold(added, memory_bytes_of([[name]]) + added.memory_bytes)
        self._size_bytes += len(name) + added.size_bytes

    def close_statement(self, name: str) -> None:
        if (closed := self._statements.pop(name, None)) is not None:
            self._size_bytes -= len(name) + closed.size_bytes if name else 0
            self.memory.release(closed)

    def close_statements(self) -> None:
        for name in [*filter(None, self._statements)]:
            self.close_statement(name)

    async def close_portal(self, name: str) -> None:
        if (closed := self._portals.pop(name, None)) is not None:
            self._size_bytes -= len(name) + closed.size_bytes if name else 0
            await self.discard(closed)

    @asynccontextmanager
    async def closing_on_failure(self, name: str) -> AsyncIterator[None]:
        """Close a portal after an error or an interruption, because its query cannot continue."""
        try:
            yield
        except BaseException:
            await self.close_portal(name)
            raise

    async def discard(self, portal: Portal) -> None:
        """Close a portal that has no name any more, or never had one."""
        self.memory.release(portal)
        self.memory.release(portal.rows)
        self.memory.release(portal.ahead)
        if portal.batches is not None:
            await portal.batches.aclose()

    async def close_portals(self) -> None:
        for name in [*self._portals]:
            await self.close_portal(name)

    async def close_portals_since(self, portals_made: int) -> None:
        """Close the newer portals and cursors, except those of commands such as the running rollback."""
        for name, each in [*self._portals.items()]:
            if each.number >= portals_made and each.statement.kind is not Kind.COMMAND:
                await self.close_portal(name)

    async def close_portals_of_transaction(self, *, keeps_held: bool) -> None:
        for name, each in [*self._portals.items()]:
            if each.scope != "session" and not (keeps_held and each.scope == "held"):
                await self.close_portal(name)
