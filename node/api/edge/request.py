"""Requests, and the loop that answers those of one connection in order.

aiohttp's own loop starts a task and builds a request object and a writer for each request. Here, all requests
of a connection run in one task, so a handler must reset the context variables that it sets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Protocol, cast

import structlog
from aiohttp import EMPTY_PAYLOAD, StreamReader, web
from aiohttp.http import HttpProcessingError, RawRequestMessage, StreamWriter
from aiohttp.web_protocol import ERROR

from node import limits
from node.api.edge.heads import BoundedHeads
from node.api.edge.problems import SERVER, problem_response
from node.api.edge.tracebacks import drop_tracebacks
from node.api.edge.whole_answer import Response, WholeAnswer
from node.problems import Problem

PART_SIZE_BYTES = 256 << 10
"""A larger answer is written in parts."""

LINGERING_TIMEOUT_S = 3.0
"""How long the rest of a refused body is read and discarded, so that its sender receives the answer."""

_log = structlog.get_logger("node.http")


class Request:
    """A parsed request head, and the stream of its body."""

    __slots__ = ("_full", "content", "headers", "message", "method", "protocol", "raw_path")

    def __init__(self, message: RawRequestMessage, content: StreamReader, protocol: RequestLoop) -> None:
        self.message = message
        self.method = message.method
        self.raw_path = message.path
        self.headers = message.headers
        self.content = content
        self.protocol = protocol
        self._full: web.BaseRequest | None = None

    @property
    def full(self) -> web.BaseRequest:
        """aiohttp's request object, for cookies, the decoded URL and streamed responses."""
        if self._full is None:
            self._full = _FullRequest(self.message, self.content, self.protocol)
        return self._full

    @property
    def body_exists(self) -> bool:
        return self.content is not EMPTY_PAYLOAD


class _FullRequest(web.BaseRequest):
    def __init__(self, message: RawRequestMessage, content: StreamReader, connection: RequestLoop) -> None:
        writer = StreamWriter(connection, connection.loop)
        no_task: Any = None  # Nothing reads it, and it would form a reference cycle.
        super().__init__(message, content, cast(Any, connection), writer, no_task, connection.loop)
        self._stays_open = partial(connection.stays_open_after, message)

    @property
    def keep_alive(self) -> bool:  # pyright: ignore[reportIncompatibleVariableOverride]
        return self._stays_open()


class Server(Protocol):
    """What a connection uses of its server (server.HttpServer)."""

    answer: Callable[[Request], Awaitable[Response]]
    is_draining: bool
    last_request_s: float

    def admit(self, connection: Any, transport: asyncio.Transport) -> None: ...

    def release(self, connection: Any) -> None: ...


