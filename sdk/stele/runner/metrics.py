"""The Prometheus metrics that sinks and sources have in common."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from prometheus_client import CollectorRegistry, Counter, Gauge


class ServedMetrics:
    """The metrics that a process serves."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()

    async def flush(self) -> None:
        """A hook before exit, in which a subclass can wait for Prometheus to scrape a failure metric."""


class RunMetrics(ServedMetrics):
    """The metrics of one ledger, named `stele_<kind>_…`. `sides` are the systems that can fail."""

    def __init__(self, kind: str, ledger: str, sides: Iterable[str]) -> None:
        super().__init__()
        self._prefix, self._ledger = f"stele_{kind}_", ledger
        revisions = Counter(
            self._prefix + "revisions", "Revisions delivered.", ["ledger"], registry=self.registry
        )
        failures = Counter(
            self._prefix + "failures", "Failed attempts.", ["ledger", "side"], registry=self.registry
        )
        self.revisions = revisions.labels(ledger)
        self.failures = {side: failures.labels(ledger, side) for side in sides}

    def _gauge(self, name: str, text: str, read: Callable[[], float]) -> None:
        gauge = Gauge(self._prefix + name, text, ["ledger"], registry=self.registry)
        gauge.labels(self._ledger).set_function(read)
