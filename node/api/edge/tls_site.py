"""The TLS listener of the HTTP API, with a bound and a deadline for handshakes."""

from __future__ import annotations

import asyncio
import socket
from functools import partial
from typing import cast

import structlog
from aiohttp import web

from node import limits
from node.access.http_tls import HttpTls

HANDSHAKES_MAX = 256
"""TLS handshakes of clients in progress. Beyond this, the oldest is cancelled."""

HANDSHAKE_TIMEOUT_S = 60.0
"""The time limit of a TLS handshake, as in nginx and asyncio. HANDSHAKES_MAX bounds pending handshakes."""

_log = structlog.get_logger("node.http")

_ACCEPT_PAUSE_S = 0.1
"""The pause after a failed accept, usually because of too many open files."""


class TlsSite(web.BaseSite):
    """Accepts connections, and passes them to the server after the TLS handshake.

    asyncio's own TLS server does not limit handshakes in progress, so clients that never finish theirs could
    use up all open files.
    """

    def __init__(self, runner: web.ServerRunner, listener: socket.socket, tls: HttpTls) -> None:
        super().__init__(runner)
        self._http = cast(web.Server, runner.server)
        self._tls = tls
        self._listener = listener
        self._accepting: asyncio.Task[None]
        self._handshakes: dict[asyncio.Task[None], None] = {}
        """Handshakes in progress, the oldest first."""

    @property
    def name(self) -> str:
        host, port = self._listener.getsockname()[:2]
        return f"https://{host}:{port}"

    async def start(self) -> None:
        await super().start()
        self._accepting = asyncio.get_running_loop().create_task(self._accept())

    async def stop(self) -> None:
        """Close the listener, and cancel handshakes that take over LAST_HANDSHAKES_TIMEOUT_S."""
        await super().stop()
        self._accepting.cancel()
        await asyncio.gather(self._accepting, return_exceptions=True)
        self._listener.close()
        if self._handshakes:
            await asyncio.wait(self._handshakes, timeout=limits.LAST_HANDSHAKES_TIMEOUT_S)
        for task in self._handshakes:
            task.cancel()
        await asyncio.gather(*self._handshakes, return_exceptions=True)

    async def _accept(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                accepted, _ = await loop.sock_accept(self._listener)
            except OSError as error:  # Too many open files, or the client is gone already.
                _log.warning("cannot accept a connection", reason=str(error))
                await asyncio.sleep(_ACCEPT_PAUSE_S)
                continue
            if len(self._handshakes) >= HANDSHAKES_MAX:
                oldest = next(iter(self._handshakes))
                del self._handshakes[oldest]
                oldest.cancel()
            task = loop.create_task(self._handshake(accepted))
            self._handshakes[task] = None
            task.add_done_callback(partial(self._ended, accepted))

    async def _handshake(self, accepted: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                self._http,
                accepted,
                ssl=self._tls.server_context(),
                ssl_handshake_timeout=HANDSHAKE_TIMEOUT_S,
            )
        except OSError as error:  # Includes ssl.SSLError and timeouts.
            _log.debug("a TLS handshake failed", reason=str(error))
            # The traceback holds the connection's buffers in a reference cycle, and a node rarely collects
            # cycles.
            error.__traceback__ = None

    def _ended(self, accepted: socket.socket, task: asyncio.Task[None]) -> None:
        self._handshakes.pop(task, None)
        if task.cancelled():  # It may not have started yet, so the socket is still open.
            accepted.close()
        elif task.exception() is not None:
            _log.error("a connection failed", exc_info=task.exception())
