"""Three real nodes: what only the leader can do is passed on to it, once."""

from __future__ import annotations

import asyncio
import copy
import json
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection, IncompleteRead
from typing import Any

import pytest
from aiohttp import ClientResponse

from consensus.replica import Replica
from consensus.wire.handshake import PROTOCOL_VERSION_MAX
from node import limits
from node.api.edge import forward
from node.config import Peer
from node.service import cosigned_answers
from node.service.query_workers import QueryWorkers
from node.service.statements import Done, Statements
from tests.cluster.members import Members
from tests.cluster.settled import settled
from tests.node.api import test_garbage as garbage
from tests.node.api.test_writes import lines_of, put
from tests.node.qldb.driver import Driver
from tests.node.served import STARTED_WITHIN_S, ServedNode
from tests.ports import free_port
from tests.waiting import eventually, eventually_async

pytestmark = pytest.mark.system

MANY = 300
"""Requests at once of one client."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[ServedNode]]:
    """They run in this process, because the tests patch them."""
    ports = [(free_port(), free_port()) for _ in range(3)]
    peers = tuple(
        Peer(
            id=f"n{number}",
            zone=f"zone-{number}",
            raft_host="127.0.0.1",
            raft_port=raft_port,
            http_url=f"http://127.0.0.1:{http_port}",
        )
        for number, (http_port, raft_port) in enumerate(ports)
    )
    directory = tmp_path_factory.mktemp("cluster")
    nodes = [
        ServedNode(
            directory,
            {
                "node_id": peer.id,
                "data_dir": directory / peer.id,
                "peers": peers,
                "http_port": http_port,
                "raft_port": raft_port,
            },
        )
        for peer, (http_port, raft_port) in zip(peers, ports, strict=True)
    ]
    for node in nodes:
        node.begin()
    for node in nodes:
        node.until_ready()
    nodes[0].ledger("books")
    yield nodes
    for node in nodes:
        if node.running:
            node.stop()


def leader_and_follower(cluster: list[ServedNode]) -> tuple[ServedNode, ServedNode]:
    leader_id = settled(node.url for node in cluster)
    leader = next(node for node in cluster if node.config.node_id == leader_id)
    follower = next(node for node in cluster if node.config.node_id != leader_id)
    return leader, follower


def test_any_node_takes_a_write_and_a_strong_read(cluster: list[ServedNode]) -> None:
    leader, _ = leader_and_follower(cluster)
    for number, node in enumerate(cluster):
        path = f"/v1/ledgers/books/tables/cars/documents/%C3%A4%20{number}"
        written = node.ask("PUT", path, {"n": number}, {"X-Request-Id": f"r{number}"})
        assert (written.status, written.headers["Location"]) == (201, path)
        assert node.ask("GET", path).headers["ETag"] == written.headers["ETag"]
        assert written.headers["X-Stele-Node"] == leader.config.node_id
        assert written.headers["X-Request-Id"] == f"r{number}"
        for reader in cluster:
            assert reader.ask("GET", path).json["data"] == {"n": number}
            shown = reader.ask("GET", f"{path}?consistency=snapshot&min_seq={written.json['seq']}")
            assert shown.headers["X-Stele-Node"] == reader.config.node_id
            assert shown.json["data"] == {"n": number}


@pytest.mark.parametrize("fail", [garbage.invalid_body, garbage.qldb_body, garbage.left_bulk])
def test_a_forwarded_body_is_freed_at_once(cluster: list[ServedNode], fail: Any) -> None:
    leader, follower = leader_and_follower(cluster)
    leader.ledger("large")
    garbage.check_garbage(follower, fail, *(each for each in cluster if each is not follower))


def test_a_load_ends_if_the_connection_to_the_leader_breaks_at_its_end(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, follower = leader_and_follower(cluster)
    read_on = forward._Body._read_on

    async def break_at_the_end(body):
        async for chunk in read_on(body):
            yield chunk
        body._answer.connection.transport.abort()

    monkeypatch.setattr(forward._Body, "_read_on", break_at_the_end)
    with closing(HTTPConnection("127.0.0.1", follower.port, timeout=20)) as sender:
        headers = {"Transfer-Encoding": "chunked", "Accept": "application/x-ndjson"}
        sender.request("POST", "/v1/ledgers/books/bulk", b"1\r\n\n\r\n", headers)
        with sender.sock.dup() as upload, sender.getresponse() as response:
            assert response.status == 200
            upload.sendall(b"0\r\n\r\n")
            with pytest.raises((IncompleteRead, ConnectionResetError)):
                response.read()


def test_a_load_ends_if_its_sender_leaves_just_as_the_leader_responds(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower = leader_and_follower(cluster)
    start, responded = ClientResponse.start, threading.Event()

    async def start_late(response, connection):
        await start(response, connection)
        if response.url.name == "bulk":
            responded.set()
            await eventually_async(connection.protocol.exception, "the body breaks off")
        return response

    monkeypatch.setattr(ClientResponse, "start", start_late)
    head = b"POST /v1/ledgers/books/bulk?table=cars HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n"
    with socket.create_connection(("127.0.0.1", follower.port)) as sender:
        sender.sendall(head + b"Accept: application/x-ndjson\r\n\r\n{")
        assert responded.wait(STARTED_WITHIN_S)
    follower.until_idle()
    leader.until_idle()


def test_a_follower_adds_no_user_agent_that_changes_the_response(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/keyed"
    assert leader.ask("PUT", path, {"fields": ["id STRING PRIMARY KEY"]}).status == 201
    assert follower.ask("GET", path).json["declaration"] == leader.ask("GET", path).json["declaration"]


def test_any_node_takes_a_query(cluster: list[ServedNode]) -> None:
    leader, _ = leader_and_follower(cluster)
    leader.ask("PUT", "/v1/ledgers/books/tables/cars/documents/queried", {"n": 7})
    for node in cluster:
        asked = {"statement": "SELECT n FROM cars BY id WHERE id = ?", "parameters": ["queried"]}
        answer = node.ask("POST", "/v1/ledgers/books/query", asked)
        assert (answer.json["rows"], answer.headers["X-Stele-Node"]) == ([{"n": 7}], leader.config.node_id)


def test_any_node_takes_a_transaction_which_ends_with_its_leader(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    sessions = "/v1/ledgers/books/sessions"
    begun = [follower.ask("POST", sessions).json["session"] for _ in range(2)]
    for session in begun:
        path = f"{sessions}/{session}/tables/cars/documents/{session}"
        assert follower.ask("PUT", path, {}).status == 204
        assert leader.ask("GET", path).status == 200
    committed = follower.ask("POST", f"{sessions}/{begun[0]}/commit")
    assert committed.json["tx"] == begun[0]

    assert leader.ask("POST", "/v1/cluster/transfer", {"target": follower.config.node_id}).status == 200
    until_known(cluster, follower.config.node_id)
    for node in cluster:
        assert node.ask("POST", f"{sessions}/{begun[0]}/commit").json == committed.json
        assert node.ask("POST", f"{sessions}/{begun[1]}/commit").slug == "session-unknown"


def test_any_node_takes_a_statement_that_writes(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    for number, node in enumerate((leader, follower)):
        for consistency in ("strong", "snapshot"):
            asked = {"statement": "INSERT INTO cars VALUE {'n': ?}", "parameters": [number]}
            answer = node.ask("POST", f"/v1/ledgers/books/query?consistency={consistency}", asked)
            assert (len(answer.json["rows"]), answer.headers["X-Stele-Node"]) == (1, leader.config.node_id)
    at = leader.ask("GET", "/v1/ledgers/books/tables/cars/documents").json["documents"][-1]["at"]
    then = {"statement": "SELECT VALUE n FROM cars AS OF TIME ? LIMIT 1", "parameters": [at]}
    answer = follower.ask("POST", "/v1/ledgers/books/query?consistency=snapshot", then)
    assert len(answer.json["rows"]) == 1


def test_a_follower_waits_as_long_as_a_statement_may_take(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, follower = leader_and_follower(cluster)
    session = follower.ask("POST", "/v1/ledgers/books/sessions").json["session"]
    transaction = Driver(follower.url, "books").begin()
    run, statement = QueryWorkers.run, "SELECT COUNT(*) FROM cars"

    async def slowly(*arguments: Any) -> Any:
        await asyncio.sleep(1.0)  # Longer than a follower waits for other requests.
        return await run(*arguments)

    monkeypatch.setattr(QueryWorkers, "run", slowly)
    monkeypatch.setattr(limits, "FORWARD_ANSWER_TIMEOUT_S", 0.5)
    answer = follower.ask("POST", f"/v1/ledgers/books/sessions/{session}/query", {"statement": statement})
    assert answer.status == 200
    assert len(transaction.execute(statement)) <= 1


def test_lists_of_tokens_and_grants_are_the_leaders(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    for path in ("tokens", "grants"):
        answer = follower.ask("GET", f"/v1/access/{path}")
        assert (answer.status, answer.headers["X-Stele-Node"]) == (200, leader.config.node_id)


def test_a_query_that_was_passed_on_ends_when_its_client_leaves(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    for number in range(3):
        leader.ask("PUT", f"/v1/ledgers/books/tables/cars/documents/{number}", {"n": number})
    tables = ", ".join(f"cars AS c{number}" for number in range(25))
    endless = f"SELECT VALUE 1 FROM {tables} WHERE c0.n > 3 + c24.n"  # noqa: S608
    body = json.dumps({"statement": endless}).encode()
    head = b"POST /v1/ledgers/books/query HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(body)
    with socket.create_connection(("127.0.0.1", follower.port)) as connection:
        connection.sendall(head + body)
        eventually(
            lambda: b"stele_http_requests_in_flight 2.0" in leader.ask("GET", "/metrics").body,
            "the leader answers the query",
        )
    leader.until_idle()
    follower.until_idle()


@pytest.mark.parametrize(("route", "workers"), [("query", 1), ("query/cosigned", 3)])
def test_a_long_query_outlasts_its_leaders_term_and_ends_everywhere_with_its_client(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch, route: str, workers: int
) -> None:
    leader, follower = leader_and_follower(cluster)
    monkeypatch.setattr(forward, "FORWARD_LEADER_POLL_S", 0.01)
    monkeypatch.setattr(cosigned_answers, "UNNEEDED_REPLICA_S", 0.0)
    probed, get = [], forward.Forwarder.get
    monkeypatch.setattr(forward.Forwarder, "get", lambda *given: probed.append(given[2]) or get(*given))

    def running() -> list[Any]:
        return [each for node in cluster for each in node.node.services.workers._running]

    digits = ", ".join(f"[0, 1, 2, 3, 4, 5, 6, 7, 8, 9] AS d{number}" for number in range(12))
    body = json.dumps({"statement": f"SELECT COUNT(*) FROM {digits}"})  # noqa: S608
    head = f"POST /v1/ledgers/books/{route}?timeout_s=500 HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}"
    with socket.create_connection(("127.0.0.1", follower.port)) as connection:
        connection.sendall(f"{head}\r\n\r\n{body}".encode())
        eventually(lambda: len(running()) == workers, "the query runs")
        begun = running()
        assert {each.timeout_s for each in begun} == {500}
        until_known(cluster, leader.ask("POST", "/v1/cluster/transfer").json["leader"])
        eventually(lambda: probed.count("/livez") > 3, "the follower probes the former leader")
        assert running() == begun
    eventually(lambda: all(each.process.returncode is not None for each in begun), "the workers have ended")
    assert not any(each.deadline.expired() for each in begun)


def test_a_half_closed_client_learns_how_to_settle_a_statement_that_was_passed_on(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, follower = leader_and_follower(cluster)
    commit, committed, answered = Statements.commit, threading.Event(), threading.Event()

    async def commit_and_wait(*arguments: Any) -> Done:
        done = await commit(*arguments)
        committed.set()
        await asyncio.to_thread(answered.wait, STARTED_WITHIN_S)
        return done

    body = b'{"statement": "INSERT INTO cars VALUE {\'n\': 1}"}'
    head = b"POST /v1/ledgers/books/query HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(body)
    with monkeypatch.context() as slow, socket.create_connection(("127.0.0.1", follower.port), 60) as client:
        slow.setattr(Statements, "commit", commit_and_wait)
        client.sendall(head + body)
        assert committed.wait(STARTED_WITHIN_S)
        client.shutdown(socket.SHUT_WR)
        problem = json.loads(client.makefile("rb").read().partition(b"\r\n\r\n")[2])
        answered.set()
    assert problem["type"] == "urn:stele:problem:outcome-unknown"
    assert follower.ask("GET", f"/v1/ledgers/books/transactions/{problem['tx']}").status == 200


def test_a_page_served_by_a_follower_may_write_through_it(cluster: list[ServedNode]) -> None:
    _, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/cars/documents/from-a-page"
    assert follower.ask("PUT", path, {}, {"Origin": follower.url}).status == 201
    assert follower.ask("PUT", path, {}, {"Origin": "https://evil.example"}).slug == "cross-origin"


def until_cosigned(node: ServedNode, ledger: str) -> None:
    """Wait until all have cosigned the ledger: a node's store must not be patched while it does that."""
    assert node.ask("GET", f"/v1/ledgers/{ledger}/export").status == 200  # Seals its last blocks.
    assert node.ask("GET", f"/v1/ledgers/{ledger}/checkpoint?cosignatures=3").status == 200


