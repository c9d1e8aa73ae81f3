"""Queries over HTTP: one view of all tables, what the sender may read, and limits that no query gets past."""

from __future__ import annotations

import asyncio
import collections
import json
import os
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

from node import limits
from node.api.edge import connection as edge_connection
from node.api.edge.route import NDJSON
from node.service import query_workers
from stele.client import BlockingClient, Invalid, Unavailable
from tests.node.guarded import Guarded
from tests.node.served import Answer, ServedNode
from tests.procfs import children_running
from tests.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.real_starts]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("node"), {})
    served.start()
    served.ledger("shop")
    assert served.ask("PUT", "/v1/ledgers/shop/tables/makers").status == 201
    cars = b"".join(b'{"key":"c%d","data":{"n":%d,"maker":%d}}\n' % (n, n, n % 3) for n in range(3000))
    assert b'"refused":0' in served.ask("POST", "/v1/ledgers/shop/bulk?table=cars", cars).body
    for number, name in enumerate(("Saab", "Volvo")):
        path = f"/v1/ledgers/shop/tables/makers/documents/{number}"
        assert served.ask("PUT", path, {"id": number, "name": name}).status == 201
    yield served
    served.stop()


def ask(node: ServedNode, statement: str, *parameters: Any, view: str = "") -> Answer:
    body = {"statement": statement, "parameters": list(parameters)}
    return node.ask("POST", f"/v1/ledgers/shop/query?{view}", body)


def test_tables_are_joined_grouped_and_found_by_key(node: ServedNode) -> None:
    joined = ask(
        node,
        "SELECT m.name, COUNT(*) AS n FROM cars AS c JOIN makers AS m ON c.maker = m.id "
        "WHERE c.n < ? GROUP BY m.name ORDER BY m.name",
        300,
    )
    assert joined.json["rows"] == [{"name": "Saab", "n": 100}, {"name": "Volvo", "n": 100}]
    found = ask(node, "SELECT * FROM cars BY id WHERE id = ?", "c7")
    assert found.json["rows"] == [{"n": 7, "maker": 1, "id": "c7"}]


def test_a_query_shows_one_block(node: ServedNode) -> None:
    before = ask(node, "SELECT COUNT(*) AS n FROM makers").json["read_seq"]
    node.ask("PUT", "/v1/ledgers/shop/tables/makers/documents/2", {"id": 2, "name": "Tatra"})
    node.ask("DELETE", "/v1/ledgers/shop/tables/makers/documents/0")
    names = "SELECT VALUE name FROM makers ORDER BY name"
    assert ask(node, names).json["rows"] == ["Tatra", "Volvo"]
    assert ask(node, names, view=f"as_of_seq={before}").json["rows"] == ["Saab", "Volvo"]


