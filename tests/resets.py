"""A peer that resets each connection as soon as it is made."""

import socket
import struct

import pytest


def run_with_resets(main, listener, sockets):
    """Run `main` on uvloop. `sockets` gets each socket that `listener` resets, and its descriptor."""
    uvloop = pytest.importorskip("uvloop")

    class Resetting(uvloop.Loop):
        async def sock_connect(self, opened, address):
            await super().sock_connect(opened, address)
            sockets.append((opened, opened.fileno()))
            with listener.accept()[0] as accepted:
                accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    uvloop.run(main(), loop_factory=Resetting)
