"""The Prometheus metrics of a gateway."""

from __future__ import annotations

from prometheus_client import Counter, Gauge

from stele.runner.metrics import ServedMetrics


class Metrics(ServedMetrics):
    """The gateway's metrics. None has a ledger label, because any client can choose that name."""

    def __init__(self) -> None:
        super().__init__()
        registry = self.registry
        self.connections = Gauge("stele_gateway_connections", "Clients logged in.", registry=registry)
        self.connections_max = Gauge("stele_gateway_connections_max", "Their limit.", registry=registry)
        self.statements = Counter("stele_gateway_statements", "Statements run.", registry=registry)
        self.rows = Counter("stele_gateway_rows", "Rows sent.", registry=registry)
        self.rows_received = Counter("stele_gateway_copy_rows", "Rows that COPY received.", registry=registry)
        self._errors = Counter("stele_gateway_errors", "Errors sent.", ["sqlstate"], registry=registry)

    def count_error(self, sqlstate: str) -> None:
        self._errors.labels(sqlstate).inc()
