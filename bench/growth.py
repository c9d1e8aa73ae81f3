"""Measures how the writes, the memory and the start of one node change while its ledger grows.

A fill can be interrupted at any time. The ledger is the only record of its progress: documents are loaded
in the order of their numbers, so their count is the number of the next document.
"""

import fcntl
import hashlib
import random
import shutil
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from time import monotonic

import msgspec

from bench import bulk, limits, processes
from bench.connection import Address, BenchmarkError, Measurement, ask, keep_busy, request
from bench.large_ledger.nodes import Code, Node
from bench.large_ledger.run import code_of
from bench.large_ledger.stores import LOG_KEY, new_log_key, size_bytes, sync
from bench.stele import LEDGER, TABLE
from chaos.lab import builds
from stele.common.files import write_private

HEAD = (
    "| node | documents | overwrite, processor µs | ratio | bulk document, processor µs | ratio "
    f"| start after a kill, s | peak memory, MB | memory, MB | store, MB |\n|:--|{'--:|' * 9}"
)
_ROWS = "rows.json"
_CURRENCIES = (b"EUR", b"USD", b"CHF", b"GBP")
_STATES = (b"booked", b"pending", b"cancelled", b"returned")


@dataclass(frozen=True)
class Plan:
    """The options of `bench growth`. `sizes` ascend."""

    sizes: Sequence[int]
    seconds: float
    commit: str | None
    against: str | None
    against_up_to: int
    fill_only: bool
    keep_free_bytes: float


class Row(msgspec.Struct):
    """The measurements for a requested `size`. The ledger had `documents` when they began."""

    node: str
    size: int
    documents: int
    overwrite_us: float
    bulk_us: float
    start_s: float
    peak_memory_bytes: int
    memory_bytes: int
    store_bytes: int

    def line(self, first: "Row") -> str:
        return (
            f"| {self.node} | {self.documents:,} "
            f"| {self.overwrite_us:,.0f} | {_ratio(self.overwrite_us, first.overwrite_us)} "
            f"| {self.bulk_us:,.0f} | {_ratio(self.bulk_us, first.bulk_us)} | {self.start_s:.1f} "
            f"| {self.peak_memory_bytes / 1e6:,.0f} | {self.memory_bytes / 1e6:,.0f} "
            f"| {self.store_bytes / 1e6:,.0f} |"
        )


def _ratio(value: float, base: float) -> str:
    return f"{value / base:.2f}" if base else ""


def document(number: int, variant: int = 0) -> tuple[bytes, bytes]:
    """The random key of a document, and about 100 bytes of JSON. Another `variant` has other contents."""
    key = hashlib.blake2b(b"%d" % number, digest_size=12).hexdigest().encode()
    drawn = hashlib.blake2b(b"%d %d" % (number, variant), digest_size=32).digest()
    data = b'{"account":"DE%010d","amount_cents":%d,"currency":"%b","note":"%b","status":"%b"}' % (
        int.from_bytes(drawn[:4]),
        int.from_bytes(drawn[4:7]),
        _CURRENCIES[drawn[7] % len(_CURRENCIES)],
        drawn[10 : 11 + drawn[8] % 8].hex().encode(),
        _STATES[drawn[9] % len(_STATES)],
    )
    return key, data


def _put(number: int, variant: int) -> bytes:
    key, data = document(number, variant)
    return request("PUT", f"{TABLE}/documents/{key.decode()}", data)


