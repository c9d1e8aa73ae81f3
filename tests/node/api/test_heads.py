"""The headers of a request are bounded in all, and pipelined requests wait unparsed."""

from __future__ import annotations

import asyncio
import socket
import tracemalloc
from contextlib import suppress
from unittest.mock import Mock

import aiohttp
import pytest
from packaging.version import Version

from node.api.edge.heads import PARSED_REQUESTS_MAX, BoundedHeads
from tests.node.served import ServedNode

AIOHTTP = Version(aiohttp.__version__)
LIVE = b"GET /livez HTTP/1.1\r\nHost: x\r\n"
CLOSE = LIVE + b"Connection: close\r\n\r\n"


def headers(count: int) -> bytes:
    return b"".join(b"X-%d: %b\r\n" % (number, b"a" * 7_000) for number in range(count))


def answers(node: ServedNode, sent: bytes) -> bytes:
    """All that the node sends until it closes the connection."""
    received = b""
    with socket.create_connection(("127.0.0.1", node.config.http_port), timeout=30) as connection:
        with suppress(ConnectionError):
            connection.sendall(sent)
        with suppress(ConnectionError):
            while part := connection.recv(1 << 16):
                received += part
    return received


@pytest.mark.parametrize("before", [0, 1, 40])
@pytest.mark.parametrize("end", [b"", b"\r\n"])
def test_a_large_head_is_refused(node: ServedNode, before: int, end: bytes) -> None:
    received = answers(node, (LIVE + b"\r\n") * before + LIVE + headers(8) + end)
    assert received.count(b" 200 OK") == before
    assert b"bytes in all" in received


def test_large_trailers_are_refused_and_nothing_is_written(node: ServedNode, ledger: str) -> None:
    path = f"/v1/ledgers/{ledger}/tables/cars/documents/a"
    head = f"PUT {path} HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked"
    received = answers(node, head.encode() + b"\r\n\r\n2\r\n{}\r\n0\r\n" + headers(8) + b"\r\n")
    assert received.startswith(b"HTTP/1.1 400")
    assert node.ask("GET", path).status == 404


def test_pipelined_requests_within_the_limit_are_all_answered(node: ServedNode, ledger: str) -> None:
    body = b'{"a":"%b"}' % (b"a" * 300_000)
    put = b"PUT /v1/ledgers/%b/tables/cars/documents/a HTTP/1.1\r\nHost: x\r\n" % ledger.encode()
    put += b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    received = answers(node, (put + (LIVE + headers(4) + b"\r\n") * 5) * 4 + CLOSE)
    assert received.count(b"HTTP/1.1 20") == 25


def test_more_pipelined_requests_than_the_parser_queues_are_all_answered(node: ServedNode) -> None:
    assert answers(node, (LIVE + b"\r\n") * 600 + CLOSE).count(b" 200 OK") == 601


@pytest.mark.skipif(Version("3.14.1") > AIOHTTP, reason="this aiohttp's parser has no such limit")
async def test_the_parser_stops_amid_many_small_requests() -> None:
    connection, transport = BoundedHeads(), Mock(asyncio.Transport, **{"is_closing.return_value": False})
    connection.connection_made(transport)
    connection.data_received((LIVE + b"\r\n") * 200)
    transport.pause_reading.assert_called()
    for _ in range(200):
        assert len(connection._messages) <= PARSED_REQUESTS_MAX
        connection._take_request()
    transport.resume_reading.assert_called_once()


@pytest.mark.parametrize("waiting", range(4))
@pytest.mark.parametrize(
    "last",
    [
        LIVE + headers(8),
        b"no HTTP\r\n\r\n",
        LIVE + b"Connection: upgrade\r\nUpgrade: websocket\r\n\r\n",
        CLOSE,
    ],
    ids=["large head", "malformed", "upgrade", "close"],
)
def test_input_behind_waiting_requests_is_not_kept(
    node: ServedNode, ledger: str, waiting: int, last: bytes
) -> None:
    slow = f"GET /v1/ledgers/{ledger}/tables/cars/documents/a?consistency=snapshot&min_seq=999 HTTP/1.1"
    piece = b"x" * (1 << 20)
    with socket.create_connection(("127.0.0.1", node.port), timeout=0.2) as client:
        tracemalloc.start()
        try:
            client.sendall(f"{slow}\r\nHost: x\r\n\r\n".encode() + (LIVE + b"\r\n") * waiting)
            assert node.ask("GET", "/livez").status == 200  # The node has read those requests by now.
            with suppress(TimeoutError):  # The node may stop reading, but owes the earlier answers.
                client.sendall(last)
                for _ in range(32):
                    client.sendall(piece)
            _, peak_size_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak_size_bytes < 8 << 20


@pytest.mark.parametrize("protocol", [b"h2c", b"websocket"])
@pytest.mark.parametrize(
    "rest", [b"Content-Length: 2\r\n\r\n{}", b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"]
)
def test_a_declined_upgrade_is_answered_and_ends_the_connection(
    node: ServedNode, ledger: str, protocol: bytes, rest: bytes
) -> None:
    put = b"PUT /v1/ledgers/%b/tables/cars/documents/a HTTP/1.1\r\nHost: x\r\n" % ledger.encode()
    received = answers(node, put + b"Connection: Upgrade\r\nUpgrade: %b\r\n" % protocol + rest + CLOSE)
    is_body_dropped = protocol == b"websocket" and Version("3.14.2") > AIOHTTP  # A bug of its parser.
    assert received.startswith(b"HTTP/1.1 400" if is_body_dropped else b"HTTP/1.1 201")
    assert b"Connection: close" in received
    assert received.count(b"HTTP/1.1 ") == 1
