"""Compares a large ledger of `bench growth` with a small one: writes, a start, upkeep and reads.

The large store is kept. The run leaves it without an index and with as many documents as it has loaded, so
that a fill can continue.
"""

import asyncio
import os
import random
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from time import perf_counter

import msgspec

from bench import growth, limits, throughput
from bench.connection import BenchmarkError
from bench.large_ledger.cluster import UNLIMITED_MIB_S
from bench.large_ledger.nodes import Node
from bench.large_ledger.stores import size_bytes, sync
from bench.large_ledger.timing import expect
from bench.payments import costs
from bench.report import AIMS_HEAD, aim_line
from stele.client import Ledger, TrustPolicy

_LEDGER, _TABLE, _INDEX = "bench", "transfers", "by_account"
_ERASED = 0
"""The number of the document that is erased and written again. No read asks for it."""
_READS_HEAD = "| read | cache | small, ms | large, ms | ratio |\n|:--|:--|--:|--:|--:|"
_UNCACHED_HEAD = (
    "| documents | overwrites a second, without a page cache | disk reads of each |\n|--:|--:|--:|"
)
_READ_BYTES = 1 << 20

Report = Callable[[str], None]


async def _verified_get(ledger: Ledger, number: int) -> None:
    key = growth.document(number)[0].decode()
    expect((await ledger.get(_TABLE, key, verify=True)).key, key)


async def _page(ledger: Ledger, number: int) -> None:
    # The lower half of the accounts, so that each page is full.
    first = f"DE{random.Random(number).getrandbits(31):010}"
    statement = "SELECT * FROM transfers WHERE account >= ? ORDER BY account LIMIT 50"
    accounts = [row["account"] for row in await ledger.query(statement, first)]
    expect((len(accounts), [first, *accounts]), (50, sorted([first, *accounts])))


async def _history(ledger: Ledger, number: int) -> None:
    key, data = growth.document(number)
    revisions = [each async for each in ledger.history(_TABLE, key.decode(), verify=False)]
    expect(revisions[-1].data, msgspec.json.decode(data))


_READS: dict[str, Callable[[Ledger, int], Awaitable[None]]] = {
    "a verified get": _verified_get,
    "a page by an index": _page,
    "the history of a document": _history,
}


@dataclass(eq=False)
class _Side:
    """One of the two ledgers, after its writes were measured."""

    node: Node
    row: growth.Row
    spent: costs.Costs
    chance: random.Random = field(default_factory=lambda: random.Random(1))
    latencies_s: dict[tuple[str, str], list[float]] = field(default_factory=dict)

    async def start(self) -> None:
        await self.node.start(catch_up_rate_mib_s=UNLIMITED_MIB_S)
        await self.node.settle()

    async def stele(self, *arguments: object) -> None:
        await self.node.stele(*arguments, timeout_s=limits.SIZE_STEP_TIMEOUT_S)

    def measured(self, operation: str) -> AbstractContextManager[None]:
        case = costs.Case(self.node.code.name, self.row.size, operation)
        return self.spent.measured(case, [self.node], self.node.memory_bytes)

    async def read(self, ledger: Ledger, cache: str) -> None:
        """One round. Each read asks for another random document."""
        for name, read in _READS.items():
            for _ in range(limits.SIZE_READS):
                began_s = perf_counter()
                await read(ledger, self.chance.randrange(_ERASED + 1, self.row.documents))
                self.latencies_s.setdefault((name, cache), []).append(perf_counter() - began_s)

    def median_ms(self, name: str, cache: str) -> float:
        return 1e3 * median(self.latencies_s[name, cache])


async def run(plan: growth.Plan, folder: Path, report: Report, note: Report) -> None:
    """`plan` has the two sizes, and `note` gets the progress of the fills. Raises BenchmarkError."""
    spent, sides = costs.Costs(report), list[_Side]()
    with growth.locked(folder), ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="scratch-", dir=folder)))
        report(growth.HEAD)
        for size, place in zip(plan.sizes, (scratch / "small", folder / "main"), strict=True):
            node = stack.enter_context(growth.node_of(plan.commit, place))
            sides.append(_Side(node, await _grow(node, plan, size, note), spent))
            report(sides[-1].row.line(sides[0].row))
        report(f"\n{_UNCACHED_HEAD}")
        for side in sides:
            await side.start()
            report(await _overwrite_uncached(side, plan.seconds / 2))
            side.node.stop()
        report(f"\n{costs.HEAD}")
        for side in sides:
            await side.start()
            await _upkeep(side, scratch / "backup", plan.keep_free_bytes, note)
            side.node.stop()
        await _read(sides)
        aims = list(_aims(*sides))
        for side in sides:
            await _drop_index(side.node)
            side.node.stop()
    small, large = sides
    report(f"\n{_READS_HEAD}")
    for cache in ("warm", "cold"):
        for name in _READS:
            small_ms, large_ms = small.median_ms(name, cache), large.median_ms(name, cache)
            report(f"| {name} | {cache} | {small_ms:.2f} | {large_ms:.2f} | {large_ms / small_ms:.2f} |")
    report("\n".join(["", AIMS_HEAD, *aims]))


