"""Accepts HTTP connections, and bounds their number and their idle time, including TLS handshakes."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress

from aiohttp import web

from stele.receiver import limits

_logger = logging.getLogger("stele.receiver")
# aiohttp logs the text of malformed headers, which may have a token.
_silent = logging.getLogger("stele.receiver.http")
_silent.disabled = True


class _Protocol(web.RequestHandler):
    def __init__(self, server: web.Server) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            logger=_silent,
            access_log=None,  # type: ignore[arg-type]
            auto_decompress=False,
            read_bufsize=limits.READ_SIZE_BYTES,
        )
        self.closed = asyncio.Event()

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self.closed.set()


class Connections:
    """At the limit, a new connection replaces the one that has been idle longest, or else is closed."""

    def __init__(
        self,
        respond: Callable[[web.BaseRequest], Awaitable[web.Response]],
        tls: ssl.SSLContext | None,
        connections_max: int,
    ) -> None:
        self._respond, self._tls, self._connections_max = respond, tls, connections_max
        self._tasks: dict[web.RequestHandler, asyncio.Task[None]] = {}
        self._idle: dict[web.RequestHandler, asyncio.TimerHandle] = {}
        self._is_stopping = False

    def __len__(self) -> int:
        return len(self._tasks)

    async def serve(self, listeners: list[socket.socket]) -> None:
        """Serve until cancelled, and then give running requests a moment to finish."""
        # A request ends with its connection, so the limit of connections also bounds the requests.
        server = web.Server(self._handle, handler_cancellation=True)
        try:
            async with asyncio.TaskGroup() as group:
                for listener in listeners:
                    group.create_task(self._accept(listener, server))
        finally:
            for listener in listeners:
                listener.close()
            await self._finish()

    async def _finish(self) -> None:
        # aiohttp's own shutdown stops reading the bodies of running requests.
        self._is_stopping, tasks = True, list(self._tasks.values())
        for protocol in list(self._idle):
            self._drop(protocol)
        if tasks:
            await asyncio.wait(tasks, timeout=limits.SHUTDOWN_TIMEOUT_S)
            for protocol in list(self._tasks):
                self._drop(protocol)
            await asyncio.wait(tasks)

    async def _accept(self, listener: socket.socket, server: web.Server) -> None:
        listener.setblocking(False)
        while True:
            try:
                connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            except OSError as error:
                _logger.warning("cannot accept a connection: %s", error)
                await asyncio.sleep(limits.ACCEPT_PAUSE_S)
                continue
            if len(self._tasks) >= self._connections_max and self._idle:
                self._drop(next(iter(self._idle)))
            if len(self._tasks) >= self._connections_max:
                connection.close()
            else:
                protocol = _Protocol(server)
                self._tasks[protocol] = asyncio.create_task(self._run(connection, protocol))
                self._begin_idling(protocol)
            await asyncio.sleep(0)  # The task must own its socket before it can be cancelled.

    async def _run(self, connection: socket.socket, protocol: _Protocol) -> None:
        timeout_s = limits.HANDSHAKE_TIMEOUT_S if self._tls else None
        try:
            with suppress(OSError):  # A failed handshake, which the sender reports.
                transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                    lambda: protocol, connection, ssl=self._tls, ssl_handshake_timeout=timeout_s
                )
                try:
                    await protocol.closed.wait()
                finally:
                    transport.abort()
        finally:
            self._end_idling(protocol)
            self._tasks.pop(protocol, None)

    async def _handle(self, request: web.BaseRequest) -> web.Response:
        self._end_idling(request.protocol)
        try:
            response = await self._respond(request)
            if self._is_stopping:
                response.force_close()
            return response
        finally:
            if request.protocol in self._tasks:
                self._begin_idling(request.protocol)

    def _begin_idling(self, protocol: web.RequestHandler) -> None:
        self._idle[protocol] = asyncio.get_running_loop().call_later(
            limits.IDLE_TIMEOUT_S, self._drop, protocol
        )

    def _end_idling(self, protocol: web.RequestHandler) -> None:
        if (timer := self._idle.pop(protocol, None)) is not None:
            timer.cancel()

    def _drop(self, protocol: web.RequestHandler) -> None:
        self._end_idling(protocol)
        self._tasks.pop(protocol).cancel()
