"""What a client may rely on when the leader dies."""

from __future__ import annotations

import asyncio
import os
import signal
import time

import aiohttp
import pytest

from consensus.config import Timing
from tests.cluster.cluster import Cluster, Node, converged, leader_of
from tests.cluster.workload import LEDGER, TABLE, Told, prepare, settle

TIMEOUT = aiohttp.ClientTimeout(total=5)


async def fail_over(session: aiohttp.ClientSession, cluster: Cluster, told: Told, key: str) -> int:
    """kill -9 of the leader; the terms until a write that began after it is acknowledged."""
    await asyncio.to_thread(cluster.settled)
    leader = await leader_of(session, cluster)
    term = await term_of(session, leader)
    cluster.kill(leader)
    status, _ = await settle(session, cluster, key, {}, b'{"n":1}', told)
    assert status == 201
    return await term_of(session, await leader_of(session, cluster)) - term


@pytest.mark.parametrize("kills", [3, pytest.param(20, marks=pytest.mark.slow)])
async def test_one_election_replaces_a_killed_leader(cluster: Cluster, kills: int) -> None:
    """Links that lose the first vote need two terms every time. Votes may also split by chance."""
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, cluster)
        assert min([await fail_over(session, cluster, Told(), f"after-{kill}") for kill in range(kills)]) == 1


async def test_an_idempotency_key_has_one_answer_through_a_leader_change(sound: Cluster) -> None:
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, sound)
        told = Told()
        body = b'{"owner":"Ada"}'
        status, first = await settle(session, sound, "car-1", {}, body, told)
        assert status == 201
        old = await leader_of(session, sound)
        sound.kill(old)
        status, second = await settle(session, sound, "car-1", {}, body, told)
        new = await leader_of(session, sound)
        assert (status, second) == (201, first)
        for node in sound.nodes():
            sound.kill(node)
        status, third = await settle(session, sound, "car-1", {}, body, told)
        assert (status, third) == (201, first)
        assert (old.pid, old.id) != (new.pid, new.id)
        # The others may still be on their way back.
        leader = await leader_of(session, sound)
        url = f"{leader.http}/v1/ledgers/{LEDGER}/tables/{TABLE}/documents/car-1/history"
        async with session.get(url) as answer:
            assert [r["version"] for r in (await answer.json())["revisions"]] == [0]


@pytest.mark.extended
async def test_every_node_takes_every_request(sound: Cluster) -> None:
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, sound)
        for number, node in enumerate(sound.nodes()):
            url = f"{node.http}/v1/ledgers/{LEDGER}/tables/{TABLE}/documents/key"
            async with session.put(url, data=b'{"n":%d}' % number) as answer:
                assert (await answer.json())["version"] == number
            for reader in sound.nodes():
                async with session.get(url.replace(node.http, reader.http)) as answer:
                    read = await answer.json()
                    assert (read["version"], read["data"]) == (number, {"n": number}), "a stale strong read"
        await converged(session, sound, LEDGER)


@pytest.mark.extended
async def test_a_node_that_was_away_catches_up_by_itself(sound: Cluster) -> None:
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, sound)
        leader = await leader_of(session, sound)
        away = next(node for node in sound.nodes() if node.id != leader.id)
        sound.kill(away)
        url = f"{leader.http}/v1/ledgers/{LEDGER}/bulk?table={TABLE}"
        lines = b"".join(b'{"key":"k%d","data":{"n":%d}}\n' % (n, n) for n in range(5_000))
        async with session.post(url, data=lines) as answer:
            last = (await answer.read()).splitlines()[-1]
            assert last == b'{"done":true,"accepted":5000,"refused":0}'
        assert await converged(session, sound, LEDGER) > 2


@pytest.mark.extended
async def test_a_node_that_was_deaf_comes_back_without_one_failed_request(sound: Cluster) -> None:
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, sound)
        leader = await leader_of(session, sound)
        away = next(node for node in sound.nodes() if node.id != leader.id)
        before = await term_of(session, leader)
        number = 0

        async def write_until(deadline: float) -> None:
            nonlocal number
            while time.monotonic() < deadline:
                number += 1
                url = f"{leader.http}/v1/ledgers/{LEDGER}/tables/{TABLE}/documents/heard-{number}"
                async with session.put(url, data=b"{}") as answer:
                    assert answer.status == 201, await answer.text()

        os.kill(away.pid, signal.SIGSTOP)
        try:
            await write_until(time.monotonic() + 1.5 * Timing().election_s_max)
        finally:
            os.kill(away.pid, signal.SIGCONT)
        await write_until(time.monotonic() + 1.5 * Timing().election_s_max)
        await converged(session, sound, LEDGER)
        assert await term_of(session, leader) == before


async def term_of(session: aiohttp.ClientSession, node: Node) -> int:
    async with session.get(f"{node.http}/v1/cluster") as answer:
        term: int = (await answer.json())["term"]
        return term
