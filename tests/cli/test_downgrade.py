"""A client with TLS sends its token to no member without TLS."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest

from stele.cli.options.connection import Connection
from stele.client import SteleError
from stele.client.transport.route import Route
from stele.format.api_token import new_token


def test_a_plain_address_is_not_learned() -> None:
    members = [
        SimpleNamespace(id="a", http="http://a:1", standby=False),
        SimpleNamespace(id="b", http="https://b:1", standby=False),
    ]
    status: Any = SimpleNamespace(members=members, leader="a")
    route = Route(["https://c:1"])
    route.learn(status, 0.0)
    assert route.order(0.0) == ["https://c:1", "https://b:1"]


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_commands_keep_the_token_from_a_plain_address(monkeypatch: pytest.MonkeyPatch, scheme: str) -> None:
    token = new_token()
    monkeypatch.setenv("STELE_TOKEN", token)
    connection = Connection(endpoints=f"{scheme}://127.0.0.1:9", timeout_s=1.0)

    def ask(port: int) -> None:
        with connection.open_one_blocking(f"http://127.0.0.1:{port}") as client, pytest.raises(SteleError):
            client.cluster()

    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor(1) as thread:
        server.settimeout(30)
        asked = thread.submit(ask, server.getsockname()[1])
        with server.accept()[0] as accepted:
            assert (token.encode() in accepted.recv(4096)) == (scheme == "http")
        asked.result()
