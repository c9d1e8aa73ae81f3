"""One principal cannot take all of a node's connections or bulk loads."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from multiprocessing.connection import wait as wait_readable

import pytest

from node.api.v1 import bulk as v1_bulk
from node.upkeep import open_files
from tests.node.guarded import Guarded
from tests.waiting import eventually

pytestmark = pytest.mark.system


DOCUMENT = "/v1/ledgers/cars/tables/default/documents/a"
Begin = Callable[[str], socket.socket]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for path in ("/v1/ledgers/cars", "/v1/ledgers/cars/tables/default"):
        assert served.send(served.admin, "PUT", path).status == 201
    yield served
    served.stop()


@pytest.fixture
def begin(node: Guarded) -> Iterator[Begin]:
    """Sends the head of a request on a new connection."""
    with ExitStack() as stack:

        def send(head: str) -> socket.socket:
            client = stack.enter_context(socket.create_connection(("127.0.0.1", node.port), timeout=30))
            client.sendall(head.replace("\n", "\r\n").encode())
            return client

        yield send


def answered(clients: list[socket.socket]) -> list[socket.socket]:
    return [client for client in clients if wait_readable([client], 0)]


def test_waiting_requests_leave_connections_for_others(
    node: Guarded, begin: Begin, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = node.token("greedy", "reader")
    monkeypatch.setattr(open_files, "CONNECTIONS_MAX", 16)
    seq = node.send(node.admin, "PUT", DOCUMENT, {}).json["seq"]
    target = f"{DOCUMENT}?consistency=snapshot&min_seq={seq + 999}"
    head = f"GET {target} HTTP/1.1\nHost: x\nAuthorization: Bearer {token}\n\n"
    clients = [begin(head * 3) for _ in range(12)]
    eventually(lambda: len(answered(clients)) >= 4, "the requests beyond the share are refused")
    assert all(each.recv(100).startswith(b"HTTP/1.1 429") for each in answered(clients))
    for _ in range(8):
        assert begin(head * 3).recv(100).startswith(b"HTTP/1.1 429")
    assert node.send(node.admin, "PUT", DOCUMENT, {}).status == 200


def test_finished_and_refused_requests_free_the_share(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    token = node.token("steady", "reader")
    monkeypatch.setattr(open_files, "CONNECTIONS_MAX", 32)
    for _ in range(20):
        assert node.send(token, "GET", "/v1/access/whoami").status == 200
        assert node.send(token, "PUT", DOCUMENT, {}).status == 403


def test_bulk_loads_are_shared(node: Guarded, begin: Begin, monkeypatch: pytest.MonkeyPatch) -> None:
    token, bulk = node.token("loader", "writer"), "/v1/ledgers/cars/bulk?table=default"
    monkeypatch.setattr(v1_bulk, "BULK_LOADS_MAX", 2)
    line = b'{"key":"b","data":{}}\n'
    load = begin(
        f"POST {bulk} HTTP/1.1\nHost: x\nAuthorization: Bearer {token}\nTransfer-Encoding: chunked\n"
        "Accept: application/x-ndjson\n\n"
    )
    load.sendall(b"%x\r\n%b\r\n" % (len(line), line))
    assert load.recv(100).startswith(b"HTTP/1.1 200")
    assert node.send(token, "POST", bulk, line).slug == "overloaded"
    assert node.send(node.admin, "POST", bulk, line).status == 200
