"""The simple and the extended query protocol, after the log-in."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import assert_never

from pygwire import messages as pg

from stele.gateway import binary
from stele.gateway.catalogue import Catalogue
from stele.gateway.channel import Channel
from stele.gateway.copy.transfer import Transfer
from stele.gateway.errors import (
    EXPECTED,
    INVALID_VALUE,
    PROTOCOL_VIOLATION,
    SYNTAX_ERROR,
    Fatal,
    Refusal,
    keeping_connection,
    refusal_of,
)
from stele.gateway.execution import Executor
from stele.gateway.kinds import Kind
from stele.gateway.limits import SMALL_SIZE_BYTES
from stele.gateway.messages import decode, text_of
from stele.gateway.metrics import Metrics
from stele.gateway.pipelines import pipelined
from stele.gateway.prepared import Columns, Portal, Prepared
from stele.gateway.scanning import split
from stele.gateway.session import Session
from stele.wire.postgres import OUTCOME_UNKNOWN
from stele.wire.transactions import BATCH_S

_COPYING = "dcf"
"""The type bytes of CopyData, CopyDone and CopyFail.

PostgreSQL ignores these messages outside COPY, because they can follow a refused COPY.
"""

_UNAUTHENTICATED = "28P01"
_JDBC = "PostgreSQL JDBC Driver"

_MESSAGE_COPIES = 4
"""How many times a message's size is charged to the memory budget.

