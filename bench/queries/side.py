"""The cluster and gateway of one build, and the calls that are measured on them."""

import asyncio
import os
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from itertools import count

from bench import limits
from bench.common import processes
from bench.common.cluster import Cluster
from bench.common.connection import BenchmarkError, expect, measure
from bench.common.documents import DOCUMENT, TABLE, key, puts
from bench.common.rounds import repeat
from bench.common.writer import Writes, write_steadily
from bench.queries import workload
from bench.queries.workload import BANK, CROWDED, LARGE, PAGE_ROWS, SMALL, event
from stele.client import Client, Ledger, TrustPolicy

Call = Callable[[], Awaitable[None]]


class Side:
    """The cluster of one build, and its clients. A method that takes `seconds` measures one turn."""

    def __init__(self, cluster: Cluster, stack: AsyncExitStack, rows: int) -> None:
        self.cluster, self._stack = cluster, stack
        self._rows = {LARGE: rows, SMALL: rows // 10, CROWDED: rows // 10, BANK: rows // 10}
        self._chance, self._versions = random.Random(1), count()
        self._puts, self._bank_commits = puts(), 0

    async def prepare(self, ledgers: Sequence[str]) -> None:
        """Fill the ledgers and open the clients."""
        self._leader, enter = await self.cluster.leader(), self._stack.enter_async_context
        self._client = await enter(Client(self._leader.url))
        self._address = await enter(self.cluster.gateway("postgres"))
        for name in ledgers:
            await workload.fill(self._address, self._client, name, self._rows[name])
        self._ledger = self._client.ledger(SMALL)
        self._gateway = await enter(workload.connected(self._address, SMALL))
        policies = TrustPolicy((await self._ledger.info()).verifier_key), await self._ledger.make_policy()
        clients = [await enter(Client(self._leader.url, trust=each)) for each in policies]
        self._verified, self._cosigned = (each.ledger(SMALL) for each in clients)

    async def newest(self, ledger: str) -> None:
        found = await self._client.ledger(ledger).query("SELECT * FROM events ORDER BY id DESC LIMIT 10")
        expect(list(found), [event(number) for number in range(self._rows[ledger])[:-11:-1]])

    async def by_key(self) -> None:
        number = self._chance.randrange(self._rows[SMALL])
        statement = f"SELECT * FROM events WHERE id = {number} LIMIT 21"  # noqa: S608
        expect(await (await self._gateway.execute(statement)).fetchall(), [tuple(event(number).values())])

    async def page(self, ledger: str) -> None:
        tenant = self._chance.randrange(self._rows[ledger] // workload.TENANT_ROWS)
        statement = f"SELECT * FROM events WHERE tenant = ? ORDER BY happened DESC LIMIT {PAGE_ROWS}"  # noqa: S608
        last = (tenant + 1) * workload.TENANT_ROWS - 1
        found = await self._client.ledger(ledger).query(statement, tenant)
        expect(list(found), [event(last - back) for back in range(PAGE_ROWS)])

    async def filter(self) -> None:
        actor = self._chance.randrange(workload.ACTORS)
        statement = f"SELECT COUNT(*) AS n FROM events WHERE actor = 'u{actor}'"  # noqa: S608
        found = await self._client.ledger(LARGE).query(statement)
        expect(list(found), [{"n": len(range(actor, self._rows[LARGE], workload.ACTORS))}])

    async def verified_get(self) -> None:
        number = self._chance.randrange(self._rows[SMALL])
        expect((await self._verified.get("events", str(number))).data, event(number))

    async def put_and_cosigned_get(self) -> None:
        data = {"version": next(self._versions)}
        await self._cosigned.put(TABLE, "cosigned", data)
        expect((await self._cosigned.get(TABLE, "cosigned")).data, data)

    async def processor_us(self, call: Call, seconds: float) -> float:
        before_s = self._processor_s()
        calls = len((await repeat(lambda _: call(), 1, seconds)).latencies_s)
        return 1e6 * (self._processor_s() - before_s) / calls

    async def pgbench_us(self, seconds: float) -> float:
        before_s = self._processor_s()
        commits = await workload.run_pgbench(self._address, self._rows[BANK], seconds)
        used_s = self._processor_s() - before_s
        self._bank_commits += commits
        await workload.check_bank(self._address, self._bank_commits)
        return 1e6 * used_s / commits

    async def pairs_per_s(self, seconds: float) -> float:
        return (await repeat(lambda _: self.put_and_cosigned_get(), 1, seconds)).answered_per_s

    async def puts_per_s(self, seconds: float) -> float:
        done = await measure(self._leader, self._puts, connections=limits.QUERIES_WRITERS, seconds=seconds)
        return done.answered_per_s

    async def puts_beside_pairs_per_s(self, seconds: float) -> float:
        return (await asyncio.gather(self.puts_per_s(seconds), self.pairs_per_s(seconds)))[0]

    async def writer_p99_us(self, seconds: float) -> float:
        return await writer_p99_us(self._ledger, lambda: self.page(SMALL), seconds)

    def _processor_s(self) -> float:
        """The ended children of this process are the runs of pgbench."""
        return self.cluster.processor_s() + processes.processor_s(os.getpid(), with_ended_children=True)


async def writer_p99_us(ledger: Ledger, beside: Callable[[], Awaitable[object]], seconds: float) -> float:
    """A turn takes twice as long as others, because a p99 needs many samples."""
    writes, stopped, chance = Writes(), asyncio.Event(), random.Random(1)

    async def put() -> None:
        await ledger.put(TABLE, key(chance.randrange(limits.KEYS)), DOCUMENT)

    writer = asyncio.create_task(write_steadily(put, limits.QUERIES_RATE_PER_S, stopped, writes))
    try:
        await repeat(lambda _: beside(), 1, 2 * seconds)
    finally:
        stopped.set()
        await writer
    if writes.refused:
        raise BenchmarkError(f"a put failed: {writes.first_refusal}")
    return 1e3 * writes.percentile_ms(99)
