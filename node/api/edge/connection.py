"""Client connections: timeouts, slow readers and half-closed connections.

The connection does not inherit from `web.RequestHandler`, because patch releases change that class's private
names, and users must be able to install those releases. The edge uses no name of aiohttp that begins with an
underscore. It does use undocumented ones, such as `BaseProtocol` and `HttpRequestParser`, so the server
allows only one minor release.
"""

from __future__ import annotations

import asyncio
import select
import socket
import struct
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any, cast

from node.api.edge.request import RequestLoop, Server
from node.api.edge.route import Call
from node.api.edge.unread import UnreadAnswers
from node.problems import Problem
from node.upkeep.open_files import connections_max

UNREAD_TIMEOUT_S = 30.0
"""A client that reads nothing of its buffered answers for this long is disconnected."""

KERNEL_UNSENT_SIZE_BYTES = 128 << 10
"""Bytes of answers that the kernel buffers for a connection besides those in transit (TCP_NOTSENT_LOWAT)."""

HALF_CLOSED_POLL_S = 0.02
"""How often a half-closed connection with waiting requests is checked."""

_TCP_NOTSENT_LOWAT = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
"""The socket option that limits unsent bytes. Linux's number is the fallback for a Python that was built with
old headers, such as conda-forge's.
"""

_POLL_CLOSED = getattr(select, "POLLRDHUP", select.POLLHUP)
"""The poll event for a half-closed connection. macOS lacks POLLRDHUP, and reports POLLHUP instead."""

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
"""struct linger with a timeout of zero: closing the socket resets the connection."""


