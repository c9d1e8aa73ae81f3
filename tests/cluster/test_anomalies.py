"""Transactions of many clients show no anomaly of weaker isolation, also when their leader is killed."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from itertools import pairwise
from typing import Any

import aiohttp

from stele.client import Client, Ledger, Transaction
from tests.cluster.cluster import Cluster, leader_of

WORKERS_EACH = 3
COMMITS_EACH = 15
"""Of each kind of work, before the leader is killed and again afterwards."""

TIMEOUT_S = 90.0


class Work:
    """Transactions that each anomaly would show in. One that is committed is counted under its name."""

    def __init__(self) -> None:
        self.pairs: set[tuple[int, int]] = set()
        """The two independent counters, as transactions have read them together."""
        self._numbers = itertools.count()

    async def lost_update(self, transaction: Transaction) -> None:
        n = (await transaction.get("t", "count")).data["n"]
        await transaction.put("t", "count", {"n": n + 1})

    async def write_skew(self, transaction: Transaction) -> None:
        """One of two may leave if the other one stays."""
        names = ["ada", "ben"]
        there = [(await transaction.get("t", name)).data["there"] for name in names]
        assert any(there)
        leaver = random.randrange(2)
        await transaction.put("t", names[leaver], {"there": not all(there)})

    async def phantom(self, transaction: Transaction) -> None:
        """Each room is taken once, under a key that nobody else knows."""
        room = f"room{random.randrange(60):02d}-"
        if not [document async for document in transaction.scan("t", prefix=room)]:
            await transaction.put("t", f"{room}{next(self._numbers)}", {})

    async def phantom_in_an_index(self, transaction: Transaction) -> None:
        """As `phantom`, with a query."""
        seat = random.randrange(60)
        if not await transaction.query("SELECT s.seat FROM seats s WHERE s.seat = ?", seat):
            await transaction.put("seats", str(next(self._numbers)), {"seat": seat})

    async def read_skew(self, transaction: Transaction) -> None:
        """Money is moved between two accounts, and their sum stays."""
        balances = [(await transaction.get("t", name)).data["balance"] for name in ("x", "y")]
        assert sum(balances) == 100
        if random.random() < 0.7:
            await transaction.put("t", "x", {"balance": balances[0] - 1})
            await transaction.put("t", "y", {"balance": balances[1] + 1})

    async def long_fork(self, transaction: Transaction) -> None:
        """Two counters that nobody writes together; those who read both must agree on their order."""
        if random.random() < 0.5:
            left, right = [(await transaction.get("t", name)).data["n"] for name in ("left", "right")]
            self.pairs.add((left, right))
            return
        name = random.choice(("left", "right"))
        n = (await transaction.get("t", name)).data["n"]
        await transaction.put("t", name, {"n": n + 1})


class Commits:
    """How many transactions of each kind were committed."""

    def __init__(self, kinds: Iterable[str]) -> None:
        self.counts = dict.fromkeys(kinds, 0)
        self.stopped = False
        self._forward = asyncio.Event()

    async def repeat(self, ledger: Ledger, work: Callable[[Transaction], Awaitable[None]]) -> None:
        while not self.stopped:
            await ledger.transact(work)
            self.counts[work.__name__] += 1
            self._forward.set()

    async def reach(self, count: int) -> None:
        """Return after so many further ones of each kind."""
        wanted = {kind: before + count for kind, before in self.counts.items()}
        while any(self.counts[kind] < number for kind, number in wanted.items()):
            self._forward.clear()
            await self._forward.wait()


async def test_no_anomaly_of_weak_isolation(sound: Cluster) -> None:
    work = Work()
    kinds = [
        work.lost_update,
        work.write_skew,
        work.phantom,
        work.phantom_in_an_index,
        work.read_skew,
        work.long_fork,
    ]
    commits = Commits(kind.__name__ for kind in kinds)
    urls = [node.http for node in sound.nodes()]
    async with (
        aiohttp.ClientSession() as session,
        Client(urls, timeout_s=TIMEOUT_S) as client,
        asyncio.timeout(TIMEOUT_S),
    ):
        ledger = await prepared(client)

        async with asyncio.TaskGroup() as tasks:
            for kind in kinds * WORKERS_EACH:
                tasks.create_task(commits.repeat(ledger, kind))
            await commits.reach(COMMITS_EACH)
            sound.kill(await leader_of(session, sound))
            await commits.reach(COMMITS_EACH)
            commits.stopped = True

        assert (await ledger.get("t", "count")).data["n"] == commits.counts["lost_update"]
        rooms = Counter([document.key[:6] async for document in ledger.scan("t", prefix="room")])
        seats = Counter([document.data["seat"] async for document in ledger.scan("seats")])
        assert rooms.most_common(1)[0][1] == seats.most_common(1)[0][1] == 1
        assert all(before[1] <= after[1] for before, after in pairwise(sorted(work.pairs)))


async def prepared(client: Client) -> Ledger:
    await client.create_ledger("anomalies")
    ledger = client.ledger("anomalies")
    await ledger.create_table("t")
    await ledger.create_table("seats")
    await ledger.create_index("seats", "by_seat", ["seat"])
    documents: dict[str, dict[str, Any]] = {
        **{key: {"n": 0} for key in ("count", "left", "right")},
        **{key: {"there": True} for key in ("ada", "ben")},
        **{key: {"balance": 50} for key in ("x", "y")},
    }
    for key, document in documents.items():
        await ledger.put("t", key, document)
    return ledger
