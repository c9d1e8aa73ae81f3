"""The base class of client connections, which aiohttp's parser, requests and writers can work with.

aiohttp's patch releases change the private names of its server, `web.RequestHandler`. The edge therefore
has its own connection, and uses no name of aiohttp that begins with an underscore.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import Any

from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import StreamWriter


class EdgeProtocol(BaseProtocol):
    """A connection that can be written to and closed. aiohttp's base class only tracks paused writing."""

    __slots__ = ("_is_closing", "_waiter", "loop", "peername", "sockname", "ssl_context")

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        super().__init__(self.loop)
        self._is_closing = False
        """Whether the connection ends after the current response. Further input is ignored."""
        self._waiter: asyncio.Future[None] | None = None
        """Pending while the connection waits for a request."""
        # web.BaseRequest reads these three.
        self.peername: Any = None
        self.sockname: Any = None
        self.ssl_context: ssl.SSLContext | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.peername = transport.get_extra_info("peername")
        self.sockname = transport.get_extra_info("sockname")
        self.ssl_context = transport.get_extra_info("sslcontext")

    def connection_lost(self, exc: BaseException | None) -> None:
        self.force_close()
        super().connection_lost(exc)

    def close(self) -> None:
        """Close the connection after the current response."""
        self._is_closing = True
        if self._waiter is not None:
            self._waiter.cancel()

    def force_close(self) -> None:
        """Close the connection now. The transport still sends what it has buffered."""
        self.close()
        if self.transport is not None:
            self.transport.close()
            self.transport = None

    def _write(self, data: bytes) -> None:
        if self.transport is None or self.transport.is_closing():
            raise ConnectionResetError("the client is gone")
        self.transport.write(data)

    async def _drain(self) -> None:
        """Wait until the transport takes more bytes. Raises ConnectionError."""
        await StreamWriter(self, self.loop).drain()
