"""The listening sockets of gateways, which need TLS beyond the loopback."""

from __future__ import annotations

import ipaddress
import socket
import ssl
from collections.abc import Iterable
from contextlib import ExitStack
from typing import Any, NamedTuple

BACKLOG = 1024

Address = tuple[str, int] | socket.socket
"""A host and a port, or an inherited socket."""


class TlsMissing(Exception):
    """Tokens would cross a network in clear text."""


class Listener(NamedTuple):
    sockets: list[socket.socket]


def needs_tls(sockets: Iterable[Any], tls: ssl.SSLContext | None) -> bool:
    """Whether a socket listens beyond the loopback. Raises TlsMissing if it does so without `tls`."""
    # By the listener and not by the peer: a proxy on this machine makes every peer look local.
    is_local = all(ipaddress.ip_address(listener.getsockname()[0]).is_loopback for listener in sockets)
    if not is_local and tls is None:
        raise TlsMissing("an address beyond the loopback needs TLS")
    return not is_local


def listening_sockets(address: Address, tls: ssl.SSLContext | None) -> list[socket.socket]:
    """Sockets for a server that accepts connections itself. Raises OSError and TlsMissing."""
    with ExitStack() as stack:
        if isinstance(address, socket.socket):
            sockets = [stack.enter_context(address)]
        else:
            resolved = dict.fromkeys(socket.getaddrinfo(*address, type=socket.SOCK_STREAM))
            sockets = [
                stack.enter_context(socket.create_server(place, family=family))
                for family, _, _, _, place in resolved
            ]
        needs_tls(sockets, tls)
        for listener in sockets:
            listener.listen(BACKLOG)
        stack.pop_all()
    return sockets
