"""Listening sockets."""

from __future__ import annotations

import asyncio
import ctypes
import select
import socket
import struct
import sys

_SO_ATTACH_FILTER = 26
_NO_NEW_CONNECTIONS = b"".join(
    struct.pack("HBBI", *instruction)
    for instruction in (
        (0x30, 0, 0, 13),  # Load byte 13 of the TCP header, the flags.
        (0x54, 0, 0, 0x12),  # Keep SYN and ACK.
        (0x15, 0, 1, 0x02),  # Skip the next instruction unless it is SYN alone.
        (0x06, 0, 0, 0),  # Drop the packet.
        (0x06, 0, 0, 0xFFFFFFFF),  # Accept it.
    )
)
"""A BPF socket filter that drops TCP SYN packets (Linux's Documentation/networking/filter.rst)."""


async def listen(host: str, port: int, backlog: int) -> list[socket.socket]:
    """Sockets on every address of the host, to accept from. Raises OSError."""
    found = await asyncio.get_running_loop().getaddrinfo(
        host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    listeners: list[socket.socket] = []
    try:
        for family, address in dict.fromkeys((each[0], each[4]) for each in found):
            listeners.append(socket.create_server(address[:2], family=family, backlog=backlog))
            listeners[-1].setblocking(False)
    except OSError:
        for listener in listeners:
            listener.close()
        raise
    return listeners


def ignore_new_connections(listener: socket.socket) -> None:
    """Drop the first packet of new connections, and let those that were begun reach the listener.

    Closing a listener resets connections that it has not accepted yet, although their clients may have sent
    requests. Call this a moment before. Clients send the first packet again, and are refused then.
    """
    if sys.platform != "linux":  # Only Linux has socket filters.
        return
    program = ctypes.create_string_buffer(_NO_NEW_CONNECTIONS, len(_NO_NEW_CONNECTIONS))
    instructions = len(_NO_NEW_CONNECTIONS) // struct.calcsize("HBBI")
    listener.setsockopt(
        socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", instructions, ctypes.addressof(program))
    )


def has_waiting_connection(listener: socket.socket) -> bool:
    """Whether a connection waits to be accepted."""
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    return bool(poll.poll(0))
