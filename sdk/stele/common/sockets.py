"""Sockets for outgoing connections, which do not close their descriptor twice.

If the peer resets a connection just after it was made, uvloop closes the descriptor but leaves its number in
the socket object. The object's finalizer would later close the file or connection that has reused the number.
The inode shows the reuse. On macOS, TCP sockets have none, so only files and pipes are protected there.
"""

from __future__ import annotations

import os
import socket
import sys
from typing import Any


class OutgoingSocket(socket.socket):
    """A socket that notices when the event loop has closed its descriptor."""

    _inode: int | None = None

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._inode = self._current_inode()

    def is_open(self) -> bool:
        """Whether the descriptor still belongs to this socket."""
        return self.fileno() >= 0 and self._current_inode() == self._inode

    def close_descriptor(self) -> None:
        """Close the descriptor even if an event loop refers to it, which makes `close` wait."""
        is_open = self.is_open()
        descriptor = self.detach()
        if is_open:
            socket.close(descriptor)

    def __del__(self) -> None:
        self.close_descriptor()

    def _current_inode(self) -> int | None:
        if sys.platform == "win32":  # Sockets are not files there, and uvloop does not run.
            return None
        try:
            return os.fstat(self.fileno()).st_ino
        except OSError:
            return None


def outgoing_socket(address: Any) -> OutgoingSocket:
    """The `socket_factory` for aiohttp and aiohappyeyeballs."""
    family, kind, protocol, _, _ = address
    return OutgoingSocket(family, kind, protocol)
