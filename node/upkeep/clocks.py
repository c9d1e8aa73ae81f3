"""Compares this node's wall clock with those of the other voters.

Each node asks the others for their time, and corrects the answer by half of the round trip. Samples are
relative to this node's monotonic clock, so a jump of its wall clock shows at once. A leader whose clock is
off stops dating entries, and hands over the leadership (leadership.py, docs/internals/consensus.md).
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Collection
from statistics import median
from typing import NamedTuple, Protocol

import structlog

from consensus.config import ReplicaStatus
from node.ledger.committer import CommitError
from node.notices import TimeAsked, TimeTold, decode_notice, encode_notice, is_about_time

CLOCK_SAMPLES_KEPT = 4
"""Time samples kept for each node. The one with the shortest round trip counts."""

_log = structlog.get_logger("node.clocks")

CLOCKS_INTERVAL_S = 1.0
CLOCKS_FIRST_INTERVAL_S = 0.05
"""The interval between time requests to peers until the clocks of a majority are known."""

CLOCKS_COMPARED_TIMEOUT_S = 1.0
"""How long writes on a new leader wait until it knows the clocks of a majority."""

CLOCK_ROUND_TRIP_S_MAX = 2.0
"""Samples with a longer round trip are ignored: their error is up to half of it."""

CLOCK_DRIFT_NS = 1_000_000
"""How far readings of a peer's clock may differ, beyond network delay, before old readings are dropped."""

_NS_PER_S = 1_000_000_000


class ClockUntrusted(CommitError):
    """This node's clock is off, or could not be compared. Nothing was written."""


class Voter(Protocol):
    """The methods of a replica that are used here (consensus.replica.Replica)."""

    def notify(self, peer_id: str | None, body: bytes) -> int: ...

    def status(self) -> ReplicaStatus: ...


class _Sample(NamedTuple):
    """A peer's wall clock minus this node's monotonic clock.

    The error is at most half of the round trip.
    """

    round_trip_ns: int
    base_ns: int