class Connection(RequestLoop):
    """A client's connection, with deadlines.

    A connection without a complete request head within KEEPALIVE_TIMEOUT_S is closed. If the client reads
    nothing of its answers for `unread_timeout_s`, the connection is reset. Half-closed connections still get
    their answers.
    """

    __slots__ = (
        "_is_aborted",
        "_lost",
        "_poll",
        "_socket_transport",
        "_unread",
        "_unread_size_bytes",
        "_unread_timer",
        "connections_max",
        "left",
        "on_left",
        "relayed_size_bytes",
        "token_hashes",
        "unread_timeout_s",
    )

    def __init__(self, server: Server, unread: UnreadAnswers) -> None:
        super().__init__(server)
        self._unread = unread
        self._unread_timer: asyncio.TimerHandle | None = None
        self._unread_size_bytes = 0
        self._poll = select.poll()
        self.connections_max = connections_max()
        """The node's limit on open connections, cached here because computing it takes a system call."""

        self.token_hashes: dict[str, str] = {}
        """Maps the last bearer token to its hash. Unlike `==`, a dict lookup leaks no prefix by timing."""

        self.unread_timeout_s = UNREAD_TIMEOUT_S
        self._is_aborted = False
        self._lost = False
        self.left = False
        """Whether the client has closed the connection, or its sending side."""

        self.on_left: Callable[[], None] | None = None
        self.relayed_size_bytes = 0
        """Bytes of a forwarded response that are buffered upstream while the client does not read."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # The base class sets `transport` to None in force_close, while the last answers are still being sent.
        self._socket_transport = cast(asyncio.Transport, transport)
        accepted = transport.get_extra_info("socket")
        with suppress(OSError):  # Not every kernel has the second option.
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            # By default, the kernel buffers megabytes for a client that does not read, which hides its lack
            # of progress.
            accepted.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, KERNEL_UNSENT_SIZE_BYTES)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._lost = True
        self._client_left()
        self._stop_watching()
        super().connection_lost(exc)

    def force_close(self) -> None:
        was_open = self.transport is not None and not self._lost
        super().force_close()
        # Buffered answers are still sent before the connection closes, if the client reads them.
        if was_open:
            self._watch()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._watch()

    def resume_writing(self) -> None:
        self._stop_watching()
        super().resume_writing()

    @property
    def is_idle(self) -> bool:
        """Whether no request is being received, handled or answered.

        An incomplete request head does not count as a request.
        """
        return self._waiter is not None and not self._waiter.done() and not self._unsent_size_bytes()

    def waited_for_client_s(self, now_s: float) -> float:
        """The age of the current request if it is blocked on the client; otherwise 0.

        It is blocked until the client has sent the body, read the response, or completed the TLS shutdown.
        """
        is_ending = not self.is_answering and not self.is_idle
        is_waiting = (
            is_ending or not self._newest_body.is_eof() or not self.connected or self._unsent_size_bytes()
        )
        return now_s - self._newest_head_s if is_waiting and not self._is_aborted else 0.0

    @property
    def client_host(self) -> str:
        """The client's address; empty once the socket is closed."""
        address = self._socket_transport.get_extra_info("peername")
        return address[0] if address else ""

    def idle_order(self) -> tuple[bool, float]:
        """Sort key of idle connections: unused ones first, then the longest idle."""
        return self._request_count > 0, self.idle_since_s

    @property
    def has_input(self) -> bool:
        """Whether the kernel has received bytes that the event loop has not read yet."""
        return self._polled(select.POLLIN)

    @property
    def certificate(self) -> Mapping[str, Any] | None:
        """The client's verified certificate, or None.

        The format is that of ssl.SSLSocket.getpeercert.
        """
        found: Mapping[str, Any] | None = self._socket_transport.get_extra_info("peercert")
        return found or None

    @property
    def _open_socket(self) -> Any:
        """The socket, or None once it is closed.

        With TLS, the transport has none any more shortly before `connection_lost` is called.
        """
        return None if self._lost else self._socket_transport.get_extra_info("socket")

    def _client_left(self) -> None:
        self.left = True
        if self.on_left is not None:
            self.on_left()

    def client_has_closed(self) -> bool:
        """Whether the client has closed the connection, or its sending side.

        This asks the kernel, because the event loop may not have read that far: after a pause of the process,
        requests and the end of their connections arrive together.
        """
        return self._polled(_POLL_CLOSED)

    def _polled(self, event: int) -> bool:
        """Whether the kernel reports an event of the socket, or has closed it."""
        open_socket = self._open_socket
        descriptor = -1 if open_socket is None else open_socket.fileno()
        if descriptor < 0:
            return True
        self._poll.register(descriptor, event)  # This replaces the previous event.
        return bool(self._poll.poll(0))

    def hold(self, size_bytes: int) -> None:
        """Count a buffered response towards the memory limit for unread responses; 0 stops counting it."""
        if size_bytes:
            self._unread.hold(self, size_bytes)
        else:
            self._unread.release(self)

    def abort(self) -> None:
        """Reset the connection and discard unsent answers.

        After an orderly close, a client of HTTP/1.0 would take a partial answer without a length for the
        whole one.
        """
        self._is_aborted = True
        self._stop_watching()
        open_socket = self._open_socket
        if open_socket is not None:
            with suppress(OSError):  # macOS refuses options once the client has reset the connection.
                open_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            self._socket_transport.abort()

    def _unsent_size_bytes(self) -> int:
        try:
            return self._socket_transport.get_write_buffer_size() + self._unwritten_size_bytes
        except (
            AttributeError
        ):  # asyncio's transport with TLS has no buffer any more once it was closed twice.
            return 0

    def _watch(self) -> None:
        """After `unread_timeout_s`, check whether the client has read any buffered bytes."""
        self._stop_watching()
        self._unread_size_bytes = self._unsent_size_bytes()
        if self._unread_size_bytes:
            self._unread_timer = self.loop.call_later(self.unread_timeout_s, self._end_if_unread)
            self._unread.hold(self, self._unread_size_bytes + self.relayed_size_bytes)

    def _stop_watching(self) -> None:
        if self._unread_timer is not None:
            self._unread_timer.cancel()
            self._unread_timer = None
        self._unread.release(self)

    def _end_if_unread(self) -> None:
        if self._unsent_size_bytes() < self._unread_size_bytes:
            self._watch()
        else:
            self._unread.abort(self)

    def eof_received(self) -> bool:
        """Handle a half-closed connection (RFC 9112, section 9.6).

        Complete requests are answered, and an incomplete body gets a problem; then the connection is closed.
        Returning True keeps it open, which TLS does not allow.
        """
        self._client_left()
        if self.ssl_context is not None:
            return False
        if self._request_count == 0 or (self._waiter is not None and not self._messages):
            return False
        self._finish_after_eof()
        return True

    def _finish_after_eof(self) -> None:
        if self.transport is None:
            return
        if self._messages or (self._waiter is None and self._handled_body is None):
            # A request is queued, about to be handled, or being answered.
            self.loop.call_later(HALF_CLOSED_POLL_S, self._finish_after_eof)
        elif self._handled_body is None:
            self.force_close()
        else:
            self._end_input(self._handled_body)
            self.close()


def check_client(call: Call) -> None:
    """Raise Problem (client-gone) if the client of a write has closed the connection.

    Call this when the body is complete and before the write begins: a client that has given up may have sent
    the write to another node. Bulk streams are exempt, because their clients may close the sending side.
    """
    if not call.route.writes or call.route.streams:
        return
    if cast(Connection, call.request.protocol).client_has_closed():
        raise Problem(
            "client-gone",
            "the client closed the connection before the write was begun; nothing was written. "
            "Keep the connection open until the answer has come",
        )


@asynccontextmanager
async def unless_client_leaves(call: Call) -> AsyncIterator[None]:
    """Cancel long, read-only work when the client closes the connection.

    Raises Problem (client-gone) then.
    """
    connection = cast(Connection, call.request.protocol)
    patience = asyncio.timeout(None)

    def end() -> None:
        connection.on_left = None
        patience.reschedule(asyncio.get_running_loop().time())

    try:
        async with patience:
            connection.on_left = end
            try:
                if connection.left:
                    end()
                yield
            finally:
                connection.on_left = None
    except TimeoutError:
        if not patience.expired():
            raise
        detail = "the client closed the connection before the answer was complete"
        raise Problem("client-gone", detail) from None
