"""Requests that take long, whose senders lose their access meanwhile."""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from consensus.errors import NotLeader
from consensus.replica import Replica
from node import limits
from node.api.edge.answers import Response
from node.api.edge.canonicalizer import Canonicalizer
from node.api.edge.route import Call
from node.api.edge.server import Dispatcher
from node.api.v1 import imports, journal
from node.ledger.ledger_acts import LedgerActs
from node.ledger.pacing import Pacing
from node.ledger.sessions import Sessions
from node.qldb.statements import DriverStatements
from node.service.statement_reads import StatementReads
from stele.format.api_token import key_id_of
from stele.qldb.ids import id_text
from tests.node.guarded import Guarded
from tests.node.qldb.driver import Driver
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for path in ("", "/tables/many"):
        assert served.send(served.admin, "PUT", f"/v1/ledgers/cars{path}").status == 201
    lines = b"".join(b'{"key":"%d","data":{"n":%d}}\n' % (n, n) for n in range(1000))
    assert b'"refused":0' in served.send(served.admin, "POST", "/v1/ledgers/cars/bulk?table=many", lines).body
    yield served
    served.stop()


def revocation(node: Guarded, token: str) -> Callable[[], Awaitable[Any]]:
    """Revokes the token, on the node's event loop."""
    return lambda: node.node.services.registry.revoke(key_id_of(token) or "", "admin")


def after_first(
    monkeypatch: pytest.MonkeyPatch, kind: object, name: str, then: Callable[[], Awaitable[Any]]
) -> None:
    """Await `then` once, after the first call of the method `name`."""
    method, waiting = getattr(kind, name), [then]

    async def disturbed(*arguments: Any, **options: Any) -> Any:
        result = await method(*arguments, **options)
        if waiting:
            await waiting.pop()()
        return result

    monkeypatch.setattr(kind, name, disturbed)


@pytest.mark.parametrize("is_waiting", [True, False])
def test_an_import_ends(node: Guarded, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_waiting) -> None:
    former, name = ServedNode(tmp_path).start(), "waiting" if is_waiting else "moved"
    for path in ("", "/tables/a", "/tables/b"):
        assert former.ask("PUT", f"/v1/ledgers/{name}{path}").status == 201
    exported = former.ask("GET", f"/v1/ledgers/{name}/export").body
    former.stop()
    blocks = b"".join(line + b"\n" for line in exported.splitlines() if b'"header"' in line)
    token = node.token("mover", "admin")
    monkeypatch.setattr(imports, "STEP_ROWS_MAX", 1)  # Each block is committed alone.
    step = (Pacing, "wait_for_stores") if is_waiting else (LedgerActs, "submit")
    after_first(monkeypatch, *step, revocation(node, token))
    assert node.send(token, "POST", f"/v1/ledgers/{name}/import", blocks).slug == "unauthenticated"
    assert node.journals()[name] == 1  # The first block does not wait.


