"""Measures how many seconds of writes each standby lacks.

The lag is the time since the standby was last known to hold every committed entry. The leader measures it on
its monotonic clock, so no clocks need to agree, and tells the others. Each node lets the last value grow
while it hears no newer one: a new leader continues from it, and so does a standby whose voters are gone.
"""

from __future__ import annotations

import asyncio
import time
from bisect import bisect_right
from collections.abc import Callable
from typing import NamedTuple, Protocol

from consensus.config import MemberStatus, ReplicaStatus, Role
from consensus.membership import Membership
from node.notices import StandbyBehind, decode_notice, encode_notice, is_about_standbys

SAMPLE_INTERVAL_S = 0.1
SAMPLES_MAX = 4_096
"""The most samples of the commit index that are kept.

Beyond this, every other sample of the older half is dropped, which overstates long lags a little.
"""

HEARD_WITHIN_S = 1.0
"""A standby that is silent for longer is absent. Heartbeats are sent ten times a second."""

TELL_INTERVAL_S = 1.0
"""How often the leader sends the standbys' lags to the other nodes."""

TOLD_FRESH_S = 2.5
"""How long a node treats a standby's lag, as reported by the leader, as current."""


class LaggingReplica(Protocol):
    """The methods of a replica that are used here (consensus.replica.Replica)."""

    @property
    def leader_id(self) -> str | None: ...

    @property
    def membership(self) -> Membership: ...

    def notify(self, peer_id: str | None, body: bytes) -> int: ...

    def status(self) -> ReplicaStatus: ...


class _Sample(NamedTuple):
    """At `at_s`, the commit index had just risen above `passed_index`."""

    passed_index: int
    at_s: float


class _Lag(NamedTuple):
    lag_s: float
    at_s: float


class StandbyLag:
    """The lags of the standbys, as this node knows them. Belongs to one event loop."""

    def __init__(self, replica: LaggingReplica, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._replica = replica
        self._monotonic_s = monotonic_s
        self._samples: list[_Sample] = []
        self._commit_index: int | None = None
        self._lags: dict[str, _Lag] = {}
        self._tell_at_s = 0.0
        self.membership_changed = asyncio.Event()

    def lags_s(self) -> dict[str, float]:
        """Each standby's lag in seconds, by id. A follower knows no lags until a leader reports them."""
        if not self._replica.membership.standby_ids:
            self._samples, self._commit_index, self._lags = [], None, {}
            return {}
        status, now_s = self._replica.status(), self._monotonic_s()
        self._sample(status.commit_index, now_s)
        leads = status.role is Role.LEADER
        standbys = [each for each in status.members if each.standby]
        for each in standbys if leads else ():
            lag_s = self._measured_s(each, status.commit_index, now_s)
            if lag_s is not None or each.id not in self._lags:
                self._lags[each.id] = _Lag(lag_s or 0.0, now_s)
        self._lags = {each.id: self._lags[each.id] for each in standbys if each.id in self._lags}
        return {
            member_id: round(lag_s + now_s - at_s if leads or now_s - at_s > TOLD_FRESH_S else lag_s, 3)
            for member_id, (lag_s, at_s) in self._lags.items()
        }

    def _sample(self, commit_index: int, now_s: float) -> None:
        """Note when entries are committed. Followers do so too, because they may lead next."""
        if self._commit_index is not None and commit_index > self._commit_index:
            self._samples.append(_Sample(self._commit_index, now_s))
            if len(self._samples) > SAMPLES_MAX:
                del self._samples[1 : SAMPLES_MAX // 2 : 2]
        self._commit_index = commit_index

    def _measured_s(self, standby: MemberStatus, commit_index: int, now_s: float) -> float | None:
        """The age of the first committed entry that a standby lacks; None if that is not known."""
        is_heard = standby.last_heard_s is not None and standby.last_heard_s <= HEARD_WITHIN_S
        if not (standby.connected and is_heard and standby.match_index):
            return None
        if standby.match_index >= commit_index:
            return 0.0
        place = bisect_right(self._samples, standby.match_index, key=lambda each: each.passed_index)
        return now_s - self._samples[place - 1].at_s if place else None

    def check(self) -> None:
        """Measure each standby's lag. The leader broadcasts the lags to its peers every TELL_INTERVAL_S."""
        lags_s, now_s = self.lags_s(), self._monotonic_s()
        if lags_s and now_s >= self._tell_at_s and self._replica.status().role is Role.LEADER:
            self._tell_at_s = now_s + TELL_INTERVAL_S
            for member_id, lag_s in lags_s.items():
                self._replica.notify(None, encode_notice(StandbyBehind(member_id, lag_s)))

    def take(self, peer_id: str, body: bytes) -> None:
        """Record a standby's replication lag as reported by the leader. Ignores other peer messages."""
        notice = decode_notice(peer_id, body) if is_about_standbys(body) else None
        if not isinstance(notice, StandbyBehind) or peer_id != self._replica.leader_id:
            return
        if notice.member in self._replica.membership.standby_ids:
            self._lags[notice.member] = _Lag(notice.lag_s, self._monotonic_s())

    async def run(self) -> None:
        """Measure and report the standbys' lags regularly, as a background task."""
        while True:
            self.check()
            if self._replica.membership.standby_ids:
                await asyncio.sleep(SAMPLE_INTERVAL_S)
            else:
                self.membership_changed.clear()
                await self.membership_changed.wait()
