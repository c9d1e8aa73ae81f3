"""The messages of COPY TO and COPY FROM."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

from stele.gateway import limits
from stele.gateway.channel import Channel
from stele.gateway.copy.decoding import BinaryDecoder, TextDecoder
from stele.gateway.copy.encoding import Encoder, copy_response
from stele.gateway.copy.loading import Loader
from stele.gateway.copy.statement import Copy, parse, quoted
from stele.gateway.errors import (
    EXPECTED,
    NOT_SUPPORTED,
    PROTOCOL_VIOLATION,
    Fatal,
    Refusal,
    refusal_of,
)
from stele.gateway.execution import Executor
from stele.gateway.kinds import Kind
from stele.gateway.metrics import Metrics
from stele.gateway.prepared import Portal, Prepared
from stele.gateway.session import Session
from stele.rules.declaration import Declaration
from stele.rules.references import with_keys
from stele.wire.postgres import QUERY_CANCELED

_MEMORY_BYTES_PER_CHARACTER = 16
"""The estimated memory that COPY FROM needs for each buffered character.

Two batches are held as texts, as array literals, and as requests to a node.
"""


@dataclass
class Transfer:
    """Runs a connection's COPY statements. Methods raise the errors in EXPECTED, and Disconnected."""

    channel: Channel
    session: Session
    executor: Executor
    metrics: Metrics
    interruptible: Callable[[], AbstractAsyncContextManager[None]]

    async def run(self, portal: Portal, *, is_last: bool) -> str:
        """Run a COPY, and return its command tag, such as "COPY 3".

        `is_last`: no further statement joins the implicit transaction.
        """
        copy = parse(portal.statement.text, portal.statement.offset)
        self.metrics.statements.inc()
        try:
            count = await (self._receive(copy) if copy.is_from else self._send(copy, portal, is_last=is_last))
        except EXPECTED as error:
            refusal = refusal_of(error, portal.statement.offset + copy.query_offset)
            if not copy.query:  # The error's position refers to a generated statement.
                refusal.fields.pop("P", None)
            raise _detached(refusal) from None
        portal.tag = f"COPY {count}"
        return portal.tag

    async def _send(self, copy: Copy, outer: Portal, *, is_last: bool) -> int:
        channel, count = self.channel, 0
        portal = Portal(self._query(copy, outer.statement.offset))
        try:
            async with self.interruptible():
                if portal.statement.kind is Kind.WRITE:  # After the commit, it is too late to refuse.
                    if not (columns := await self.executor.describe(portal.statement)):
                        raise Refusal(NOT_SUPPORTED, "COPY query must have a RETURNING clause")
                    Encoder(copy.options, columns)
                await self.executor.fill(portal, is_last=is_last)
                outer.is_committed, encoder = portal.is_committed, Encoder(copy.options, portal.columns or ())
                channel.send_bytes(encoder.begin())
                while True:
                    count += len(portal.rows)
                    self.metrics.rows.inc(len(portal.rows))
                    while portal.rows:
                        channel.send_bytes(encoder.row(portal.rows.popleft()))
                        if channel.is_full:
                            await channel.flush()
                    if portal.tag is not None:
                        channel.send_bytes(encoder.end())
                        return count
                    await asyncio.sleep(0)  # Other connections, and a CancelRequest, get a turn.
                    await self.executor.fill(portal, is_last=is_last)
        finally:
            await self.session.registry.discard(portal)

    def _query(self, copy: Copy, offset: int) -> Prepared:
        text = copy.query or f"SELECT {quoted(copy.columns) or '*'} FROM {copy.table_in_sql}"  # noqa: S608
        prepared = self.executor.prepare(text, offset + copy.query_offset)
        if prepared.parameter_oids:
            raise Refusal("42P02", f"there is no parameter ${len(prepared.parameter_oids)}")
        return prepared

    async def _receive(self, copy: Copy) -> int:
        loader, has_begun = None, False
        try:
            async with self.interruptible():
                table = await self.session.table(copy.table)
                loader = Loader(self.session, self.executor, copy, with_keys(table) or Declaration())
                await loader.begin()
                is_binary, names = copy.options.format == "binary", loader.names
                decoder = (
                    BinaryDecoder(names, loader.types) if is_binary else TextDecoder(copy.options, names)
                )
                self.channel.send_bytes(copy_response(b"G", copy.options, len(names)))
                has_begun = True
                await self.channel.flush()
                await self._load(decoder, loader)
                return loader.rows
        except EXPECTED as error:
            if loader is None or not has_begun:
                raise
            refusal = refusal_of(error)
            refusal.fields["D"] = loader.outcome(refusal)
            raise _detached(refusal) from None
        finally:
            self.session.registry.memory.release(self)
            if loader is not None:
                await loader.close()

    async def _load(self, decoder: BinaryDecoder | TextDecoder, loader: Loader) -> None:
        is_last, row_size_bytes = False, 0
        while not is_last:
            piece = await self._piece()
            is_last, piece, rows_before = piece is None, piece or b"", loader.rows
            row_size_bytes = min(row_size_bytes + len(piece), limits.COPY_ROW_SIZE_BYTES_MAX)
            self.session.registry.memory.hold(
                self, _MEMORY_BYTES_PER_CHARACTER * loader.length + row_size_bytes
            )
            rows = decoder.feed(piece, is_last=is_last)
            while True:
                try:
                    values = next(rows, None)
                except Refusal as refusal:
                    await loader.flush()  # An earlier line may have a fault, too.
                    raise await loader.located(
                        refusal, decoder.line, decoder.values, decoder.column
                    ) from None
                if values is None:
                    break
                end = decoder.lines_read if isinstance(decoder, TextDecoder) else decoder.line
                await loader.add(decoder.line, end, values)
                row_size_bytes = 0
            self.metrics.rows_received.inc(loader.rows - rows_before)
        await loader.flush()

    async def _piece(self) -> bytes | None:
        """Read the next chunk of COPY data from the client; None after CopyDone."""
        while (kind := await self.channel.next_kind()) in "HS":  # Drivers send them after every Execute.
            await self.channel.skip()
        if kind == "d":
            return await self.channel.receive_copy_data()
        if kind not in "cf":
            raise Fatal(
                PROTOCOL_VIOLATION, f"unexpected message type 0x{ord(kind):02X} during COPY from stdin"
            )
        if (too_large := await self.channel.skip_oversized()) is not None:
            raise too_large
        _, content = await self.channel.receive()
        if kind == "f":
            reason = content.rstrip(b"\0").decode(errors="replace")
            raise Refusal(QUERY_CANCELED, f"COPY from stdin failed: {reason}")
        return None


def _detached(refusal: Refusal) -> Refusal:
    """Copy an error for raising. The original would form a cycle with its traceback, which holds rows."""
    return type(refusal)(refusal.sqlstate, str(refusal), **refusal.fields)
