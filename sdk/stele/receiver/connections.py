"""Accepts HTTP connections, and bounds their number and their idle time, including TLS handshakes."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, NamedTuple

from aiohttp import web

from stele.receiver import limits
from stele.receiver.metrics import Metrics

_logger = logging.getLogger("stele.receiver")
# aiohttp logs the text of malformed headers, which may have a token.
_silent = logging.getLogger("stele.receiver.http")
_silent.disabled = True


class _Idle(NamedTuple):
    timer: asyncio.TimerHandle
    replaceable_at_s: float
    is_new: bool


class _Protocol(web.RequestHandler):
    def __init__(self, server: web.Server, metrics: Metrics) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            logger=_silent,
            access_log=None,  # type: ignore[arg-type]
            auto_decompress=False,
            read_bufsize=limits.READ_SIZE_BYTES,
        )
        self.closed, self._metrics = asyncio.Event(), metrics

    def handle_error(self, *arguments: Any, **options: Any) -> web.StreamResponse:
        """Count the responses to malformed HTTP, which aiohttp sends itself."""
        response = super().handle_error(*arguments, **options)
        self._metrics.requests.labels(response.status).inc()
        return response

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self.closed.set()


class Connections:
    """Accepts and serves a bounded number of connections.

    At the limit, new connections wait in the backlog until another ends or has been idle for a while.
    """

    def __init__(
        self,
        respond: Callable[[web.BaseRequest], Awaitable[web.Response]],
        tls: ssl.SSLContext | None,
        connections_max: int,
        metrics: Metrics | None = None,
    ) -> None:
        self._metrics, self._ended = metrics or Metrics(), asyncio.Event()
        self._respond, self._tls, self._connections_max = respond, tls, connections_max
        self._tasks: dict[web.RequestHandler, asyncio.Task[None]] = {}
        self._idle: dict[web.RequestHandler, _Idle] = {}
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
        listener.listen(limits.BACKLOG_CONNECTIONS)
        while True:
            try:
                connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            except OSError as error:
                _logger.warning("cannot accept a connection: %s", error)
                await asyncio.sleep(limits.ACCEPT_PAUSE_S)
                continue
            try:
                await self._make_room()
            except asyncio.CancelledError:
                connection.close()
                raise
            protocol = _Protocol(server, self._metrics)
            self._tasks[protocol] = asyncio.create_task(self._run(connection, protocol))
            self._begin_idling(protocol, is_new=True)
            await asyncio.sleep(0)  # The task must own its socket before it can be cancelled.

    async def _make_room(self) -> None:
        while len(self._tasks) >= self._connections_max:
            now_s = time.monotonic()
            if due := [protocol for protocol, idle in self._idle.items() if idle.replaceable_at_s <= now_s]:
                protocol = min(due, key=lambda each: self._idle[each].is_new)
                self._metrics.closed.labels("unread" if self._idle[protocol].is_new else "idle").inc()
                self._drop(protocol)
            else:
                self._ended.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(limits.ACCEPT_PAUSE_S):
                        await self._ended.wait()

    async def _run(self, connection: socket.socket, protocol: _Protocol) -> None:
        timeout_s = limits.HANDSHAKE_TIMEOUT_S if self._tls else None
        try:
            transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                lambda: protocol, connection, ssl=self._tls, ssl_handshake_timeout=timeout_s
            )
            try:
                await protocol.closed.wait()
            finally:
                transport.abort()
        except OSError:
            self._metrics.closed.labels("handshake").inc()
        finally:
            self._end_idling(protocol)
            self._tasks.pop(protocol, None)
            self._ended.set()

    async def _handle(self, request: web.BaseRequest) -> web.Response:
        self._end_idling(request.protocol)
        try:
            response = await self._respond(request)
            # A sender that is told to close cannot send its next request into a closing connection.
            if self._is_stopping or len(self._tasks) >= self._connections_max:
                response.force_close()
            return response
        except asyncio.CancelledError:
            self._metrics.closed.labels("unanswered").inc()
            raise
        finally:
            if request.protocol in self._tasks:
                self._begin_idling(request.protocol)

    def _begin_idling(self, protocol: web.RequestHandler, *, is_new: bool = False) -> None:
        timer = asyncio.get_running_loop().call_later(limits.IDLE_TIMEOUT_S, self._drop, protocol)
        grace_s = limits.NEW_GRACE_S if is_new else limits.IDLE_GRACE_S
        self._idle[protocol] = _Idle(timer, time.monotonic() + grace_s, is_new)

    def _end_idling(self, protocol: web.RequestHandler) -> None:
        if (idle := self._idle.pop(protocol, None)) is not None:
            idle.timer.cancel()

    def _drop(self, protocol: web.RequestHandler) -> None:
        self._end_idling(protocol)
        self._tasks.pop(protocol).cancel()