async def _grow(node: Node, plan: growth.Plan, size: int, note: Report) -> growth.Row:
    if node.data.exists():  # An interrupted run may have left its index.
        await node.start()
        await _drop_index(node)
        node.stop()
    ledger = growth.GrownLedger(node, plan, note)
    earlier = len(ledger.rows)
    await ledger.reach(size)
    if len(ledger.rows) == earlier:
        raise BenchmarkError(f"the kept ledger has outgrown {size:,} documents; raise --documents")
    return ledger.rows[-1]


async def _overwrite_uncached(side: _Side, seconds: float) -> str:
    """Overwrite documents while the store is evicted again and again, as on a machine that lacks memory."""
    store = side.node.data / "store"
    sync(store)
    reads, began_s = _disk_reads(store), perf_counter()
    writing = asyncio.create_task(growth.overwrite(side.node, side.row.documents, seconds))
    while not writing.done():
        await asyncio.to_thread(_evict, store)
        await asyncio.wait([writing], timeout=limits.SIZE_EVICTION_PERIOD_S)
    writes, elapsed_s = writing.result(), perf_counter() - began_s
    reads = _disk_reads(store) - reads
    each = f"{reads / writes:.1f}" if reads else "unknown"
    return f"| {side.row.documents:,} | {writes / elapsed_s:,.0f} | {each} |"


def _disk_reads(folder: Path) -> int:
    """The read requests that the folder's disk has completed; 0 on a file system without a block device."""
    device = folder.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[0]) if counters.exists() else 0


async def _drop_index(node: Node) -> None:
    async with node.client() as client:
        await client.ledger(_LEDGER).query(f"DROP INDEX IF EXISTS {_INDEX} ON {_TABLE}")
    await node.settle()


async def _upkeep(side: _Side, backup: Path, keep_free_bytes: float, note: Report) -> None:
    node = side.node
    async with node.client() as client:
        ledger = client.ledger(_LEDGER)
        documents = next(each.documents for each in (await ledger.usage()).tables if each.table == _TABLE)
        with side.measured("a scan that asks for time"):
            statement = "SELECT status, COUNT(*) AS found FROM transfers GROUP BY status"
            rows = await ledger.query(statement, timeout_s=0)
            expect(sum(row["found"] for row in rows), documents)
        key, data = growth.document(_ERASED)
        try:
            with side.measured("an erasure, until it has left the files"):
                options = ("--all", "--reason", "bench", "--wait")
                await side.stele("erasure", "create", _LEDGER, _TABLE, key.decode(), *options)
        finally:
            await ledger.put(_TABLE, key.decode(), msgspec.json.decode(data))
    await node.settle()
    if shutil.disk_usage(node.data).free - size_bytes(node.data) > keep_free_bytes:
        await asyncio.to_thread(backup.mkdir)
        with side.measured("a full backup"):
            await side.stele("backup", "create", backup)
        shutil.rmtree(backup)
    else:
        note(f"the disk has no room for a backup of {side.row.size:,} documents")
    with side.measured("an index build, with its compactions"):
        await side.stele("index", "create", _LEDGER, _TABLE, "account", "--name", _INDEX, "--wait")
        await node.settle()


async def _read(sides: Sequence[_Side]) -> None:
    """Cold reads follow a start and the eviction of the store from the page cache. Warm reads have it all."""
    async with AsyncExitStack() as stack:
        ledgers: dict[_Side, Ledger] = {}
        for side in sides:
            await side.start()
            trust = TrustPolicy.parse(await side.node.stele("policy", "make", _LEDGER))
            ledgers[side] = (await stack.enter_async_context(side.node.client(trust))).ledger(_LEDGER)
            sync(side.node.data / "store")
            _evict(side.node.data / "store")
            await side.read(ledgers[side], "cold")
        for side in sides:
            _cache(side.node.data / "store")
            await side.read(ledgers[side], "warming")
        for side in throughput.in_turns(sides, limits.SIZE_ROUNDS):
            await side.read(ledgers[side], "warm")


def _evict(store: Path) -> None:
    if sys.platform != "linux":
        raise BenchmarkError("this benchmark needs Linux, to empty the page cache")
    for path in store.glob("*.sst"):
        with suppress(FileNotFoundError), path.open("rb") as file:  # A compaction may delete the file.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _cache(store: Path) -> None:
    for path in store.glob("*.sst"):
        with path.open("rb") as file:
            for _ in range(0, path.stat().st_size, _READ_BYTES):
                file.read(_READ_BYTES)


def _aims(small: _Side, large: _Side) -> Iterator[str]:
    ratios = {
        "an overwrite": (large.row.overwrite_us / small.row.overwrite_us, 2.0),
        **{name: (large.median_ms(name, "warm") / small.median_ms(name, "warm"), 2.0) for name in _READS},
        "a start after a kill": (large.row.start_s / small.row.start_s, 1.5),
    }
    for name, (ratio, highest) in ratios.items():
        yield aim_line(name, "large / small", f"{ratio:.2f}", f"at most {highest:g}", ratio <= highest)
    steps_mb = [cost.memory_mb for case, (cost,) in large.spent.found.items() if case.size == large.row.size]
    peak_mb = max(large.row.peak_memory_bytes / 1e6, large.node.memory_bytes() / 1e6, *steps_mb)
    highest_mb = limits.SIZE_MEMORY_BYTES_MAX / 1e6
    yield aim_line("peak memory", "MB", f"{peak_mb:.0f}", f"under {highest_mb:.0f}", peak_mb < highest_mb)
