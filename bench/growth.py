"""Measures how an overwrite, the memory and the start of one node change while its ledger grows."""

import random
import signal
from collections.abc import Callable, Sequence
from itertools import count, pairwise
from pathlib import Path
from time import monotonic

from bench import bulk, limits, processes
from bench.connection import Address, BenchmarkError, Measurement, ask, keep_busy, request
from bench.large_ledger.nodes import Code, Node
from bench.large_ledger.stores import new_log_key, size_bytes
from bench.stele import LEDGER, TABLE, Stele

HEAD = (
    "| documents | load, s | overwrites | processor µs each | ratio | peak memory, MB | memory, MB "
    f"| store, MB | start after a kill, s |\n|{'--:|' * 9}"
)


async def run(
    code: Code, folder: Path, sizes: Sequence[int], seconds: float, report: Callable[[str], None]
) -> None:
    """Report a row for each of the ascending `sizes`. The peak memory covers the whole run until then."""
    with Node(code, folder, new_log_key(folder)) as node:
        await node.start()
        for path in (LEDGER, TABLE):
            status, body = await ask(node.http, request("PUT", path, b"{}"))
            if status != 201:
                raise BenchmarkError(f"PUT {path}: {status} {body[:300]!r}")
        report(HEAD)
        chance, costs_us = random.Random(1), []
        for loaded, documents in pairwise([0, *sizes]):
            load_s = await _load(node, loaded, documents)
            await _overwrite(node, documents, chance, seconds)
            before_s = node.processor_s()
            writes = await _overwrite(node, documents, chance, seconds)
            costs_us.append(1e6 * (node.processor_s() - before_s) / writes)
            memory_bytes = processes.memory_bytes(node.pid)[0]
            node.stop(signal.SIGKILL)
            store_bytes, began_s = size_bytes(node.data / "store"), monotonic()
            await node.start()
            report(
                f"| {documents:,} | {load_s:,.0f} | {writes:,} | {costs_us[-1]:,.0f} "
                f"| {costs_us[-1] / costs_us[0]:.2f} | {node.memory_bytes() / 1e6:,.0f} "
                f"| {memory_bytes / 1e6:,.0f} | {store_bytes / 1e6:,.0f} | {monotonic() - began_s:.1f} |"
            )


async def _load(node: Node, start: int, end: int) -> float:
    """Add the documents with these numbers, and return the seconds that it took."""

    async def leader() -> Address:
        return node.http

    began_s = monotonic()
    for first in range(start, end, limits.GROWTH_STREAM_DOCUMENTS):
        documents = min(limits.GROWTH_STREAM_DOCUMENTS, end - first)
        await bulk.load(leader, f"{LEDGER}/bulk?table=transfers", streams=1, documents=documents, first=first)
    return monotonic() - began_s


async def _overwrite(node: Node, documents: int, chance: random.Random, seconds: float) -> int:
    """Overwrite random documents, and return how many. Raises BenchmarkError if a put is refused."""
    result, puts = Measurement(), (Stele.put(chance.randrange(documents)) for _ in count())
    await keep_busy(node.http, puts, result, connections=limits.GROWTH_CONNECTIONS, seconds=seconds)
    if result.refused:
        raise BenchmarkError(f"{result.refused} puts were refused: {result.first_refusal}")
    return len(result.latencies_s)
