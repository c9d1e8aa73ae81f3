"""Measures expiry on a node whose clock is some days ahead, against the load of the same events."""

import asyncio
from time import perf_counter

from bench import limits
from bench.common import processes
from bench.common.connection import WrongAnswer
from bench.common.expiry import shifted_clock, wait_until_cleared
from bench.common.nodes import Node, documents_in
from bench.scans.events import LEDGER, TABLE
from bench.scans.figures import Figures
from bench.scans.loading import Load
from bench.scans.timing import attempt

_WITH_CLEARING = "expiry with its last clearing, processor time / the load's"


async def measure(node: Node, load: Load, seconds: float, figures: Figures) -> None:
    """Let events expire for at most `seconds`, then end the rule, and wait until the files are cleared.

    A clearing may rewrite the whole table, so it weighs more in a short measurement than in a long one.
    """
    system = node.code.name
    node.stop()
    await node.start(clock=shifted_clock(node.folder, ahead_days=3))
    await node.settle()
    async with node.client() as client:
        ledger = client.ledger(LEDGER)
        with attempt(figures, system, _WITH_CLEARING):
            before_s, before_bytes = node.processor_s(), processes.disk_written_bytes(node.pid)
            began_s = perf_counter()
            await ledger.set_retention(TABLE, keep_days=0, erase_after_days=1)
            while await documents_in(ledger, TABLE) and perf_counter() < began_s + seconds:  # noqa: ASYNC110
                await asyncio.sleep(limits.REST_PERIOD_S)
            await ledger.set_retention(TABLE, keep_days=0, erase_after_days=None)
            elapsed_s, expired = perf_counter() - began_s, load.events - await documents_in(ledger, TABLE)
            if not expired:
                raise WrongAnswer(f"no event has expired in {elapsed_s:.0f} s")

            def add_cost(case: str) -> None:
                each_s, load_s = (node.processor_s() - before_s) / expired, load.processor_s / load.events
                note = f"{each_s * 1e6:,.0f} us an event; the load took {load_s * 1e6:,.0f}"
                figures.add(system, case, each_s / load_s, note)

            figures.add(system, "expiry, events/s", expired / elapsed_s, f"{expired:,} in {elapsed_s:.1f} s")
            add_cost("expiry, processor time / the load's")
            await wait_until_cleared(ledger)
            add_cost(_WITH_CLEARING)
            written_bytes = processes.disk_written_bytes(node.pid) - before_bytes
            figures.add(system, "expiry, kB written an event", written_bytes / expired / 1e3)
            figures.add(system, "expiry: memory of the node, MB", node.memory_bytes() / 1e6)
