"""A leader dies while it writes for others: every outcome that is not known has an id that settles it."""

from __future__ import annotations

import asyncio
import itertools
from dataclasses import dataclass

import aiohttp

from tests.cluster.cluster import Cluster, leader_of

LEDGER = "/v1/ledgers/accounts"
WRITERS = 24
KILLS_MAX = 10


@dataclass
class Unknown:
    """A write that was answered 503 outcome-unknown."""

    ledger: str
    tx: str
    path: str
    """Where it shows when it was committed."""


async def write(session: aiohttp.ClientSession, url: str, number: int, unknown: list[Unknown]) -> None:
    """One write of one of five kinds, through a follower."""
    document = f"{LEDGER}/tables/open/documents/d{number}"
    put = {"op": "put", "table": "open", "key": f"d{number}", "data": {"n": number}}
    method, path, body, shown = [
        ("PUT", document, {"n": number}, document),
        ("POST", f"{LEDGER}/transactions", {"operations": [put]}, document),
        ("PUT", document, {"n": number}, document),
        ("PUT", f"{LEDGER}/tables/t{number}", None, f"{LEDGER}/tables/t{number}"),
        ("PUT", f"/v1/ledgers/l{number}", None, f"/v1/ledgers/l{number}"),
    ][number % 5]
    async with session.request(method, url + path, json=body) as answer:
        assert answer.status in (201, 200, 503), await answer.text()
        if answer.status == 503:
            problem = await answer.json()
            if problem["type"].endswith(":outcome-unknown"):
                ledger = f"/v1/ledgers/l{number}" if number % 5 == 4 else LEDGER
                unknown.append(Unknown(ledger, problem["tx"], shown))


async def writer(
    session: aiohttp.ClientSession,
    url: str,
    numbers: itertools.count[int],
    unknown: list[Unknown],
    answered: asyncio.Semaphore,
) -> None:
    while True:
        await write(session, url, next(numbers), unknown)
        answered.release()


async def settled(session: aiohttp.ClientSession, url: str, path: str) -> tuple[int, dict[str, object]]:
    """The answer, once there is a leader again."""
    async with asyncio.timeout(30):
        while True:
            async with session.get(url + path) as answer:
                if answer.status != 503:
                    return answer.status, await answer.json()
            await asyncio.sleep(0.05)


async def test_every_unknown_outcome_can_be_settled(sound: Cluster) -> None:
    numbers, unknown = itertools.count(), list[Unknown]()
    answered = asyncio.Semaphore(0)
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=30)) as session:
        leader = await leader_of(session, sound)
        for path in (LEDGER, f"{LEDGER}/tables/open"):
            async with session.put(leader.http + path) as answer:
                assert answer.status == 201
        killed = ""
        follower = leader
        for _ in range(KILLS_MAX):
            leader = await leader_of(session, sound)
            # Not the one that was killed before: it may still be starting.
            follower = next(node for node in sound.nodes() if node.id not in (leader.id, killed))
            work = [writer(session, follower.http, numbers, unknown, answered) for _ in range(WRITERS)]
            writers = [asyncio.create_task(each) for each in work]
            for _ in range(10 * WRITERS):
                await answered.acquire()
            sound.kill(leader)
            killed = leader.id
            await leader_of(session, sound)
            for task in writers:
                task.cancel()
            for result in await asyncio.gather(*writers, return_exceptions=True):
                assert isinstance(result, asyncio.CancelledError), result
            if len(unknown) >= WRITERS:
                break
        assert unknown
        for each in unknown:
            status, told = await settled(session, follower.http, f"{each.ledger}/transactions/{each.tx}")
            shown, _ = await settled(session, follower.http, each.path)
            committed = status == 200 and told["status"] == "committed"
            assert committed == (shown == 200), (each, status, told, shown)
