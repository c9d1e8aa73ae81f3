"""Bodies that are too large, half sent or no HTTP at all: nothing written, and nobody waits for ever."""

from __future__ import annotations

import asyncio
import gc
import gzip
import json
import logging
import socket
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from node.api.edge.bodies import BODY_TIMEOUT_S, Bodies
from node.api.edge.canonicalizer import Canonicalizer
from node.api.edge.heads import READ_BUFFER_SIZE_BYTES
from tests.node.served import ServedNode, answer_of

LIMIT = 1 << 20


def test_a_body_too_large_is_refused_before_it_is_sent(node: ServedNode, unwritten: str) -> None:
    head = (
        f"PUT /v1/ledgers/{unwritten}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n"
        f"Content-Length: {1 << 40}\r\nExpect: 100-continue\r\n\r\n"
    )
    answer = answer_of(node.raw(head.encode()))
    assert (answer.status, answer.slug, answer.json["limit"]) == (413, "body-too-large", LIMIT)


def test_a_body_without_a_length_is_refused_at_the_limit(node: ServedNode, unwritten: str) -> None:
    head = (
        f"PUT /v1/ledgers/{unwritten}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n"
        "Transfer-Encoding: chunked\r\n\r\n"
    ).encode()
    chunk = b"10000\r\n" + b" " * 0x10000 + b"\r\n"
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(head + chunk * (LIMIT // 0x10000 + 1))
        answer = answer_of(connection.recv(65536))
    assert (answer.status, answer.slug, answer.headers["Connection"]) == (413, "body-too-large", "close")


def test_a_refusal_before_100_continue_ends_the_connection(node: ServedNode) -> None:
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(
            b"PUT /none HTTP/1.1\r\nHost: x\r\nContent-Length: 7\r\nExpect: 100-continue\r\n\r\n"
        )
        answer = answer_of(connection.recv(65536))
    assert (answer.status, answer.headers["Connection"]) == (404, "close")


def test_expect_100_continue_is_answered(node: ServedNode, ledger: str) -> None:
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(
            f"PUT /v1/ledgers/{ledger}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n"
            "Content-Length: 7\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n".encode()
        )
        assert connection.recv(4096) == b"HTTP/1.1 100 Continue\r\n\r\n"
        connection.sendall(b'{"n":1}')
        assert connection.recv(4096).startswith(b"HTTP/1.1 201 Created\r\n")


@pytest.mark.parametrize("path", ["tables/cars/documents/there", "bulk?table=cars"])
def test_expect_100_continue_is_ignored_in_http_1_0(node: ServedNode, ledger: str, path: str) -> None:
    head = f"{'POST' if '?' in path else 'PUT'} /v1/ledgers/{ledger}/{path} HTTP/1.0\r\nHost: x\r\n"
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(f"{head}Content-Length: 11\r\nExpect: 100-continue\r\n\r\n".encode())
        node.until_handling(1)
        connection.sendall(b'{"data":{}}')
        assert connection.recv(4096).startswith(b"HTTP/1.0 20")


@pytest.mark.parametrize(
    "broken", [b"1\r\n{}\r\n0\r\n\r\n", b"zz\r\n", b"2\r\n{}\r\n0\r\nno trailer\r\n\r\n"]
)
@pytest.mark.parametrize("target", ["PUT {}/tables/cars/documents/there", "POST {}/bulk?table=cars"])
def test_a_chunk_that_breaks_after_the_head_gets_one_answer_at_once(
    node: ServedNode, unwritten: str, target: str, broken: bytes
) -> None:
    head = f"{target.format(f'/v1/ledgers/{unwritten}')} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked"
    with socket.create_connection(("127.0.0.1", node.port), timeout=BODY_TIMEOUT_S / 2) as connection:
        connection.sendall(f"{head}\r\n\r\n".encode())
        node.until_handling(1)
        connection.sendall(broken)
        received = b"".join(iter(lambda: connection.recv(4_096), b""))
    assert received.count(b"HTTP/1.") == 1
    assert b"urn:stele:problem:incomplete-body" in received


def hangs_up(connection: socket.socket) -> bool:
    """Whether the other side ends the connection without a word."""
    try:
        return connection.recv(1) == b""
    except ConnectionResetError:
        return True


def begin_body(connection: socket.socket, path: str, size_bytes: int) -> None:
    """Send the head of a PUT, and return once the node waits for its body."""
    head = f"PUT {path} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {size_bytes}\r\n\r\n"
    connection.sendall(head.encode())
    assert connection.recv(65536).startswith(b"HTTP/1.1 100")


def test_one_connection_too_many_is_closed(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    node.until_idle()
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as first:
        begin_body(first, "/v1/ledgers/busy", 2)
        monkeypatch.setattr("node.upkeep.open_files.CONNECTIONS_MAX", 0)
        monkeypatch.setattr("node.api.edge.server.SLOW_CLIENT_S", 600)
        with socket.create_connection(("127.0.0.1", node.port), timeout=60) as second:
            assert hangs_up(second)
        first.sendall(b"{}")
        assert first.recv(65536).startswith(b"HTTP/1.1 201")
    gc.collect()  # asyncio logs what nobody asked about when it is collected.
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR] == []


def test_idle_connections_make_way(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """Those that never sent a request first, and of those the oldest."""
    node.until_idle()
    with ExitStack() as connections:

        def connect() -> socket.socket:
            return connections.enter_context(socket.create_connection(("127.0.0.1", node.port), timeout=60))

        def is_served(connection: socket.socket) -> bool:
            connection.sendall(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
            return connection.recv(65536).startswith(b"HTTP/1.1 200")

        used = connect()
        assert is_served(used)
        silent = [connect() for _ in range(4)]
        assert is_served(connect())
        monkeypatch.setattr("node.upkeep.open_files.CONNECTIONS_MAX", 6)
        for oldest in silent:
            assert is_served(connect())
            assert hangs_up(oldest)
        assert is_served(used)


def test_slow_senders_lock_nobody_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They lose their own connections, and not the older upload of another address."""
    node = ServedNode(tmp_path).start()
    path = f"/v1/ledgers/{node.ledger('slow')}/tables/cars/documents"
    node.until_idle()
    monkeypatch.setattr("node.upkeep.open_files.CONNECTIONS_MAX", 8)
    monkeypatch.setattr("node.api.edge.server.SLOW_CLIENT_S", 0.0)
    with ExitStack() as connections:

        def begin(host: str, key: str) -> socket.socket:
            made = socket.create_connection(("127.0.0.1", node.port), 60, (host, 0))
            begin_body(connections.enter_context(made), f"{path}/{key}", 2)
            return made

        uploads = [begin("127.0.0.1", "older")]
        for _ in range(20):
            begin("127.0.0.99", "never")
        uploads.append(begin("127.0.0.1", "newer"))
        for each in uploads:
            each.sendall(b"{}")
            assert each.recv(65536).startswith(b"HTTP/1.1 201")
    node.stop()


def test_bodies_that_have_stopped_make_way(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.limits.BODIES_IN_FLIGHT_BYTES_MAX", 80_000)
    monkeypatch.setattr("node.api.edge.bodies.BODY_STOPPED_S", 0.0)
    node = ServedNode(tmp_path).start()
    path = f"/v1/ledgers/{node.ledger('stopped')}/tables/cars/documents"
    text = json.dumps({"x": "a" * 50_000}).encode()
    address = ("127.0.0.1", node.port)
    with (
        socket.create_connection(address, timeout=60) as first,
        socket.create_connection(address, timeout=60) as second,
    ):
        begin_body(first, f"{path}/first", len(text))
        first.sendall(text[:-1])
        # Whoever asks later is answered once the node has read that.
        assert node.ask("GET", "/livez").status == 200
        begin_body(second, f"{path}/second", len(text))
        second.sendall(text)
        assert second.recv(65536).startswith(b"HTTP/1.1 201")
        assert answer_of(first.recv(65536)).slug == "overloaded"
    node.stop()


async def test_others_are_served_between_two_large_bodies() -> None:
    bodies = Bodies(Canonicalizer(), check_sender=AsyncMock())
    events: list[str] = []

    async def parse() -> None:
        await bodies.slice()
        events.append("a large body")

    async def serve() -> None:
        while events.count("a large body") < 20:
            events.append("another request")
            await asyncio.sleep(0)

    await asyncio.gather(serve(), *(parse() for _ in range(20)))
    assert ("a large body", "a large body") not in pairwise(events)


@pytest.mark.parametrize("sent", [b"", b'{"n"', b'{"n":1}'])
def test_a_half_sent_body_writes_nothing(node: ServedNode, unwritten: str, sent: bytes) -> None:
    answer = answer_of(
        node.raw(
            f"PUT /v1/ledgers/{unwritten}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n"
            "Content-Length: 100\r\n\r\n".encode()
            + sent,
            half_close=True,
        )
    )
    assert (answer.status, answer.slug) == (400, "incomplete-body")


def test_a_half_sent_chunked_body_writes_nothing(node: ServedNode, unwritten: str) -> None:
    answer = answer_of(
        node.raw(
            f"PUT /v1/ledgers/{unwritten}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n"
            'Transfer-Encoding: chunked\r\n\r\n7\r\n{"n":1}\r\n'.encode(),
            half_close=True,
        )
    )
    assert (answer.status, answer.slug) == (400, "incomplete-body")


def test_who_stops_sending_gets_the_answers_to_what_was_sent(node: ServedNode, ledger: str) -> None:
    path = f"/v1/ledgers/{ledger}/tables/cars"
    answers = node.raw(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode() * 3, half_close=True)
    assert answers.count(b"HTTP/1.1 200") == 3
    write = f'PUT {path}/documents/there HTTP/1.1\r\nHost: x\r\nContent-Length: 7\r\n\r\n{{"n":1}}'.encode()
    answers = node.raw(write * 3, half_close=True)
    # One that was begun before the connection was half-closed is committed, and a later one is not begun.
    written = answers.count(b"HTTP/1.1 201") + answers.count(b"HTTP/1.1 200")
    assert written + answers.count(b"urn:stele:problem:client-gone") == 3
    assert node.raw(b"", half_close=True) == b""
    assert node.raw(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\nGET /li", half_close=True).count(b"HTTP/1.1") == 1


def test_a_body_in_more_chunks_than_are_kept_is_read_to_its_end(node: ServedNode, ledger: str) -> None:
    """aiohttp stops reading amid them, and has to go on, for this request and the one behind it."""
    head = f"PUT /v1/ledgers/{ledger}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n".encode()
    chunks = b"1\r\n \r\n" * READ_BUFFER_SIZE_BYTES + b'7\r\n{"n":1}\r\n0\r\n\r\n'
    answers = node.raw(
        head + b"Transfer-Encoding: chunked\r\n\r\n" + chunks
        + head + b'Content-Length: 7\r\n\r\n{"n":1}'
        + head + b'Content-Length: 7\r\nConnection: close\r\n\r\n{"n":1}'
    )  # fmt: skip
    assert [answers.count(status) for status in (b"HTTP/1.1 201", b"HTTP/1.1 200")] == [1, 2]


@pytest.mark.parametrize("sent", [b"", b"GET /livez HTTP/1.1\r\nHost: "])
def test_a_connection_without_a_request_is_closed(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch, sent: bytes
) -> None:
    monkeypatch.setattr("node.limits.KEEPALIVE_TIMEOUT_S", 0.05)
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(sent)
        assert hangs_up(connection)


def test_a_connection_is_closed_when_no_further_request_comes(node, monkeypatch):
    monkeypatch.setattr("node.limits.KEEPALIVE_TIMEOUT_S", 1.0)
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
        received = b"".join(iter(lambda: connection.recv(4_096), b""))
    assert received.startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("encoding", ["gzip", "deflate", "br", "x-nonsense"])
def test_a_compressed_body_is_refused(node: ServedNode, unwritten: str, encoding: str) -> None:
    headers = {"Content-Encoding": encoding}
    for method, path in (("PUT", "tables/cars/documents/there"), ("POST", "bulk")):
        answer = node.ask(method, f"/v1/ledgers/{unwritten}/{path}", gzip.compress(b'{"n":1}'), headers)
        assert (answer.status, answer.slug) == (415, "unsupported-encoding")
        assert answer.headers["Accept-Encoding"] == "identity"


def test_a_compressed_transfer_is_refused(node: ServedNode, unwritten: str) -> None:
    head = f"PUT /v1/ledgers/{unwritten}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n"
    body = 'Transfer-Encoding: gzip, chunked\r\n\r\n7\r\n{"n":1}\r\n0\r\n\r\n'
    answer = answer_of(node.raw((head + body).encode()))
    assert (answer.status, answer.slug) == (415, "unsupported-encoding")


def test_a_problem_names_the_member_that_it_is_about(node: ServedNode, unwritten: str) -> None:
    condition = {"table": "cars", "key": "k", "versoin": 1}
    operation = {"op": "put", "table": "cars", "key": "k", "data": {}}
    body = {"operations": [operation], "conditions": [condition]}
    answer = node.ask("POST", f"/v1/ledgers/{unwritten}/transactions", body)
    assert (answer.status, answer.json["field"]) == (422, "conditions[0].versoin")


@pytest.mark.parametrize("limit", ["BODY_TIMEOUT_S", "BODY_DEADLINE_S"])
def test_a_body_that_stops_coming_is_given_up(
    node: ServedNode, unwritten: str, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(f"node.api.edge.bodies.{limit}", 0.05)
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(
            f"PUT /v1/ledgers/{unwritten}/tables/cars/documents/there HTTP/1.1\r\nHost: x\r\n"
            'Content-Length: 100\r\n\r\n{"n"'.encode()
        )
        answer = answer_of(connection.recv(65536))
    assert (answer.status, answer.json["type"]) == (400, "urn:stele:problem:incomplete-body")


@pytest.mark.parametrize(
    "request_",
    [
        b"GARBAGE\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"PUT /v1/ledgers/x HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
        b"PUT /v1/ledgers/x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"GET /" + b"a" * 20_000 + b" HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /livez HTTP/1.1\r\nHost: x\r\nX-Long: " + b"a" * 40_000 + b"\r\n\r\n",
        b"GET /livez HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
    ],
)
def test_what_is_not_http_is_answered_with_a_problem(node: ServedNode, request_: bytes) -> None:
    answer = answer_of(node.raw(request_))
    assert answer.status in (400, 413, 431)
    assert answer.headers["Server"] == "stele"
    assert answer.headers["Content-Type"] == "application/problem+json"