class RequestLoop(BoundedHeads):
    """A connection that passes its requests to the server, and sends the responses."""

    __slots__ = (
        "_handled_body",
        "_idle_timer",
        "_server",
        "_unwritten_size_bytes",
        "idle_since_s",
        "is_answering",
        "task",
    )

    def __init__(self, server: Server) -> None:
        super().__init__()
        self._server = server
        self._handled_body: StreamReader | None = None
        """The body of the request whose handler is running."""
        self._unwritten_size_bytes = 0
        self._idle_timer: asyncio.TimerHandle | None = None
        self.idle_since_s = 0.0
        """When the connection was made, or had its last answer."""
        self.is_answering = False
        """Whether a request is being handled or answered."""
        self.task: asyncio.Task[None] | None = None
        """Answers the requests. A handler may still run after the connection was lost."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.idle_since_s = self.loop.time()
        self._server.admit(self, cast(asyncio.Transport, transport))
        self.task = self.loop.create_task(self._answer_all())

    def connection_lost(self, exc: BaseException | None) -> None:
        self._server.release(self)
        super().connection_lost(exc)
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        if self._handled_body is not None:
            self._handled_body.set_exception(exc or ConnectionResetError("Connection lost"))

    async def shutdown(self, timeout_s: float | None) -> None:
        """Close the connection. Its request gets `timeout_s` to end, and again once it is cancelled."""
        self.close()
        if self.task is not None:
            await asyncio.wait([self.task], timeout=timeout_s)
        self.force_close()
        if self.task is not None:
            self.task.cancel()
            await asyncio.wait([self.task], timeout=timeout_s)

    def stays_open_after(self, message: RawRequestMessage) -> bool:
        """Whether the connection may take another request after the response to `message`."""
        # aiohttp's parser loses input behind a declined upgrade, and would resume within another request.
        if message.upgrade or message.should_close:
            return False
        if self._is_input_ignored and not self._messages:
            return False
        # A client that awaits 100 Continue may omit the body, so its next request would be taken for that.
        if not self._newest_body.is_eof() and "Expect" in message.headers and not self._messages:
            return False
        # Pipelined requests were sent before the client could know that the connection closes.
        return not self._server.is_draining or bool(self._messages)

    async def _answer_all(self) -> None:
        loop, task = self.loop, cast("asyncio.Task[None]", asyncio.current_task())
        try:
            # Before Python 3.13, a failed TaskGroup can leave its task cancelling, which breaks timeouts.
            while not (self._is_closing or task.cancelling()):
                if self._messages:
                    await asyncio.sleep(0)  # Pipelined requests must not starve other connections.
                elif self._is_input_ignored:
                    break
                else:
                    if self._idle_timer is None:
                        self._idle_timer = loop.call_later(limits.KEEPALIVE_TIMEOUT_S, self._close_if_idle)
                    self._waiter = loop.create_future()
                    await self._waiter
                    self._waiter = None
                if not await self._answer_next():
                    break
                self.idle_since_s = loop.time()
        except ConnectionError as error:  # The client is gone, or its response was aborted.
            drop_tracebacks(error)
        except Exception as error:
            _log.error("a connection failed", exc_info=error)
        finally:
            self._waiter = self.task = None
            self.force_close()

    def _close_if_idle(self) -> None:
        """Enforce KEEPALIVE_TIMEOUT_S. A request does not reset the timer, which would cost more."""
        self._idle_timer = None
        if self._waiter is None or self._waiter.done():
            return
        left_s = self.idle_since_s + limits.KEEPALIVE_TIMEOUT_S - self.loop.time()
        if left_s > 0:
            self._idle_timer = self.loop.call_later(left_s, self._close_if_idle)
        else:
            self.force_close()

    async def _answer_next(self) -> bool:
        """Answer the oldest request; return whether the connection stays open. Raises ConnectionError."""
        if self.transport is None:
            return False  # The connection was closed after the request had arrived.
        message, body = self._take_request()
        self._server.last_request_s = self.loop.time()
        self.is_answering, self._handled_body = True, body
        response: Response
        try:
            if isinstance(message, HttpProcessingError):
                request = Request(ERROR, body, self)
                response = _last_response(request, message)
            else:
                request = Request(message, body, self)
                try:
                    response = await self._server.answer(request)
                except Exception as error:
                    response = _last_response(request, error)
            self._handled_body = None
            if isinstance(response, WholeAnswer):
                is_kept = self.stays_open_after(request.message)
                data = response.take_bytes(request.message, is_kept)
                if len(data) > PART_SIZE_BYTES:
                    await self._write_in_parts(data)
                else:
                    # A commit or a read barrier resumes many handlers. They run faster without system calls
                    # between them, so all of them end before the first response is written.
                    await asyncio.sleep(0)
                    self._write(data)
                if self.writing_paused:
                    await self._drain()
            else:
                await response.prepare(request.full)
                await response.write_eof()
                is_kept = bool(response.keep_alive)
        finally:
            self.is_answering, self._handled_body = False, None
        return (body.at_eof() or await self._discard(body)) and is_kept

    async def _write_in_parts(self, data: bytes) -> None:
        """Write `data` in parts, as fast as the client reads. Raises ConnectionError.

        Unwritten bytes count towards the memory that slow clients hold. One large write is avoided, because a
        TLS transport copies it into buffers that it neither reports nor shrinks.
        """
        rest = memoryview(data)
        try:
            while rest:
                part, rest = rest[:PART_SIZE_BYTES], rest[PART_SIZE_BYTES:]
                self._unwritten_size_bytes = len(rest)
                self._write(bytes(part))
                await self._drain()
        finally:
            self._unwritten_size_bytes = 0

    async def _discard(self, body: StreamReader) -> bool:
        """Read the rest of a body, so that its sender receives the response; False if it does not end."""
        try:
            async with asyncio.timeout(LINGERING_TIMEOUT_S):
                while not (body.is_eof() or self._is_closing):
                    await body.readany()
        except (TimeoutError, HttpProcessingError, web.RequestPayloadError) as error:
            drop_tracebacks(error)
            return False
        finally:
            body.set_exception(web.PayloadAccessError())  # No other reader may take a part for the whole.
        return body.is_eof()


def _last_response(request: Request, error: Exception) -> web.StreamResponse:
    """The response to invalid HTTP or an unhandled error. Raises ConnectionError if a response has begun."""
    if request.full.writer.output_size > 0:
        drop_tracebacks(error)
        raise ConnectionResetError("the response was aborted")
    if isinstance(error, HttpProcessingError):
        problem = Problem("bad-request", first_sentence(error))
    else:
        _log.error("a connection failed", exc_info=error)
        problem = Problem("internal-error", "the server failed")
    response = problem_response(problem, "")
    response.headers["Server"] = SERVER
    response.force_close()
    return response


def first_sentence(error: HttpProcessingError) -> str:
    """The reason of a parser's error, without the input that it quotes."""
    return error.message.strip().split("\n", 1)[0].rstrip(":") or "not HTTP"
