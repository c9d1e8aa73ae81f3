"""The Prometheus metrics of a sink."""

from __future__ import annotations

import asyncio
import logging
import time

from stele.client import Ledger, SteleError
from stele.format.times import parse_time
from stele.runner.metrics import RunMetrics

POLL_S = 2.0

_logger = logging.getLogger("stele.sink")


class Metrics(RunMetrics):
    """A sink's position and lag. Lag is polled, since the stream stalls while the destination is down."""

    def __init__(self, ledger: str) -> None:
        super().__init__("sink", ledger, ("cluster", "destination"))
        self._complete_at_s = time.time()
        self.begin_ledger()
        for name, text, read in (
            ("position_seq", "The last block delivered.", lambda: self.position_seq),
            ("lag_blocks", "Blocks not yet delivered.", self._lag_blocks),
            (
                "lag_seconds",
                "Time since the destination is last known to have had every block.",
                lambda: max(0, time.time() - self._complete_at_s),
            ),
        ):
            self._gauge(name, text, read)

    def begin_ledger(self, position_seq: int = -1, newest_seq: int = -1, other_blocks: int = 0) -> None:
        """Reset the position and lag when the sink switches to another period's ledger.

        `other_blocks` counts the undelivered blocks in the rest of the series.
        """
        self.position_seq, self._newest_seq, self._other_blocks = position_seq, newest_seq, other_blocks
        self._timed_seq: int | None = None

    def _lag_blocks(self) -> int:
        return max(0, self._newest_seq - self.position_seq) + self._other_blocks

    async def watch(self, ledger: Ledger) -> None:
        """Periodically measure how far the sink is behind the ledger, until cancelled."""
        while True:
            await asyncio.sleep(POLL_S)
            try:
                await self._measure(ledger)
            except SteleError as error:
                _logger.warning("could not measure the lag: %s", error)

    async def _measure(self, ledger: Ledger) -> None:
        self._newest_seq = (await ledger.info()).size - 1
        next_seq = self.position_seq + 1
        if next_seq > self._newest_seq:
            self._complete_at_s = time.time()
        elif next_seq != self._timed_seq:
            block = await ledger.block(next_seq, verify=False)
            self._complete_at_s, self._timed_seq = parse_time(block["header"]["at"]) / 1e6, next_seq
