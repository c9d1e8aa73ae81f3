"""The command `migrations`."""

import asyncio
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from time import perf_counter

import uvloop

from bench import limits
from bench.common.cluster import Cluster, started
from bench.common.code import code_of
from bench.common.connection import BenchmarkError
from bench.common.documents import TABLE
from bench.common.options import Data, Documents, Repeats, data_folder
from bench.common.report import comparison, head, row, show
from bench.common.rounds import rest
from bench.common.writer import Writes, write_steadily
from stele.client.queries.postgres import Statement
from stele.format.limits import TRANSACTION_ROWS_MAX

STATEMENTS = 100
_INDEXED = "(id bigint PRIMARY KEY, mail text UNIQUE, code text UNIQUE, note text)"
_INSERT = (
    "INSERT INTO indexed SELECT n, md5(n::text) || '@example.org', 'c' || n, repeat('x', 80) "
    "FROM generate_series($1::bigint, $2::bigint) n"
)


def migrations(
    *, rows: Documents = limits.MIGRATIONS_ROWS, rounds: Repeats = limits.ROUNDS, data: Data = None
) -> None:
    """Measure definitions on a large table, and transactions of many rows with two unique indexes.

    Parameters
    ----------
    rows: number of rows in the large table; a transaction has as many, up to its limit
    rounds: how often each definition and transaction runs
    """
    with data_folder(data) as folder:
        uvloop.run(_run(folder, rows, rounds))


async def _run(folder: Path, rows: int, rounds: int) -> None:
    async with started(code_of(None, folder), folder / "migrations") as cluster:
        show(head("three nodes", "measured"))
        await _definitions(cluster, rows, rounds)
        await _transactions(cluster, min(rows, TRANSACTION_ROWS_MAX), rounds)


async def _definitions(cluster: Cluster, rows: int, rounds: int) -> None:
    await _commit_s(cluster, [Statement("CREATE TABLE large (id bigint PRIMARY KEY, c0 text)")])
    lines = (b'{"key":"%d","data":{"c0":"text","id":%d}}' % (n, n) for n in range(rows))
    await cluster.ledger.bulk(lines, table="large")
    if (stored := await cluster.documents("large")) != rows:
        raise BenchmarkError(f"the table has {stored} rows instead of {rows}")
    await rest([cluster])
    for title, text in (
        ("a column with a default", "ALTER TABLE large ADD d{n} int NOT NULL DEFAULT 1"),
        ("a rename of a column", "ALTER TABLE large RENAME c{n} TO c{following}"),
    ):
        statements = [Statement(text.format(n=n, following=n + 1)) for n in range(rounds)]
        show(
            comparison(
                f"{title} on {rows:,} rows, s", [[await _commit_s(cluster, [each]) for each in statements]]
            )
        )


async def _transactions(cluster: Cluster, rows: int, rounds: int) -> None:
    await _commit_s(cluster, [Statement(f"CREATE TABLE indexed {_INDEXED}")])
    firsts, keys = count(0, rows), count()

    async def insert_s(statements: int) -> float:
        first = next(firsts)
        ends = [first + rows * n // statements for n in range(statements + 1)]
        parts = [Statement(_INSERT, [str(ends[n]), str(ends[n + 1] - 1)]) for n in range(statements)]
        return await _commit_s(cluster, parts)

    await insert_s(1)  # Starts the workers.
    term, writes, stopped = (
        (await cluster.client.cluster(consistency="strong")).term,
        Writes(),
        asyncio.Event(),
    )

    async def put() -> None:
        await cluster.ledger.put(TABLE, str(next(keys)), {})

    writer = asyncio.create_task(write_steadily(put, limits.QUERIES_RATE_PER_S, stopped, writes))
    try:
        for _ in range(rounds):
            await insert_s(1)
    finally:
        stopped.set()
        await writer
    elections = (await cluster.client.cluster(consistency="strong")).term - term
    show(
        row(f"a steady writer beside transactions of {rows:,} rows, longest pause, s", writes.longest_pause_s)
    )
    show(row("elections meanwhile", elections))
    pairs_s = [(await insert_s(1), await insert_s(STATEMENTS)) for _ in range(rounds)]
    show(comparison(f"{rows:,} rows in one statement, s", [[one for one, _ in pairs_s]]))
    show(comparison(f"the same in {STATEMENTS} statements ÷ in one", [[many / one for one, many in pairs_s]]))


async def _commit_s(cluster: Cluster, statements: Sequence[Statement]) -> float:
    """Run statements in one transaction, and return its seconds."""
    began_s, transaction = perf_counter(), cluster.ledger.postgres().begin()
    for each in statements:
        async for _ in transaction.run(each):
            pass
    await transaction.commit()
    return perf_counter() - began_s
