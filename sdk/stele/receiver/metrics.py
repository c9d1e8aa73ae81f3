"""The Prometheus metrics of a receiver."""

from __future__ import annotations

from prometheus_client import Counter, Gauge

from stele.receiver.records import WARNINGS
from stele.runner.metrics import ServedMetrics


class Metrics(ServedMetrics):
    def __init__(self) -> None:
        super().__init__()
        self.requests = self._counter(
            "requests", "Responses sent.", "status", "200 400 401 403 404 405 413 415 503"
        )
        self.records = self._counter(
            "records",
            "Records committed, or found stored.",
            "outcome",
            "document partial raw attachment duplicate",
        )
        self.warnings = self._counter("warnings", "Records not fully read.", "reason", " ".join(WARNINGS))
        self.closed = self._counter(
            "connections_closed", "Connections ended early.", "reason", "idle unread handshake unanswered"
        )
        self.connections = self._gauge("connections", "Open connections.")
        self.connections_max = self._gauge("connections_max", "Their limit.")
        self.waiting_bytes = self._gauge("waiting_bytes", "Size of the bodies that are not yet committed.")

    def _counter(self, name: str, text: str, label: str, usual_values: str) -> Counter:
        counter = Counter(f"stele_receiver_{name}", text, [label], registry=self.registry)
        # Prometheus misses the first increase of a series that does not begin at zero.
        for value in usual_values.split():
            counter.labels(value)
        return counter

    def _gauge(self, name: str, text: str) -> Gauge:
        return Gauge(f"stele_receiver_{name}", text, registry=self.registry)
