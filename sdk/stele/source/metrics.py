"""The Prometheus metrics of a source."""

from __future__ import annotations

import asyncio
import time

from prometheus_client import Counter

from stele.runner.metrics import RunMetrics
from stele.source.reasons import CAUSES

GAP_SCRAPE_WAIT_S = 20.0
"""How long a source that has lost changes waits for a last Prometheus scrape before it exits.

Longer than the scrape interval in deploy/monitoring and the chart.
"""

_POLL_S = 0.25


class Metrics(RunMetrics):
    """A source's metrics. The source updates the attributes and increments `revisions`."""

    def __init__(self, ledger: str) -> None:
        super().__init__("source", ledger, ("cluster", "database"))
        self.position_lsn = 0
        """The ledger has every change before this position in the WAL."""

        self.newest_lsn = 0
        """The end of the database's WAL."""

        self.newest_at_us = 0
        """A time on the database's clock. All commits up to that time lie before `newest_lsn`."""

        self.complete_at_s = time.time()
        """The commit time of the last transaction recorded, or when the source last had nothing to do."""

        self.retained_wal_bytes = 0
        self.is_wal_bounded = True
        self.has_gap = False
        self.tables_not_followed = self.tables_pending = 0
        self._is_gap_scraped = False
        rows = Counter(
            "stele_source_reconciled_rows",
            "Rows that reconciles have written.",
            ["ledger", "cause"],
            registry=self.registry,
        )
        self.reconciled_rows = {cause: rows.labels(ledger, cause) for cause in CAUSES}
        bypasses = Counter(
            "stele_source_bypasses",
            "Times that a table returned to the stream, or that a rewrite changed its values.",
            ["ledger", "cause"],
            registry=self.registry,
        )
        self.resumptions = bypasses.labels(ledger, "resumed")
        self.rewrites = bypasses.labels(ledger, "rewritten")
        self._gauge(
            "tables_not_followed",
            "Tables that are wanted and not followed.",
            lambda: self.tables_not_followed,
        )
        self._gauge("tables_pending", "Tables that await a reconcile.", lambda: self.tables_pending)
        self._gauge("position_lsn", "The position in the WAL that is recorded.", lambda: self.position_lsn)
        self._gauge("lag_bytes", "WAL not yet recorded.", lambda: max(0, self.newest_lsn - self.position_lsn))
        self._gauge(
            "lag_seconds",
            "Time since the ledger is last known to have had every change.",
            lambda: max(0, time.time() - self.complete_at_s),
        )
        self._gauge("retained_wal_bytes", "WAL that the slot keeps on disk.", lambda: self.retained_wal_bytes)
        self._gauge("wal_bounded", "1 if max_slot_wal_keep_size is set.", lambda: self.is_wal_bounded)
        self._gauge("gap", "1 if changes are missing, until a reconcile.", self._read_gap)

    async def flush(self) -> None:
        """If replication has lost changes, wait for one more Prometheus scrape before the process exits.

        Otherwise the alert on the loss could not fire.
        """
        for _ in range(round(GAP_SCRAPE_WAIT_S / _POLL_S) if self.has_gap else 0):
            is_scraped = self._is_gap_scraped
            await asyncio.sleep(_POLL_S)  # Also after the scrape, whose response is still being sent.
            if is_scraped:
                return

    def _read_gap(self) -> bool:
        self._is_gap_scraped = self.has_gap
        return self._is_gap_scraped