@pytest.fixture
def running(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """The queries whose time has begun to run."""
    found, exchange = [], query_workers.QueryWorkers._exchange_messages

    def note(workers, query, *arguments):
        found.append(query)
        return exchange(workers, query, *arguments)

    monkeypatch.setattr(query_workers.QueryWorkers, "_exchange_messages", note)
    return found


def test_queries_end_when_their_time_is_over(node: ServedNode, running: list[Any]) -> None:
    endless = "SELECT COUNT(*) FROM cars AS a, cars AS b, cars AS c"
    with ThreadPoolExecutor(limits.QUERIES_MAX) as clients:
        answers = clients.map(lambda _: ask(node, endless), range(limits.QUERIES_MAX))
        eventually(lambda: len(running) == limits.QUERIES_MAX, "all run")
        node.advance(limits.QUERY_TIMEOUT_S)
        assert [each.slug for each in answers] == ["query-too-large"] * limits.QUERIES_MAX


def test_rows_and_memory_are_limited(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    assert ask(node, "SELECT a.n FROM cars AS a, cars AS b").slug == "query-too-large"
    hungry = f"SELECT VALUE '{'x' * 10_000}' || CAST(b.n AS STRING) FROM cars AS a, cars AS b ORDER BY a.n"  # noqa: S608
    monkeypatch.setattr(limits, "QUERY_MEMORY_SIZE_BYTES_MAX", 160 << 20)
    assert ask(node, hungry).slug == "query-too-large"
    assert ask(node, "SELECT 1").json["rows"] == [{"_1": 1}]


@pytest.mark.extended
def test_a_timeout_names_the_index_that_is_missing(node: ServedNode, running: list[Any]) -> None:
    statement = "SELECT (SELECT COUNT(*) FROM cars AS b WHERE b.n < a.n) AS n FROM cars AS a"
    with ThreadPoolExecutor(1) as client:
        asked = client.submit(ask, node, statement)
        eventually(lambda: running and running[0].missing_indexes, "the query is planned")
        node.advance(limits.QUERY_TIMEOUT_S)
    assert asked.result().slug == "query-too-large"
    assert "CREATE INDEX ON cars (n)" in asked.result().json["detail"]


def test_errors_reach_the_client(node: ServedNode) -> None:
    assert ask(node, "SELECT * FROM cars WHERE n = ?").slug == "query-invalid"
    with BlockingClient(node.url) as client:
        shop = client.ledger("shop")
        assert shop.query("SELECT VALUE n FROM cars WHERE n IN ? ORDER BY n", [3, 1]) == [1, 3]
        with pytest.raises(Invalid, match="did you mean cars"):
            shop.query("SELECT * FROM carz")
        assert shop.query("SELECT VALUE makr FROM cars LIMIT 1") == [None]
        for query in (shop.query, lambda *given, **options: list(shop.rows(*given, **options))):
            with pytest.raises(Invalid, match="line 1, column 14: there is no field 'makr'"):
                query("SELECT VALUE makr FROM cars LIMIT 1", strict=True)


def streamed(node: ServedNode, statement: str) -> Answer:
    return node.ask("POST", "/v1/ledgers/shop/query", {"statement": statement}, {"Accept": NDJSON})


def test_rows_are_streamed_without_a_limit_of_their_number(node: ServedNode) -> None:
    answer = streamed(node, "SELECT VALUE a.n FROM cars AS a, cars AS b LIMIT 20000")
    *rows, end = answer.body.splitlines()
    assert len(rows) == 20_000 > limits.QUERY_ROWS_MAX
    assert rows[0] == b'{"row":0}'
    assert json.loads(end) == {
        "rows": len(rows),
        "read_seq": int(answer.headers["Stele-Read-Seq"]),
        "erased": 0,
    }
    assert streamed(node, "SELECT VALUE n FROM cars WHERE n < 0").body.startswith(b'{"rows":0,')
    assert streamed(node, "SELECT * FROM carz").slug == "query-invalid"


def test_a_streamed_row_is_bounded(node: ServedNode) -> None:
    """The node holds a whole row in memory."""
    text = "TEXT_REPLACE('" + 1000 * "x" + "', 'x', '" + 3000 * "y" + "')"
    assert streamed(node, f"[{text}, {text}, {text}]").slug == "query-too-large"
    assert streamed(node, f"[{text}]").status == 200


def test_rows_that_are_not_all_end_with_the_problem(node: ServedNode) -> None:
    failing = "SELECT VALUE n / (n - 2999) FROM cars"
    *rows, end = streamed(node, failing).body.splitlines()
    assert 1000 <= len(rows) < 3000
    assert json.loads(end)["problem"]["type"] == "urn:stele:problem:query-invalid"
    with BlockingClient(node.url) as client:
        found = client.ledger("shop").rows(failing)
        assert next(found) == 0
        with pytest.raises(Invalid, match="zero"):
            list(found)


ENDLESS = "SELECT a.n AS n FROM cars AS a, cars AS b, cars AS c"


def begun(node: ServedNode, statement: str) -> socket.socket:
    """A connection whose query is on its way. It ends when that is closed."""
    body = json.dumps({"statement": statement}).encode()
    head = b"POST /v1/ledgers/shop/query HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(body)
    connection = socket.create_connection(("127.0.0.1", node.port))
    connection.sendall(head + body)
    return connection


def test_a_query_ends_when_its_client_leaves(node: ServedNode) -> None:
    """The last one finds no rows, and reads no more documents: nothing but the connection says it."""
    with BlockingClient(node.url) as client:
        for _ in range(limits.QUERIES_MAX + 1):
            rows = client.ledger("shop").rows(ENDLESS)
            assert next(rows) == {"n": 0}
            rows.close()
    with begun(node, f"{ENDLESS} WHERE a.n + b.n + c.n < 0"):
        node.until_handling(1)
    node.until_idle()


@pytest.mark.extended
def test_queries_that_compute_for_long_make_way_for_others(
    node: ServedNode, running: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(query_workers, "QUERY_LONG_S", 0.5)
    with ExitStack() as connections:
        count = limits.QUERIES_MAX + query_workers.QUERIES_LONG_MAX
        for earlier in range(count):
            connections.enter_context(begun(node, "SELECT COUNT(*) FROM cars AS a, cars AS b, cars AS c"))
            eventually(lambda earlier=earlier: len(running) > earlier, "the query's worker has started")
        node.until_handling(count)
        for _ in range(3):
            assert ask(node, "SELECT 1").json["rows"] == [{"_1": 1}]
    node.until_idle()


def query_processes() -> list[Path]:
    """The folders in /proc of the processes that run queries."""
    return [Path(f"/proc/{pid}") for pid in children_running("node.query.worker")]


def test_the_kernel_ends_queries_before_the_node_when_memory_runs_out(node: ServedNode) -> None:
    assert ask(node, "SELECT 1").status == 200
    assert {(each / "oom_score_adj").read_text().strip() for each in query_processes()} == {"1000"}


def test_an_idle_process_that_was_killed_is_replaced(node: ServedNode) -> None:
    assert ask(node, "SELECT 1").status == 200
    killed = query_processes()
    assert killed
    for each in killed:
        os.kill(int(each.name), signal.SIGKILL)
    eventually(lambda: not any(each.exists() for each in killed), "the processes are gone")
    assert ask(node, "SELECT 1").status == 200


@pytest.mark.extended
def test_a_stream_outlasts_the_timeout_while_it_is_read_until_its_time_is_over(node, monkeypatch):
    # The node's clock also counts real time, so the limits are far longer than a test may take.
    monkeypatch.setattr(limits, "QUERY_TIMEOUT_S", 100 * limits.QUERY_TIMEOUT_S)
    monkeypatch.setattr(edge_connection, "UNREAD_TIMEOUT_S", 100 * edge_connection.UNREAD_TIMEOUT_S)
    monkeypatch.setattr(query_workers, "QUERY_STREAMED_S_MAX", 2 * limits.QUERY_TIMEOUT_S)
    # Large rows, of which the buffers between node and client hold few.
    large = ENDLESS.replace("a.n AS n", f"'{'x' * 5_000}' AS text")
    with BlockingClient(node.url) as client:
        rows = client.ledger("shop").rows(large)
        next(rows)
        # In steps: the connection would end if the client read nothing for as long.
        for _ in range(3):
            node.advance(0.45 * limits.QUERY_TIMEOUT_S)
            assert len(list(islice(rows, 10_000))) == 10_000
        node.advance(0.65 * limits.QUERY_TIMEOUT_S)
        with pytest.raises(Invalid, match=f"{limits.QUERY_TIMEOUT_S:g} s"):
            collections.deque(rows, maxlen=0)


@pytest.mark.extended
def test_slow_readers_make_way_for_others(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUERY_TIMEOUT_S", "QUERY_SLOT_TIMEOUT_S"):
        monkeypatch.setattr(limits, name, 300.0)
    monkeypatch.setattr(query_workers, "QUERY_LONG_S", 300.0)
    monkeypatch.setattr(query_workers, "QUERY_READER_WAIT_S", 0.3)
    end = query_workers.end_async

    async def end_slowly(process: asyncio.subprocess.Process) -> None:
        """So that there is time to end another query for the same turn."""
        await asyncio.sleep(3 * query_workers.QUERY_READER_WAIT_S)
        await end(process)

    monkeypatch.setattr(query_workers, "end_async", end_slowly)
    # More than the buffers on the way hold.
    large = "SELECT n, '…' AS text FROM cars".replace("…", "x" * 10_000)
    refusals, complete = [], 0
    with BlockingClient(node.url) as client:
        unread = [client.ledger("shop").rows(large) for _ in range(limits.QUERIES_MAX)]
        assert [next(rows)["n"] for rows in unread] == [0] * limits.QUERIES_MAX
        assert ask(node, "SELECT 1").json["rows"] == [{"_1": 1}]
        for rows in unread:
            try:
                complete += len(list(rows)) == 2_999
            except Unavailable as refusal:
                refusals.append(str(refusal))
    assert complete == limits.QUERIES_MAX - 1
    assert "reads its rows slowly" in refusals[0]


def test_a_query_sees_only_what_its_sender_may_read(tmp_path: Path) -> None:
    guarded = Guarded(tmp_path, {"access_control": True})
    guarded.start()
    try:
        for path in ("", "/tables/open", "/tables/closed"):
            assert guarded.send(guarded.admin, "PUT", f"/v1/ledgers/shop{path}").status == 201
        reader = guarded.token("reader")
        granted = "/v1/access/grants/reader/reader?ledger=shop&table=open"
        assert guarded.send(guarded.admin, "PUT", granted).status == 201

        def query(token: str, table: str) -> Answer:
            body = b'{"statement":"SELECT * FROM %b"}' % table.encode()
            return guarded.send(token, "POST", "/v1/ledgers/shop/query", body)

        assert query(reader, "open").status == 200
        assert query(reader, "closed").slug == "query-invalid"
        assert b"closed" not in query(reader, "close").body
        assert query(guarded.token("nobody"), "open").slug == "forbidden"
        assert query(guarded.admin, "closed").status == 200
    finally:
        guarded.stop()
