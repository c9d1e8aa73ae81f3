"""Checks the receipt that a verified write has returned."""

from __future__ import annotations

from chaos.checkers.anomaly import Anomaly
from stele.client import TrustPolicy
from stele.verify import VerificationError, verify_receipt

PROMISE = "a verified write's receipt proves that write"


def check(text: bytes, trust: TrustPolicy, key: str, seq: int, data: object) -> list[Anomaly]:
    """Verifies the receipt offline. `data` is the stored document, or None for a delete."""
    try:
        report = verify_receipt(text, trust.offline())
    except VerificationError as error:
        return [Anomaly(PROMISE, f"{key} in block {seq}: {error}")]
    revision = report.proven.revision if report.proven else None
    proved = (report.receipt.key, revision.seq, revision.data) if revision else None
    if proved != (key, seq, data):
        return [Anomaly(PROMISE, f"it proves {proved} instead of {(key, seq, data)}")]
    return []
