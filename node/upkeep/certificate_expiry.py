"""Expiry times of this node's certificates."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Protocol

CERTIFICATE_EXPIRES_SOON_S = 14 * 86_400
"""A node raises an alarm when its certificate expires within this time."""


class Certificate(Protocol):
    """A certificate in use. `refused` says why reloading its changed files failed, if it did."""

    @property
    def not_after_s(self) -> float: ...

    @property
    def refused(self) -> str: ...


class CertificateExpiry:
    """Expiry times of certificates, and alarms before they expire or if new ones cannot be used."""

    def __init__(self, uses: Mapping[str, Certificate], clock_s: Callable[[], float] = time.time) -> None:
        """`uses` maps a use, `replication` or `http`, to its certificate."""
        self._uses = uses
        self._clock_s = clock_s

    def ends_s(self) -> dict[str, float]:
        """Map each certificate's use, `replication` or `http`, to its expiry in seconds since 1970."""
        return {use: each.not_after_s for use, each in self._uses.items()}

    def alarms(self) -> list[str]:
        refused = [
            f"the files of the certificate for {use} have changed and cannot be used, so the former ones are "
            f"in use until a restart: {each.refused}"
            for use, each in self._uses.items()
            if each.refused
        ]
        return refused + [
            f"the certificate for {use} ends on {datetime.fromtimestamp(end_s, UTC):%Y-%m-%d}: renew it, "
            "or its authority if that ends first"
            for use, end_s in self.ends_s().items()
            if end_s - self._clock_s() < CERTIFICATE_EXPIRES_SOON_S
        ]
