"""The leases of advisory locks: connections and the leader's table, in virtual time."""

import asyncio
import random
from contextlib import suppress

import pytest

from node.ledger import advisory_locks
from node.ledger.advisory_locks import LockTable
from node.problems import Problem
from stele.client.errors import Unavailable
from stele.gateway.advisory_locks import AdvisoryLocks
from stele.gateway.errors import Fatal, Refusal
from stele.wire.locks import LEASE_S, Lock, LockRequest

pytestmark = pytest.mark.virtual_time

LEDGER, ONE = b"ledger", Lock("1")


def now_s():
    return asyncio.get_running_loop().time()


class Cluster:
    def __init__(self):
        self.cut_off = set()
        self.elect(inherited=set())

    def elect(self, inherited=frozenset({LEDGER})):
        self.table = LockTable()
        self.table.inherited = inherited

    def connection(self, name="", delay_s=lambda: 0):
        async def send(asked):
            await asyncio.sleep(delay_s())
            if name in self.cut_off:
                await asyncio.sleep(1)
                raise Unavailable("no node answers")
            state = await self.table.request(LEDGER, "app", asked)
            await asyncio.sleep(delay_s())
            return state

        return AdvisoryLocks(send)


async def take(locks, lock=ONE, *, waits=False):
    return await locks.acquire(lock, waits=waits, is_of_transaction=False)


async def test_a_holder_keeps_its_lock_through_a_change_of_leader():
    cluster = Cluster()
    holder, other = cluster.connection(), cluster.connection()
    async with holder.leasing(), other.leasing():
        assert await take(holder)
        assert now_s() == 0, "a new ledger does not wait"
        await asyncio.sleep(5 * LEASE_S)
        cluster.elect()
        elected_s = now_s()
        assert not await take(other)
        assert await take(other, Lock("2")), "a free lock is never reported as taken"
        assert now_s() - elected_s == pytest.approx(LEASE_S)
        await asyncio.sleep(5 * LEASE_S)
        assert not await take(other)


async def test_a_connection_ends_before_another_gets_its_lock():
    cluster = Cluster()
    holder, other = cluster.connection("holder"), cluster.connection()

    async def hold():
        async with holder.leasing():
            await take(holder)
            cluster.cut_off.add("holder")
            try:
                await asyncio.Event().wait()
            finally:
                ended_s.append(now_s())

    ended_s, holding = [], asyncio.create_task(hold())
    await asyncio.sleep(1)
    async with other.leasing():
        await take(other, waits=True)
        assert ended_s[0] < now_s() <= LEASE_S
    with pytest.raises(Fatal):
        await holding


@pytest.mark.parametrize("seed", range(3))
async def test_no_lock_has_two_holders_under_faults(seed):
    cluster, dice, inside, turns = Cluster(), random.Random(seed), [], []

    async def work(name):
        while True:
            locks = cluster.connection(name, lambda: dice.choice((0.01,) * 30 + (2, 9)))
            with suppress(Fatal, Unavailable):
                async with locks.leasing():
                    while True:
                        if await take(locks, waits=dice.random() < 0.5):
                            inside.append(name)
                            turns.append(len(inside))
                            try:
                                await asyncio.sleep(dice.uniform(0, 3 * LEASE_S))
                            finally:
                                inside.remove(name)
                            await locks.release(ONE)
                        await asyncio.sleep(1)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(work(name)) for name in "abc"]
        for _ in range(60):
            await asyncio.sleep(dice.uniform(0, 3 * LEASE_S))
            cluster.cut_off = set(dice.sample("abc", dice.randint(0, 1)))
            if dice.random() < 0.4:
                cluster.elect()
        for each in tasks:
            each.cancel()
    assert len(turns) > 20
    assert set(turns) == {1}


async def test_a_delayed_request_changes_nothing_and_an_expired_lease_is_lost():
    table = Cluster().table
    for asked, state in (
        (LockRequest("a", 2, (), ONE), "granted"),
        (LockRequest("a", 1, ()), "lost"),
        (LockRequest("b", 1, (), ONE), "taken"),
    ):
        assert await table.request(LEDGER, "app", asked) == state
    assert await table.request(LEDGER, "another", LockRequest("a", 3, (), ONE)) == "taken"
    assert await table.request(b"another", "app", LockRequest("b", 1, (), ONE)) == "granted"
    await asyncio.sleep(LEASE_S + 1)
    assert await table.request(LEDGER, "app", LockRequest("a", 3, (ONE,))) == "lost"


async def test_locks_are_bounded(monkeypatch):
    monkeypatch.setattr("stele.gateway.advisory_locks.LOCKS_PER_HOLDER_MAX", 3)
    monkeypatch.setattr(advisory_locks, "LOCKS_PER_PRINCIPAL_MAX", 6)
    cluster = Cluster()
    first, second = cluster.connection(), cluster.connection()
    async with first.leasing(), second.leasing():
        for key in "123":
            await take(first, Lock(key))
        with pytest.raises(Refusal):
            await take(first, Lock("4"))
        await take(second, Lock("4"))
        with pytest.raises(Problem):
            await take(second, Lock("5"))
        assert await cluster.table.request(LEDGER, "another", LockRequest("a", 1, (), Lock("6"))) == "granted"
        await first.release(ONE)
        assert await take(second, Lock("5"))
