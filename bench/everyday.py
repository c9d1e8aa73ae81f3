"""Measures the statements that applications send, on three nodes and the gateway of each build.

Processor time is that of client, gateway, nodes and workers together. All builds get the same calls from the
client of this checkout, and every answer is checked.
"""

import asyncio
import os
import random
import warnings
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from itertools import count
from pathlib import Path
from statistics import mean
from time import perf_counter
from typing import NamedTuple

from bench import application, limits, processes, throughput
from bench import everyday_load as load
from bench.bank_load import drive
from bench.connection import BenchmarkError, measure
from bench.documents import DOCUMENT, key
from bench.everyday_load import BANK, CROWDED, LARGE, PAGE_ROWS, SMALL, event
from bench.large_ledger.nodes import Code
from bench.large_ledger.timing import expect
from bench.maintenance.writer import Writes, write_steadily
from bench.stele import Stele
from stele.client import Client, QueryWarning, TrustPolicy

_WRITTEN_TABLE = "transfers"

Call = Callable[[], Awaitable[None]]


class Side:
    """The cluster of one build, and its clients. A method that takes `seconds` measures one turn."""

    def __init__(self, stele: Stele, stack: AsyncExitStack, rows: int) -> None:
        self.stele, self._stack = stele, stack
        self._rows = {LARGE: rows, SMALL: rows // 10, CROWDED: rows // 10, BANK: rows // 10}
        self._chance, self._versions = random.Random(1), count()
        self._puts, self._bank_commits = stele.puts(), 0

    async def prepare(self, ledgers: Sequence[str]) -> None:
        """Fill the ledgers and open the clients."""
        self._leader, enter = await self.stele.leader(), self._stack.enter_async_context
        self._client = await enter(Client(self._leader.url))
        for name in ledgers:
            await load.fill(self.stele, self._client, name, self._rows[name])
        self._ledger = self._client.ledger(SMALL)
        self._gateway = await enter(load.connected(self.stele, SMALL))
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
        tenant = self._chance.randrange(self._rows[ledger] // load.TENANT_ROWS)
        statement = f"SELECT * FROM events WHERE tenant = ? ORDER BY happened DESC LIMIT {PAGE_ROWS}"  # noqa: S608
        last = (tenant + 1) * load.TENANT_ROWS - 1
        found = await self._client.ledger(ledger).query(statement, tenant)
        expect(list(found), [event(last - back) for back in range(PAGE_ROWS)])

    async def filter(self) -> None:
        actor = self._chance.randrange(load.ACTORS)
        statement = f"SELECT COUNT(*) AS n FROM events WHERE actor = 'u{actor}'"  # noqa: S608
        found = await self._client.ledger(LARGE).query(statement)
        expect(list(found), [{"n": len(range(actor, self._rows[LARGE], load.ACTORS))}])

    async def verified_get(self) -> None:
        number = self._chance.randrange(self._rows[SMALL])
        expect((await self._verified.get("events", str(number))).data, event(number))

    async def put_and_cosigned_get(self) -> None:
        data = {"version": next(self._versions)}
        await self._cosigned.put(_WRITTEN_TABLE, "cosigned", data)
        expect((await self._cosigned.get(_WRITTEN_TABLE, "cosigned")).data, data)

    async def processor_us(self, call: Call, seconds: float) -> float:
        before_s = self._processor_s()
        calls = await _repeat(call, seconds)
        return 1e6 * (self._processor_s() - before_s) / calls

    async def pgbench_us(self, seconds: float) -> float:
        before_s = self._processor_s()
        commits = await load.run_pgbench(self.stele, self._rows[BANK], seconds)
        used_s = self._processor_s() - before_s
        self._bank_commits += commits
        await load.check_bank(self.stele, self._bank_commits)
        return 1e6 * used_s / commits

    async def pairs_per_s(self, seconds: float) -> float:
        began_s = perf_counter()
        return await _repeat(self.put_and_cosigned_get, seconds) / (perf_counter() - began_s)

    async def puts_per_s(self, seconds: float) -> float:
        puts = await measure(self._leader, self._puts, connections=limits.EVERYDAY_WRITERS, seconds=seconds)
        if puts.refused:
            raise BenchmarkError(f"a put was refused: {puts.first_refusal}")
        return puts.answered_per_s

    async def puts_beside_pairs_per_s(self, seconds: float) -> float:
        return (await asyncio.gather(self.puts_per_s(seconds), self.pairs_per_s(seconds)))[0]

    async def writer_p99_us(self, seconds: float) -> float:
        """A turn takes twice as long as others, because a p99 needs many samples."""
        writes, stopped = Writes(), asyncio.Event()

        async def put() -> None:
            await self._ledger.put(_WRITTEN_TABLE, key(self._chance.randrange(limits.KEYS)), DOCUMENT)

        writer = asyncio.create_task(write_steadily(put, limits.EVERYDAY_RATE_PER_S, stopped, writes))
        try:
            await _repeat(lambda: self.page(SMALL), 2 * seconds)
        finally:
            stopped.set()
            await writer
        if writes.refused:
            raise BenchmarkError(f"a put failed: {writes.first_refusal}")
        return 1e3 * writes.percentile_ms(99)

    def _processor_s(self) -> float:
        """The ended children of this process are the runs of pgbench."""
        return self.stele.processor_s() + processes.processor_s(os.getpid(), with_ended_children=True)


async def _repeat(call: Call, seconds: float) -> int:
    """Repeat a call from one client, and return the number of calls."""

    async def counted(_: int) -> int:
        await call()
        return 1

    return (await drive(counted, 1, seconds / (1 + limits.BANK_WARM_UP_SHARE))).postings


class Row(NamedTuple):
    title: str
    ledger: str
    measure: Callable[[Side, float], Awaitable[float]]


def _cost(title: str, ledger: str, call: Callable[..., Awaitable[None]], *arguments: str) -> Row:
    return Row(
        f"{title}, processor µs",
        ledger,
        lambda side, seconds: side.processor_us(partial(call, side, *arguments), seconds),
    )


ROWS = {
    "newest": _cost("the newest ten of {rows:,} rows", LARGE, Side.newest, LARGE),
    "newest-tenth": _cost("the newest ten of {tenth:,} rows", SMALL, Side.newest, SMALL),
    "key": _cost("SELECT by key, with constants in the text", SMALL, Side.by_key),
    "pgbench": Row("pgbench with the simple protocol, processor µs", BANK, Side.pgbench_us),
    "page": _cost(f"a page of {PAGE_ROWS} rows by an index", SMALL, Side.page, SMALL),
    "tables": _cost(f"that page beside {load.OTHER_TABLES} other tables", CROWDED, Side.page, CROWDED),
    "filter": _cost("a filter on a text among {rows:,} rows", LARGE, Side.filter),
    "get": _cost("a verified get", SMALL, Side.verified_get),
    "cosigned": Row("a put and a cosigned get, pairs a second", SMALL, Side.pairs_per_s),
    "puts": Row("other puts alone, a second", SMALL, Side.puts_per_s),
    "puts-beside": Row("other puts beside those pairs, a second", SMALL, Side.puts_beside_pairs_per_s),
    "writer": Row("a steady writer beside pages, p99 µs", SMALL, Side.writer_p99_us),
}


class Plan(NamedTuple):
    names: Sequence[str]
    rows: int
    seconds: float
    rounds: int


def chosen(only: str) -> list[str]:
    """The rows in a list such as "page,get", or all rows. Raises BenchmarkError for an unknown row."""
    names = set(only.split(",") if only else ROWS)
    if unknown := names - ROWS.keys():
        raise BenchmarkError(f"there is no row {min(unknown)!r}; --only takes {', '.join(ROWS)}")
    return [name for name in ROWS if name in names]


async def run(codes: Sequence[Code], folder: Path, plan: Plan, report: Callable[[str], None]) -> None:
    """Report each row as soon as the builds have taken their turns. Raises BenchmarkError."""
    rows = {name: ROWS[name] for name in plan.names}
    if "pgbench" in rows and load.pgbench() is None:
        del rows["pgbench"]
        report("pgbench is not installed, so its row is skipped.\n")
    async with AsyncExitStack() as stack:
        stack.enter_context(warnings.catch_warnings(action="ignore", category=QueryWarning))  # Of scans.
        sides = []
        for number, code in enumerate(codes):
            stele = Stele(folder / f"cluster-{number}", python_path=code.python_path)
            stele.folder.mkdir()
            stack.callback(stele.stop)
            await stele.start()
            sides.append(Side(stele, stack, plan.rows))
            await sides[-1].prepare(sorted({row.ledger for row in rows.values()}))
        await throughput.rest([side.stele for side in sides])
        report(application.head(codes))
        means = {}
        for name, row in rows.items():
            results = await _turns(sides, row, plan)
            title = row.title.format(rows=plan.rows, tenth=plan.rows // 10)
            report(application.line(title, results, ratio_digits=3))
            means[name] = mean(results[0])
    if means.get("newest") and means.get("newest-tenth"):
        growth = means["newest"] / means["newest-tenth"]
        report(f"\nWith ten times the rows, the newest ten cost this code {growth:.2f} times as much.")


async def _turns(sides: Sequence[Side], row: Row, plan: Plan) -> list[list[float]]:
    for side in sides:
        await row.measure(side, plan.seconds * limits.BANK_WARM_UP_SHARE)  # Starts workers and fills caches.
    results: dict[Side, list[float]] = {side: [] for side in sides}
    for side in throughput.in_turns(sides, plan.rounds):
        results[side].append(await row.measure(side, plan.seconds))
    return list(results.values())
