"""A trial of the edge's connection over a socket pair, which opens no port and needs no store."""

from __future__ import annotations

import asyncio
import socket

from aiohttp import web

from node.api.edge.heads import READ_BUFFER_SIZE_BYTES
from node.api.edge.request import Request
from node.api.edge.server import CANCEL_TIMEOUT_S, HttpServer

_POLL_S = 0.01
_POLLS_MAX = 200
"""The trial takes milliseconds. Its limit counts polls, because a paused process would miss a deadline."""

_BODY = b"x" * (8 * READ_BUFFER_SIZE_BYTES)
"""Large enough to pause both reading and writing."""

_PUT = b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%b" % (len(_BODY), _BODY)
_GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"


async def failure_of_trial() -> BaseException | None:
    """Let a new server answer a few requests; return the first error, or None. Needs its own loop."""
    failures: list[BaseException] = []
    # The errors of a protocol's callbacks reach only this handler.
    asyncio.get_running_loop().set_exception_handler(
        lambda _, event: failures.append(event.get("exception") or RuntimeError(event["message"]))
    )
    served, client = socket.socketpair()
    with served, client:
        exchange = asyncio.create_task(_exchange(served, client))
        for _ in range(_POLLS_MAX):
            await asyncio.wait([exchange], timeout=_POLL_S)
            if exchange.done() or failures:
                break
        exchange.cancel()
        await asyncio.wait([exchange])
    if failures:
        return failures[0]
    return TimeoutError("a trial request got no response") if exchange.cancelled() else exchange.exception()


async def _exchange(served: socket.socket, client: socket.socket) -> None:
    """Send a large body, pipelined requests and invalid HTTP. Raises ValueError for a wrong response."""
    server = HttpServer(_echo)
    runner = web.ServerRunner(server, shutdown_timeout=CANCEL_TIMEOUT_S, handle_signals=False)
    await runner.setup()
    reader, writer = await asyncio.open_connection(sock=client)
    try:
        await asyncio.get_running_loop().connect_accepted_socket(server, served)
        for request, status, bodies in ((_PUT + _GET * 3, 200, [_BODY, b"", b"", b""]), (b"\0", 400, [b""])):
            writer.write(request)
            for body in bodies:
                head = await reader.readuntil(b"\r\n\r\n")
                if int(head.split()[1]) != status or await reader.readexactly(len(body)) != body:
                    raise ValueError(f"a trial request got a wrong response: {head.splitlines()[0]!r}")
    finally:
        writer.transport.abort()
        await runner.cleanup()


async def _echo(request: Request) -> web.StreamResponse:
    body = await request.content.read()
    response = web.StreamResponse(headers={"Content-Length": str(len(body))})
    await response.prepare(request.full)
    await response.write(body)
    return response
