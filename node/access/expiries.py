"""Gauges of when the credentials of clients expire."""

from __future__ import annotations

from node.access.registry import Registry
from node.telemetry import Measurement
from stele.format.times import parse_time

SHOWN_AFTER_EXPIRY_S = 7 * 86_400
"""An alert must not end at the moment when the outage begins."""


def credential_readings(
    registry: Registry, certificate_ends_s: dict[str, float], now_us: int
) -> list[Measurement]:
    """Gauges of API tokens, and of client certificates by principal."""
    oldest_s = now_us / 1e6 - SHOWN_AFTER_EXPIRY_S
    return [
        Measurement(
            "stele_token_expiry_timestamp_seconds",
            "When an API token that is not revoked expires, in seconds since 1970.",
            ("principal", "token"),
            [
                ((token.principal, key_id), end_s)
                for key_id, token in registry.tokens().items()
                if not token.revoked and (end_s := parse_time(token.expires_at) / 1e6) > oldest_s
            ],
        ),
        Measurement(
            "stele_client_certificate_expiry_timestamp_seconds",
            "When the certificate that a principal last sent to this node expires, in seconds since 1970.",
            ("principal",),
            [((name,), end_s) for name, end_s in certificate_ends_s.items() if end_s > oldest_s],
        ),
    ]
