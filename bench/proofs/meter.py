"""A TCP proxy on the loopback interface that counts the bytes that a server sends."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing

from bench.common.connection import Address

_READ_BYTES = 1 << 16


class Meter:
    """Clients connect to `url`."""

    def __init__(self, server: Address) -> None:
        self.url = ""
        self._server = server
        self._sent_bytes = 0

    def take_bytes(self) -> int:
        """The bytes that the server has sent since the last call."""
        found, self._sent_bytes = self._sent_bytes, 0
        return found

    async def relay(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.open_connection(self._server.host, self._server.port)
        await asyncio.gather(
            self._copy(from_client, to_server, counted=False),
            self._copy(from_server, to_client, counted=True),
        )

    async def _copy(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, counted: bool
    ) -> None:
        with closing(writer):
            while (data := await reader.read(_READ_BYTES)) and not writer.is_closing():
                self._sent_bytes += len(data) if counted else 0
                writer.write(data)
                await writer.drain()


@asynccontextmanager
async def metered(server: Address) -> AsyncIterator[Meter]:
    meter = Meter(server)
    async with await asyncio.start_server(meter.relay, "127.0.0.1", 0) as proxy:
        meter.url = Address(*proxy.sockets[0].getsockname()).url
        yield meter