def test_a_node_that_is_behind_does_not_say_that_something_is_unknown(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower = leader_and_follower(cluster)
    number = json.loads(leader.ask("GET", "/v1/ledgers/books").body)["size"]
    assert leader.ask("PUT", "/v1/ledgers/newest").status == 201
    assert leader.ask("PUT", "/v1/ledgers/newest/tables/cars").status == 201
    assert leader.ask("PUT", "/v1/ledgers/newest/tables/cars/documents/k", {"n": 1}).json["seq"] == 2
    size = int(leader.ask("GET", "/v1/ledgers/newest/checkpoint").body.split(b"\n")[1])
    store = follower.node.services.store
    until_cosigned(follower, "newest")
    behind = copy.copy(store.machine)
    behind.ledgers = {name: state for name, state in behind.ledgers.items() if name != "newest"}
    document = "/v1/ledgers/newest/tables/cars/documents/k"
    with monkeypatch.context() as lagging:
        # As if the follower had not applied the ledger yet.
        with follower.paused():  # A ledger never vanishes in the middle of a step.
            lagging.setattr(store, "machine", behind)
        for path in (
            "/v1/ledgers/newest?consistency=snapshot",
            "/v1/ledgers/newest/tables/cars?consistency=snapshot",
            f"{document}?consistency=snapshot",
            f"{document}/history?consistency=snapshot",
            "/v1/ledgers/newest/blocks/2",
            "/v1/ledgers/newest/export?consistency=snapshot&to=2",
            f"/v1/ledgers/newest/checkpoints?size={size}",
        ):
            assert follower.ask("GET", path).status == 200, path
        waited = follower.ask("GET", f"{document}?consistency=snapshot&min_seq=2")
        assert (waited.status, waited.slug) == (503, "not-caught-up")
    for path in ("none", "books/tables/none", f"books/blocks/{number + 99}"):
        assert follower.ask("GET", f"/v1/ledgers/{path}").status == 404
    assert follower.ask("GET", "/v1/ledgers/none?consistency=snapshot").slug == "ledger-unknown"
    assert follower.ask("GET", "/v1/ledgers/books/checkpoints?size=999999").slug == "checkpoint-unknown"


def test_a_tile_that_a_node_lacks_comes_from_the_leader(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tlog/tile/entries/000.p/2"
    assert leader.ask("GET", "/v1/ledgers/books/checkpoint").status == 200
    until_cosigned(follower, "books")
    expected = leader.ask("GET", path).body
    shown = follower.ask("GET", path)
    assert (shown.body, shown.headers["X-Stele-Node"]) == (expected, follower.config.node_id)
    with monkeypatch.context() as lagging:
        with follower.paused():
            lagging.setattr(follower.node.services.store, "sealed", lambda _ledger: None)
        # The leader compresses for whom it answers, which is the follower, and the follower passes on bytes.
        passed_on = follower.ask("GET", path, headers={"Accept-Encoding": "gzip"})
        assert (passed_on.body, passed_on.headers["X-Stele-Node"]) == (expected, leader.config.node_id)
        assert passed_on.headers["Cache-Control"] == shown.headers["Cache-Control"]
    assert follower.ask("GET", "/v1/ledgers/books/tlog/tile/0/000").slug == "tile-unknown"


def test_problems_heads_and_large_answers_pass_through(cluster: list[ServedNode]) -> None:
    _, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/cars/documents/large"
    assert follower.ask("PUT", path, {"x": "a" * 1_000_000}).status == 201
    assert len(follower.ask("GET", path).body) > 1_000_000
    headed = follower.ask("HEAD", path)
    got = follower.ask("GET", path)
    assert (headed.status, headed.body) == (200, b"")
    for name in ("ETag", "Stele-Read-Seq", "Stele-Ledger-Id"):
        assert headed.headers[name] == got.headers[name]
    assert follower.ask("PUT", path, b"{").slug == "invalid-json"
    assert follower.ask("PUT", path, b"x" * ((1 << 20) + 1)).status == 413
    assert follower.ask("PUT", path, {"n": 1}, {"If-Match": '"7"'}).slug == "version-mismatch"
    assert follower.ask("GET", path, headers={"If-None-Match": got.headers["ETag"]}).status == 304
    assert follower.ask("GET", "/v1/ledgers/books/export").body.startswith(b'{"export":1')


def test_a_refusal_of_an_older_leader_may_be_due_to_its_version(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower = leader_and_follower(cluster)
    unknown = {"statement": "PURGE TABLE cars"}
    assert "version" not in follower.ask("POST", "/v1/ledgers/books/query", unknown).json["detail"]
    monkeypatch.setattr(Replica, "versions", lambda self: {leader.config.node_id: PROTOCOL_VERSION_MAX - 1})
    refused = follower.ask("POST", "/v1/ledgers/books/query", unknown)
    assert refused.status == 422
    assert f"the leader, {leader.config.node_id}, has an older version" in refused.json["detail"]


def test_writes_travel_together_through_a_follower(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    writes = [put("together"), put("malformed", "{")]
    lines = lines_of(follower.ask("POST", "/v1/ledgers/books/writes", {"writes": writes}))
    assert [each["status"] for each in lines] == [201, 400]
    assert {each["headers"]["X-Stele-Node"] for each in lines} == {leader.config.node_id}


def test_a_bulk_load_streams_through_a_follower(cluster: list[ServedNode]) -> None:
    _, follower = leader_and_follower(cluster)
    body = b"".join(b'{"table":"cars","key":"b%d","data":{"n":%d}}\n' % (n, n) for n in range(3000))
    answer = follower.ask("POST", "/v1/ledgers/books/bulk", body)
    lines = [json.loads(line) for line in answer.body.splitlines()]
    assert [line["line"] for line in lines[:-1]] == list(range(1, 3001))
    assert lines[-1] == {"done": True, "accepted": 3000, "refused": 0}
    refused = follower.ask("POST", "/v1/ledgers/books/bulk", body + b"nonsense")
    assert (refused.status, refused.body.endswith(b'"refused":1}\n')) == (422, True)


def test_a_sender_who_breaks_off_is_told_by_a_follower_too(cluster: list[ServedNode]) -> None:
    _, follower = leader_and_follower(cluster)

    def half_sent(method: str, path: str) -> bytes:
        head = f"{method} /v1/ledgers/books/{path} HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n"
        return follower.raw(head.encode() + b'{"key":"half","data":{}}', half_close=True)

    answer = half_sent("PUT", "tables/cars/documents/half")
    assert answer.startswith(b"HTTP/1.1 400")
    assert b"urn:stele:problem:incomplete-body" in answer
    # An answer that began already can only break off.
    assert b'"done":true' not in half_sent("POST", "bulk?table=cars")
    assert follower.ask("GET", "/v1/ledgers/books/tables/cars/documents/half").slug == "not-found"


def test_unfinished_bodies_at_a_follower_stop_nobody(cluster: list[ServedNode]) -> None:
    """As many as would fill the memory for bodies, were they whole."""
    _, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/cars/documents/large"
    head = "POST /v1/ledgers/books/transactions HTTP/1.1\r\nHost: x\r\nContent-Length: 4194304\r\n\r\n{"
    with ExitStack() as unfinished:
        for _ in range(MANY):
            address = ("127.0.0.1", follower.port)
            unfinished.enter_context(socket.create_connection(address, timeout=60)).sendall(head.encode())
        for node in cluster:
            assert node.ask("PUT", path, {"x": "a" * 1_000_000}).status in (200, 201)


def test_requests_that_wait_at_the_leader_stop_nobody_at_a_follower(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower = leader_and_follower(cluster)
    released, waiting_at_leader = asyncio.Event(), 0

    async def wait(*_: Any, **__: Any) -> str:
        nonlocal waiting_at_leader
        waiting_at_leader += 1
        await released.wait()
        return "the checkpoint"

    monkeypatch.setattr(leader.node.services.signing, "cosigned", wait)
    # A busy machine needs seconds to connect and to send them all.
    monkeypatch.setattr("node.api.edge.forward.HANDSHAKE_TIMEOUT_S", STARTED_WITHIN_S)
    monkeypatch.setattr(limits, "FORWARD_ANSWER_TIMEOUT_S", 5 * STARTED_WITHIN_S)
    waits = b"GET /v1/ledgers/books/checkpoint?cosignatures=9 HTTP/1.1\r\nHost: x\r\n\r\n"
    with ExitStack() as waiting:
        for _ in range(MANY):
            address = ("127.0.0.1", follower.port)
            waiting.enter_context(socket.create_connection(address, timeout=60)).sendall(waits)
        eventually(lambda: waiting_at_leader == MANY, "all wait")
        assert follower.ask("PUT", "/v1/ledgers/books/tables/cars/documents/now", {"n": 1}).status == 201
        leader.loop.call_soon_threadsafe(released.set)


def test_no_write_fails_while_the_leadership_is_transferred(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LEADER_WAIT_S", STARTED_WITHIN_S)
    done, statuses = threading.Event(), set()

    def write(node: ServedNode, number: int) -> None:
        while not done.is_set():
            path = f"/v1/ledgers/books/tables/cars/documents/moved{number}"
            statuses.add(node.ask("PUT", path, {"n": number}).status)

    with ThreadPoolExecutor() as threads:
        writing = [threads.submit(write, node, number) for number, node in enumerate(cluster * 2)]
        try:
            for _ in range(5):
                assert cluster[0].ask("POST", "/v1/cluster/transfer").status == 200
        finally:
            done.set()
        for each in writing:
            each.result()
    assert statuses == {200, 201}


def test_a_follower_asks_for_no_body_that_is_too_large(cluster: list[ServedNode]) -> None:
    _, follower = leader_and_follower(cluster)
    answer = follower.raw(
        b"PUT /v1/ledgers/books/tables/cars/documents/large HTTP/1.1\r\nHost: x\r\n"
        b"Content-Length: 1048577\r\nExpect: 100-continue\r\n\r\n"
    )
    assert answer.startswith(b"HTTP/1.1 413 ")


def test_a_follower_refuses_compressed_bodies_too(cluster: list[ServedNode]) -> None:
    _, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/cars/documents/compressed"
    assert follower.ask("PUT", path, b"{}", {"Content-Encoding": "gzip"}).slug == "unsupported-encoding"


def test_all_nodes_sign_the_same_checkpoint_and_have_the_same_blocks(cluster: list[ServedNode]) -> None:
    note = cluster[0].ask("GET", "/v1/ledgers/books/checkpoint").body
    size = int(note.split(b"\n")[1])
    exports = [
        node.ask("GET", f"/v1/ledgers/books/export?consistency=snapshot&min_seq={size - 1}&to={size}").body
        for node in cluster
    ]
    heads, blocks = zip(*(export.split(b"\n", 1) for export in exports), strict=True)
    assert blocks[0] == blocks[1] == blocks[2]
    # The log's signature is the same everywhere; each node adds the cosignatures that it has gathered.
    signed = {tuple(json.loads(head)["checkpoint"].split("\n")[:5]) for head in heads}
    assert signed == {tuple(note.decode().split("\n")[:5])}


def test_a_request_is_passed_on_once(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/cars/documents/once"
    refused = follower.ask("PUT", path, {"n": 1}, {"X-Stele-Forwarded": "n9"})
    assert (refused.status, refused.slug, refused.json["leader"]) == (503, "no-leader", leader.config.node_id)
    assert refused.headers["Retry-After"] == "1"
    assert leader.ask("PUT", path, {"n": 1}, {"X-Stele-Forwarded": "n9"}).status == 201


def test_the_node_where_a_write_came_in_chooses_its_id(cluster: list[ServedNode]) -> None:
    leader, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/cars/documents/chosen"
    tx, late = "0197f3a2b4c57d1e8f00112233445566", "0197f3a2b4c57d1e8f00112233445567"
    forwarded = {"X-Stele-Forwarded": "n9", "X-Stele-Transaction": tx}
    assert leader.ask("PUT", path, {"n": 1}, forwarded).json["tx"] == tx
    # Two transactions never share an id, whoever sends it again.
    assert leader.ask("PUT", path, {"n": 2}, forwarded).json["field"] == "X-Stele-Transaction"
    for wrong in ("", "x", tx[:-2], "0" * 32, tx.replace("7d1e", "4d1e")):
        refused = leader.ask("PUT", path, {"n": 2}, forwarded | {"X-Stele-Transaction": wrong})
        assert (refused.status, refused.slug) == (400, "invalid-header")
    # Clients do not choose.
    for node in (leader, follower):
        assert node.ask("PUT", path, {"n": 3}, {"X-Stele-Transaction": late}).json["tx"] != late
    # A write that arrives after its outcome was settled as unknown stays undone.
    assert follower.ask("GET", f"/v1/ledgers/books/transactions/{late}").json["status"] == "unknown"
    refused = leader.ask("PUT", path, {"n": 4}, forwarded | {"X-Stele-Transaction": late})
    assert refused.slug == "invalid-header"
    assert leader.ask("GET", path).json["data"] == {"n": 3}


def test_a_write_that_a_frozen_leader_has_says_how_to_find_out(
    cluster: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower = leader_and_follower(cluster)
    path = "/v1/ledgers/books/tables/cars/documents/frozen"
    with socket.create_server(("127.0.0.1", 0)) as frozen, ThreadPoolExecutor(1) as thread:
        url = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        with monkeypatch.context() as freezing:
            freezing.setattr(follower.node.services.forwarder, "url_of_node", lambda _node_id: url)
            asked = thread.submit(follower.ask, "PUT", path, {"n": 1})
            connection, _ = frozen.accept()
            successor = leader.ask("POST", "/v1/cluster/transfer").json["leader"]
            refused = asked.result()
            connection.close()
    until_known(cluster, successor)
    assert (refused.status, refused.slug) == (503, "outcome-unknown")
    settled = follower.ask("GET", f"/v1/ledgers/books/transactions/{refused.json['tx']}")
    assert settled.json["status"] == "unknown"


def test_any_node_hands_the_leadership_to_the_one_that_is_asked_for(cluster: list[ServedNode]) -> None:
    path = "/v1/cluster/transfer"
    leader, follower = leader_and_follower(cluster)
    target = follower.config.node_id
    for node in cluster:
        answer = node.ask("POST", path, {"target": target})
        assert (answer.status, answer.json) == (200, {"leader": target})
        assert follower.ask("GET", "/v1/cluster").json["leader"] == target
        until_known(cluster, target)
    written = leader.ask("PUT", "/v1/ledgers/books/tables/cars/documents/handed-over", {"n": 1})
    assert (written.status, written.headers["X-Stele-Node"]) == (201, target)
    assert follower.ask("POST", path).json["leader"] != target
    unknown = follower.ask("POST", path, {"target": "n9"})
    assert (unknown.status, unknown.slug, unknown.json["field"]) == (422, "invalid-field", "target")


def until_known(cluster: list[ServedNode], leader_id: str) -> None:
    assert settled(node.url for node in cluster) == leader_id


def test_a_leader_that_stops_hands_over_first(tmp_path) -> None:
    with Members(tmp_path).running() as members:
        leader = members.settled()
        members.stop(leader)
        successor = members.settled(*set(members.http) - {leader})
        assert successor in [json.loads(line).get("to") for line in members.log(leader).splitlines()]


def test_without_a_majority_writes_are_refused_and_snapshots_still_read(tmp_path) -> None:
    with Members(tmp_path).running() as members:
        leader = members.settled()
        members.create(leader)
        follower, other = sorted(set(members.http) - {members.settled()})
        snapshot = "/v1/ledgers/books/tables/cars?consistency=snapshot"
        # At its first request, a follower asks the leader whether there is access control.
        assert members.ask(follower, "GET", snapshot)[0] == 200
        members.kill(other)
        members.kill(leader)
        eventually(lambda: members.ask(follower, "GET", "/readyz")[0] == 503, "it misses the leader")
        path = "/v1/ledgers/books/tables/cars/documents/a"
        for request in (("GET", "/readyz"), ("PUT", path, b"{}"), ("GET", path)):
            assert members.ask(follower, *request)[1]["type"] == "urn:stele:problem:no-leader"
        assert members.ask(follower, "GET", snapshot)[0] == 200
        assert members.ask(follower, "GET", "/livez")[0] == 200