A message is held as bytes, as decoded values, as statements and as a request to a node.
"""


class Conversation:
    """Answers a PostgreSQL client's messages in order.

    A client sees output only after Sync or Flush, so the gateway may look at the next message first. The
    lookahead tells whether an Execute is a transaction of its own, and lets a Describe followed by an Execute
    share one request to the node.
    """

    def __init__(self, channel: Channel, session: Session, catalogue: Catalogue, metrics: Metrics) -> None:
        self._channel, self._session, self._registry, self._metrics = (
            channel,
            session,
            session.registry,
            metrics,
        )
        self._executor = Executor(session, catalogue)
        self._transfer = Transfer(channel, session, self._executor, metrics, self._interruptible)
        self._offset = 0
        self._described: Portal | None = None
        """A portal whose Describe waits for the following Execute."""

    async def run(self) -> None:
        """Serve until Terminate. Raises Fatal and Disconnected."""
        channel, skips = self._channel, False
        await self._ready()
        while True:
            content: bytes | Refusal = b""  # Frees the last message during the wait.
            self._registry.memory.release(channel)
            kind, content = await self._receive()
            if kind == "X":
                return
            if kind in _COPYING or (skips and kind != "S"):
                continue
            skips = False
            try:
                await self._answer(kind, content)
            except Fatal:
                raise
            except EXPECTED as error:
                refusal = self._session.transactions.committed.explain(refusal_of(error, self._offset))
                if refusal.sqlstate == _UNAUTHENTICATED:  # A pool must replace the connection.
                    self._session.cancellation.is_committing = False  # A refusal is a known outcome.
                    raise Fatal(refusal.sqlstate, str(refusal), **refusal.fields) from error
                self._metrics.count_error(refusal.sqlstate)
                self._described, skips = None, kind not in "QSF"
                channel.send_error(refusal)
                del refusal  # Its traceback holds the message.
                await self._session.transactions.fail()
                if skips:
                    await channel.flush()
            if kind in "QSF":
                await self._ready()
            elif channel.is_full:
                await channel.flush()

    async def _receive(self) -> tuple[str, bytes | Refusal]:
        session = self._session
        if not session.transactions.in_block:
            return await self._receive_within_budget()
        try:
            async with asyncio.timeout(session.settings.duration_s("idle_in_transaction_session_timeout")):
                return await self._receive_within_budget()
        except TimeoutError:
            raise Fatal("25P03", "terminating connection due to idle-in-transaction timeout") from None

    async def _receive_within_budget(self) -> tuple[str, bytes | Refusal]:
        """Read a message's kind and content. Skip a message that does not fit: its content is a Refusal."""
        channel = self._channel
        if (kind := await channel.next_kind()) == "d":
            return kind, await channel.receive_copy_data()
        if (too_large := await channel.skip_oversized()) is not None:
            return kind, too_large
        size_bytes = await channel.next_size_bytes()
        try:
            self._registry.memory.hold(
                channel, _MESSAGE_COPIES * size_bytes, must_fit=size_bytes > SMALL_SIZE_BYTES
            )
        except Refusal as refusal:
            await channel.skip()
            return kind, refusal
        return await channel.receive()

    async def _ready(self) -> None:
        session = self._session
        for name, value in session.settings.unreported():
            self._channel.send(pg.ParameterStatus(name, value))
        self._channel.send(pg.ReadyForQuery(session.transactions.status))
        await self._channel.flush()
        session.cancellation.is_committing = False

    async def _answer(self, kind: str, content: bytes | Refusal) -> None:
        if isinstance(content, Refusal):
            if kind in "PQ":  # A later Bind must not find the statement that this message would replace.
                self._registry.close_statement("")
            raise content
        match decode(kind, content):
            case pg.Query(text):
                await self._query(text)
            case pg.Parse() as message:
                await self._parse(message)
            case pg.Bind() as message:
                await self._bind(message)
            case pg.Describe("S", name):
                await self._describe_statement(name)
            case pg.Describe(_, name):
                await self._describe_portal(name)
            case pg.Execute(name, rows_max):
                portal = self._registry.portal(name)
                is_new = portal.batches is None
                await self._execute(name, rows_max)
                if is_new and self._executor.may_batch(portal.statement):
                    await self._execute_pipelined()
            case pg.Close(target, name):
                if target == "S":
                    self._registry.close_statement(name)
                else:
                    await self._registry.close_portal(name)
                self._channel.send(pg.CloseComplete())
            case pg.Sync():
                await self._end_implicit()
            case pg.Flush():
                await self._channel.flush()
            case other:
                assert_never(other)

    async def _end_implicit(self) -> None:
        if not self._session.transactions.in_block:
            await self._session.transactions.end(commit=True)

    def _interruptible(self, extra_s: float = 0.0) -> AbstractAsyncContextManager[None]:
        timeout_s = self._session.settings.duration_s("statement_timeout")
        return self._session.cancellation.statement(timeout_s and timeout_s + extra_s, self._channel.has_left)

    async def _query(self, text: str) -> None:
        self._registry.close_statement("")
        await self._registry.close_portal("")
        statements = split(text)
        if not statements:
            await self._session.ping()
            await self._end_implicit()
            self._channel.send(pg.EmptyQueryResponse())
        for offset, each in statements[1:]:  # The first one fails before anything has run.
            async with self._interruptible():
                await asyncio.sleep(0)  # Other connections, and a CancelRequest, get a turn.
                await self._executor.check_syntax(each, offset)
        for number, (self._offset, each) in enumerate(statements, 1):
            prepared = self._executor.prepare(each, self._offset)
            if prepared.parameter_oids:
                raise Refusal("42P02", f"there is no parameter ${len(prepared.parameter_oids)}")
            portal, is_last = Portal(prepared, shares_query=len(statements) > 1), number == len(statements)
            try:
                tag = await self._send_rows(portal, 0, is_last=is_last, is_simple=True)
            finally:
                await self._registry.discard(portal)
            if is_last:  # A failed commit replaces the tag.
                await self._end_implicit()
            self._channel.send(pg.CommandComplete(tag or ""))

    async def _parse(self, message: pg.Parse) -> None:
        if not message.statement:
            self._registry.close_statement("")
        prepared = self._prepare(message)
        is_unchecked = prepared.columns is None or prepared.kind is Kind.DEFINITION
        if is_unchecked and (message.statement or await self._channel.next_kind() != "B"):
            async with self._interruptible():
                if prepared.kind is Kind.DEFINITION:  # Its names are resolved only when it runs.
                    await self._executor.check_syntax(prepared.text, self._offset)
                else:
                    await self._executor.describe(prepared)
        self._add_statement(message.statement, prepared)

    def _prepare(self, message: pg.Parse) -> Prepared:
        statements = split(message.query)
        if len(statements) > 1:
            raise Refusal(SYNTAX_ERROR, "cannot insert multiple commands into a prepared statement")
        self._offset, text = statements[0] if statements else (0, "")
        return self._executor.prepare(text, self._offset, message.param_types)

    def _add_statement(self, name: str, prepared: Prepared) -> None:
        self._registry.add_statement(name, prepared)
        self._channel.send(pg.ParseComplete())

    async def _bind(self, message: pg.Bind) -> None:
        prepared = self._registry.statement(message.statement)
        self._offset = prepared.offset
        self._executor.check_runnable(prepared)
        if _needs_description(prepared, message):
            async with self._interruptible():
                await self._executor.describe(prepared)
        await self._open_portal(message.portal, _portal_of(prepared, message))

    async def _open_portal(self, name: str, portal: Portal) -> None:
        if not name:
            await self._registry.close_portal("")
        self._registry.add_portal(name, portal)
        self._channel.send(pg.BindComplete())

    async def _execute_pipelined(self) -> None:
        """After a write, run the writes that have arrived behind it together, and answer each in its turn.

        An error fails the transaction, and so also undoes the later writes that have run already.
        """

        def bind(message: pg.Bind, unnamed: Prepared | None) -> Portal | None:
            name = message.statement
            prepared = unnamed if unnamed and not name else self._registry.statement(name)
            may_join = self._executor.may_batch(prepared) and not _needs_description(prepared, message)
            return _portal_of(prepared, message) if may_join else None

        channel = self._channel
        while writes := pipelined(await channel.arrived(), self._prepare, bind):
            self._offset = writes[0].portal.statement.offset
            async with self._interruptible(BATCH_S):  # The last write that begins has its whole time, too.
                count = await self._executor.write_together([each.portal for each in writes])
            for parsed, portal, is_described, rows_max, size_bytes in writes[:count]:
                channel.drop(size_bytes)
                if parsed is not None:
                    self._registry.close_statement("")
                    self._add_statement("", parsed)
                await self._open_portal("", portal)
                if is_described and portal.statement.columns is None:
                    self._described = portal
                elif is_described:
                    await self._describe_portal("")
                await self._execute("", rows_max)
            if channel.is_full:
                await channel.flush()

    async def _describe_statement(self, name: str) -> None:
        prepared = self._registry.statement(name)
        self._offset = prepared.offset
        if prepared.columns is None:
            async with self._interruptible():
                await self._executor.describe(prepared)
        self._channel.send(pg.ParameterDescription(prepared.parameter_oids))
        self._send_description(prepared.columns or (), ())

    async def _describe_portal(self, name: str) -> None:
        portal = self._registry.portal(name)
        is_known = portal.columns is not None or portal.statement.columns is not None
        if not is_known and await self._channel.next_kind() == "E":
            self._described = portal
        else:
            await self._send_portal_description(portal)

    async def _send_portal_description(self, portal: Portal) -> None:
        columns = portal.statement.columns if portal.columns is None else portal.columns
        if columns is None:
            self._offset = portal.statement.offset
            async with self._interruptible():
                columns = await self._executor.describe(portal.statement)
        self._send_description(columns, portal.formats)

    def _send_description(self, columns: Columns, formats: Sequence[int]) -> None:
        if not columns:
            self._channel.send(pg.NoData())
            return
        fields = [
            pg.FieldDescription(
                each.name, 0, 0, each.oid, binary.size_bytes_of(each.type), each.modifier, code
            )
            for each, code in zip(columns, _formats(formats, len(columns), "columns"), strict=True)
        ]
        self._channel.send(pg.RowDescription(fields))

    async def _execute(self, name: str, rows_max: int) -> None:
        described, self._described = self._described, None
        portal = self._registry.portal(name)
        portal.owes_description = described is portal
        if described is not None and described is not portal:
            await self._send_portal_description(described)
        if portal.statement.kind is Kind.EMPTY:
            await self._session.ping()
            self._channel.send(pg.EmptyQueryResponse())
            return
        self._offset = portal.statement.offset
        self._executor.check_runnable(portal.statement)
        self._executor.check_cosigned(portal)
        if portal.tag is not None and not portal.columns:
            raise Refusal("55000", f'portal "{name}" cannot be run')
        is_last = not self._session.transactions.in_block and await self._channel.is_sync_next()
        try:
            tag = await self._send_rows(portal, rows_max, is_last=is_last)
        except EXPECTED as error:
            await self._registry.close_portal(name)
            is_jdbc = self._session.settings["application_name"] == _JDBC
            if is_jdbc and portal.statement.kind is Kind.DEFINITION:
                raise keeping_connection(refusal_of(error, self._offset)) from error
            raise
        if is_last and tag is not None:  # A failed commit replaces the tag: psycopg takes no error for Sync.
            await self._end_implicit()
        self._channel.send(pg.PortalSuspended() if tag is None else pg.CommandComplete(tag))

    async def _send_rows(
        self, portal: Portal, rows_max: int, *, is_last: bool, is_simple: bool = False
    ) -> str | None:
        """Run a portal, and send up to `rows_max` rows to the client; 0 means all.

        Returns the command tag, such as "SELECT 3", or None if more rows may follow. `is_last`: the statement
        ends its implicit transaction. `is_simple`: the client uses the simple query protocol.
        """
        count = 0
        try:
            if portal.statement.kind is Kind.COPY:
                return await self._transfer.run(portal, is_last=is_last)
            async with self._interruptible():
                while True:
                    count += await self._send_arrived(
                        portal, rows_max - count if rows_max else len(portal.rows)
                    )
                    if rows_max and count == rows_max:
                        return None
                    if portal.tag is not None:
                        return f"SELECT {count}" if portal.tag.startswith("SELECT") else portal.tag
                    if not is_last or portal.columns is not None:
                        await asyncio.sleep(0)  # Other connections, and a CancelRequest, get a turn.
                    is_first = portal.columns is None
                    await self._executor.fill(portal, is_last=is_last)
                    if is_first:
                        self._metrics.statements.inc()
                        if portal.owes_description or (is_simple and portal.columns):
                            self._send_description(portal.columns or (), portal.formats)
        except Refusal as error:
            if portal.is_committed:
                detail = f"the statement was committed, but its rows cannot be sent: {error}"
                raise Refusal(OUTCOME_UNKNOWN, detail) from error
            raise

    async def _send_arrived(self, portal: Portal, rows_max: int) -> int:
        count = min(rows_max, len(portal.rows))
        if not count:
            return 0
        channel, encoders = self._channel, _encoders(portal.columns or (), portal.formats)
        width = len(encoders).to_bytes(2)
        for _ in range(count):
            pairs = zip(encoders, portal.rows.popleft(), strict=True)
            content = binary.with_sizes([None if text is None else encode(text) for encode, text in pairs])
            channel.send_bytes(b"D" + (len(content) + 6).to_bytes(4) + width + content)
            if channel.is_full:
                await channel.flush()
        self._metrics.rows.inc(count)
        return count


