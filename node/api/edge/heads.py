"""Bounds the memory that the request heads of a connection take.

aiohttp limits each header, but not their sum, and parses 32 pipelined requests ahead. Parsed headers take up
to five times their size, before any credentials are checked.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from aiohttp import StreamReader, web
from aiohttp.http import RawRequestMessage
from aiohttp.http_exceptions import BadHttpMessage, HttpProcessingError
from aiohttp.streams import EMPTY_PAYLOAD
from aiohttp.web_protocol import _ErrInfo

from node import limits

_PART_SIZE_BYTES = 8 << 10
"""The parser gets this much at a time, so that it is stopped soon after a limit."""

_UNPARSED_SIZE_BYTES_MAX = 2 << 20
"""A connection with more unparsed bytes is aborted, in case aiohttp fails to pause the transport. The limit
is larger than any single read from the socket.
"""

_WAITING_REQUESTS_MAX = 2
"""Parsing pauses once this many requests wait for the handler."""


class BoundedHeads(web.RequestHandler):
    """An aiohttp connection that refuses a head or trailers beyond HEAD_SIZE_BYTES_MAX."""

    __slots__ = (
        "_head_size_bytes",
        "_is_input_ignored",
        "_newest_body",
        "_newest_head_s",
        "_unparsed",
        "received_size_bytes",
    )

    def __init__(self, manager: web.Server, **options: Any) -> None:
        super().__init__(manager, **options)
        self._max_msg_queue_size = _WAITING_REQUESTS_MAX
        self._msg_queue_resume_size = _WAITING_REQUESTS_MAX - 1
        self._unparsed = bytearray()
        """The rest of the last read. The transport is paused while there is one."""
        self._newest_body: StreamReader = EMPTY_PAYLOAD
        self._newest_head_s = self._loop.time()
        self._head_size_bytes = 0
        self._is_input_ignored = False
        """Set after a refused head or a request to upgrade, whose response closes the connection."""
        self.received_size_bytes = 0

    def data_received(self, data: bytes) -> None:
        self.received_size_bytes += len(data)
        if not data:
            self._parse(b"")  # aiohttp resumes the parser.
        elif len(data) > _PART_SIZE_BYTES or self._unparsed or self._reading_paused or self._messages:
            self._unparsed += data
        else:
            self._parse(data)
        while self._unparsed and not self._reading_paused and len(self._messages) < _WAITING_REQUESTS_MAX:
            part = bytes(self._unparsed[:_PART_SIZE_BYTES])
            del self._unparsed[:_PART_SIZE_BYTES]
            self._parse(part)
        if len(self._unparsed) > _UNPARSED_SIZE_BYTES_MAX and self.transport is not None:
            self.transport.abort()

    def connection_lost(self, exc: BaseException | None) -> None:
        self._unparsed.clear()  # A closed connection may stay in a reference cycle.
        super().connection_lost(exc)

    def _parse(self, part: bytes) -> None:
        if self._parser is None or self._is_input_ignored or self._force_close or self._close:
            return
        body_size_bytes = self._newest_body.total_bytes
        try:
            messages, self._is_input_ignored, _ = self._parser.feed_data(part)
        except HttpProcessingError as error:
            self._queue_error(error)
            return
        if messages:
            self._queue(messages)
        elif self._newest_body.total_bytes != body_size_bytes:
            self._head_size_bytes = 0
        else:
            self._head_size_bytes += len(part)
            if self._head_size_bytes > limits.HEAD_SIZE_BYTES_MAX:
                self._refuse()

    def _queue(self, messages: Sequence[tuple[RawRequestMessage | _ErrInfo, StreamReader]]) -> None:
        self._request_count += len(messages)
        self._messages += messages
        self._head_size_bytes, self._newest_body = 0, messages[-1][1]
        self._newest_head_s = self._loop.time()
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
        if len(self._messages) >= _WAITING_REQUESTS_MAX and not self._buffer_paused:
            self._pause_reading_for_buffer()

    def _queue_error(self, error: HttpProcessingError) -> None:
        self._queue([(_ErrInfo(status=400, exc=error, message=error.message), EMPTY_PAYLOAD)])

    def _refuse(self) -> None:
        error = BadHttpMessage(f"the headers of a request may have {limits.HEAD_SIZE_BYTES_MAX} bytes in all")
        if not self._newest_body.is_eof():
            self._newest_body.set_exception(error)
            self._newest_body.feed_eof()
        self._unparsed.clear()
        self._is_input_ignored = True
        self._queue_error(error)
