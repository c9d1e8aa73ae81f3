"""The files of a node's database, for backups."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp
import msgspec

from stele.client.encoding import encode_json
from stele.client.errors import ServerFailed
from stele.client.limits import LINE_SIZE_BYTES_MAX, STALL_TIMEOUT_S
from stele.client.transport.http import Request, Transport
from stele.wire.cluster import DatabaseFile, DatabaseHead

_LENGTH_SIZE_BYTES = 4
_PIECE_SIZE_BYTES_MAX = 1 << 20
_MADE_WITHIN_S = 120.0
"""Timeout for a database copy to begin. The node first flushes its memtables to files."""

KNOWN_FILES_MAX = 45_000
"""The most files that a request names. Nodes refuse a request above 4 MiB."""


class DatabaseCopy:
    """A running download of a node's database files.

    Read each file that `head` marks as `sent`, completely and in order.
    """

    def __init__(self, head: DatabaseHead, content: aiohttp.StreamReader) -> None:
        self.head = head
        self._content = content

    async def read(self, file: DatabaseFile) -> AsyncIterator[bytes]:
        """The content of the next file in chunks. Raises connection errors of aiohttp."""
        left = file.size_bytes
        while left:
            async with asyncio.timeout(STALL_TIMEOUT_S):
                piece = await self._content.read(min(left, _PIECE_SIZE_BYTES_MAX))
            if not piece:
                raise ConnectionResetError(f"the copy of the database ended within {file.name}")
            left -= len(piece)
            yield piece


@asynccontextmanager
async def open_copy(
    transport: Transport, database: str, known: Iterable[DatabaseFile]
) -> AsyncGenerator[DatabaseCopy, None]:
    """Start downloading a node's database files, except for the `known` files.

    Beyond KNOWN_FILES_MAX, the node sends the smallest known files again. Raises SteleError, RetryLater, and
    connection errors of aiohttp.
    """
    files = [
        {"name": each.name, "size_bytes": each.size_bytes, "modified_us": each.modified_us}
        for each in heapq.nlargest(KNOWN_FILES_MAX, known, key=lambda each: each.size_bytes)
    ]
    body = encode_json({"database": database, "files": files})
    await transport.until_served()
    async with AsyncExitStack() as stack:
        async with asyncio.timeout(_MADE_WITHIN_S):
            response = await stack.enter_async_context(
                transport.open(Request("POST", "/v1/backup", body=body, repeat=False))
            )
            length = int.from_bytes(await response.content.readexactly(_LENGTH_SIZE_BYTES), "big")
            if length > LINE_SIZE_BYTES_MAX:
                raise ServerFailed(f"the copy of a database begins with a table of {length} bytes")
            table = await response.content.readexactly(length)
            try:
                head = msgspec.json.decode(table, type=DatabaseHead)
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
                raise ServerFailed(f"the copy of a database begins with an invalid table: {error}") from error
        yield DatabaseCopy(head, response.content)
