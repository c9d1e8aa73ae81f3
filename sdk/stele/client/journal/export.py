"""Journal exports as line streams that resume after disconnects."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Mapping
from contextlib import AsyncExitStack, aclosing

import aiohttp
import msgspec

from stele.client.errors import ServerFailed
from stele.client.limits import (
    EXPORT_FAILURES_MAX,
    LINE_SIZE_BYTES_MAX,
    RETRY_WAIT_INITIAL_S,
    STALL_TIMEOUT_S,
)
from stele.client.transport import retry
from stele.client.transport.http import Request, Transport

_logger = logging.getLogger("stele.client")


class ExportHead(msgspec.Struct):
    """The first line of an export.

    `to_seq` is exclusive; `checkpoint` is a signed note.
    """

    ledger: str
    name: str
    size: int
    from_seq: int = msgspec.field(name="from")
    to_seq: int = msgspec.field(name="to")
    checkpoint: str | None = None

    @classmethod
    def parse(cls, line: bytes) -> ExportHead:
        """Decode the first line of an export. Raises ServerFailed if it is malformed."""
        try:
            return msgspec.json.decode(line, type=cls)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise ServerFailed(f"the first line of the export cannot be read: {error}") from error


async def export_lines(
    transport: Transport,
    ledger_path: str,
    from_seq: int,
    to_seq: int | None,
    *,
    own: bool = False,
    wait: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> AsyncGenerator[bytes, None]:
    """Yield the lines of an export: one head line, then the blocks from `from_seq` to `to_seq`.

    Resumes after disconnects. `own`: read the answering node's own disk, without forwarding to the leader.
    `wait`: query parameters that name the cosignatures the head's checkpoint must have.
    """
    head: ExportHead | None = None
    next_seq = from_seq
    failures = 0
    while head is None or next_seq < head.to_seq:
        before = next_seq
        try:
            async with AsyncExitStack() as stack:
                end = head.to_seq if head else to_seq
                query = _query(next_seq, end, own=own)
                if head is None and wait is not None:
                    query |= wait
                request = Request("GET", ledger_path + "/export", query, headers=headers)
                response = await open_stream(transport, request, stack)
                lines = await stack.enter_async_context(aclosing(lines_of(response)))
                first = await anext(lines, None)
                if first is None:
                    raise ConnectionResetError("the export ended before it began")
                found = ExportHead.parse(first)
                if found.from_seq != next_seq or end not in (None, found.to_seq):
                    raise ServerFailed(
                        f"the export has blocks {found.from_seq} to {found.to_seq}, not {next_seq} to {end}"
                    )
                if head is None:
                    head = found
                    yield first
                elif found.ledger != head.ledger:
                    raise ServerFailed("the ledger became another one while it was exported")
                async for line in lines:
                    next_seq += 1
                    yield line
            if next_seq != head.to_seq:
                raise ConnectionResetError(f"the export ended at block {next_seq} of {head.to_seq}")
        except retry.CONNECTION_ERRORS as error:
            failures = failures + 1 if next_seq == before else 1
            if failures > EXPORT_FAILURES_MAX:
                raise retry.final_error(error) from error
            _logger.info("resuming the export at block %d over a new connection: %r", next_seq, error)
            await asyncio.sleep(RETRY_WAIT_INITIAL_S * 2**failures)


def _query(from_seq: int, to_seq: int | None, *, own: bool) -> dict[str, str]:
    query = {"from": str(from_seq)}
    if to_seq is not None:
        query["to"] = str(to_seq)
    if own:
        query["consistency"] = "snapshot"
        if to_seq:
            query["min_seq"] = str(to_seq - 1)
    return query


async def open_stream(
    transport: Transport, request: Request, stack: AsyncExitStack
) -> aiohttp.ClientResponse:
    """Open a streamed response, retrying until one begins. `stack` closes it.

    Raises SteleError.
    """
    await transport.until_served()
    try:
        async for attempt in retry.attempts(transport.timeout_s, request.unrepeated):
            with attempt:
                async with asyncio.timeout(request.attempt_timeout_s):
                    return await stack.enter_async_context(transport.open(request))
    except retry.RetryLater as later:
        raise later.error from later
    raise ServerFailed("no attempt was made")  # tenacity yields at least one


async def lines_of(
    response: aiohttp.ClientResponse, silence_s: float = STALL_TIMEOUT_S
) -> AsyncGenerator[bytes, None]:
    """The complete lines of a body, without line feeds. Raises as `lines_together`."""
    async with aclosing(lines_together(response, silence_s)) as found:
        async for lines in found:
            for line in lines:
                yield line


async def lines_together(
    response: aiohttp.ClientResponse, silence_s: float = STALL_TIMEOUT_S
) -> AsyncGenerator[list[bytes], None]:
    """The complete lines of a body, without line feeds, in lists as they arrive.

    Raises TimeoutError when nothing arrives for `silence_s`, ConnectionResetError when the body ends
    within a line, ServerFailed for a line that is too long.
    """
    rest = bytearray()
    while True:
        async with asyncio.timeout(silence_s):
            piece = await response.content.readany()
        if not piece:
            if rest:
                raise ConnectionResetError("the stream ended inside a line")
            return
        *lines, begun = piece.split(b"\n")
        if lines:
            lines[0] = bytes(rest) + lines[0]
            rest.clear()
        rest += begun
        if len(rest) > LINE_SIZE_BYTES_MAX:
            raise ServerFailed(f"a line is longer than {LINE_SIZE_BYTES_MAX} bytes")
        if lines:
            yield lines
