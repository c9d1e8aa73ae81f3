"""How a node ends: gracefully when told to, at once when it can no longer trust itself."""

from __future__ import annotations

import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from node import certificates, fatal, limits
from node.api.edge import server
from node.certificates import credential_files
from node.service.views import Views
from node.trust.keys.signing_keys import create_log_key
from storage.database.engine import Engine
from storage.errors import InvariantBroken
from tests.node.api.test_bulk import Stream
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system


def tls_of(folder: Path) -> tuple[dict[str, Path], ssl.SSLContext]:
    """The settings of a node with TLS, and its clients' context."""
    certificates.create(folder, "stele", ("n0",), days=1)
    files = credential_files(folder, "n0")
    settings = {"http_certificate_file": files.certificate, "http_key_file": files.key}
    return settings, ssl.create_default_context(cafile=files.authority)


def test_commits_on_their_way_are_answered_before_the_end(tmp_path: Path) -> None:
    node = ServedNode(tmp_path).start()
    node.ledger("books")
    # Who connects in the very moment of the end may find nobody; a real process would reset him.
    node.timeout_s = 3
    statuses: list[int] = []
    started = threading.Barrier(9)

    def write(number: int) -> None:
        started.wait()
        try:
            answer = node.ask("PUT", f"/v1/ledgers/books/tables/cars/documents/{number}", {"n": number})
        except OSError:
            return  # the node had stopped accepting
        statuses.append(answer.status)

    writers = [threading.Thread(target=write, args=(number,)) for number in range(8)]
    for writer in writers:
        writer.start()
    started.wait()
    node.stop()
    for writer in writers:
        writer.join()
    assert set(statuses) <= {201, 503}

    again = ServedNode(tmp_path).start()
    listed = again.ask("GET", "/v1/ledgers/books/tables/cars/documents").json["documents"]
    again.stop()
    assert len(listed) >= statuses.count(201)


@pytest.mark.parametrize("encrypted", [False, True])
def test_clients_that_reconnect_until_the_end_lose_no_request(tmp_path: Path, encrypted: bool) -> None:
    settings, tls = tls_of(tmp_path) if encrypted else ({}, None)
    node = ServedNode(tmp_path, settings, tls=tls).start()
    node.ledger("books")
    statuses: list[int] = []
    failed: list[Exception] = []

    def write(number: int) -> None:
        path = f"/v1/ledgers/books/tables/cars/documents/{number}"
        while True:
            try:
                answer = node.ask("PUT", path, {"n": number})
            except ConnectionRefusedError:
                return
            except Exception as error:
                failed.append(error)
                return
            statuses.append(answer.status)

    writers = [threading.Thread(target=write, args=(number,)) for number in range(8)]
    for writer in writers:
        writer.start()
    eventually(lambda: len(statuses) > 8, "they write")
    node.stop()
    for writer in writers:
        writer.join()
    assert failed == []
    assert set(statuses) <= {200, 201}


@pytest.mark.parametrize("encrypted", [False, True])
def test_a_stop_under_load_answers_every_write_on_kept_connections(tmp_path: Path, encrypted: bool) -> None:
    settings, tls = tls_of(tmp_path) if encrypted else ({}, None)
    node = ServedNode(tmp_path, settings, tls=tls).start()
    path = f"/v1/ledgers/{node.ledger('books')}/tables/cars/documents"
    written: list[str] = []
    stopped = threading.Event()

    def write(client: int) -> None:
        body = b'{"a":"%b"}' % (b"a" * 20_000 * client)
        connect = partial(http.client.HTTPSConnection, context=tls) if tls else http.client.HTTPConnection
        with closing(connect("127.0.0.1", node.port, timeout=60)) as connection:
            for number in range(10_000):
                if stopped.is_set():
                    break
                connection.request("PUT", f"{path}/{client}-{number}", body)
                answer = connection.getresponse()
                assert answer.status == 201, answer.read()
                written.append(json.loads(answer.read())["key"])
                if answer.will_close:
                    return
        pytest.fail("no answer announced the end of the connection")

    with ThreadPoolExecutor(12) as threads:
        clients = [threads.submit(write, client) for client in range(12)]
        try:
            eventually(lambda: sum(key.endswith("-0") for key in written.copy()) == 12, "all clients write")
            node.stop()
            for each in clients:
                each.result(60)
        finally:
            stopped.set()
    with ServedNode(tmp_path) as again:
        assert {again.ask("HEAD", f"{path}/{key}").status for key in written} == {200}


