"""A long history of interactive transactions that append to lists, while leaders are killed, has no cycle."""

from __future__ import annotations

import asyncio
import random

import pytest

from chaos.checkers import lists
from chaos.history import Operation
from chaos.workloads.client import LEDGER, TABLE, Client, new_session
from chaos.workloads.mix import Mix
from tests.cluster.cluster import Cluster, leader_of

CLIENTS = 16
KILLS = 4
TIMEOUT_S = 1_100.0


class History(list[Operation]):
    """What clients saw."""

    def __init__(self) -> None:
        super().__init__()
        self._wanted = 0
        self._reached = asyncio.Event()

    def record(self, operation: Operation) -> None:
        self.append(operation)
        if len(self) >= self._wanted:
            self._reached.set()

    async def reach(self, length: int) -> None:
        self._wanted = length
        self._reached.clear()
        await self._reached.wait()


@pytest.mark.timeout(300)
@pytest.mark.slow
@pytest.mark.parametrize(
    "operations",
    [
        pytest.param(2_500, marks=pytest.mark.faults),
        pytest.param(10_000, marks=[pytest.mark.faults, pytest.mark.extended]),
        100_000,
    ],
)
async def test_a_long_history_of_appends_is_serializable(sound: Cluster, operations: int) -> None:
    history = History()
    stopped = asyncio.Event()
    random_numbers = random.Random(random.random())
    mix = Mix(random_numbers, CLIENTS)
    endpoints = [node.http for node in sound.nodes()]
    async with new_session() as session, asyncio.timeout(TIMEOUT_S):
        for path in (f"/v1/ledgers/{LEDGER}", f"/v1/ledgers/{LEDGER}/tables/{TABLE}"):
            async with session.put(endpoints[0] + path) as answer:
                assert answer.status == 201
        async with asyncio.TaskGroup() as tasks:
            for number in range(CLIENTS):
                client = Client(number, session, endpoints, random_numbers, history.record)
                tasks.create_task(mix.work_on_lists(client, stopped))
            for kill in range(1, KILLS + 1):
                await history.reach(operations * kill // (KILLS + 1))
                sound.kill(await leader_of(session, sound))
            await history.reach(operations)
            stopped.set()
    appended = sum(each.kind == "append" and each.outcome == "ok" for each in history)
    print(f"{len(history):,} operations, {appended:,} of them appends that were committed")
    assert appended > operations // 20
    assert lists.check(history) == []