def _parameter_formats(prepared: Prepared, message: pg.Bind) -> Sequence[int]:
    if len(message.param_values) != len(prepared.parameter_oids):
        raise Refusal(
            PROTOCOL_VIOLATION,
            f"bind message supplies {len(message.param_values)} parameters, but prepared statement "
            f'"{message.statement}" requires {len(prepared.parameter_oids)}',
        )
    return _formats(message.param_formats, len(message.param_values), "parameters")


def _needs_description(prepared: Prepared, message: pg.Bind) -> bool:
    """Whether a Bind depends on types that only a node can tell."""
    pairs = zip(_parameter_formats(prepared, message), prepared.parameter_oids, strict=True)
    is_untyped = any(code and not oid for code, oid in pairs)
    return prepared.columns is None and (is_untyped or message.result_formats not in ([], [0], [1]))


def _portal_of(prepared: Prepared, message: pg.Bind) -> Portal:
    formats = _parameter_formats(prepared, message)
    if prepared.columns:
        _encoders(prepared.columns, message.result_formats)
    texts = binary.bounded(map(_parameter, message.param_values, formats, prepared.parameter_oids))
    return Portal(prepared, [*texts], message.result_formats)


def _formats(codes: Sequence[int], count: int, what: str) -> Sequence[int]:
    """Expand a Bind message's format codes (text or binary) to one for each of `count` values."""
    if len(codes) > 1 and len(codes) != count:
        raise Refusal(PROTOCOL_VIOLATION, f"bind message has {len(codes)} formats but {count} {what}")
    if max(codes, default=0) > 1:
        raise Refusal(INVALID_VALUE, f"unsupported format code: {max(codes)}")
    return codes if len(codes) > 1 else [codes[0] if codes else 0] * count


def _encoders(columns: Columns, codes: Sequence[int]) -> list[Callable[[str], bytes]]:
    pairs = zip(columns, _formats(codes, len(columns), "columns"), strict=True)
    return [binary.encoder(each.type) if code else str.encode for each, code in pairs]


def _parameter(value: bytes | None, code: int, oid: int) -> str | None:
    if value is None:
        return None
    return binary.decode(binary.name_of(oid) or f"OID {oid}", value) if code else text_of(value)
