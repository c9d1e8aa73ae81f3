"""Rate limit for what a leader sends to members that are far behind."""

from __future__ import annotations

from collections.abc import Callable

from consensus import limits

_BURST_S = 0.1
_PACED_S = 1.0


class Budget:
    """Limits the bytes per second that a leader sends to lagging members.

    It is a token bucket that holds a tenth of a second's worth and may go into debt. While clients write,
    `pace` lowers the rate: a member then stays responsive, yet catches up faster than the clients wrote.
    """

    def __init__(self, rate_bytes_s: float, clock: Callable[[], float]) -> None:
        self._rate_bytes_s_max = self._rate_bytes_s = rate_bytes_s
        self._clock = clock
        self._left_bytes = rate_bytes_s * _BURST_S
        self._filled_at = clock()
        self._paced_at = clock()
        self._written_bytes: int | None = None
        self._peak_bytes_s = 0.0

    def pace(self, written_bytes: int, lag_size_bytes: int) -> None:
        """Adapts the rate limit for lagging members to the clients' write rate, once a second.

        `written_bytes` counts all bytes ever appended; `lag_size_bytes` those that the slowest member lacks.
        The limit follows the peak write rate since the member fell behind. Otherwise a missed bulk load would
        be replayed at the pace of the few writes that follow it.
        """
        now = self._clock()
        elapsed_s = now - self._paced_at
        if elapsed_s < _PACED_S:
            return
        before, self._written_bytes, self._paced_at = self._written_bytes, written_bytes, now
        written_bytes_s = 0.0 if before is None else (written_bytes - before) / elapsed_s
        is_behind = lag_size_bytes > limits.CATCH_UP_LAG_SIZE_BYTES_MIN
        self._peak_bytes_s = max(written_bytes_s, self._peak_bytes_s if is_behind else 0.0)
        rate_bytes_s = self._rate_bytes_s_max
        if written_bytes_s >= limits.CATCH_UP_WRITTEN_BYTES_S_MIN:
            paced = limits.CATCH_UP_PACE_FACTOR * self._peak_bytes_s
            rate_bytes_s = min(rate_bytes_s, max(paced, limits.CATCH_UP_PACED_RATE_BYTES_S_MIN))
        self._rate_bytes_s = rate_bytes_s

    def open(self) -> bool:
        """Whether the rate limit allows sending more to lagging members now."""
        now = self._clock()
        filled = self._left_bytes + (now - self._filled_at) * self._rate_bytes_s
        self._left_bytes = min(filled, self._rate_bytes_s * _BURST_S)
        self._filled_at = now
        return self._left_bytes > 0

    def spend(self, size_bytes: int) -> None:
        """Charges sent log entries to the rate limit. Every byte counts: the receiver has to apply them."""
        self._left_bytes -= size_bytes

    def spend_on_files(self, size_bytes: int) -> None:
        """Charges snapshot bytes to the rate limit, at a discount: the receiver only writes them to disk."""
        rate_bytes_s = min(self._rate_bytes_s_max, limits.SNAPSHOT_PACE_FACTOR * self._rate_bytes_s)
        self._left_bytes -= size_bytes * self._rate_bytes_s / rate_bytes_s
