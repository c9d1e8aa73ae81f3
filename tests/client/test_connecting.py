"""Opening a connection: a host that is gone, a slow handshake, and an early reset."""

from __future__ import annotations

import asyncio
import gc
import os
import socket
import ssl
import subprocess
import threading
from pathlib import Path

import aiohttp
import pytest

from consensus.wire.listening import ignore_new_connections
from node import certificates
from node.certificates import credential_files
from stele.client import Client
from stele.client.transport import connections, retry, route
from stele.client.transport.connections import Connections
from tests.forks import stele_command
from tests.ports import free_port
from tests.resets import run_with_resets

NODE = "n0"


async def test_a_host_that_does_not_answer_is_given_up_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "CONNECT_TIMEOUT_S", 0.1)
    monkeypatch.setattr(connections, "HANDSHAKE_TIMEOUT_S", 600.0)
    made = Connections(None, None)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ignore_new_connections(silent)
        with pytest.raises(aiohttp.ClientConnectorError):
            await made.session().get(f"http://127.0.0.1:{silent.getsockname()[1]}")
    await made.close()


async def test_a_slow_handshake_is_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "CONNECT_TIMEOUT_S", 0.1)
    certificates.create(tmp_path, "stele", (NODE,), days=1)
    files = credential_files(tmp_path, NODE)
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(files.certificate, files.key)
    checked = threading.Event()
    end = connections._end_unless_connected

    def check(opened: socket.socket) -> None:
        end(opened)
        checked.set()

    monkeypatch.setattr(connections, "_end_unless_connected", check)

    def answer(listener: socket.socket) -> None:
        accepted, _ = listener.accept()
        assert checked.wait(60)
        with server.wrap_socket(accepted, server_side=True) as encrypted:
            encrypted.recv(1 << 10)
            encrypted.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")

    made = Connections(None, ssl.create_default_context(cafile=files.authority))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        answering = asyncio.create_task(asyncio.to_thread(answer, listener))
        async with made.session().get(f"https://127.0.0.1:{listener.getsockname()[1]}") as answered:
            assert answered.status == 204
        await answering
    await made.close()


@pytest.mark.parametrize("is_forked", [False, True])
def test_a_reset_connection_does_not_close_the_file_that_reuses_its_descriptor(is_forked):
    listener = socket.create_server(("127.0.0.1", 0))
    made = Connections(None, ssl.create_default_context())
    sockets = []

    async def connect():
        with pytest.raises(aiohttp.ClientConnectionError):
            await made.session().get(f"https://127.0.0.1:{listener.getsockname()[1]}")
        await made.close()

    with listener, listener.dup() as other:
        run_with_resets(connect, listener, sockets)
        descriptor = sockets[0][1]
        os.dup2(other.fileno(), descriptor)
        if is_forked:
            made._after_fork()
        sockets.clear()
        gc.collect()
        assert os.path.sameopenfile(descriptor, other.fileno())
        os.close(descriptor)


async def test_the_time_limit_of_a_reset_connection_spares_the_socket_that_reuses_its_descriptor(monkeypatch):
    monkeypatch.setattr(connections, "CONNECT_TIMEOUT_S", 0)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        with connections.impatient_socket((socket.AF_INET, socket.SOCK_STREAM, 0, "", None)) as opened:
            os.dup2(listener.fileno(), opened.fileno())
            await asyncio.sleep(0.01)  # Timers run in the order of their deadlines.
        socket.create_connection(listener.getsockname()).close()


async def first_row(ledger):
    return await anext(ledger.rows("SELECT 1"))


@pytest.mark.parametrize("call", [lambda ledger: ledger.put("t", "k", {}), first_row], ids=["put", "stream"])
async def test_refusing_endpoints_are_named_once_while_calls_go_on(call, monkeypatch, caplog):
    monkeypatch.setattr(route, "OUTAGE_QUIET_S", 0)
    urls, waits, retried = [f"http://127.0.0.1:{free_port()}" for _ in range(2)], [], asyncio.Event()

    def wait_s(*_):
        waits.append(0)
        if len(waits) == 5:
            retried.set()
        return 0

    monkeypatch.setattr(retry, "wait_s", wait_s)
    async with Client(urls) as client:
        calling = asyncio.create_task(call(client.ledger("books")))
        await retried.wait()
        assert calling.cancel()
        await asyncio.wait([calling])
    [warning] = [each.getMessage() for each in caplog.records if each.name == "stele.client"]
    assert all(url in warning for url in urls)


@pytest.mark.system
def test_a_command_prints_that_its_endpoint_refuses():
    url = f"http://127.0.0.1:{free_port()}"
    command = [*stele_command(), "ledger", "list", "--endpoints", url, "--timeout-s", "3600"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert url in process.stderr.readline()
        finally:
            process.kill()
