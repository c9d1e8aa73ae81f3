"""Clients that do not read their answers: what they cost a node is bounded in size and in time."""

from __future__ import annotations

import random
import select
import socket
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from node import limits
from node.api.edge import connection as edge_connection
from node.api.edge import unread as edge_unread
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


DOCUMENT_SIZE_BYTES = 1_000_000


def get(path: str, method: str = "GET", headers: str = "") -> bytes:
    return f"{method} /v1/ledgers/{path} HTTP/1.1\r\nHost: x\r\n{headers}\r\n".encode()


@contextmanager
def unread(port: int, request: bytes, times: int) -> Iterator[socket.socket]:
    """A connection on which `times` requests are pipelined and no answer is read."""
    with socket.socket() as connection:
        # A small window, so that what the node cannot send stays with the node.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(("127.0.0.1", port))
        connection.settimeout(60)
        connection.sendall(request * times)
        yield connection


def ended(connection: socket.socket) -> bool:
    """Whether the node has reset the connection; nothing is read from it."""
    poll = select.poll()
    poll.register(connection, select.POLLERR)
    return bool(poll.poll(0))


def until_disconnected(node: ServedNode, connection: socket.socket) -> None:
    eventually(lambda: metric(node, "stele_http_unread_bytes") > 0, "an answer is stuck")
    node.advance_until(lambda: ended(connection), edge_connection.UNREAD_TIMEOUT_S)


def metric(node: ServedNode, name: str) -> float:
    lines = node.ask("GET", "/metrics").body.decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))


@pytest.fixture
def large(node: ServedNode, ledger: str) -> str:
    """The path of a document of 1 MB."""
    eventually(lambda: metric(node, "stele_http_unread_bytes") == 0, "other tests' connections are closed")
    path = f"{ledger}/tables/cars/documents/large"
    assert node.ask("PUT", f"/v1/ledgers/{path}", {"x": "a" * DOCUMENT_SIZE_BYTES}).status == 201
    return path


def test_pipelined_requests_cost_a_node_one_answer_a_connection(node: ServedNode, large: str) -> None:
    with ExitStack() as stack:
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        for _ in range(4):
            stack.enter_context(unread(node.port, get(f"{large}?consistency=snapshot"), 100))
        eventually(
            lambda: metric(node, "stele_http_unread_bytes") > 2 * DOCUMENT_SIZE_BYTES, "answers are stuck"
        )
        for _ in range(100):  # Each takes turns of the loop, in which the node could answer the others.
            assert node.ask("GET", "/livez").status == 200
        assert tracemalloc.get_traced_memory()[1] < 30 * DOCUMENT_SIZE_BYTES


@pytest.mark.parametrize("ending", ["", "Connection: close\r\n"])
def test_a_client_that_does_not_read_is_disconnected(node: ServedNode, large: str, ending: str) -> None:
    before = metric(node, "stele_http_slow_readers_total")
    with unread(node.port, get(large, headers=ending), 1 if ending else 5) as connection:
        until_disconnected(node, connection)
    assert metric(node, "stele_http_slow_readers_total") == before + 1
    assert metric(node, "stele_http_unread_bytes") == 0


def test_a_backup_waits_longer_for_its_client(node: ServedNode, large: str) -> None:
    """The client also waits for an object store."""
    content = {"x": random.randbytes(DOCUMENT_SIZE_BYTES // 2).hex()}
    assert node.ask("PUT", f"/v1/ledgers/{large}", content).status == 200
    request = b"POST /v1/backup HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{}"
    with unread(node.port, request, 1) as backup:
        eventually(lambda: metric(node, "stele_http_unread_bytes") > 0, "the backup waits")
        for _ in range(5):
            node.advance(edge_connection.UNREAD_TIMEOUT_S)
        assert not ended(backup)
    eventually(lambda: metric(node, "stele_http_unread_bytes") == 0, "the backup ends")


def test_a_client_that_reads_slowly_gets_everything(node: ServedNode, large: str) -> None:
    large += "?consistency=snapshot"
    request = get(large) * 2 + get(large, "HEAD") + get(large, headers="Connection: close\r\n")
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as connection:
        connection.sendall(request)
        answer = b""
        while piece := connection.recv(100_000):
            answer += piece
            node.advance(1.5 * edge_connection.UNREAD_TIMEOUT_S * len(piece) / DOCUMENT_SIZE_BYTES)
    assert answer.count(b"HTTP/1.1 200 OK") == 4
    assert answer.count(b"a" * DOCUMENT_SIZE_BYTES) == 3


def test_small_answers_that_nobody_reads_do_not_gather(node: ServedNode, large: str) -> None:
    """HEAD and 304 cost a client 100 bytes each, and a node as much work as others."""
    requests = get(large, "HEAD") + get(large, headers="If-None-Match: *\r\n")
    with unread(node.port, b"", 0) as connection:
        connection.settimeout(0.5)
        with pytest.raises(TimeoutError):
            connection.sendall(requests * 200_000)
        assert metric(node, "stele_http_unread_bytes") < 100_000


def test_all_unread_answers_together_have_a_bound(
    node: ServedNode, large: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(edge_unread, "UNREAD_ANSWERS_BYTES_MAX", 5 * DOCUMENT_SIZE_BYTES)
    before = metric(node, "stele_http_slow_readers_total")
    with ExitStack() as open_connections:
        connections = [open_connections.enter_context(unread(node.port, get(large), 20)) for _ in range(12)]
        eventually(lambda: metric(node, "stele_http_slow_readers_total") >= before + 7, "some end")
        assert metric(node, "stele_http_unread_bytes") <= 5 * DOCUMENT_SIZE_BYTES
        assert not all(ended(connection) for connection in connections)
        assert len(node.ask("GET", f"/v1/ledgers/{large}").body) > DOCUMENT_SIZE_BYTES
    eventually(lambda: metric(node, "stele_http_unread_bytes") == 0, "what was unread is dropped")


def test_a_node_stops_while_a_client_does_not_read(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SHUTDOWN_REQUESTS_TIMEOUT_S", 0.3)
    node = ServedNode(tmp_path_factory.mktemp("stopping")).start()
    ledger = node.ledger("l")
    path = f"{ledger}/tables/cars/documents/large"
    assert node.ask("PUT", f"/v1/ledgers/{path}", {"x": "a" * DOCUMENT_SIZE_BYTES}).status == 201
    with unread(node.port, get(path), 5):
        eventually(lambda: metric(node, "stele_http_unread_bytes") > 0, "an answer is stuck")
        node.stop()
