"""Tells a stalled or slow disk from a paused process, and from a slow cluster."""

from __future__ import annotations

import logging
from collections.abc import Callable

from consensus.raft.messages import AppendResponse
from consensus.raft.state import State

logger = logging.getLogger(__name__)

STALLED_S = 5.0
"""The disk has stalled when a sync has run for this long."""

SLOW_S = 0.1
SLOW_FACTOR = 4
SLOW_SYNCS_MIN = 8
"""A leader's disk is slow after this many successive syncs that each took SLOW_S, and SLOW_FACTOR times as
long as a majority needed to acknowledge the same entries."""


class SyncWatch:
    """Times the Raft log's disk syncs, to detect a stalled or slow disk.

    Runs on the event loop of one driver. `on_sync` gets the duration of each sync in seconds.
    """

    def __init__(self, state: State, on_sync: Callable[[float], None]) -> None:
        self._state = state
        self._on_sync = on_sync
        self.running_s = 0.0
        """Seconds for which the current background sync of the log has been running.

        Counted in timer ticks, so that a pause of the whole process does not look like a stalled disk.
        """
        self._began_at = 0.0
        self._index: int | None = None
        """On a leader, the index of the last new entry in the running sync; else None."""
        self._acknowledged_s: dict[str, float] = {}
        self._slow_syncs = 0
        self._faster_ids: list[str] = []

    @property
    def is_stalled(self) -> bool:
        return self.running_s >= STALLED_S

    @property
    def faster_ids(self) -> list[str]:
        """The much faster voters, fastest first, if this leader's disk is slow."""
        return self._faster_ids if self._slow_syncs >= SLOW_SYNCS_MIN else []

    def began(self) -> None:
        """Record the start of a background sync of the log."""
        state, log = self._state, self._state.log
        self._began_at = state.clock()
        if state.leads and log.last_index > log.synced_index:
            self._index = log.last_index

    def tick(self) -> None:
        """Add one timer tick to `running_s`, and warn once if the sync has stalled."""
        was_stalled = self.is_stalled
        self.running_s += self._state.timing.tick_s
        if self.is_stalled and not was_stalled:
            logger.warning("a sync of the log has not ended after %g s; check the disk", STALLED_S)

    def answered(self, peer_id: str, response: AppendResponse) -> None:
        """Record how long a follower took to acknowledge the entries being synced."""
        if self._index is not None and response.accepted and response.log_index >= self._index:
            self._acknowledged_s.setdefault(peer_id, self._state.clock() - self._began_at)

    def ended(self, took_s: float) -> None:
        """Record the duration of a finished log sync, and warn if the sync had stalled."""
        self._on_sync(took_s)
        if took_s >= STALLED_S:
            logger.warning("a sync of the log took %.1f s", took_s)
        if took_s < SLOW_S or not self._state.leads:
            self._slow_syncs = 0
        elif self._index is not None:
            self._compare(took_s)
        self.running_s = 0.0
        self._index = None
        self._acknowledged_s.clear()

    def _compare(self, took_s: float) -> None:
        membership = self._state.membership
        self._faster_ids = [
            peer_id
            for peer_id, after_s in self._acknowledged_s.items()
            if peer_id in membership.voter_ids and after_s * SLOW_FACTOR <= took_s
        ]
        # Without a fast majority, another leader would wait for a slow disk, too.
        self._slow_syncs = self._slow_syncs + 1 if membership.has_quorum(set(self._faster_ids)) else 0
