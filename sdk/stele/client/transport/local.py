"""Connections to the node of a local ledger, whose endpoint is the file: URL of its folder."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote_to_bytes

import aiohttp
from aiohttp.client_proto import ResponseHandler

from stele.client.errors import FolderUnusable
from stele.client.limits import CONNECTIONS_MAX
from stele.common.local_paths import ledger_folder
from stele.common.sockets import OutgoingSocket
from stele.common.system import IS_UNIX, needs_unix

if TYPE_CHECKING:
    from stele.local.user import FolderUser


def endpoint_of(folder: str | os.PathLike[str]) -> str:
    """Return the file: URL of a local ledger's folder. Raises FolderUnusable."""
    if not os.fspath(folder):
        raise FolderUnusable("the name of the ledger's folder is empty")
    advice = (
        "give the absolute path of the ledger's folder. For a cluster's address or a file:// URL, use "
        "stele.client.BlockingClient(url).ledger(name)"
    )
    path = ledger_folder(os.fsdecode(os.path.expanduser(folder)), FolderUnusable, advice)
    return Path(os.path.realpath(path)).as_uri()


def user_of(endpoint: str) -> FolderUser:
    """Create the FolderUser that connects to a file: endpoint. Opens nothing. Raises FolderUnusable."""
    if not IS_UNIX:
        raise FolderUnusable(needs_unix("a local ledger"))
    from stele.local.user import FolderUser

    return FolderUser(Path(os.fsdecode(unquote_to_bytes(endpoint.removeprefix("file://")))))


class FolderConnector(aiohttp.BaseConnector):
    """Connects to a local ledger's server process by Unix socket. `on_socket` gets each new socket."""

    def __init__(self, user: FolderUser, on_socket: Callable[[OutgoingSocket], None]) -> None:
        super().__init__(limit=CONNECTIONS_MAX)
        self._user = user
        self._on_socket = on_socket
        self._connecting = asyncio.Lock()
        self.is_served = False
        """Whether the last attempt to connect has reached a node."""

    def __del__(self, _warnings: Any = None) -> None:
        return None  # Connections warns of an unclosed client.

    async def until_served(self) -> None:
        """Start the folder's node if necessary. Raises FolderUnusable."""
        async with self._connecting:
            if not self.is_served:
                (await self._connect()).close()

    async def _connect(self) -> OutgoingSocket:
        """Call with `_connecting`, or each waiting request would launch a process."""
        self.is_served = False
        connected = await self._user.connect()
        self.is_served = True
        return connected

    async def _create_connection(self, req: object, traces: object, timeout: object) -> ResponseHandler:
        async with self._connecting:
            connected = await self._connect()
        self._on_socket(connected)
        _, handler = await self._loop.create_unix_connection(self._factory, sock=connected)
        return handler
