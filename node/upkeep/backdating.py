"""Stops this replica if the leader backdates a block.

A retention period starts at a block's time, which the leader sets, so backdating would shorten the period.
An old time alone proves nothing, because Raft entries may arrive late. But they arrive in order: no block is
much older than an entry before it, unless a clock was wrong.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from node import limits
from storage.store import Store

BACKDATED_S_MAX = 7 * 86_400
"""A replica stops if a block's time is over this far behind both an earlier entry and the local clock."""

PASSED_TIME_STEP_S = 3_600
"""A replica stores the time of its latest entry whenever that has advanced by this much."""

_US_PER_S = 1_000_000


class Backdating:
    """Detects backdated blocks, by comparing their times with the latest time seen in a Raft entry.

    Entry times ahead of this node's clock are ignored. The operator can set `accepted_from_us` to accept all
    block times from then on, in microseconds since the epoch. `wall_ns` returns nanoseconds since the epoch.
    """

    def __init__(
        self, store: Store, accepted_from_us: int | None = None, wall_ns: Callable[[], int] = time.time_ns
    ) -> None:
        self._store = store
        self._accepted_from_us = accepted_from_us
        self._wall_ns = wall_ns
        self._passed_us = store.passed_time_us
        if not self._passed_us:  # After an upgrade, or a first snapshot.
            for state in store.machine.ledgers.values():
                self.earliest_us(state.last_at)

    def earliest_us(self, entry_at_us: int) -> int:
        """Note the time of the next entry, and return the earliest time that its blocks may have.

        Times are microseconds since the epoch. Raises StorageFailed.
        """
        now_us = self._wall_ns() // 1000
        is_later = entry_at_us > self._passed_us + PASSED_TIME_STEP_S * _US_PER_S
        has_passed = entry_at_us <= now_us + limits.TIME_TRUSTED_AHEAD_S * _US_PER_S
        if is_later and has_passed:
            self._passed_us = self._store.passed_time_us = entry_at_us
        elif self._passed_us > now_us + BACKDATED_S_MAX * _US_PER_S and entry_at_us:
            # This clock was ahead, too. Once that time has come, it must not count against late entries.
            self._passed_us = self._store.passed_time_us = now_us
        earliest_us = min(self._passed_us, now_us) - BACKDATED_S_MAX * _US_PER_S
        return earliest_us if self._accepted_from_us is None else min(earliest_us, self._accepted_from_us)
