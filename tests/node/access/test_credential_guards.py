"""A forwarded key stays revoked, and metrics for unknown senders name no principal."""

from types import SimpleNamespace

from prometheus_client import CollectorRegistry, Gauge

from node.access.registry import Registry
from node.telemetry import _WithoutLedgers


def test_a_revoked_key_is_void_while_its_statement_runs():
    registry = SimpleNamespace(tokens=lambda: {"key": SimpleNamespace(revoked=True)})
    assert Registry.is_void(registry, "key", may_be_expired=True)


def test_metrics_without_ledgers_name_no_principal():
    registry = CollectorRegistry()
    Gauge("expiry", "", ["principal"], registry=registry).labels("ann").set(1)
    assert not [*_WithoutLedgers(registry).collect()]