class GrownLedger:
    """The kept ledger of one node, and the rows that were measured on it."""

    def __init__(self, node: Node, plan: Plan, note: Callable[[str], None]) -> None:
        self.node, self._plan, self._note = node, plan, note
        self._documents = 0
        file = node.folder / _ROWS
        self.rows = msgspec.json.decode(file.read_bytes(), type=list[Row]) if file.exists() else []

    async def reach(self, size: int) -> None:
        """Fill the ledger to `size` and measure it, unless it has outgrown that size."""
        self._check_room()
        await self.node.start()
        for path in (LEDGER, TABLE):
            status, body = await ask(self.node.http, request("PUT", path, b"{}"))
            if status not in (200, 201):
                raise BenchmarkError(f"PUT {path}: {status} {body[:300]!r}")
        self._documents = await self._count()
        if self._documents > size * limits.GROWTH_OUTGROWN_RATIO:
            self._note(f"{self.node.code.name}: has {self._documents:,} documents, too many for {size:,}")
        else:
            await self._load(size)
            if not self._plan.fill_only:
                self.rows.append(await self._measure(size))
                write_private(self.node.folder / _ROWS, msgspec.json.encode(self.rows))
        self.node.stop()

    def _check_room(self) -> None:
        free_bytes = shutil.disk_usage(self.node.folder).free
        if free_bytes - limits.GROWTH_STEP_SIZE_BYTES < self._plan.keep_free_bytes:
            raise BenchmarkError(
                f"{free_bytes / 1e9:.1f} GB are free in {self.node.folder}, and the next step could leave "
                f"less than {self._plan.keep_free_bytes / 1e9:g} GB; free some space or lower "
                "--keep-free-gb, and repeat the command"
            )

    async def _count(self) -> int:
        async with self.node.client() as client:
            usage = await client.ledger("bench").usage()
        return next(each.documents for each in usage.tables if each.table == "transfers")

    async def _load(self, end: int) -> None:
        """Add documents until the ledger has `end`."""

        async def leader() -> Address:
            return self.node.http

        path = f"{LEDGER}/bulk?table=transfers"
        for first in range(self._documents, end, limits.GROWTH_STREAM_DOCUMENTS):
            self._check_room()
            added = min(limits.GROWTH_STREAM_DOCUMENTS, end - first)
            loaded = await bulk.load(leader, path, streams=1, documents=added, first=first, source=document)
            self._documents = await self._count()
            if self._documents != first + added:
                raise BenchmarkError(
                    f"the ledger has {self._documents:,} documents instead of {first + added:,}; "
                    "give --data a folder that only this benchmark has written"
                )
            self._note(
                f"{self.node.code.name}: {self._documents:,} documents, {added / loaded.elapsed_s:,.0f} a "
                f"second, peak memory {self.node.memory_bytes() / 1e6:,.0f} MB"
            )

    async def _measure(self, size: int) -> Row:
        node, documents = self.node, self._documents
        bulk_us = await self._bulk_us(min(size // limits.GROWTH_BULK_SHARE + 1, limits.GROWTH_BULK_MAX))
        await self._overwrite()  # Compactions reach their steady rate.
        before_s = node.processor_s()
        writes = await self._overwrite()
        overwrite_us = 1e6 * (node.processor_s() - before_s) / writes
        memory_bytes = processes.memory_bytes(node.pid)[0]
        node.stop(signal.SIGKILL)
        store_bytes, began_s = size_bytes(node.data / "store"), monotonic()
        await node.start()
        return Row(
            node=node.code.name,
            size=size,
            documents=documents,
            overwrite_us=overwrite_us,
            bulk_us=bulk_us,
            start_s=monotonic() - began_s,
            peak_memory_bytes=node.memory_bytes(),
            memory_bytes=memory_bytes,
            store_bytes=store_bytes,
        )

    async def _bulk_us(self, added: int) -> float:
        """The processor time of a further document, with the compactions that follow the load."""
        await self.node.settle()
        before_s = self.node.processor_s()
        await self._load(self._documents + added)
        await self.node.settle()
        return 1e6 * (self.node.processor_s() - before_s) / added

    async def _overwrite(self) -> int:
        self._check_room()
        return await overwrite(self.node, self._documents, self._plan.seconds)


async def overwrite(node: Node, documents: int, seconds: float) -> int:
    """Overwrite random documents, and return how many. Raises BenchmarkError if a put is refused."""
    # Not seeded: a repeated run would find its documents in the newest files.
    result, chance = Measurement(), random.Random()
    puts = (_put(chance.randrange(documents), chance.getrandbits(32)) for _ in count())
    await keep_busy(node.http, puts, result, connections=limits.GROWTH_CONNECTIONS, seconds=seconds)
    if result.refused:
        raise BenchmarkError(f"{result.refused} puts were refused: {result.first_refusal}")
    return len(result.latencies_s)


async def run(plan: Plan, folder: Path, report: Callable[[str], None], note: Callable[[str], None]) -> None:
    """Report the newest row of each node for each size. One node runs at a time. `note` gets the progress."""
    with locked(folder), ExitStack() as nodes:
        ledgers = [GrownLedger(nodes.enter_context(node_of(plan.commit, folder / "main")), plan, note)]
        if plan.against is not None:
            place = folder / f"against-{Path(plan.against).name}"
            ledgers.append(GrownLedger(nodes.enter_context(node_of(plan.against, place)), plan, note))
        if not plan.fill_only:
            report(HEAD)
        for size in plan.sizes:
            for ledger in ledgers if size <= plan.against_up_to else ledgers[:1]:
                await ledger.reach(size)
                newest = {each.size: each for each in ledger.rows}
                if size in newest and not plan.fill_only:
                    report(newest[size].line(newest[min(newest)]))


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    with (folder / "lock").open("ab") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BenchmarkError(f"another run uses {folder}; wait for it, or stop it") from None
        yield


def node_of(source: str | None, folder: Path) -> Node:
    """The node of a commit, of the checkout in a directory, or of this checkout."""
    scratch = folder / "code"
    shutil.rmtree(scratch, ignore_errors=True)
    scratch.mkdir(parents=True)
    if source is not None and Path(source).is_dir():
        code = Code(source, builds.python_path(builds.checkout(Path(source))))
    else:
        code, _ = code_of(source, scratch, scratch)
    builds.compile_packages(code.python_path)  # A timed start must compile nothing.
    node = Node(code, folder, folder / LOG_KEY, ends_with_parent=True)
    if not node.data.exists():
        new_log_key(folder)
        sync(folder)
    return node
