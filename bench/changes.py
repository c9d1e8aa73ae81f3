"""Measures the newest changes of a large and a small ledger, and the verification of a large export."""

import asyncio
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import islice
from pathlib import Path

from bench import processes
from bench.large_ledger.events import LEDGER, TABLE, events
from bench.large_ledger.figures import THIS
from bench.large_ledger.nodes import Code, Node
from bench.large_ledger.stores import new_log_key, write_events
from bench.large_ledger.timing import expect, median_s
from chaos.lab import builds
from stele.client import Ledger, Put
from stele.client.queries.changes import ChangeFilter

SMALL_REVISIONS, CHANGES = 10_000, 1_000
RATIO_MAX, MEMORY_MB_MAX = 2, 300
WRITERS = 64
_ROOT = Path(__file__).resolve().parents[1]


async def run(folder: Path, revisions: int, rows: int, report: Callable[[str], None]) -> None:
    """Raises BenchmarkError for a wrong answer."""
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        await _measure(Path(scratch), revisions, rows, report)


async def run_by(folder: Path, blocks: int, against: str, report: Callable[[str], None]) -> None:
    """Time `stele changes --by` on blocks of three revisions, with another commit and with this one."""
    with tempfile.TemporaryDirectory(dir=folder) as name:
        scratch = Path(name)
        other = Code(against, builds.python_path(builds.of_commit(against, scratch / "build")))
        key = new_log_key(scratch)
        for code in (other, Code(THIS, builds.python_path(builds.checkout(_ROOT)))):
            with Node(code, scratch, key) as node:
                await node.start()
                if code is other:
                    await _write_small_blocks(node, blocks)
                await node.stele("changes", LEDGER, "--limit", 1)  # The first query starts a worker.
                start_s = time.monotonic()
                await node.stele("changes", LEDGER, "--by", "nobody", "--query-timeout-s", 0)
                report(f"changes --by, {blocks:,} blocks, {code.name}: {time.monotonic() - start_s:.2f} s")


async def _write_small_blocks(node: Node, blocks: int) -> None:
    async with node.client() as client:
        await client.create_ledger(LEDGER)
        ledger = client.ledger(LEDGER)
        await ledger.create_table(TABLE)

        async def write(writer: int) -> None:
            for number in range(writer, blocks, WRITERS):
                keys = f"from-{writer}", f"to-{writer}", f"transfer-{number}"
                await ledger.write([Put(TABLE, key, {"amount": number}) for key in keys])

        await asyncio.gather(*map(write, range(WRITERS)))


async def _measure(folder: Path, revisions: int, rows: int, report: Callable[[str], None]) -> None:
    async with _loaded(folder / "small", SMALL_REVISIONS) as (_, ledger, since):
        small = await _times_s(ledger, since)
    async with _loaded(folder / "large", revisions) as (node, ledger, since):
        for case, large_s in (await _times_s(ledger, since)).items():
            report(
                f"the last {CHANGES:,} changes, {case}: {large_s:.3f} s among {revisions:,} revisions, "
                f"{small[case]:.3f} s among {SMALL_REVISIONS:,}; "
                f"ratio {large_s / small[case]:.2f}, aim at most {RATIO_MAX}"
            )
        policy, receipt = folder / "trust.policy", folder / "export.json"
        await node.stele("policy", "make", LEDGER, "-o", policy)
        statement = f"SELECT actor, action, happened, amount FROM {TABLE} LIMIT {rows}"  # noqa: S608
        options = "--cosigned", "--policy", policy, "--query-timeout-s", 0, "-o", receipt
        await node.stele("receipt", "query", LEDGER, statement, *options)
    verify = ["verify", receipt, "--policy", policy]
    elapsed_s, memory_bytes = await asyncio.to_thread(processes.run_stele, verify, folder / "verify.log")
    report(
        f"verifying {rows:,} rows in {receipt.stat().st_size / 1e6:.0f} MB: {elapsed_s:.1f} s, "
        f"{memory_bytes / 1e6:.0f} MB of memory, aim under {MEMORY_MB_MAX}"
    )


@asynccontextmanager
async def _loaded(folder: Path, revisions: int) -> AsyncIterator[tuple[Node, Ledger, int]]:
    """A node of its own, its ledger, and the block from which the last revisions update the oldest events."""
    code = Code(THIS, builds.python_path(builds.checkout(_ROOT)))
    await asyncio.to_thread(folder.mkdir)
    with Node(code, folder, new_log_key(folder)) as node:
        await node.start()
        async with node.client() as client:
            await client.create_ledger(LEDGER)
            ledger, count = client.ledger(LEDGER), revisions - CHANGES
            await ledger.create_table(TABLE)
            await write_events(ledger, events(count))
            since = (await ledger.info()).size
            await write_events(ledger, (each._replace(cents=-1) for each in islice(events(count), CHANGES)))
            await node.settle()
            yield node, ledger, since


async def _times_s(ledger: Ledger, since: int) -> dict[str, float]:
    async def time_s(wanted: ChangeFilter) -> float:
        text, values = wanted.statement()

        async def read() -> None:
            expect([row["changed"] async for row in ledger.rows(text, *values)], [["amount"]] * CHANGES)

        await read()  # The first query starts a worker.
        return (await median_s(read))[0]

    return {
        "since a block": await time_s(ChangeFilter(since=since)),
        "newest first": await time_s(ChangeFilter(newest=True, limit=CHANGES)),
    }
