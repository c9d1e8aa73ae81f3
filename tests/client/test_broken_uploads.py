"""A connection that is reset at the very end of a request's body, when the response has begun."""

import asyncio
import socket
import struct
from contextlib import aclosing

import pytest

from stele.client.transport.connections import Connections
from stele.client.transport.retry import CONNECTION_ERRORS

BEGUN = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


async def upload(response: bytes, loop_turns: int) -> bytes:
    """Post to a server that sends `response`, and resets the connection after `loop_turns`."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        async def body():
            yield b"first"
            with listener.accept()[0] as server:
                server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                server.sendall(response)
                for _ in range(loop_turns):
                    await asyncio.sleep(0)
            yield b"last"

        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        async with (
            asyncio.timeout(10),
            Connections(None, None).session() as session,
            aclosing(body()) as data,
            session.post(url, data=data) as answer,
        ):
            return await answer.read()


@pytest.mark.parametrize("loop_turns", range(5))
async def test_an_incomplete_response_fails_without_a_timeout(loop_turns):
    with pytest.raises(CONNECTION_ERRORS) as raised:
        await upload(BEGUN, loop_turns)
    assert not isinstance(raised.value, TimeoutError)


@pytest.mark.parametrize("loop_turns", range(2, 5))
async def test_a_complete_response_stays_readable(loop_turns):
    assert await upload(BEGUN + b"2\r\nok\r\n0\r\n\r\n", loop_turns) == b"ok"
