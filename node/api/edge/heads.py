"""Parses the input of a connection, and bounds the memory that its request heads and bodies take.

aiohttp limits each header, but not their sum. Parsed headers take up to five times their size, before any
credentials are checked.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import TypeAlias

from aiohttp import EMPTY_PAYLOAD, StreamReader, web
from aiohttp.http import HttpProcessingError, HttpRequestParser, RawRequestMessage
from aiohttp.http_exceptions import BadHttpMessage

from node import limits
from node.api.edge.protocol import EdgeProtocol

READ_BUFFER_SIZE_BYTES = 64 << 10
"""Bytes of a body that are buffered ahead of the handler. The socket is paused at twice this."""

_PART_SIZE_BYTES = 8 << 10
"""The parser gets this much at a time, so that it is stopped soon after a limit."""

_UNPARSED_SIZE_BYTES_MAX = 2 << 20
"""A connection with more unparsed bytes is aborted, in case its transport fails to pause. The limit is larger
than any single read from the socket.
"""

_HEADERS_MAX = 128

_WAITING_REQUESTS_MAX = 2
"""Parsing pauses once this many requests wait for the handler."""

PARSED_REQUESTS_MAX = 32
"""The parser stops within a part once this many requests wait."""

_QUEUE_LIMIT = (
    {"max_msg_queue_size": PARSED_REQUESTS_MAX} if hasattr(HttpRequestParser, "message_consumed") else {}
)
"""The parser of aiohttp 3.14.0 lacks this option. There, the size of a part bounds the waiting requests."""

Parsed: TypeAlias = tuple[RawRequestMessage | HttpProcessingError, StreamReader]
"""A request's head, or the error that refuses it, and its body."""


class BoundedHeads(EdgeProtocol):
    """A connection that queues its requests, and refuses a head or trailers beyond HEAD_SIZE_BYTES_MAX."""

    __slots__ = (
        "_head_size_bytes",
        "_is_body_full",
        "_is_input_ignored",
        "_is_input_paused",
        "_messages",
        "_newest_body",
        "_newest_head_s",
        "_request_count",
        "_request_parser",
        "_unparsed",
        "received_size_bytes",
    )

    def __init__(self) -> None:
        super().__init__()
        self._request_parser: HttpRequestParser | None = HttpRequestParser(
            self,
            self.loop,
            READ_BUFFER_SIZE_BYTES,
            max_line_size=limits.REQUEST_LINE_SIZE_BYTES_MAX,
            max_field_size=limits.HEADER_SIZE_BYTES_MAX,
            max_headers=_HEADERS_MAX,
            payload_exception=web.RequestPayloadError,
            # aiohttp accepts a truncated compressed body as complete, so bodies.py refuses compressed bodies.
            auto_decompress=False,
            **_QUEUE_LIMIT,  # type: ignore[arg-type]
        )
        self._messages: deque[Parsed] = deque()
        self._request_count = 0
        self._unparsed = bytearray()
        """The rest of the last read. The transport is paused while there is one."""
        self._newest_body: StreamReader = EMPTY_PAYLOAD
        self._newest_head_s = self.loop.time()
        self._head_size_bytes = 0
        self._is_body_full = False
        self._is_input_paused = False
        self._is_input_ignored = False
        """Set after invalid HTTP or a request to upgrade. The last response then closes the connection."""
        self.received_size_bytes = 0

    def data_received(self, data: bytes) -> None:
        self.received_size_bytes += len(data)
        if len(data) > _PART_SIZE_BYTES or self._unparsed or self._is_body_full or self._messages:
            self._unparsed += data
        else:
            self._parse(data)
        self._parse_until_full()

    def connection_lost(self, exc: BaseException | None) -> None:
        self._unparsed.clear()  # A closed connection may stay in a reference cycle.
        self._request_parser = None
        super().connection_lost(exc)

    def pause_reading(self) -> None:
        """Stop after the current part. A body calls this during parsing, when its buffer is full."""
        self._is_body_full = True

    def resume_reading(self, resume_parser: bool = True) -> None:
        """Undo `pause_reading`. A body calls this when it is read, and at its end during parsing."""
        if self._is_body_full:
            self._is_body_full = False
            if resume_parser:
                self._parse_until_full()

    def _take_request(self) -> Parsed:
        """Remove the oldest request from the queue, and continue parsing if there is room."""
        head, body = self._messages.popleft()
        # The parser of aiohttp 3.14.0 misses a long target that spans parts.
        if isinstance(head, RawRequestMessage) and len(head.path) > limits.REQUEST_LINE_SIZE_BYTES_MAX:
            head = BadHttpMessage(f"a request's target may have {limits.REQUEST_LINE_SIZE_BYTES_MAX} bytes")
        if _QUEUE_LIMIT and self._request_parser is not None:
            self._request_parser.message_consumed()
        if self._is_input_paused and len(self._messages) < _WAITING_REQUESTS_MAX:
            self._parse(b"")  # The parser keeps the rest of a part at PARSED_REQUESTS_MAX.
            self._parse_until_full()
        return head, body

    def _parse_until_full(self) -> None:
        """Parse input while the queue and the body have room, and then pause or resume the transport."""
        while True:
            is_full = self._is_body_full or len(self._messages) >= _WAITING_REQUESTS_MAX
            if is_full or not self._unparsed:
                break
            part = bytes(self._unparsed[:_PART_SIZE_BYTES])
            del self._unparsed[:_PART_SIZE_BYTES]
            self._parse(part)
        if not (is_full or self._is_input_paused) or self.transport is None or self.transport.is_closing():
            return
        if len(self._unparsed) > _UNPARSED_SIZE_BYTES_MAX:
            self.transport.abort()
        elif is_full:
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()
        self._is_input_paused = is_full

    def _parse(self, part: bytes) -> None:
        if self._request_parser is None or self._is_input_ignored or self._is_closing:
            return
        body_size_bytes = self._newest_body.total_bytes
        try:
            messages, self._is_input_ignored, _ = self._request_parser.feed_data(part)
        except HttpProcessingError as error:
            self._refuse(error)
            return
        if messages:
            self._queue(messages)
        elif self._newest_body.total_bytes != body_size_bytes:
            self._head_size_bytes = 0
        else:
            self._head_size_bytes += len(part)
            if self._head_size_bytes > limits.HEAD_SIZE_BYTES_MAX:
                reason = f"the headers of a request may have {limits.HEAD_SIZE_BYTES_MAX} bytes in all"
                self._refuse(BadHttpMessage(reason))

    def _queue(self, messages: Sequence[Parsed]) -> None:
        self._request_count += len(messages)
        self._messages += messages
        self._head_size_bytes, self._newest_body = 0, messages[-1][1]
        self._newest_head_s = self.loop.time()
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def _refuse(self, error: HttpProcessingError) -> None:
        """Ignore further input. The error fails an incomplete body, or else gets a response of its own."""
        self._unparsed.clear()
        self._is_input_ignored = True
        if self._newest_body.is_eof():
            self._queue([(error, EMPTY_PAYLOAD)])
        else:
            self._newest_body.set_exception(error)
            self._newest_body.feed_eof()

    def _end_input(self, body: StreamReader) -> None:
        """Signal the end of the input to the reader of an incomplete body."""
        if body.is_eof() or self._request_parser is None:
            return
        try:
            self._request_parser.feed_eof()
        except HttpProcessingError as error:
            body.set_exception(error)
            body.feed_eof()
