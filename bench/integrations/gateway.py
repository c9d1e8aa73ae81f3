"""Measures `stele gateway postgres`: COPY beside `stele bulk`, and SELECT by key beside HTTP."""

import asyncio
import json
from collections.abc import AsyncIterator
from itertools import cycle
from time import perf_counter

import asyncpg

from bench import limits
from bench.common import connection
from bench.common.cluster import Cluster, started
from bench.common.connection import ask, expect, request
from bench.common.documents import LEDGER
from bench.common.rounds import repeat, rest
from bench.integrations.rates import BULK, Plan, Rates

_CREATE = "CREATE TABLE postings (id int PRIMARY KEY, account text, booked date, amount numeric(12, 2))"
_QUERY_PATH = f"/v1/ledgers/{LEDGER}/query"
_BY_KEY = "SELECT id, account, booked, amount FROM postings WHERE id = "


async def measure(cluster: Cluster, plan: Plan) -> AsyncIterator[Rates]:
    file = cluster.folder / "postings.csv"
    lines = (f"{number},DE{number:020},2026-01-01,{number}.25\n" for number in range(plan.rows))
    await asyncio.to_thread(file.write_text, "".join(["id,account,booked,amount\n", *lines]))
    # A cluster of its own, because a filled store is slower.
    async with started(cluster.nodes[0].code, cluster.folder / "bulk") as other:
        body = json.dumps({"statement": _CREATE, "dialect": "postgres"}).encode()
        expect((await ask(await other.leader(), request("POST", _QUERY_PATH, body)))[0], 200)
        bulk_s = await other.timed("bulk", LEDGER, "postings", file)
    async with cluster.gateway("postgres") as address:
        dsn = f"postgresql://bench@{address}/{LEDGER}"
        opened = [await asyncpg.connect(dsn) for _ in range(limits.GATEWAY_CONNECTIONS)]
        try:
            await opened[0].execute(_CREATE)
            await opened[0].execute("SET stele.commit_in_parts = on; SET statement_timeout = 0")
            began_s = perf_counter()
            await opened[0].copy_to_table("postings", source=file, format="csv", header=True)
            yield Rates(
                "gateway, COPY FROM", BULK, plan.rows / (perf_counter() - began_s), plan.rows / bulk_s
            )
            expect(await cluster.documents("postings"), plan.rows)
            await rest([cluster])
            yield await _by_key(cluster, opened, range(min(plan.rows, limits.KEYS)), plan.seconds)
        finally:
            for each in opened:
                each.terminate()


async def _by_key(cluster: Cluster, opened: list[asyncpg.Connection], keys: range, seconds: float) -> Rates:
    leader, turn = await cluster.leader(), cycle(keys)
    statements = [await each.prepare(f"{_BY_KEY}$1") for each in opened]
    bodies = (json.dumps({"statement": f"{_BY_KEY}?", "parameters": [key]}) for key in keys)
    requests = [request("POST", _QUERY_PATH, body.encode()) for body in bodies]

    async def select(client: int) -> None:
        key = next(turn)
        expect([row[0] for row in await statements[client].fetch(key)], [key])

    await ask(leader, requests[0])  # The first query starts a worker process.
    http = await connection.measure(leader, requests, connections=len(opened), seconds=seconds)
    through = await repeat(select, len(opened), seconds)
    feature = f"gateway, SELECT by key on {len(opened)} connections"
    return Rates(feature, "the same over HTTP", through.answered_per_s, http.answered_per_s)
