"""The same events in PostgreSQL, as jsonb. Like a query of Stele, a statement uses one core."""

import tempfile
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from time import perf_counter

import asyncpg

from bench.common import postgres, processes
from bench.scans.events import Answers, events
from bench.scans.figures import CHECK, INDEX, POSTGRES, Figures
from bench.scans.loading import Load
from bench.scans.queries import QUERIES, Query
from bench.scans.timing import attempt, median_s

_SETTINGS = ("jit=off", "max_parallel_workers_per_gather=0", "max_parallel_maintenance_workers=0")
_DEFINITIONS = (
    "CREATE TABLE e (key text PRIMARY KEY, doc jsonb NOT NULL); "
    "CREATE INDEX by_tenant ON e ((doc->>'tenant'), (doc->>'happened'))"
)
_CHANGES = {
    "index": (INDEX, "CREATE INDEX by_actor ON e ((doc->>'actor'))"),
    "check": (CHECK, "ALTER TABLE e ADD CONSTRAINT positive CHECK ((doc->>'amount')::numeric >= 0)"),
}

STEPS = (*(step for step, query in QUERIES.items() if query.of_jsonb), *_CHANGES)


async def load(count: int, store: Path, scratch: Path) -> None:
    """Load the events with COPY, and keep the server's folder in `store`."""
    loading = Path(tempfile.mkdtemp(dir=scratch))
    async with _connected(keep_as=loading / "data") as connection:
        await connection.execute(_DEFINITIONS)
        began_s = perf_counter()
        await connection.copy_records_to_table("e", records=((e.key, e.document()) for e in events(count)))
        elapsed_s = perf_counter() - began_s
        await connection.execute("VACUUM ANALYZE e")
        processor_s = processes.processor_s(connection.get_server_pid())
        disk_bytes = await connection.fetchval("SELECT pg_total_relation_size('e')")
    Load(count, elapsed_s, processor_s, disk_bytes).keep(loading, store)


async def measure(store: Path, steps: Collection[str], answers: Answers, figures: Figures) -> None:
    async with _connected(copy_of=store / "data") as connection:
        for step, query in QUERIES.items():
            if step in steps and query.of_jsonb:
                with attempt(figures, POSTGRES, query.case):
                    elapsed_s, _ = await median_s(partial(_run, connection, query, answers))
                    figures.add(POSTGRES, query.case, elapsed_s)
        for step, (case, statement) in _CHANGES.items():
            if step in steps:
                began_s = perf_counter()
                await connection.execute(statement)
                figures.add(POSTGRES, case, perf_counter() - began_s)


async def _run(connection: asyncpg.Connection, query: Query, answers: Answers) -> None:
    rows = await connection.fetch(query.of_jsonb)
    query.check([[str(value) for value in row[: len(query.columns)]] for row in rows], answers)


@asynccontextmanager
async def _connected(
    *, copy_of: Path | None = None, keep_as: Path | None = None
) -> AsyncIterator[asyncpg.Connection]:
    with postgres.running(*_SETTINGS, copy_of=copy_of, keep_as=keep_as) as url:
        connection = await asyncpg.connect(url)
        try:
            yield connection
        finally:
            connection.terminate()
