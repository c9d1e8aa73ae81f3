"""The consumer of the change stream that all destinations share."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from contextlib import aclosing

from stele.client import (
    Invalid,
    Ledger,
    LedgerReadOnly,
    NotFound,
    SteleError,
    VerificationFailed,
)
from stele.rules.system import SYSTEM_TABLES
from stele.runner.retries import RETRY_WAIT_INITIAL_S as RETRY_WAIT_INITIAL_S
from stele.runner.retries import RETRY_WAIT_MAX_S as RETRY_WAIT_MAX_S
from stele.runner.retries import retrying
from stele.sink.batches import Batches
from stele.sink.changes import RawChange, seq_of
from stele.sink.destination import Destination
from stele.sink.metrics import Metrics

STOP_TIMEOUT_S = 10.0
"""How long a cancelled sink waits for the batch that is being written."""

_logger = logging.getLogger("stele.sink")


class Sink:
    """Delivers the changes of some `tables`, or of all. It gathers a batch for up to `interval_s`."""

    def __init__(
        self,
        ledger: Ledger,
        destination: Destination,
        tables: Iterable[str] = (),
        *,
        interval_s: float = 1.0,
        metrics: Metrics | None = None,
        tables_must_exist: bool = True,
    ) -> None:
        self.metrics = metrics or Metrics(ledger.name)
        self.writing = asyncio.Lock()
        """Held while a batch is written. Hold it to cancel the sink between two batches."""
        self.first_seq = 0
        """The destination is known to have the blocks from here to `metrics.position_seq`."""
        self._tables_must_exist = tables_must_exist
        self._ledger = ledger
        self._destination = destination
        self._tables = tuple(sorted(set(tables)))
        self._interval_s = interval_s

    async def run(self, *, once: bool = False, timeout_s: float = float("inf")) -> None:
        """Deliver until cancelled, or with `once` until caught up.

        Raises Unavailable after failures without progress for `timeout_s`, DestinationRefused, and the
        lasting errors of `Ledger.changes`.
        """
        watcher = asyncio.create_task(self.metrics.watch(self._ledger))
        try:
            await retrying(
                lambda: self._follow(once),
                self.metrics,
                lambda: self.metrics.position_seq,
                _logger,
                timeout_s,
            )
        except VerificationFailed as error:
            error.args = (f"{error}. If you have moved the ledger, the sink needs its new cluster's policy",)
            raise
        finally:
            watcher.cancel()
            await asyncio.wait([watcher])

    async def _follow(self, once: bool) -> None:
        ledger, destination = self._ledger, self._destination
        info = await ledger.info()
        if info.move is not None and info.move.state == "moved":
            raise LedgerReadOnly(
                f"ledger {ledger.name!r} has moved to {info.move.target}: run the sink there"
            )
        last_seq = info.size - 1 if once else None
        if self._tables and (unknown := set(self._tables) - {each.name for each in await ledger.tables()}):
            if unknown & SYSTEM_TABLES:
                raise Invalid("a sink does not copy system tables; each revision has its context")
            if self._tables_must_exist:
                raise NotFound(f"ledger {ledger.name!r} has no table {min(unknown)!r}")
        async with (
            destination.open(ledger, self._tables) as progress,
            aclosing(Batches(ledger, progress, destination.batch_size_bytes, last_seq)) as batches,
        ):
            self.first_seq, self.metrics.position_seq = progress.first_seq, seq_of(progress.position)
            while last_seq is None or self.metrics.position_seq < last_seq:
                changes = await batches.take(self._interval_s)
                async with self.writing:
                    await self._write(changes)

    async def _write(self, changes: list[RawChange]) -> None:
        writing = asyncio.create_task(self._destination.write(self._ledger, changes))
        try:
            await asyncio.shield(writing)
        except asyncio.CancelledError:
            try:
                await asyncio.wait_for(writing, STOP_TIMEOUT_S)
            except (TimeoutError, SteleError) as error:
                _logger.warning("the next start repeats the unfinished batch: %r", error)
            raise
        self.metrics.position_seq = changes[-1].seq
        self.metrics.revisions.inc(sum(len(each.revisions) for each in changes))
