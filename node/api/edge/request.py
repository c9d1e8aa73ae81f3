"""Requests, and the loop that answers those of one connection in order.

aiohttp's own loop starts a task and builds a request object and a writer for each request. Here, all requests
of a connection run in one task, so a handler must reset the context variables that it sets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Protocol, cast

import structlog
from aiohttp import StreamReader, web
from aiohttp.http import RawRequestMessage, StreamWriter
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.streams import EMPTY_PAYLOAD
from aiohttp.web_protocol import ERROR, PayloadAccessError, _ErrInfo

from node.api.edge.heads import BoundedHeads
from node.api.edge.tracebacks import drop_tracebacks
from node.api.edge.whole_answer import Response, WholeAnswer

PART_SIZE_BYTES = 256 << 10
"""A larger answer is written in parts."""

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
            loop = asyncio.get_running_loop()
            writer = StreamWriter(self.protocol, loop)
            no_task: Any = None  # Nothing reads it, and it would form a reference cycle.
            self._full = _FullRequest(self.message, self.content, self.protocol, writer, no_task, loop)
        return self._full

    @property
    def body_exists(self) -> bool:
        return self.content is not EMPTY_PAYLOAD


class _FullRequest(web.BaseRequest):
    _protocol: RequestLoop

    @property
    def keep_alive(self) -> bool:  # pyright: ignore[reportIncompatibleVariableOverride]
        return self._protocol.stays_open_after(self._message)


class Server(Protocol):
    """What a connection uses of its server (server.HttpServer)."""

    answer: Callable[[Request], Awaitable[Response]]
    is_draining: bool
    last_request_s: float


class RequestLoop(BoundedHeads):
    """An aiohttp connection that passes its requests to the server, and sends the responses."""

    __slots__ = ("_handled_body", "_server", "_unwritten_size_bytes")

    def __init__(self, manager: web.Server, **options: Any) -> None:
        super().__init__(manager, **options)
        self._server = cast(Server, manager)
        self._handled_body: StreamReader | None = None
        """The body of the request whose handler is running."""
        self._unwritten_size_bytes = 0

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        if self._handled_body is not None:
            self._handled_body.set_exception(exc or ConnectionResetError("Connection lost"))

    def stays_open_after(self, message: RawRequestMessage) -> bool:
        """Whether the connection may take another request after the response to `message`."""
        # aiohttp's parser loses input behind a declined upgrade, and would resume within another request.
        if message.upgrade or message.should_close:
            return False
        # A client that awaits 100 Continue may omit the body, so its next request would be taken for that.
        if not self._newest_body.is_eof() and "Expect" in message.headers and not self._messages:
            return False
        # Pipelined requests were sent before the client could know that the connection closes.
        return not self._server.is_draining or bool(self._messages)

    async def start(self) -> None:
        loop, task = self._loop, cast("asyncio.Task[None]", asyncio.current_task())
        try:
            # Before Python 3.13, a failed TaskGroup can leave its task cancelling, which breaks timeouts.
            while not (self._force_close or self._close or task.cancelling()):
                if self._messages:
                    await asyncio.sleep(0)  # Pipelined requests must not starve other connections.
                else:
                    self._waiter = loop.create_future()
                    await self._waiter
                    self._waiter = None
                if not await self._answer_next():
                    break
                close_s = self._next_keepalive_close_time = loop.time() + self._keepalive_timeout
                if self._keepalive_handle is None and not self._force_close:
                    self._keepalive_handle = loop.call_at(close_s, self._process_keepalive)
        except ConnectionError as error:  # The client is gone, or its response was aborted.
            drop_tracebacks(error)
        except Exception as error:
            _log.error("a connection failed", exc_info=error)
        finally:
            self._waiter = self._task_handler = None
            self.force_close()

    async def _answer_next(self) -> bool:
        """Answer the oldest request; return whether the connection stays open. Raises ConnectionError."""
        if self._parser is None:
            return False  # The connection was lost after the request had arrived.
        message, body = self._messages.popleft()
        self._parser.message_consumed()
        if self._buffer_paused and len(self._messages) <= self._msg_queue_resume_size:
            self._resume_reading_if_drained()
        self._server.last_request_s = self._loop.time()
        self._request_in_progress, self._handled_body = True, body
        response: Response
        try:
            if isinstance(message, _ErrInfo):
                request = Request(ERROR, body, self)
                response = self.handle_error(request.full, message.status, message.exc, message.message)
            else:
                request = Request(message, body, self)
                try:
                    response = await self._server.answer(request)
                except Exception as error:
                    response = self.handle_error(request.full, 500, error)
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
                if self._paused:
                    await self._drain_helper()
            else:
                await response.prepare(request.full)
                await response.write_eof()
                is_kept = bool(response.keep_alive)
        finally:
            self._request_in_progress, self._handled_body = False, None
            if self._handler_waiter is not None and not self._handler_waiter.done():
                self._handler_waiter.set_result(None)
        return (body.at_eof() or await self._discard(body)) and is_kept

    def _write(self, data: bytes) -> None:
        if self.transport is None or self.transport.is_closing():
            raise ConnectionResetError("the client is gone")
        self.transport.write(data)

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
                await self._drain_helper()
        finally:
            self._unwritten_size_bytes = 0

    async def _discard(self, body: StreamReader) -> bool:
        """Read the rest of a body, so that its sender receives the response; False if it does not end."""
        try:
            async with asyncio.timeout(self._lingering_time):
                while not (body.is_eof() or self._force_close):
                    await body.readany()
        except (TimeoutError, HttpProcessingError, web.RequestPayloadError) as error:
            drop_tracebacks(error)
            return False
        finally:
            body.set_exception(PayloadAccessError())  # No other reader may take a part for the whole.
        return body.is_eof()
