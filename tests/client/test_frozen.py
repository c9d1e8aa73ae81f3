"""A node that is frozen (SIGSTOP) keeps its connections and answers nothing."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import replace
from urllib.parse import urlsplit

import aiohttp
import pytest

from stele.client import Acknowledgement, BulkLine, Client, TrustPolicy
from stele.client.transport import hang_detection, route
from stele.client.transport.http import Transport
from tests.cluster.cluster import Cluster, Node, leader_of

pytestmark = pytest.mark.system


@pytest.fixture
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("three")).running() as running:
        yield running


@contextmanager
def frozen(node: Node) -> Iterator[None]:
    os.kill(node.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(node.pid, signal.SIGCONT)


async def by_role(cluster: Cluster) -> tuple[Node, list[Node]]:
    async with aiohttp.ClientSession() as session:
        leader = await leader_of(session, cluster)
    return leader, [node for node in cluster.nodes() if node.id != leader.id]


@pytest.mark.parametrize(
    "case",
    [
        "the leader",
        pytest.param("a follower", marks=pytest.mark.extended),
        pytest.param("the leader behind a follower", marks=pytest.mark.extended),
    ],
)
async def test_one_slow_call_at_most(three: Cluster, case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # Only the watch for silence can end an attempt at a frozen node.
    once = Transport._attempt_once
    monkeypatch.setattr(
        Transport,
        "_attempt_once",
        lambda self, call, asked: once(self, call, replace(asked, attempt_timeout_s=3_600.0)),
    )
    monkeypatch.setattr(route, "ENDPOINT_DOWN_S", 3_600.0)
    leader, followers = await by_role(three)
    hangs = followers[0] if case == "a follower" else leader
    asked = followers[0] if case == "the leader behind a follower" else hangs
    endpoints = [asked.http, *(node.http for node in three.nodes() if node.id not in (asked.id, hangs.id))]
    async with Client(endpoints, trust=TrustPolicy(three.verifier_key)) as client:
        name = case.replace(" ", "-")
        await client.create_ledger(name)
        ledger = client.ledger(name)
        await ledger.create_table("t")
        await ledger.put("t", "k", {"n": 0})
        with frozen(hangs):
            for n in range(1, 6):
                # Each write is there once, however often it was sent.
                assert (await ledger.put("t", "k", {"n": n})).version == n
                assert (await ledger.get("t", "k")).data == {"n": n}
                # A call that asks the frozen node would now wait as long as a request may take.
                monkeypatch.setattr(hang_detection, "SILENCE_S", 3_600.0)


async def test_a_write_whose_client_has_gone_is_not_begun(three: Cluster) -> None:
    """Its client has sent it elsewhere meanwhile, and was told what became of it."""
    leader, (follower, _) = await by_role(three)
    for number, frozen_node in enumerate((follower, leader)):
        others = [node.http for node in three.nodes() if node.id != frozen_node.id]
        async with Client([leader.http]) as client:
            await client.create_ledger(f"gone-{number}")
            await client.ledger(f"gone-{number}").create_table("t")
        url = urlsplit(frozen_node.http)
        path = f"/v1/ledgers/gone-{number}/tables/t/documents"
        with frozen(frozen_node):
            for key in ("seat-1", "seat-2"):
                with socket.create_connection((url.hostname, url.port)) as connection:
                    connection.sendall(
                        f"PUT {path}/{key} HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{{}}".encode()
                    )
            async with Client(others) as client:
                # Somebody's answer settles the matter while the node is frozen.
                await client.ledger(f"gone-{number}").put("t", "settled", {})
        async with Client([frozen_node.http]) as client:
            ledger = client.ledger(f"gone-{number}")
            for n in range(10):
                await ledger.put("t", f"after-{n}", {})
        async with aiohttp.ClientSession() as session:
            for key in ("seat-1", "seat-2"):
                async with session.get(f"{others[0]}{path}/{key}") as answer:
                    assert answer.status == 404, await answer.text()


async def test_a_load_goes_on_elsewhere(three: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stele.client.bulk.load.STALL_TIMEOUT_S", 3_600.0)
    leader, followers = await by_role(three)
    endpoints = [leader.http, *(node.http for node in followers)]
    stopped = asyncio.Event()

    async def lines() -> AsyncIterator[BulkLine]:
        yield BulkLine(key="before", data={})
        await stopped.wait()
        for n in range(1000):
            yield BulkLine(key=f"after-{n}", data={"n": n})

    def acknowledged(_: list[Acknowledgement]) -> None:
        if not stopped.is_set():
            os.kill(leader.pid, signal.SIGSTOP)
            stopped.set()

    async with Client(endpoints) as client:
        await client.create_ledger("load")
        await client.ledger("load").create_table("default")
        try:
            report = await client.ledger("load").bulk(lines(), on_acknowledged=acknowledged)
        finally:
            os.kill(leader.pid, signal.SIGCONT)
        assert report.accepted == 1001
