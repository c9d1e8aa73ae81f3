"""Limits the requests of each principal."""

from __future__ import annotations

import time
from collections.abc import Callable

BURST_S = 1.0
"""The burst: this many seconds' worth of requests may come at once."""

_KEPT_MIN = 1_024


class RateLimit:
    """A rate limiter for each principal (generic cell rate algorithm).

    `per_s` 0 allows any number.
    """

    def __init__(self, per_s: int, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._interval_s = 1 / per_s if per_s else 0.0
        self._monotonic_s = monotonic_s
        self._used_until_s: dict[str, float] = {}
        self._kept_max = _KEPT_MIN

    def take(self, principal: str) -> bool:
        """Count a request; False if it exceeds the limit."""
        if not self._interval_s:
            return True
        now_s = self._monotonic_s()
        used_until_s = max(self._used_until_s.get(principal, now_s), now_s) + self._interval_s
        if used_until_s > now_s + BURST_S:
            return False
        self._used_until_s[principal] = used_until_s
        if len(self._used_until_s) > self._kept_max:  # A sign-in provider can name any number of people.
            self._used_until_s = {name: at_s for name, at_s in self._used_until_s.items() if at_s > now_s}
            self._kept_max = max(_KEPT_MIN, 2 * len(self._used_until_s))
        return True
