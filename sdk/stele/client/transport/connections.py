"""The HTTP session of a client, for one event loop and one process.

A fork copies file descriptors. Two processes writing to one connection would mix their requests, so a
child closes its copies and opens its own connections.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import warnings
import weakref
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import aiohttp
from aiohttp.abc import AbstractStreamWriter
from aiohttp.connector import Connection

from stele import __version__
from stele.client.errors import SteleError
from stele.client.forks import notice_fork, watch_forks
from stele.client.limits import CONNECT_TIMEOUT_S, CONNECTIONS_MAX, HANDSHAKE_TIMEOUT_S
from stele.client.transport.local import FolderConnector
from stele.client.transport.proxies import proxy_to_cluster
from stele.common.sockets import OutgoingSocket, outgoing_socket

if TYPE_CHECKING:
    from stele.local.user import FolderUser


class _Connector(aiohttp.TCPConnector):
    """Warns once for an unclosed client. aiohttp would log an error for each connector."""

    def __del__(self, _warnings: Any = None) -> None:
        return None


class _Request(aiohttp.ClientRequest):
    """A request that ignores a connection reset while sending; reading the response reports the error."""

    async def write_bytes(
        self, writer: AbstractStreamWriter, conn: Connection, content_length: int | None = None
    ) -> None:
        # aiohttp writes in a separate task and does not await it if the connection was already closed.
        # asyncio would then log "Task exception was never retrieved".
        with contextlib.suppress(aiohttp.ClientConnectionResetError):
            await super().write_bytes(writer, conn, content_length)


class _Response(aiohttp.ClientResponse):
    """A response that fails if the request's upload closes the connection.

    aiohttp closes the connection if it cannot send the end of a request's body, but leaves the response
    open. Reading that response would wait forever, or raise RuntimeError.
    """

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        if connection.transport is None:  # From Python 3.12 on, the upload starts first.
            raise _ConnectionLost("the connection was closed before the response began")
        await super().start(connection)
        if connection.protocol is None:
            self._fail_if_incomplete()
        else:
            connection.add_callback(self._fail_if_incomplete)
        return self

    def _fail_if_incomplete(self) -> None:
        if not self.content.is_eof() and self.content.exception() is None:
            self.content.set_exception(_ConnectionLost("the connection was closed before the response ended"))


class _ConnectionLost(aiohttp.ClientConnectionError):
    """The connection broke after the request may have been sent."""


def duplex_session(**options: Any) -> aiohttp.ClientSession:
    """An aiohttp session for responses that may begin before the upload ends."""
    return aiohttp.ClientSession(request_class=_Request, response_class=_Response, **options)


async def sent_once(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Middleware that disables aiohttp's own retries.

    aiohttp resends PUT and DELETE when a kept-alive connection turns out to be closed. The second response
    would then be taken for the response to a first attempt, and a refused connection for proof that nothing
    was sent.
    """
    try:
        return await handler(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise _ConnectionLost(str(error)) from error


def impatient_socket(address: Any) -> OutgoingSocket:
    """A socket for aiohttp that gives up after CONNECT_TIMEOUT_S without a TCP connection.

    aiohttp's `sock_connect` includes the TLS handshake, which needs a longer limit.
    """
    opened = outgoing_socket(address)
    asyncio.get_running_loop().call_later(CONNECT_TIMEOUT_S, _end_unless_connected, opened)
    return opened


def _end_unless_connected(opened: OutgoingSocket) -> None:
    if not opened.is_open():
        return
    try:
        opened.getpeername()
    except OSError:
        with contextlib.suppress(OSError):  # The attempt has failed already.
            opened.shutdown(socket.SHUT_RDWR)


class Connections:
    """Owns the aiohttp session: opens it on first use, and again after a fork or in a new event loop."""

    def __init__(
        self, headers: Mapping[str, str] | None, tls: ssl.SSLContext | None, folder: FolderUser | None = None
    ) -> None:
        self._folder = folder
        self._tls = tls
        self._headers = dict(headers or {})
        self._session: aiohttp.ClientSession | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._sockets: weakref.WeakSet[OutgoingSocket] = weakref.WeakSet()
        watch_forks(self)

    def session(self) -> aiohttp.ClientSession:
        """The session of the running event loop.

        Raises SteleError while another loop uses the client.
        """
        notice_fork()
        loop = asyncio.get_running_loop()
        if self._session is not None and self._loop is not loop:
            if self._loop is not None and not self._loop.is_closed():
                raise SteleError(
                    "this client is in use in another event loop: make a Client in each loop, "
                    "or one BlockingClient, which all threads may share"
                )
            self._drop()
        if self._session is None:
            self._loop = loop
            self._session = duplex_session(
                connector=self._connector(),
                headers={"User-Agent": f"stele-python/{__version__}", **self._headers},
                proxy=None if self._folder else proxy_to_cluster(),
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=HANDSHAKE_TIMEOUT_S),
                # Acknowledgements and export lines arrive in large reads.
                read_bufsize=2**20,
            )
        return self._session

    def _connector(self) -> aiohttp.BaseConnector:
        if self._folder is not None:
            return FolderConnector(self._folder, self._sockets.add)
        return _Connector(
            limit=CONNECTIONS_MAX,
            socket_factory=self._new_socket,
            ssl=True if self._tls is None else self._tls,
        )

    async def close(self) -> None:
        """Close all connections. Those of an event loop that has ended are dropped."""
        notice_fork()
        if self._folder is not None:
            self._folder.close()
        session = self._session
        if session is None:
            return
        if self._loop is not asyncio.get_running_loop():
            self._drop()
            return
        self._session = None
        await session.close()

    def _new_socket(self, address: Any) -> socket.socket:
        opened = impatient_socket(address)
        self._sockets.add(opened)
        return opened

    def _drop(self) -> None:
        """Close the sockets directly: the event loop that owned the connections has ended."""
        for each in list(self._sockets):
            each.close_descriptor()
        self._sockets.clear()
        if self._session is not None:
            self._session.detach()
        self._session = self._loop = None

    def _after_fork(self) -> None:
        """Drop the session and its connections in a forked child.

        They belong to the parent.
        """
        self._drop()

    def __del__(self, _warn: Any = warnings.warn) -> None:
        session, loop = self._session, self._loop
        if session is None or loop is None:
            return
        _warn("a stele client was not closed", ResourceWarning, source=self)
        if loop.is_running():
            loop.call_soon_threadsafe(_close_later, loop, session)
        else:
            self._drop()


_closing: set[asyncio.Task[None]] = set()


def _close_later(loop: asyncio.AbstractEventLoop, session: aiohttp.ClientSession) -> None:
    task = loop.create_task(session.close(), name="stele client close")
    _closing.add(task)
    task.add_done_callback(_closing.discard)
