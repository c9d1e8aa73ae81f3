"""Runs the queries of TPC-H through the gateway, and compares the answers with PostgreSQL's."""

import json
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from itertools import zip_longest
from pathlib import Path
from time import perf_counter

import asyncpg

from bench import postgres, tpch, tpch_tables
from bench.connection import BenchmarkError
from bench.stele import Stele
from stele.client import Client

_IN_POSTGRES = {"INT": "bigint", "STRING": "text"}


async def run(
    stele: Stele, statements: Mapping[int, str], data: Path, report: Callable[[str], None]
) -> tpch.Times:
    """All names, types and values must equal PostgreSQL's."""
    gateway = json.loads((stele.folder / "ready.json").read_text())["nodes"][0].get("postgres")
    if gateway is None or postgres.programs() is None:
        raise BenchmarkError("--postgres needs PostgreSQL and the extra `gateway`: install both")
    tpch_tables.generate(data)
    async with Client((await stele.leader()).url) as client:
        await tpch.loaded_ledger(client, data, closed=True)
    times_s: tpch.Times = {}
    async with AsyncExitStack() as stack:
        judge = await asyncpg.connect(stack.enter_context(postgres.running("fsync=off", "jit=off")))
        stack.push_async_callback(judge.close)
        await _load(judge, data)
        connection = await asyncpg.connect(f"postgresql://bench@{gateway}/{tpch.LEDGER}")
        stack.push_async_callback(connection.close)
        report(tpch.HEAD)
        for number, statement in statements.items():
            expected, began_s = await _answer(judge, statement), perf_counter()
            try:
                found = await _answer(connection, statement)
            except asyncpg.PostgresError as error:
                found = [f"failed: {error}"]
            elapsed_s = perf_counter() - began_s
            pairs = zip_longest(found, expected)
            problem = next((f"{ours} instead of {theirs}" for ours, theirs in pairs if ours != theirs), None)
            report(f"| {number} | {elapsed_s:.2f} | {problem or 'as in PostgreSQL'} |")
            times_s[number] = None if problem else elapsed_s
    return times_s


async def _answer(connection: asyncpg.Connection, statement: str) -> list[str]:
    """The columns, then the rows, as texts, in which the scale of a decimal counts."""
    prepared = await connection.prepare(statement)
    columns = [(each.name, each.type.name) for each in prepared.get_attributes()]
    return [repr(columns), *(repr(tuple(row)) for row in await prepared.fetch())]


async def _load(connection: asyncpg.Connection, data: Path) -> None:
    for table, fields in tpch_tables.FIELDS.items():
        columns = ", ".join(f"{name} {_IN_POSTGRES.get(kind, kind)}" for name, kind in fields.items())
        await connection.execute(f"CREATE TABLE {table} ({columns})")
        source = data / f"{table}.csv"
        with source.open() as file:
            names = file.readline().strip().split(",")
        await connection.copy_to_table(table, source=source, columns=names, format="csv", header=True)
        for key in tpch_tables.KEYS[table]:
            await connection.execute(f"CREATE INDEX ON {table} ({', '.join(key)})")
    await connection.execute("ANALYZE")