class Clocks:
    """The wall clocks of the voters, as this node knows them.

    `voters` returns the ids of the voters; `offset_max_s` is the largest offset from their median. Belongs to
    one event loop.
    """

    def __init__(
        self,
        node_id: str,
        replica: Voter,
        voters: Callable[[], Collection[str]],
        *,
        offset_max_s: float,
        wall_ns: Callable[[], int] = time.time_ns,
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self._node_id = node_id
        self._replica = replica
        self._voters = voters
        self._offset_max_ns = int(offset_max_s * _NS_PER_S)
        self._wall_ns = wall_ns
        self._monotonic_ns = monotonic_ns
        self._samples: dict[str, deque[_Sample]] = {}
        self._leads_since_ns = 0
        self._reported: str | None = None
        self._right_ns = self._base_ns()

    # Offsets and times.

    def offsets_s(self) -> dict[str, float]:
        """Each voter's offset from their median in seconds; empty without a majority."""
        bases, reference_ns = self._compared()
        if reference_ns is None:
            return {}
        return {voter: (base_ns - reference_ns) / _NS_PER_S for voter, base_ns in sorted(bases.items())}

    def off_s(self) -> dict[str, float]:
        """The clock offsets from the voters' median, for the voters that exceed the allowed offset."""
        allowed_s = self._offset_max_ns / _NS_PER_S
        return {voter: offset_s for voter, offset_s in self.offsets_s().items() if abs(offset_s) > allowed_s}

    def alarm(self) -> str | None:
        """A description of this node's clock error, if there is one."""
        _, reference_ns = self._compared()
        return None if reference_ns is None else self._fault(reference_ns)

    def now_us(self) -> int:
        """The time in microseconds since the epoch.

        It is this node's clock, or the median of the others if this one is off.
        """
        return (self._right_base_ns() + self._monotonic_ns()) // 1000

    def steady_us(self) -> int:
        """The time in microseconds since the epoch, extrapolated from the last comparison of clocks.

        Cheap enough for every request, and right even if this node's clock has just jumped.
        """
        return (self._right_ns + self._monotonic_ns()) // 1000

    async def agree(self, now_us: int, doubt_us: int) -> bool:
        """Whether this node's time is within `doubt_us` of `now_us`.

        Before returning False, polls the other voters' clocks briefly, as they may just have been corrected.
        """
        until_ns = self._monotonic_ns() + CLOCKS_COMPARED_TIMEOUT_S * _NS_PER_S
        while not (agreed := abs(now_us - self.now_us()) <= doubt_us) and self._monotonic_ns() < until_ns:
            self.ask()
            await asyncio.sleep(CLOCKS_FIRST_INTERVAL_S)
        return agreed

    def is_compared(self) -> bool:
        """Whether a majority's clocks are known, or a new leader's wait for them has timed out."""
        waited_ns = self._monotonic_ns() - self._leads_since_ns
        return waited_ns > CLOCKS_COMPARED_TIMEOUT_S * _NS_PER_S or self._compared()[1] is not None

    def entry_time_us(self) -> int:
        """The time for an entry that is proposed now, in microseconds since the epoch.

        Raises ClockUntrusted.
        """
        bases, reference_ns = self._compared()
        if reference_ns is None:
            raise ClockUntrusted(
                f"{self._node_id} knows the clocks of only {len(bases)} of {len(self._voters())} voters, too "
                "few to tell whether its own is right"
            )
        fault = self._fault(reference_ns)
        if fault is not None:
            raise ClockUntrusted(fault)
        return self._wall_ns() // 1000

    def _base_ns(self) -> int:
        return self._wall_ns() - self._monotonic_ns()

    def _right_base_ns(self) -> int:
        bases, reference_ns = self._compared()
        if reference_ns is None or self._fault(reference_ns) is None:
            return self._base_ns()
        if all(abs(base_ns - reference_ns) > self._offset_max_ns for base_ns in bases.values()):
            return self._right_ns  # The clocks disagree, and their median is the time of none.
        return reference_ns

    def _compared(self) -> tuple[dict[str, int], int | None]:
        """Return ({voter: its wall clock minus this node's monotonic clock}, their median), in ns.

        The median is None without a majority.
        """
        voters = self._voters()
        bases = {voter: min(self._samples[voter]).base_ns for voter in voters if voter in self._samples}
        if self._node_id in voters:
            bases[self._node_id] = self._base_ns()
        return bases, int(median(bases.values())) if len(bases) > len(voters) // 2 else None

    def _fault(self, reference_ns: int) -> str | None:
        """A description of this node's clock error, if it exceeds the limit."""
        offset_ns = self._base_ns() - reference_ns
        if abs(offset_ns) <= self._offset_max_ns:
            return None
        where = "ahead of" if offset_ns > 0 else "behind"
        return (
            f"the clock of {self._node_id} is {abs(offset_ns) / _NS_PER_S:,.1f} s {where} the median of the "
            f"voters' clocks; clock_offset_max_s allows {self._offset_max_ns / _NS_PER_S:g} s"
        )

    # Exchange of times.

    def ask(self) -> None:
        """Ask all other nodes for their time."""
        self._right_ns = self._right_base_ns()
        self._replica.notify(None, encode_notice(TimeAsked(self._monotonic_ns())))

    def take(self, peer_id: str, body: bytes) -> None:
        """Answer a request for the time, or store a sample. Ignores other notices."""
        notice = decode_notice(peer_id, body) if is_about_time(body) else None
        if isinstance(notice, TimeAsked):
            self._replica.notify(peer_id, encode_notice(TimeTold(notice.asked_ns, self._wall_ns())))
        elif isinstance(notice, TimeTold):
            self._keep(peer_id, notice)

    def _keep(self, peer_id: str, told: TimeTold) -> None:
        now_ns = self._monotonic_ns()
        round_trip_ns = now_ns - told.asked_ns
        if not 0 <= round_trip_ns <= CLOCK_ROUND_TRIP_S_MAX * _NS_PER_S:
            return
        sample = _Sample(round_trip_ns, told.time_ns - told.asked_ns - round_trip_ns // 2)
        samples = self._samples.setdefault(peer_id, deque(maxlen=CLOCK_SAMPLES_KEPT))
        if samples:
            best = min(samples)
            doubt_ns = (sample.round_trip_ns + best.round_trip_ns) // 2 + CLOCK_DRIFT_NS
            if abs(sample.base_ns - best.base_ns) > doubt_ns:
                samples.clear()  # The peer's clock was set, or this machine was suspended.
        samples.append(sample)

    async def run(self) -> None:
        """Compare clocks regularly, as a background task."""
        while True:
            self.ask()
            known = self._compared()[1] is not None
            await asyncio.sleep(CLOCKS_INTERVAL_S if known else CLOCKS_FIRST_INTERVAL_S)
            for gone in self._samples.keys() - set(self._voters()):
                del self._samples[gone]
            self._report()

    def _report(self) -> None:
        """Log when the clock becomes wrong or right."""
        alarm = self.alarm()
        if alarm is not None and self._reported is None:
            _log.error("the clock is wrong; refusing writes as leader", reason=alarm)
        elif alarm is None and self._reported is not None:
            _log.info("the clock is correct again")
        self._reported = alarm

    def leadership(self, leads: bool) -> None:
        """Handle the gain or loss of the leadership."""
        if leads:
            self._leads_since_ns = self._monotonic_ns()
