"""Runs the queries of TPC-H on declared tables with indexes on their keys, and checks the answers."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from time import perf_counter

from bench import tpch_tables
from bench.connection import BenchmarkError
from bench.stele import Stele
from bench.tpch_answers import Judge
from stele.client import BulkLine, Client, Ledger, SteleError

HEAD = "| query | seconds | answer |\n|--:|--:|:--|"
QUERIES = 22
LEDGER = "tpch"

Times = dict[int, float | None]
"""The seconds of each query; None if it failed or its answer differs."""


def read_queries(folder: Path, only: str = "") -> dict[int, str]:
    """The statements in the files 1.sql to 22.sql, or those with the numbers in `only`, such as "3,7"."""
    known = [str(number) for number in range(1, QUERIES + 1)]
    chosen = only.split(",") if only else known
    if not set(chosen) <= set(known):
        raise BenchmarkError(f"--only takes numbers from 1 to {QUERIES}, such as 3,7")
    return {int(each): (folder / f"{each}.sql").read_text().strip().removesuffix(";") for each in chosen}


async def run(
    stele: Stele, statements: Mapping[int, str], data: Path, report: Callable[[str], None], *, closed: bool
) -> Times:
    """`data` has the CSV files, or gets them. The answers must equal DuckDB's."""
    tpch_tables.generate(data)
    judge = Judge(data)
    times_s: Times = {}
    async with Client((await stele.leader()).url) as client:
        ledger = await loaded_ledger(client, data, closed=closed)
        report(HEAD)
        for number, statement in statements.items():
            problem: str | None
            began_s = perf_counter()
            try:
                rows = await ledger.query(statement)
            except SteleError as error:
                elapsed_s, problem = perf_counter() - began_s, f"failed: {error}"
            else:
                elapsed_s, problem = perf_counter() - began_s, judge.difference(statement, rows)
            report(f"| {number} | {elapsed_s:.2f} | {problem or 'as in DuckDB'} |")
            times_s[number] = None if problem else elapsed_s
    return times_s


def comparison(own: Times, other: Times, commit: str) -> Iterator[str]:
    """A table of the queries that both have answered correctly, and of their total."""
    both = {
        str(number): (own_s, other_s)
        for number, own_s in own.items()
        if own_s is not None and (other_s := other[number]) is not None
    }
    yield f"| query | seconds | {commit} | speed / {commit} |\n|--:|--:|--:|--:|"
    if both:
        both[f"these {len(both)}"] = (
            sum(each[0] for each in both.values()),
            sum(each[1] for each in both.values()),
        )
    for name, (own_s, other_s) in both.items():
        yield f"| {name} | {own_s:.2f} | {other_s:.2f} | {other_s / own_s:.2f} |"


async def loaded_ledger(client: Client, data: Path, *, closed: bool) -> Ledger:
    """A new ledger with all tables."""
    await client.create_ledger(LEDGER)
    ledger = client.ledger(LEDGER)
    for table in tpch_tables.FIELDS:
        await _load(ledger, table, data, closed=closed)
    await ledger.query("SELECT 1")  # The first query starts a worker process.
    return ledger


async def _load(ledger: Ledger, table: str, data: Path, *, closed: bool) -> None:
    await ledger.create_table(table, tpch_tables.definitions(table), closed=closed)
    for place, fields in enumerate(tpch_tables.KEYS[table]):
        await ledger.create_index(table, f"by_{'_'.join(fields)}", fields, unique=place == 0)
    while any(each.state == "building" for each in await ledger.indexes(table)):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    lines = (BulkLine(key, document) for key, document in tpch_tables.documents(data, table))
    loaded = await ledger.bulk(lines, table=table)
    if loaded.refused:
        raise BenchmarkError(f"table {table} refused {loaded.refused} rows: {loaded.refusals[0]}")
