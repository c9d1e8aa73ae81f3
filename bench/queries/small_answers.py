"""The parts of `queries` that time statements with small answers, and `executemany`.

Figures are median elapsed times on one node. PostgreSQL has the larger tables, and judges the answers.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, closing
from functools import partial
from itertools import count, cycle
from pathlib import Path
from typing import Any, NamedTuple

import psycopg

from bench import limits
from bench.common import postgres
from bench.common.cluster import Cluster, started
from bench.common.code import Code
from bench.common.connection import expect
from bench.common.report import Report, comparison, comparison_head, head, ratio, row
from bench.common.rounds import repeat, rest, take_turns
from bench.queries import orders, workload
from bench.queries.side import writer_p99_us
from stele import sql

PARTS = ("small", "small-writer", "executemany")
_TABLES = ("customers", "orders", "lines")
_BATCH_ROWS = 100


class Shop(NamedTuple):
    """A connection to filled tables. `filled` is the time before their last edits."""

    connection: psycopg.AsyncConnection
    filled: object

    async def answer(self, statement: str) -> tuple[int, list[Any]]:
        """The number of rows, and their first column."""
        cursor = await self.connection.execute(statement.format(filled=self.filled))
        return cursor.rowcount, sorted(
            each[0] for each in await cursor.fetchall()
        ) if cursor.description else []

    async def ms(self, statement: str, seconds: float) -> float:
        return await _median_ms(partial(self.answer, statement), seconds)


class Build(NamedTuple):
    name: str
    cluster: Cluster
    small: Shop
    large: Shop


async def run(
    codes: Sequence[Code],
    folder: Path,
    parts: Sequence[str],
    sizes: tuple[int, int],
    seconds: float,
    rounds: int,
    report: Report,
) -> None:
    """Report the chosen PARTS. Raises BenchmarkError."""
    async with AsyncExitStack() as stack:
        builds = []
        for number, code in enumerate(codes):
            cluster = await stack.enter_async_context(started(code, folder / f"small-{number}", 1))
            address = await stack.enter_async_context(cluster.gateway("postgres"))
            small = await _in_stele(stack, cluster, address, "small", sizes[0])
            large = await _in_stele(stack, cluster, address, "large", sizes[1]) if "small" in parts else small
            builds.append(Build(code.name, cluster, small, large))
        await rest([each.cluster for each in builds])
        if "small" in parts:
            judge = None if postgres.programs() is None else await _in_postgres(stack, sizes[1])
            await _statements(builds, judge, sizes, seconds, report)
        if "small-writer" in parts:
            report(comparison_head("one node", [each.name for each in builds]))
            figures = await take_turns(builds, rounds, partial(_writer_p99_us, seconds=seconds))
            report(comparison(f"a steady writer beside pages of {sizes[0]:,} rows, p99 µs", figures))
        if "executemany" in parts:  # Not for other builds, whose nodes may be too old for this client.
            report(head(f"{_BATCH_ROWS} rows", "`executemany`, ms", "`INSERT`, ms", "ratio"))
            await _batches(builds[0], seconds, report)


async def _in_stele(stack: AsyncExitStack, cluster: Cluster, address: str, name: str, size: int) -> Shop:
    await cluster.client.create_ledger(name)
    connection = await stack.enter_async_context(workload.connected(address, name))
    for each in orders.DEFINITIONS:
        await connection.execute(each)
    for table in _TABLES:
        await workload.load(cluster.client.ledger(name), table, orders.rows_of(table, size))
    ((filled,),) = await (await connection.execute("SELECT now()")).fetchall()
    for each in orders.RECENT_EDITS:
        await connection.execute(each)
    return Shop(connection, filled)


async def _in_postgres(stack: AsyncExitStack, size: int) -> Shop:
    url = stack.enter_context(postgres.running())
    connecting = psycopg.AsyncConnection.connect(url, autocommit=True, prepare_threshold=None)
    connection = await stack.enter_async_context(await connecting)
    for each in orders.DEFINITIONS:
        await connection.execute(each)
    for table in _TABLES:
        async with connection.cursor().copy(f"COPY {table} FROM STDIN") as copy:
            for _, values in orders.rows_of(table, size):
                await copy.write_row([*values.values()])
    await connection.execute("VACUUM ANALYZE")
    return Shop(connection, None)


async def _median_ms(call: Callable[[], Awaitable[object]], seconds: float) -> float:
    await repeat(lambda _: call(), 1, seconds * limits.WARM_UP_SHARE)
    return (await repeat(lambda _: call(), 1, seconds)).percentile_ms(50)


async def _statements(
    builds: Sequence[Build], judge: Shop | None, sizes: tuple[int, int], seconds: float, report: Report
) -> None:
    """Other builds are timed at the smaller size alone, as they may read whole tables."""
    this, *others = builds
    ratios = "÷ a read by key", "÷ PostgreSQL", *(f"{sizes[0]:,} ÷ {each.name}" for each in others)
    report(head("one node", *(f"{each:,} rows, ms" for each in sizes), *ratios, "large ÷ small"))
    by_key_ms = None
    for title, statement in ({"a read by key": orders.BY_KEY} | orders.PAGES | orders.OTHERS).items():
        small_ms, large_ms = [await each.ms(statement, seconds) for each in (this.small, this.large)]
        by_key_ms, judge_ms = by_key_ms or large_ms, None
        if judge is not None and "history(" not in statement:
            expect(await this.large.answer(statement), await judge.answer(statement))
            judge_ms = await judge.ms(statement, seconds * limits.WARM_UP_SHARE)
        to_others = [small_ms / await each.small.ms(statement, seconds) for each in others]
        figures = large_ms / by_key_ms, ratio(large_ms, judge_ms), *to_others, large_ms / small_ms
        report(row(title, small_ms, large_ms, *figures))


async def _writer_p99_us(build: Build, seconds: float) -> float:
    pages = cycle(orders.PAGES.values())
    return await writer_p99_us(build.cluster.ledger, lambda: build.small.answer(next(pages)), seconds)


async def _batches(build: Build, seconds: float, report: Report) -> None:
    numbers, gateway = count(1), build.small.connection

    def statement(mark: str, rows: int) -> str:
        return f"INSERT INTO notes (id, note) VALUES {', '.join([f'({mark}, {mark})'] * rows)}"  # noqa: S608

    async def measure(title: str, mark: str, many: Callable[..., Any], one: Callable[..., Any]) -> None:
        def batch() -> list[tuple[int, str]]:
            return [(next(numbers), "a note") for _ in range(_BATCH_ROWS)]

        many_ms = await _median_ms(lambda: many(statement(mark, 1), batch()), seconds)
        one_ms = await _median_ms(
            lambda: one(statement(mark, _BATCH_ROWS), [value for each in batch() for value in each]), seconds
        )
        report(row(title, many_ms, one_ms, many_ms / one_ms))

    for title, threshold in (("psycopg 3", 5), ("psycopg 3, preparing nothing", None)):  # 5 is its default.
        gateway.prepare_threshold = threshold
        await measure(title, "%s", gateway.cursor().executemany, gateway.execute)
    with closing(sql.connect((await build.cluster.leader()).url, "small")) as connection:

        def committed(method: Callable[..., object], *arguments: object) -> None:
            method(*arguments)
            connection.commit()

        methods = connection.cursor().executemany, connection.cursor().execute
        await measure("DB-API", "?", *(partial(asyncio.to_thread, committed, each) for each in methods))
    expect(await build.small.answer("SELECT count(*) FROM notes"), (1, [next(numbers) - 1]))
