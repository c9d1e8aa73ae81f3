"""Runs catalogue queries in a child process, which can be killed at a limit."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, cast

import msgspec
from msgspec.structs import replace

from stele.client.errors import Forbidden
from stele.client.journal.blocks import has_role
from stele.common.piped_child import end_async, receive_async, start_async
from stele.gateway.catalogue.messages import Answer, CatalogueError, Contents, Reply, Request
from stele.wire.access import Whoami
from stele.wire.ledgers import TableInfo

if TYPE_CHECKING:
    from stele.client.ledger import Ledger

START_TIMEOUT_S = 60.0
QUERY_TIMEOUT_S = 10.0
WAIT_TIMEOUT_S = 60.0
"""How long a query waits while the worker runs the queries of other connections."""
STATEMENT_LENGTH_MAX = 65_536


@dataclass(frozen=True)
class Scope:
    """The connection that a catalogue query runs for.

    `ledger` is authenticated as the connection's user. `settings` are the values that SHOW returns.
    """

    ledger: Ledger
    database: str
    user: str
    settings: Mapping[str, str] = field(default_factory=dict)
    search_path: Sequence[str] = ("public",)
    pending_tables: Sequence[TableInfo] | None = None
    """The tables of a transaction that has definitions."""


class Catalogue:
    """Answers the catalogue queries of all connections, one at a time.

    A parameter's type is a name, an OID, or None or 0 to infer it. Methods raise CatalogueError and the
    errors of the client library. Cancelling a call stops its query.
    """

    def __init__(self, timeout_s: float = QUERY_TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._lock = asyncio.Lock()
        self._worker: asyncio.subprocess.Process | None = None

    async def describe(
        self, scope: Scope, statement: str, parameter_types: Sequence[str | int | None] = ()
    ) -> Answer:
        """Return an Answer with the types of a query's parameters and result columns, and no rows."""
        return await self.answer(Request(await _contents(scope), statement, list(parameter_types), None))

    async def run(
        self,
        scope: Scope,
        statement: str,
        parameter_types: Sequence[str | int | None] = (),
        parameters: Sequence[str | None] = (),
    ) -> Answer:
        """Run a query, and return its description and all its rows."""
        contents = await _contents(scope)
        return await self.answer(Request(contents, statement, list(parameter_types), list(parameters)))

    async def answer(self, request: Request) -> Answer:
        """Run a request in the worker, against the catalogue in `request.contents`."""
        if len(request.statement) > STATEMENT_LENGTH_MAX:
            raise CatalogueError("54000", f"a catalogue query has at most {STATEMENT_LENGTH_MAX} characters")
        try:
            await asyncio.wait_for(self._lock.acquire(), WAIT_TIMEOUT_S)
        except TimeoutError:
            raise CatalogueError("53000", "too many catalogue queries are waiting; try again") from None
        try:
            reply = msgspec.json.decode(await self._exchange(msgspec.json.encode(request)), type=Reply)
        finally:
            self._lock.release()
        if reply.answer is None:
            raise CatalogueError(reply.sqlstate, reply.message, is_unparsable=reply.is_unparsable)
        return reply.answer

    async def close(self) -> None:
        """End the worker. A later query starts another."""
        worker, self._worker = self._worker, None
        if worker is not None:
            await end_async(worker)

    async def _exchange(self, request: bytes) -> bytes:
        try:
            if self._worker is None or self._worker.returncode is not None:
                self._worker = await start_async("stele.gateway.catalogue.worker", start_new_session=True)
                await asyncio.wait_for(_received(self._worker), START_TIMEOUT_S)
            cast("asyncio.StreamWriter", self._worker.stdin).write(request + b"\n")
            return await asyncio.wait_for(_received(self._worker), self._timeout_s)
        except BaseException as error:
            await self.close()
            if isinstance(error, TimeoutError):
                raise CatalogueError("57014", f"a catalogue query may take {self._timeout_s:g} s") from None
            if isinstance(error, asyncio.IncompleteReadError | OSError):
                raise CatalogueError("XX000", "the catalogue's worker ended during this query") from error
            raise


async def _received(worker: asyncio.subprocess.Process) -> bytes:
    return await receive_async(cast("asyncio.StreamReader", worker.stdout))


async def _contents(scope: Scope) -> Contents:
    who = await scope.ledger._whoami()
    tables, name = await _readable(scope, who), scope.ledger.name
    writable = frozenset(each.name for each in tables if has_role(who, ("writer", "admin"), name, each.name))
    may_define = has_role(who, ("admin",), name)
    schemas = tuple(dict.fromkeys(each for each in scope.search_path if each in ("public", "pg_catalog")))
    return Contents(scope.database, scope.user, dict(scope.settings), tables, schemas, writable, may_define)


async def _readable(scope: Scope, who: Whoami) -> list[TableInfo]:
    """The active tables that the principal may read. A node also lists write-only tables."""
    try:
        tables = await scope.ledger.tables() if scope.pending_tables is None else scope.pending_tables
    except Forbidden:
        return []
    return [
        replace(each, read_seq=-1)
        for each in tables
        if each.state == "active" and has_role(who, ("reader", "admin"), scope.ledger.name, each.name)
    ]
