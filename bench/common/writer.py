"""Writes on a fixed schedule, whether or not earlier writes have returned.

A writer that waits for each response sends nothing during a pause, so its percentiles hide the pause.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from time import perf_counter

from bench import limits
from bench.common.connection import Measurement
from stele.client import SteleError


@dataclass
class Writes(Measurement):
    """Times count from the start of the schedule. A failed write has a latency too."""

    longest_pause_s: float = 0.0
    acknowledged_s: float = 0.0

    def acknowledge(self, due_s: float, now_s: float) -> None:
        self._end(due_s, now_s)
        self.acknowledged_s = now_s

    def fail(self, due_s: float, now_s: float, reason: str) -> None:
        self._end(due_s, now_s)
        self.refuse(reason)

    def _end(self, due_s: float, now_s: float) -> None:
        self.latencies_s.append(now_s - due_s)
        self.longest_pause_s = max(self.longest_pause_s, now_s - self.acknowledged_s)
        self.elapsed_s = now_s


async def write_steadily(
    put: Callable[[], Awaitable[object]], rate_per_s: float, stopped: asyncio.Event, into: Writes
) -> None:
    """Begin puts until `stopped`, then wait for the open puts. `put` must time out."""
    began_s = perf_counter()

    async def write(due_s: float) -> None:
        try:
            await put()
        except (SteleError, OSError) as error:
            into.fail(due_s, perf_counter() - began_s, repr(error))
        else:
            into.acknowledge(due_s, perf_counter() - began_s)

    async with asyncio.TaskGroup() as puts:
        for number in range(limits.SAMPLES_MAX):
            due_s = number / rate_per_s
            # A late writer sends all overdue puts, also at the end.
            if (early_s := began_s + due_s - perf_counter()) > 0:
                await asyncio.sleep(early_s)
                if stopped.is_set():
                    break
            puts.create_task(write(due_s))
