"""Compares a large ledger with a small one: writes, a start, upkeep and reads.

The large store is kept. The run leaves it without an index and with as many documents as it has loaded, so
that a fill can continue.
"""

import asyncio
import os
import random
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from time import perf_counter

import msgspec

from bench import limits
from bench.common.code import code_of
from bench.common.connection import BenchmarkError, expect
from bench.common.documents import LEDGER, TABLE, random_document
from bench.common.nodes import UNLIMITED_MIB_S, Node, documents_in
from bench.common.report import Report, head, ratio, row
from bench.common.rounds import in_turns
from bench.common.stores import size_bytes, sync
from bench.size import costs, growth
from stele.client import Ledger, TrustPolicy

_INDEX = "by_account"
_ERASED = 0
"""The number of the document that is erased and written again. No read asks for it."""
_READ_BYTES = 1 << 20


async def _verified_get(ledger: Ledger, number: int) -> None:
    key = random_document(number)[0].decode()
    expect((await ledger.get(TABLE, key, verify=True)).key, key)


async def _page(ledger: Ledger, number: int) -> None:
    # The lower half of the accounts, so that each page is full.
    first = f"DE{random.Random(number).getrandbits(31):010}"
    statement = "SELECT * FROM transfers WHERE account >= ? ORDER BY account LIMIT 50"
    accounts = [row["account"] for row in await ledger.query(statement, first)]
    expect((len(accounts), [first, *accounts]), (50, sorted([first, *accounts])))


async def _history(ledger: Ledger, number: int) -> None:
    key, data = random_document(number)
    revisions = [each async for each in ledger.history(TABLE, key.decode(), verify=False)]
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
    grown: growth.Grown
    spent: costs.Costs
    chance: random.Random = field(default_factory=lambda: random.Random(1))
    latencies_s: dict[tuple[str, str], list[float]] = field(default_factory=dict)

    async def start(self) -> None:
        await self.node.start(catch_up_rate_mib_s=UNLIMITED_MIB_S)
        await self.node.settle()

    async def stele(self, *arguments: object) -> None:
        await self.node.stele(*arguments, timeout_s=limits.WHOLE_STORE_WAIT_S)

    def measured(self, operation: str) -> AbstractContextManager[None]:
        case = costs.Case(self.node.code.name, self.grown.documents, operation)
        return self.spent.measured(case, [self.node], self.node.memory_bytes)

    async def read(self, ledger: Ledger, cache: str) -> None:
        """One round. Each read asks for another random document."""
        for name, read in _READS.items():
            for _ in range(limits.SIZE_READS):
                began_s = perf_counter()
                await read(ledger, self.chance.randrange(_ERASED + 1, self.grown.documents))
                self.latencies_s.setdefault((name, cache), []).append(perf_counter() - began_s)

    def figures(self) -> dict[str, float]:
        return self.grown.figures | {
            f"{name}, {cache} cache, ms": 1e3 * median(self.latencies_s[name, cache])
            for cache in ("warm", "cold")
            for name in _READS
        }


async def run(plan: growth.Plan, folder: Path, report: Report, note: Report) -> None:
    """`note` gets the progress of the fills. Raises BenchmarkError."""
    spent, sides = costs.Costs(report), list[_Side]()
    with growth.locked(folder), ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="scratch-", dir=folder)))
        code = code_of(None, scratch)
        for size, place in ((plan.small, scratch / "small"), (plan.large, folder / "main")):
            node = stack.enter_context(growth.node_of(code, place))
            if node.data.exists():  # An interrupted run may have left its index.
                await node.start()
                await _drop_index(node)
                node.stop()
            sides.append(_Side(node, await growth.GrownLedger(node, plan, note).reach(size), spent))
        for side in sides:
            await side.start()
            await _overwrite_uncached(side, plan.seconds / 2)
            side.node.stop()
        report(costs.HEAD)
        for side in sides:
            await side.start()
            await _upkeep(side, scratch / "backup", plan.keep_free_bytes, note)
            side.node.stop()
        await _read(sides)
        for side in sides:
            await _drop_index(side.node)
            side.node.stop()
    small, large = (each.figures() for each in sides)
    report(head("documents", *(f"{each.grown.documents:,}" for each in sides), "ratio"))
    for name in small:
        report(row(name, small[name], large[name], ratio(large[name], small[name])))


async def _overwrite_uncached(side: _Side, seconds: float) -> None:
    """Overwrite documents while the store is evicted again and again, as on a machine that lacks memory."""
    store = side.node.data / "store"
    sync(store)
    reads, began_s = _disk_reads(store), perf_counter()
    writing = asyncio.create_task(growth.overwrite(side.node, side.grown.documents, seconds))
    while not writing.done():
        await asyncio.to_thread(_evict, store)
        await asyncio.wait([writing], timeout=limits.SIZE_EVICTION_PERIOD_S)
    writes, elapsed_s = writing.result(), perf_counter() - began_s
    side.grown.figures["without a page cache: overwrites a second"] = writes / elapsed_s
    side.grown.figures["without a page cache: disk reads of each"] = (_disk_reads(store) - reads) / writes


def _disk_reads(folder: Path) -> int:
    """The read requests that the folder's disk has completed; 0 on a file system without a block device."""
    device = folder.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[0]) if counters.exists() else 0


async def _drop_index(node: Node) -> None:
    async with node.client() as client:
        await client.ledger(LEDGER).query(f"DROP INDEX IF EXISTS {_INDEX} ON {TABLE}")
    await node.settle()


async def _upkeep(side: _Side, backup: Path, keep_free_bytes: float, note: Report) -> None:
    node = side.node
    async with node.client() as client:
        ledger = client.ledger(LEDGER)
        documents = await documents_in(ledger, TABLE)
        with side.measured("a scan that asks for time"):
            statement = "SELECT status, COUNT(*) AS found FROM transfers GROUP BY status"
            rows = await ledger.query(statement, timeout_s=0)
            expect(sum(row["found"] for row in rows), documents)
        key, data = random_document(_ERASED)
        try:
            with side.measured("an erasure, until it has left the files"):
                options = ("--all", "--reason", "bench", "--wait")
                await side.stele("erasure", "create", LEDGER, TABLE, key.decode(), *options)
        finally:
            await ledger.put(TABLE, key.decode(), msgspec.json.decode(data))
    await node.settle()
    if shutil.disk_usage(node.data).free - size_bytes(node.data) > keep_free_bytes:
        await asyncio.to_thread(backup.mkdir)
        with side.measured("a full backup"):
            await side.stele("backup", "create", backup)
        shutil.rmtree(backup)
    else:
        note(f"the disk has no room for a backup of {side.grown.documents:,} documents")
    with side.measured("an index build, with its compactions"):
        await side.stele("index", "create", LEDGER, TABLE, "account", "--name", _INDEX, "--wait")
        await node.settle()


async def _read(sides: Sequence[_Side]) -> None:
    """Cold reads follow a start and the eviction of the store from the page cache. Warm reads have it all."""
    async with AsyncExitStack() as stack:
        ledgers: dict[_Side, Ledger] = {}
        for side in sides:
            await side.start()
            trust = TrustPolicy.parse(await side.node.stele("policy", "make", LEDGER))
            ledgers[side] = (await stack.enter_async_context(side.node.client(trust))).ledger(LEDGER)
            sync(side.node.data / "store")
            _evict(side.node.data / "store")
            await side.read(ledgers[side], "cold")
        for side in sides:
            _cache(side.node.data / "store")
            await side.read(ledgers[side], "warming")
        for side in in_turns(sides, limits.SIZE_ROUNDS):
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
