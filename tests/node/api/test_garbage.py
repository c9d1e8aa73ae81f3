"""Failed requests free their data at once: Python collects cycles by their number, not by their size."""

from __future__ import annotations

import gc
import json
import socket
import tracemalloc
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from urllib.parse import urlencode

import pytest
from botocore.exceptions import ClientError

from node.qldb import sessions
from tests.node.qldb.driver import Driver
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


LEDGER = "/v1/ledgers/large"
TEXT = "x" * 800_000
DOCUMENT = json.dumps({"text": TEXT}).encode()
FAILS_LATE = {"statement": "SELECT text, 1 / (n - 5) AS q FROM cars"}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("node")).start()
    served.ledger("large")
    for n in range(6):
        path = f"{LEDGER}/tables/cars/documents/k{n}"
        assert served.ask("PUT", path, {"n": n, "text": TEXT}).status == 201
    yield served
    served.stop()


def refused(node: ServedNode, method: str, path: str, body: bytes | dict[str, str], **headers: str) -> None:
    assert 400 <= node.ask(method, path, body, headers).status < 500


def qldb_rows(node: ServedNode) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sessions, "QLDB_UNREAD_TOTAL_BYTES_MAX", 0)
        with pytest.raises(ClientError, match="too many rows"):
            Driver(node.url, "large").run("SELECT * FROM cars")


def qldb_body(node: ServedNode) -> None:
    refused(node, "POST", "/", DOCUMENT)


def query(node: ServedNode) -> None:
    refused(node, "POST", f"{LEDGER}/query", FAILS_LATE)


def streamed_query(node: ServedNode) -> None:
    answer = node.ask("POST", f"{LEDGER}/query", FAILS_LATE, {"Accept": "application/x-ndjson"})
    assert b'{"problem":' in answer.body


def statement(node: ServedNode) -> None:
    refused(node, "POST", f"{LEDGER}/query", {"statement": "UPDATE cars SET n = 1 / (n - 5)"})


def session(node: ServedNode) -> None:
    path = node.ask("POST", f"{LEDGER}/sessions").headers["Location"]
    assert node.ask("PUT", f"{path}/tables/cars/documents/new", DOCUMENT).status < 300
    refused(node, "POST", f"{path}/query", FAILS_LATE)
    node.ask("DELETE", path)


def invalid_body(node: ServedNode) -> None:
    refused(node, "POST", f"{LEDGER}/transactions", DOCUMENT * 4)


def wrong_body(node: ServedNode) -> None:
    refused(node, "POST", f"{LEDGER}/transactions", DOCUMENT)


def large_body(node: ServedNode) -> None:
    refused(node, "PUT", f"{LEDGER}/tables/cars/documents/k", DOCUMENT * 5)


def condition(node: ServedNode) -> None:
    refused(node, "PUT", f"{LEDGER}/tables/cars/documents/k0", DOCUMENT, **{"If-None-Match": "*"})


def bulk(node: ServedNode) -> None:
    lines = b'{"data":%b}\n{"data":%b\n' % (DOCUMENT, DOCUMENT)
    node.ask("POST", f"{LEDGER}/bulk?table=missing", lines)
    node.ask("POST", f"{LEDGER}/bulk?table=cars", lines[len(DOCUMENT) + 10 :])


def console(node: ServedNode) -> None:
    headers = {"Origin": node.url, "Content-Type": "application/x-www-form-urlencoded"}
    form = urlencode({**FAILS_LATE, "parameters": f'"{TEXT}"'}).encode()
    assert b"<textarea" in node.ask("POST", "/console/ledgers/large/query", form, headers).body


def hang_up(node: ServedNode, line: str, body: bytes, missing_bytes: int = 0) -> None:
    head = f"{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body) + missing_bytes}\r\n"
    with socket.create_connection(("127.0.0.1", node.port)) as connection:
        connection.sendall(f"{head}Accept: application/x-ndjson\r\n\r\n".encode() + body)
        if not missing_bytes:
            assert connection.recv(20).startswith(b"HTTP/1.1 200")


def left_body(node: ServedNode) -> None:
    hang_up(node, f"POST {LEDGER}/transactions", DOCUMENT * 4, 1)


def left_bulk(node: ServedNode) -> None:
    hang_up(node, f"POST {LEDGER}/bulk?table=cars", DOCUMENT, 1)


def left_stream(node: ServedNode) -> None:
    hang_up(node, f"POST {LEDGER}/query", b'{"statement":"SELECT a.text FROM cars a, cars b"}')


def left_page(node: ServedNode) -> None:
    hang_up(node, f"GET {LEDGER}/tables/cars/documents", b"")


def large_blocks() -> Counter[str]:
    """Bytes by the line that allocated them. Small blocks are left out: Amazon's client leaves many."""
    found = Counter[str]()
    for each in tracemalloc.take_snapshot().traces:
        if each.size > 10_000:
            found[str(each.traceback)] += each.size
    return found


@pytest.mark.parametrize(
    "fail",
    [
        *(qldb_rows, qldb_body, query, streamed_query, statement, session, console),
        *(invalid_body, wrong_body, large_body, condition, bulk),
        *(left_body, left_bulk, left_stream, left_page),
    ],
)
def test_a_failed_request_leaves_no_large_garbage(
    node: ServedNode, fail: Callable[[ServedNode], None]
) -> None:
    check_garbage(node, fail)


def check_garbage(node: ServedNode, fail: Callable[[ServedNode], None], *others: ServedNode) -> None:
    """`others` are all other nodes of this process."""
    with ExitStack() as stack:
        gc.disable()
        stack.callback(gc.enable)
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        fail(node)
        # A node frees an answer only once it has noticed that the connection is closed.
        for each in (node, *others) * 3:
            each.until_idle()
        for each in (node, *others):  # Otherwise, memory that a node frees meanwhile would count as garbage.
            stack.enter_context(each.paused())
        before = large_blocks()
        gc.collect()
        freed = before - large_blocks()
    assert freed.total() < len(TEXT) // 2, freed