def test_an_import_from_qldb_ends(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    token, strand, table = node.token("mover", "admin"), id_text(bytes(16)), id_text(b"t" * 16)
    revision = {"id": "1", "table": "cars", "table_id": table, "data": {}}
    line = {"tx": id_text(b"x" * 16), "at": 1_700_000_000_000_000, "block": "{}", "revisions": [revision]}
    after_first(monkeypatch, LedgerActs, "submit", revocation(node, token))
    path = f"/v1/ledgers/replayed/import/qldb?strand={strand}"
    assert node.send(token, "POST", path, json.dumps(line).encode()).slug == "unauthenticated"
    assert node.journals()["replayed"] == 1


@pytest.mark.parametrize("is_transaction", [False, True])
def test_a_large_write_that_waited_for_its_turn_is_refused(
    node: Guarded, monkeypatch: pytest.MonkeyPatch, *, is_transaction: bool
) -> None:
    token, size = node.token("large", "writer"), node.journals()["cars"]
    document = {"text": "x" * limits.CANONICAL_AT_ONCE_SIZE_BYTES_MAX}
    put = {"op": "put", "table": "many", "key": "large", "data": document}
    after_first(monkeypatch, Canonicalizer, "parts", revocation(node, token))
    if is_transaction:
        answer = node.send(token, "POST", "/v1/ledgers/cars/transactions", {"operations": [put]})
    else:
        answer = node.send(token, "PUT", "/v1/ledgers/cars/tables/many/documents/large", document)
    assert answer.slug == "unauthenticated"
    assert node.journals()["cars"] == size


def test_a_bulk_load_ends_when_a_line_has_waited(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    token = node.token("refused", "writer")
    line = json.dumps({"data": {"text": "x" * limits.CANONICAL_AT_ONCE_SIZE_BYTES_MAX}}).encode() + b"\n"
    after_first(monkeypatch, Canonicalizer, "parts", revocation(node, token))
    answer = node.send(token, "POST", "/v1/ledgers/cars/bulk?table=many", line * 3)
    *acknowledged, last = map(json.loads, answer.body.splitlines())
    assert not acknowledged
    assert (last["done"], last["error"]["type"]) == (False, "urn:stele:problem:unauthenticated")


def test_an_export_breaks_off(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    token = node.token("exporting", "reader")
    assert node.send(token, "GET", "/v1/ledgers/cars/export").status == 200
    after_first(monkeypatch, journal, "begin_stream", revocation(node, token))
    with pytest.raises((HTTPException, ConnectionError)):
        node.send(token, "GET", "/v1/ledgers/cars/export")


def test_a_commit_that_waited_for_a_query_is_refused(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    token = node.token("waiting", "reader", "writer")
    begun = node.send(token, "POST", "/v1/ledgers/cars/sessions").json["session"]
    session, size = f"/v1/ledgers/cars/sessions/{begun}", node.journals()["cars"]
    assert node.send(token, "PUT", f"{session}/tables/many/documents/late", {}).status == 204
    find, found = Sessions._find, []

    def noted(*arguments: Any) -> Any:
        found.append(find(*arguments))
        return found[-1]

    monkeypatch.setattr(Sessions, "_find", noted)
    with ThreadPoolExecutor() as threads:
        commits = []

        async def commit_and_revoke() -> None:
            before = len(found)
            commits.append(threads.submit(node.send, token, "POST", f"{session}/commit"))
            await asyncio.to_thread(eventually, lambda: len(found) > before, "the commit waits for its turn")
            await revocation(node, token)()

        after_first(monkeypatch, StatementReads, "page", commit_and_revoke)
        asked = {"statement": "SELECT VALUE SUM(n) FROM many"}
        assert node.send(token, "POST", f"{session}/query", asked).slug == "unauthenticated"
        assert commits[0].result().slug == "unauthenticated"
    assert node.journals()["cars"] == size


@pytest.mark.parametrize("statement", ["SELECT SUM(n) FROM many WHERE n > 1", "UPDATE many SET n = 0"])
def test_a_statement_of_a_qldb_driver_ends(
    node: Guarded, monkeypatch: pytest.MonkeyPatch, statement: str
) -> None:
    token = node.token("driving", "reader", "writer")
    key = node.send(token, "GET", "/v1/access/aws-key").json
    driver = Driver(node.url, "cars", key_id=key["access_key_id"], secret=key["secret_access_key"])
    transaction = driver.begin()
    after_first(monkeypatch, StatementReads, "page", revocation(node, token))
    with pytest.raises(ClientError, match="UnrecognizedClientException"):
        transaction.execute(statement)


def test_a_schema_change_of_a_qldb_driver_needs_the_permission_at_its_commit(node: Guarded) -> None:
    key = node.send(node.token("defining", "admin"), "GET", "/v1/access/aws-key").json
    driver = Driver(node.url, "cars", key_id=key["access_key_id"], secret=key["secret_access_key"])
    transaction, size = driver.begin(), node.journals()["cars"]
    transaction.execute("DROP TABLE many")
    node.token("defining", "reader")
    assert node.send(node.admin, "DELETE", "/v1/access/grants/defining/admin").status == 204
    with pytest.raises(ClientError, match="AccessDenied"):
        transaction.commit()
    assert node.journals()["cars"] == size


def test_a_write_of_a_qldb_driver_needs_the_permission_until_its_commit(
    node: Guarded, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = node.send(node.token("clerk", "reader", "writer"), "GET", "/v1/access/aws-key").json
    driver = Driver(node.url, "cars", key_id=key["access_key_id"], secret=key["secret_access_key"])
    transaction, size = driver.begin(), node.journals()["cars"]
    transaction.execute("INSERT INTO many VALUE {'n': 1}")
    registry = node.node.services.registry
    (grant,) = [
        each for each in registry.grants().values() if (each.principal, each.role) == ("clerk", "writer")
    ]
    after_first(monkeypatch, DriverStatements, "information", lambda: registry.remove_grant(grant, "admin"))
    with pytest.raises(ClientError, match="AccessDenied"):
        transaction.commit()
    assert node.journals()["cars"] == size


def test_no_line_of_a_bulk_load_is_committed_after_the_revocation(node: Guarded) -> None:
    """Loads have lines in all queues then: on the way, parsed, and waiting to be proposed."""
    token = node.token("loading", "writer")
    line = b'{"data":{"text":"%b"}}\n' % (b"x" * 1000)
    head = (
        "POST /v1/ledgers/cars/bulk?table=many HTTP/1.1\r\nHost: x\r\nAccept: application/x-ndjson\r\n"
        f"Authorization: Bearer {token}\r\nTransfer-Encoding: chunked\r\n\r\n"
    ).encode()
    size = node.journals()["cars"]

    def load() -> bytes:
        piece = line * 500
        with socket.create_connection(("127.0.0.1", node.port), 60) as connection:
            connection.sendall(head)
            answer = b""
            with ThreadPoolExecutor() as sending:

                def send() -> None:
                    try:
                        while True:
                            connection.sendall(b"%x\r\n%b\r\n" % (len(piece), piece))
                    except OSError:
                        return  # The load has ended.

                sending.submit(send)
                while b'"done":' not in answer[-2000:] and (received := connection.recv(1 << 16)):
                    answer += received
                connection.shutdown(socket.SHUT_RDWR)
        return answer

    with ThreadPoolExecutor() as threads:
        loads = [threads.submit(load) for _ in range(4)]
        eventually(lambda: node.journals()["cars"] > size + 8, "the loads have begun")
        assert node.send(node.admin, "DELETE", f"/v1/access/tokens/{key_id_of(token)}").status == 200
        size = node.journals()["cars"]
        for each in loads:
            assert b"unauthenticated" in each.result()
    assert node.journals()["cars"] == size


def test_a_request_that_waited_for_a_leader_is_refused(
    node: Guarded, monkeypatch: pytest.MonkeyPatch
) -> None:
    token, attempt = node.token("patient", "writer"), Dispatcher._attempt
    size, waiting = node.journals()["cars"], [revocation(node, token)]

    async def attempt_later(dispatcher: Dispatcher, call: Call) -> Response:
        if waiting:
            await waiting.pop()()
            raise NotLeader(None)
        return await attempt(dispatcher, call)

    monkeypatch.setattr(Dispatcher, "_attempt", attempt_later)
    answer = node.send(token, "PUT", "/v1/ledgers/cars/tables/many/documents/late", {})
    assert answer.slug == "unauthenticated"
    assert node.journals()["cars"] == size


@pytest.mark.parametrize("is_driver", [False, True])
def test_a_new_leader_first_applies_the_revocations_of_its_predecessor(
    node: Guarded, monkeypatch: pytest.MonkeyPatch, is_driver: bool
) -> None:
    token = node.token("late", "reader", "writer")
    key = node.send(token, "GET", "/v1/access/aws-key").json
    unapplied, read_barrier = [revocation(node, token)], Replica.read_barrier

    async def catch_up(replica: Replica) -> None:
        if unapplied:
            await unapplied.pop()()
        await read_barrier(replica)

    monkeypatch.setattr(Replica, "is_new_leader", property(lambda _: bool(unapplied)))
    monkeypatch.setattr(Replica, "is_confirmed", False)
    monkeypatch.setattr(Replica, "read_barrier", catch_up)
    if is_driver:
        with pytest.raises(ClientError, match="UnrecognizedClientException"):
            Driver(node.url, "cars", key_id=key["access_key_id"], secret=key["secret_access_key"])
    else:
        assert node.send(token, "PUT", "/v1/ledgers/cars/tables/many/documents/late", {}).status == 401
