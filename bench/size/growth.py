"""Grows the ledger of one node, and measures its writes, its memory and its start.

A fill can be interrupted at any time. The ledger is the only record of its progress: documents are loaded
in the order of their numbers, so their count is the number of the next document.
"""

import fcntl
import random
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from bench import limits
from bench.common import bulk, processes
from bench.common.code import Code
from bench.common.connection import Address, BenchmarkError, ask, measure, request
from bench.common.documents import BULK_PATH, LEDGER, TABLE, TABLE_PATH, random_document
from bench.common.nodes import Node, documents_in
from bench.common.report import Report
from bench.common.stores import LOG_KEY, new_log_key, size_bytes, sync


class Plan(NamedTuple):
    """`small` and `large` are numbers of documents."""

    small: int
    large: int
    seconds: float
    keep_free_bytes: float


class Grown(NamedTuple):
    """The ledger had `documents` when the measurements began. The name of a figure ends with its unit."""

    documents: int
    figures: dict[str, float]


def _put(number: int, variant: int) -> bytes:
    key, data = random_document(number, variant)
    return request("PUT", f"{TABLE_PATH}/documents/{key.decode()}", data)


class GrownLedger:
    """The kept ledger of one node."""

    def __init__(self, node: Node, plan: Plan, note: Report) -> None:
        self.node, self._plan, self._note = node, plan, note
        self._documents = 0

    async def reach(self, size: int) -> Grown:
        """Fill the ledger to `size`, and measure it. Raises BenchmarkError if it has outgrown that size."""
        self._check_room()
        await self.node.start()
        for path in (f"/v1/ledgers/{LEDGER}", TABLE_PATH):
            status, body = await ask(self.node.http, request("PUT", path, b"{}"))
            if status not in (200, 201):
                raise BenchmarkError(f"PUT {path}: {status} {body[:300]!r}")
        self._documents = await self._count()
        if self._documents > size * limits.SIZE_OUTGROWN_RATIO:
            raise BenchmarkError(f"the kept ledger has outgrown {size:,} documents; raise --documents")
        await self._load(size)
        grown = await self._measure(size)
        self.node.stop()
        return grown

    def _check_room(self) -> None:
        free_bytes = shutil.disk_usage(self.node.folder).free
        if free_bytes - limits.SIZE_STEP_SIZE_BYTES < self._plan.keep_free_bytes:
            raise BenchmarkError(
                f"{free_bytes / 1e9:.1f} GB are free in {self.node.folder}, and the next step could leave "
                f"less than {self._plan.keep_free_bytes / 1e9:g} GB; free some space or lower "
                "--keep-free-gb, and repeat the command"
            )

    async def _count(self) -> int:
        async with self.node.client() as client:
            return await documents_in(client.ledger(LEDGER), TABLE)

    async def _load(self, end: int) -> None:
        """Add documents until the ledger has `end`."""

        async def leader() -> Address:
            return self.node.http

        for first in range(self._documents, end, limits.SIZE_STREAM_DOCUMENTS):
            self._check_room()
            added = min(limits.SIZE_STREAM_DOCUMENTS, end - first)
            loaded = await bulk.load(leader, BULK_PATH, documents=added, first=first, source=random_document)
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

    async def _measure(self, size: int) -> Grown:
        node, documents = self.node, self._documents
        bulk_us = await self._bulk_us(min(size // limits.SIZE_BULK_SHARE + 1, limits.SIZE_BULK_MAX))
        await self._overwrite()  # Compactions reach their steady rate.
        before_s = node.processor_s()
        writes = await self._overwrite()
        overwrite_us = 1e6 * (node.processor_s() - before_s) / writes
        memory_bytes = processes.memory_bytes(node.pid)[0]
        node.stop(signal.SIGKILL)
        store_bytes, began_s = size_bytes(node.data / "store"), monotonic()
        await node.start()
        figures = {
            "an overwrite, processor µs": overwrite_us,
            "a document in bulk, processor µs": bulk_us,
            "a start after a kill, s": monotonic() - began_s,
            "memory, MB": memory_bytes / 1e6,
            "peak memory, MB": node.memory_bytes() / 1e6,
            "store, MB": store_bytes / 1e6,
        }
        return Grown(documents, figures)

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
    chance = random.Random()
    puts = (_put(chance.randrange(documents), chance.getrandbits(32)) for _ in count())
    return len((await measure(node.http, puts, connections=limits.CONNECTIONS, seconds=seconds)).latencies_s)


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    with (folder / "lock").open("ab") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BenchmarkError(f"another run uses {folder}; wait for it, or stop it") from None
        yield


def node_of(code: Code, folder: Path) -> Node:
    node = Node(code, folder, folder / LOG_KEY, ends_with_parent=True)
    if not node.data.exists():
        new_log_key(folder)
        sync(folder)
    return node
