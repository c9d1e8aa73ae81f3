"""Measures a recursive query that traces a lot among a tenth and all of the lots, and checks its result."""

import json
from collections.abc import Callable
from statistics import median
from time import perf_counter

import asyncpg

from bench import limits, postgres
from bench.connection import Address, BenchmarkError, ask, request
from bench.stele import LEDGER, Stele

HEAD = "| trace | ms among {:,} | ms among {:,} | ratio |\n|:--|--:|--:|--:|"
TRACE = (
    "WITH RECURSIVE trace (id, depth) AS (SELECT id, 0 FROM lot WHERE id = '{}' UNION ALL "
    "SELECT lot.id, trace.depth + 1 FROM lot JOIN trace ON lot.parent = trace.id) "
    "SELECT id, depth FROM trace ORDER BY id"
)
SHAPES = {"wide": 10, "deep": 1}
"""The number of lots that are made from each lot."""

Lot = tuple[str, str | None]
"""An id, and that of the parent."""


def lots_of(count: int, found: int) -> list[Lot]:
    """A family of `found` lots for each shape, and then unrelated chains of ten."""
    lots: list[Lot] = [
        (f"{shape}-{each}", f"{shape}-{(each - 1) // children}" if each else None)
        for shape, children in SHAPES.items()
        for each in range(found)
    ]
    return lots + [(f"lot-{n}", f"lot-{n - 1}" if n % 10 else None) for n in range(count - len(lots))]


async def run(stele: Stele, count: int, found: int, report: Callable[[str], None]) -> None:
    """Raises BenchmarkError if PostgreSQL has another result."""
    tenth, leader = count // 10, await stele.leader()
    if tenth < len(SHAPES) * found:
        raise BenchmarkError(f"to find {found} lots, give at least {10 * len(SHAPES) * found}")
    lots = lots_of(count, found)
    await _query(leader, "CREATE TABLE lot (id STRING NOT NULL, parent STRING)")
    for field in ("id", "parent"):
        await _query(leader, f"CREATE INDEX ON lot ({field})")
    expected = await _of_postgres(lots)
    times_ms: dict[str, list[float]] = {shape: [] for shape in SHAPES}
    for part in (lots[:tenth], lots[tenth:]):
        await _load(leader, part)
        for shape in SHAPES:
            rounds_ms = []
            for _ in range(limits.TRACE_ROUNDS):
                began_s = perf_counter()
                rows = await _query(leader, TRACE.format(f"{shape}-0"))
                rounds_ms.append(1000 * (perf_counter() - began_s))
                if len(rows) != found or (expected is not None and rows != expected[shape]):
                    raise BenchmarkError(f"the {shape} trace has a wrong result, of {len(rows)} lots")
            times_ms[shape].append(median(rounds_ms))
    report(HEAD.format(tenth, count))
    for shape, (few, many) in times_ms.items():
        report(f"| {found:,} lots, {shape} | {few:.0f} | {many:.0f} | {many / few:.2f} |")
    report("\nPostgreSQL is not installed." if expected is None else "\nThe results equal PostgreSQL's.")


async def _of_postgres(lots: list[Lot]) -> dict[str, list[object]] | None:
    if postgres.programs() is None:
        return None
    with postgres.running("fsync=off") as url:
        connection = await asyncpg.connect(url)
        try:
            await connection.execute("CREATE TABLE lot (id text, parent text)")
            await connection.copy_records_to_table("lot", records=lots)
            await connection.execute("CREATE INDEX ON lot (parent); ANALYZE lot")
            return {
                shape: [dict(row) for row in await connection.fetch(TRACE.format(f"{shape}-0"))]
                for shape in SHAPES
            }
        finally:
            await connection.close()


async def _load(leader: Address, lots: list[Lot]) -> None:
    for first in range(0, len(lots), limits.QUERY_LOAD_DOCUMENTS):
        lines = "".join(
            json.dumps({"key": key, "data": {"id": key, "parent": parent}}) + "\n"
            for key, parent in lots[first : first + limits.QUERY_LOAD_DOCUMENTS]
        )
        await _ask(
            leader, request("POST", f"{LEDGER}/bulk?table=lot", lines.encode(), "application/x-ndjson")
        )


async def _query(leader: Address, statement: str) -> list[object]:
    body = await _ask(
        leader, request("POST", f"{LEDGER}/query", json.dumps({"statement": statement}).encode())
    )
    return list(json.loads(body)["rows"])


async def _ask(leader: Address, asked: bytes) -> bytes:
    status, body = await ask(leader, asked)
    if status not in (200, 201):
        raise BenchmarkError(f"{asked[:100]!r}: {status} {body[:300]!r}")
    return body
