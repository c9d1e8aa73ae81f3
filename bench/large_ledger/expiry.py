"""Measures expiry on a node whose clock is some days ahead, against the load of the same events."""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from time import perf_counter

from bench import limits, processes
from bench.connection import BenchmarkError
from bench.large_ledger.events import LEDGER, TABLE
from bench.large_ledger.figures import EXPIRY_RATIO, Figures
from bench.large_ledger.nodes import Node
from bench.large_ledger.stores import Load
from bench.large_ledger.timing import WrongAnswer, attempt
from chaos.lab import shim
from chaos.lab.clock import Clock
from stele.client import Ledger, NotFound

_AHEAD_S = 3 * 86_400
_BLOCKS_SEARCHED_MAX = 1_000


async def measure(node: Node, load: Load, seconds: float, figures: Figures) -> None:
    """Let events expire for at most `seconds`, then end the rule, and wait until the files are cleared.

    A clearing may rewrite the whole table, so it weighs more in a short measurement than in a long one.
    """
    system = node.code.name
    node.stop()
    await node.start(clock=clock(node.folder, _AHEAD_S))
    await node.settle()
    async with node.client() as client:
        ledger = client.ledger(LEDGER)
        with attempt(figures, system, EXPIRY_RATIO):
            before_s, before_bytes = node.processor_s(), processes.disk_written_bytes(node.pid)
            began_s = perf_counter()
            await ledger.set_retention(TABLE, keep_days=0, erase_after_days=1)
            while await documents(ledger, TABLE) and perf_counter() < began_s + seconds:  # noqa: ASYNC110
                await asyncio.sleep(limits.REST_PERIOD_S)
            await ledger.set_retention(TABLE, keep_days=0, erase_after_days=None)
            elapsed_s, expired = perf_counter() - began_s, load.events - await documents(ledger, TABLE)
            if not expired:
                raise WrongAnswer(f"no event has expired in {elapsed_s:.0f} s")

            def add_cost(case: str) -> None:
                each_s, load_s = (node.processor_s() - before_s) / expired, load.processor_s / load.events
                note = f"{each_s * 1e6:,.0f} us an event; the load took {load_s * 1e6:,.0f}"
                figures.add(system, case, each_s / load_s, note)

            figures.add(system, "expiry, events/s", expired / elapsed_s, f"{expired:,} in {elapsed_s:.1f} s")
            add_cost("expiry, processor time / the load's")
            await wait_until_cleared(ledger)
            add_cost(EXPIRY_RATIO)
            written_bytes = processes.disk_written_bytes(node.pid) - before_bytes
            figures.add(system, "expiry, kB written an event", written_bytes / expired / 1e3)
            figures.add(system, "expiry: memory of the node, MB", node.memory_bytes() / 1e6)


def clock(folder: Path, ahead_s: float) -> Mapping[str, str]:
    """The environment that shifts a node's clock. Raises BenchmarkError without a compiler."""
    library = shim.build(folder)
    if library is None:
        raise BenchmarkError("expiry sets the node's clock with a library, and needs gcc: install it")
    shifted = Clock(library, folder / "clock")
    shifted.set(ahead_s)
    return shifted.environment


async def documents(ledger: Ledger, table: str) -> int:
    return next(each.documents for each in (await ledger.usage()).tables if each.table == table)


async def wait_until_cleared(ledger: Ledger) -> None:
    """A node clears its erasures in order, so wait for the last one. Raises TimeoutError."""
    size = (await ledger.info()).size
    for seq in reversed(range(size)[-_BLOCKS_SEARCHED_MAX:]):
        try:
            async with asyncio.timeout(limits.LARGE_LEDGER_WAIT_S):
                while not (await ledger.erasure(seq)).complete:  # noqa: ASYNC110
                    await asyncio.sleep(limits.REST_PERIOD_S)
        except NotFound:
            continue
        return
    raise WrongAnswer("the last blocks have no erasure")
