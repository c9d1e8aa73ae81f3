"""Requests that wait while their ledger is deleted, and another one gets its name."""

from __future__ import annotations

import asyncio
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from node import limits
from node.trust.signing import Signing
from storage.errors import LedgerUnknown
from tests.node.served import STARTED_WITHIN_S, ServedNode

DOCUMENT_SIZE_BYTES = 1_000_000
ENDED = {"ledger-unknown", "ledger-replaced"}
"""Answers to a request whose ledger was deleted: before there was another one, and after."""


def make(node: ServedNode, name: str, documents: int) -> str:
    base = f"/v1/ledgers/{name}"
    assert node.ask("PUT", base, {"deletion_protection": False}).status == 201
    assert node.ask("PUT", f"{base}/tables/cars").status == 201
    for n in range(documents):
        assert node.ask("PUT", f"{base}/tables/cars/documents/k", {"n": n}).status in (200, 201)
    return base


@pytest.mark.parametrize(
    "path",
    [
        "/checkpoint?cosignatures=5",
        "/blocks/2?proof=true&cosignatures=5",
        "/proofs/state?table=cars&key=k&cosignatures=5",
        "/tables/cars/documents/k?proof=true&cosignatures=5",
        "/tables/cars/documents/k/history?proof=true&cosignatures=5",
        "/tables/cars/documents/k/receipt?cosignatures=5",
    ],
)
def test_a_waiting_request_is_not_answered_from_another_ledger(
    node: ServedNode, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It waits for more cosignatures than there are replicas."""
    monkeypatch.setattr(limits, "COSIGNATURES_TIMEOUT_S", 100.0)
    waits, next_change = threading.Event(), Signing._next_change

    async def wait(signing: Signing) -> None:
        waits.set()
        await next_change(signing)

    monkeypatch.setattr(Signing, "_next_change", wait)
    name = f"waiting{len(path)}"
    base = make(node, name, 3)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(node.ask, "GET", base + path)
        while (
            f'stele_checkpoint_cosignatures{{ledger="{name}"}} 1.0'
            not in node.ask("GET", "/metrics").body.decode()
        ):
            assert not waiting.done()
        assert waits.wait(STARTED_WITHIN_S)
        assert node.ask("DELETE", base).status == 204
        make(node, name, 6)
        # Its seal is cosigned, which wakes whoever waits for cosignatures.
        assert node.ask("GET", base + "/tables/cars/documents/k?proof=true&cosignatures=1").status == 200
        answer = waiting.result()
    assert answer.slug in ENDED
    assert node.fatal == []


@pytest.mark.parametrize(
    ("path", "waits"),
    [
        ("/checkpoint?cosignatures=5", "cosigned"),
        ("/tables/cars/documents/k?proof=true&cosignatures=5", "cosigned_seal"),
    ],
)
@pytest.mark.parametrize("misses_it", [False, True])
def test_a_request_that_waits_on_does_not_do_so_for_another_ledger(
    node: ServedNode, path: str, waits: str, misses_it: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It checks every second whether waiting makes sense. The ledger is replaced in between.

    Or it `misses_it` when there is none, before the next one is made.
    """
    name = f"{waits}-{misses_it}"
    base, waiting, replaced = make(node, name, 3), threading.Event(), asyncio.Event()

    async def until_replaced(*_: object, **__: object) -> None:
        waiting.set()
        await replaced.wait()
        if misses_it:
            raise LedgerUnknown(name)

    with ThreadPoolExecutor(1) as pool:
        with monkeypatch.context() as first_time:
            first_time.setattr(Signing, waits, until_replaced)
            answer = pool.submit(node.ask, "GET", base + path)
            assert waiting.wait(STARTED_WITHIN_S)
            assert node.ask("DELETE", base).status == 204
            make(node, name, 6)
        node.loop.call_soon_threadsafe(replaced.set)
        assert answer.result().slug in ENDED


def test_an_export_does_not_go_on_in_another_ledger(node: ServedNode) -> None:
    base = make(node, "exported", 0)
    for n in range(4):
        document = {"x": "a" * DOCUMENT_SIZE_BYTES}
        assert node.ask("PUT", f"{base}/tables/cars/documents/{n}", document).status == 201
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(("127.0.0.1", node.port))
        connection.settimeout(60)
        connection.sendall(f"GET {base}/export?consistency=snapshot HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        answer = connection.recv(1000)
        assert node.ask("DELETE", base).status == 204
        make(node, "exported", 1)
        with suppress(ConnectionResetError):  # Only this says that the answer is incomplete.
            while piece := connection.recv(1 << 20):
                answer += piece
    assert answer.count(b"HTTP/1.1 ") == 1
    assert node.fatal == []