def test_kept_connections_get_a_last_answer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "DRAIN_QUIET_S", 60.0)
    monkeypatch.setattr(limits, "SHUTDOWN_REQUESTS_TIMEOUT_S", 60.0)
    node = ServedNode(tmp_path).start()
    used, unused = (http.client.HTTPConnection("127.0.0.1", node.port, timeout=60) for _ in range(2))
    used.request("GET", "/readyz")
    assert used.getresponse().read()
    unused.connect()
    with ThreadPoolExecutor() as threads:
        stopping = threads.submit(node.stop)
        eventually(lambda: node.node.services.health.draining, "it stops")
        for connection in (used, unused):
            connection.request("GET", "/readyz")
            answer = connection.getresponse()
            assert (answer.status, answer.headers["Connection"]) == (503, "close")
        stopping.result()


def test_a_stream_that_does_not_end_does_not_keep_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SHUTDOWN_REQUESTS_TIMEOUT_S", 0.2)
    node = ServedNode(tmp_path).start()
    node.ledger("books")
    stream = Stream(node, "books")
    stream.send(b'{"key":"a","data":{}}\n')
    stream.until(b'"line":1,')
    node.stop()
    with pytest.raises(AssertionError, match="the stream ended"):
        stream.until(b'"done"')
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", node.port))


def test_a_node_ends_while_it_rewrites_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Which takes minutes for a large store."""
    rewriting = threading.Event()

    def compact(engine: Engine, _ranges: object, _mode: object) -> None:
        rewriting.set()
        eventually(lambda: engine._is_cancelled, "the rewrite is cancelled")

    monkeypatch.setattr(Engine, "_compact", compact)
    node = ServedNode(tmp_path).start()
    assert node.ask("PUT", "/v1/ledgers/books", {"deletion_protection": False}).status == 201
    assert node.ask("DELETE", "/v1/ledgers/books").status == 204
    assert rewriting.wait(30)
    node.stop()


def test_a_node_that_is_told_to_end_does(tmp_path: Path) -> None:
    """Whatever it waits for: a supervisor would kill it without a word."""
    program = (
        "import threading, time\n"
        "from node.fatal import exit_within\n"
        "from node.telemetry import configure_logging\n"
        "configure_logging('info', 'n0')\n"
        "exit_within(0.1)\n"
        "threading.Event().wait()\n"
    )
    ended = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        check=False,
        timeout=200,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
    )
    assert ended.returncode == 0
    assert '"MainThread": "Condition.wait in ' in ended.stderr


def test_a_draining_node_is_not_ready(tmp_path: Path) -> None:
    node = ServedNode(tmp_path).start()
    node.node.services.health.draining = True
    answer = node.ask("GET", "/readyz")
    assert (answer.status, answer.slug) == (503, "shutting-down")
    assert node.ask("GET", "/livez").status == 200
    node.stop()


def test_a_broken_invariant_found_by_a_read_ends_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path).start()
    node.ledger("books")

    def broken(*_: object) -> None:
        raise InvariantBroken("block 7 is not what it was")

    monkeypatch.setattr(Views, "view", broken)
    node.ask("GET", "/v1/ledgers/books/tables/cars/documents/a")
    assert [str(error) for error in node.fatal] == ["block 7 is not what it was"]
    node.fatal.clear()
    node.stop()


def test_a_node_that_starts_slowly_can_be_told_to_stop(tmp_path: Path) -> None:
    """A large store takes its time to open, and a supervisor kills what does not stop in time."""
    create_log_key(tmp_path / "log-key.pem")
    program = (
        "import sys, threading\n"
        "from node.cli.main import main\n"
        "from storage.store import Store\n"
        "def opened(path, **options):\n"
        "    print('opening', flush=True)\n"
        "    threading.Event().wait()\n"
        "Store.open = opened\n"
        "main()\n"
    )
    settings = {
        "node-id": "n0",
        "data-dir": tmp_path / "n0",
        "log-key-file": tmp_path / "log-key.pem",
        "http-port": free_port(),
        "raft-port": free_port(),
    }
    arguments = [f"--{name}={value}" for name, value in settings.items()]
    with subprocess.Popen(
        [sys.executable, "-c", program, "serve", "--insecure", *arguments],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
    ) as node:
        try:
            assert node.stdout is not None
            assert node.stdout.readline() == b"opening\n"
            node.terminate()
            assert node.wait(60) == 0
        finally:
            node.kill()


def test_a_fatal_error_exits_70_at_once_and_says_why() -> None:
    program = (
        "from pathlib import Path\n"
        "from node.fatal import exit_at_once\n"
        "from node.telemetry import configure_logging\n"
        "configure_logging('info', 'n0')\n"
        "try:\n"
        "    exit_at_once(RuntimeError('a defect'), Path('data'))\n"
        "finally:\n"
        "    print('still here')\n"
    )
    ended = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
    )
    assert ended.returncode == fatal.FATAL_EXIT_CODE
    assert ended.stdout == ""
    assert "a defect" in ended.stderr
    assert '"node": "n0"' in ended.stderr
