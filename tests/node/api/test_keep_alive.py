"""The idle time of a connection counts from its last response."""

import asyncio
import socket

from aiohttp import web

from node import limits
from node.api.edge.server import HttpServer


async def no_content(_request):
    return web.Response(status=204)


async def test_an_old_connection_in_use_is_not_closed_as_idle():
    served, client = socket.socketpair()
    _, connection = await asyncio.get_running_loop().connect_accepted_socket(HttpServer(no_content), served)
    reader, writer = await asyncio.open_connection(sock=client)
    try:
        connection.idle_since_s -= 2 * limits.KEEPALIVE_TIMEOUT_S
        writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        assert connection.is_idle
        connection._close_if_idle()
        assert connection.connected
    finally:
        writer.close()
        await connection.shutdown(1)
