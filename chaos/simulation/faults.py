"""Fault rates and settings of one simulated history.

Each seed draws its own mix: some kinds of faults often, some never. Histories that lack a fault reach states
that the fault would hide (swarm testing: Groce et al., ISSTA 2012).
"""

from __future__ import annotations

import math
import random
from dataclasses import dataclass, replace
from enum import Enum

from consensus import limits
from consensus.config import CatchUp, ReadLease, Timing
from storage import limits as storage_limits
from storage.database.cache_sizes import CacheSizes

FAULTS = (
    "isolate",
    "split",
    "cut one way",
    "cut a link",
    "bridge",
    "hold back",
    "heal",
    "crash",
    "power cut",
    "crash at a write",
    "fail a sync",
    "slow disk",
    "pause",
    "all lose power",
    "crash after a vote",
    "fell new leaders",
    "transfer",
    "add",
    "promote",
    "remove",
    "replace",
    "lose a disk",
)


class Incident(Enum):
    """A sequence of faults that follows the random ones (incidents.py)."""

    LONG_ABSENCE = "long absence"
    SYNCED_DATA_LOST = "synced data lost"
    OLD_VOLUME = "old volume"
    SYNC_HANGS = "leader's sync hangs"
    REMOVAL_INTERRUPTED = "removal interrupted"


_INCIDENT_PERIOD_SEEDS = 41
"""The last seeds of each period have one incident each. A prime, to meet all sizes and workloads."""

_BLOCK_SEEDS = 250
"""Every second block of seeds has the start wait, and may have hung syncs, idle periods and slow
installations. These leave less time for writes, so the other blocks find most broken rules sooner."""

CLOCK_RATES = (0.85, 1.2)
"""How slow and how fast the clocks of nodes may run."""

CLOCK_DRIFT_PPM = 200_000
"""The same as a bound on the drift, for leases."""


@dataclass(frozen=True, slots=True)
class Weather:
    """Rates per message or per second, of one history."""

    seconds: float
    loss: float
    duplication: float
    delay_s_max: float
    late_rate: float
    in_order: bool
    faults_per_s: float
    weights: tuple[float, ...]
    aim_at_leader: float
    restart_s_max: float
    writers: int
    readers: int
    burst: int
    request_interval_s: float
    timing: Timing
    catch_up: CatchUp
    read_lease: ReadLease | None
    leases_alike: bool
    # How long a slow disk's first sync may hang, and how long clients pause at an operator's request.
    hang_s_max: float = 0.0
    idle_s: float = 0.0
    # How long a node is stopped while it installs a snapshot.
    install_s: float = 0.0
    incident: Incident | None = None

    @classmethod
    def drawn(cls, rng: random.Random) -> Weather:
        return cls(
            seconds=rng.uniform(2.0, 6.0),
            loss=rng.choice((0.0, 0.02, 0.1, 0.3)),
            duplication=rng.choice((0.0, 0.05, 0.2)),
            delay_s_max=rng.choice((0.002, 0.01, 0.03)),
            late_rate=rng.choice((0.0, 0.02, 0.1)),
            in_order=rng.random() < 0.5,
            faults_per_s=rng.choice((0.5, 2.0, 4.0, 8.0)),
            weights=tuple(rng.choice((0.0, 0.0, 0.0, 1.0, 3.0)) for _ in FAULTS),
            aim_at_leader=rng.choice((0.0, 0.6, 0.9)),
            restart_s_max=rng.choice((0.03, 0.2, 1.0)),
            writers=rng.choice((2, 4, 10)),
            readers=rng.choice((1, 2, 4)),
            burst=rng.choice((0, 0, 30)),
            request_interval_s=rng.choice((0.02, 0.06, 0.15)),
            timing=_timing(rng),
            catch_up=CatchUp(
                rate_bytes_s=rng.choice((1_000_000, 100_000_000)),
                log_retained_size_bytes=rng.choice((1_000, 10_000, 1_000_000)),
                erasure_wait_s=1.0,
            ),
            read_lease=rng.choice((None, None, ReadLease(CLOCK_DRIFT_PPM))),
            leases_alike=rng.random() < 0.5,
        )

    def varied(self, seed: int) -> Weather:
        """Adds the faults and settings that depend on the seed alone."""
        place = seed % _INCIDENT_PERIOD_SEEDS - _INCIDENT_PERIOD_SEEDS
        if place >= -len(Incident):
            timing = replace(self.timing, start_wait_s=1.0)
            weather = replace(self, seconds=self.seconds / 2, timing=timing, incident=list(Incident)[place])
            if weather.incident is Incident.LONG_ABSENCE:
                return replace(weather, catch_up=replace(self.catch_up, erasure_wait_s=3.0), install_s=5.0)
            return weather
        if seed // _BLOCK_SEEDS % 2 == 0:
            return self
        rng = random.Random(f"varied {seed}")
        return replace(
            self,
            timing=replace(self.timing, start_wait_s=rng.choice((0.2, 1.0))),
            hang_s_max=rng.choice((0.0, 3.0)),
            idle_s=rng.choice((0.0, 0.0, 1.0)),
            install_s=rng.choice((0.0, 0.3, 2.5)),
        )


def _timing(rng: random.Random) -> Timing:
    """Short timeouts, so that more happens in a virtual second.

    With a narrow range of timeouts, members campaign at the same time, and votes are split.
    """
    return Timing(
        heartbeat_s=0.05,
        election_s_min=0.3,
        election_s_max=rng.choice((0.31, 0.6)),
        leader_fallback_s=rng.choice((0.3, 0.6)),
        hastened_s_min=0.02,
        hastened_s_max=rng.choice((0.025, 0.15)),
        tick_s=0.02,
        start_wait_s=0.0,
    )


def small_limits(rng: random.Random) -> dict[str, float]:
    """Windows, batches and caches so small that a short history reaches their limits."""
    return {
        "BATCH_ENTRIES_MAX": rng.choice((1, 4, 64)),
        "IN_FLIGHT_BATCHES_MAX": rng.choice((1, 3, 12)),
        "APPLY_ENTRIES_PER_PASS_MAX": rng.choice((1, 5, 1024)),
        "LOG_CACHE_ENTRIES_MAX": rng.choice((4, 64, 4096)),
        "LOG_SCAN_ENTRIES_MAX": rng.choice((3, 4096)),
        "LOG_RETAINED_ENTRIES": rng.choice((2, 8, 4096)),
        "LOG_COMPACTION_STEP_ENTRIES": rng.choice((2, 8)),
        "PROPOSALS_OUTSTANDING_MAX": rng.choice((4, 8192)),
        "READS_WAITING_MAX": rng.choice((2, 65536)),
        "LOG_COMPACTION_STEP_SIZE_BYTES": 500,
        "SNAPSHOT_CHUNK_SIZE_BYTES": rng.choice((5_000, 50_000)),
        "SNAPSHOT_CHUNKS_IN_FLIGHT_MAX": rng.choice((1, 4, 16)),
        "SNAPSHOT_RETRY_S": 0.2,
        "SNAPSHOT_ABANDONED_S": 1.0,
        "CATCH_UP_STALLED_S": 3.0,
        "CAUGHT_UP_LAG_ENTRIES_MAX": rng.choice((0, 8, 256)),
    }


def small_storage_limits(seed: int) -> dict[str, float]:
    """Like `small_limits`, for storage. They depend on the seed alone, and draw nothing else from it."""
    rng = random.Random(seed)
    return {
        "buckets_size_bytes": rng.choice((0, 3_000, 1 << 20)),
        # Mostly 0, because few histories have enough documents for a page at level 1.
        "STATE_TOP_LEVEL": min(rng.choice((0, 1, 9)), rng.choice((0, 9))),
        "ENTRY_ROWS_KEPT_MAX": rng.choice((1, 32_768)),
        "APPROVAL_REQUESTS_PER_PRINCIPAL_MAX": rng.choice((2, 25)),
        "HOLDS_PER_TABLE_MAX": rng.choice((1, 3, 100)),
        "HOLDS_RESERVED": rng.choice((1, 4)),
        "HOLDS_RESERVED_PER_PRINCIPAL_MAX": rng.choice((1, 2)),
        "HOLD_SIZE_BYTES_MAX": 1_000,
    }


def upgraded_s(seed: int, seconds: float) -> float:
    """When the last of the nodes is upgraded, in a history of so many seconds; in some, none ever is.

    Depends on the seed alone, as `small_storage_limits`.
    """
    rng = random.Random(f"upgrade {seed}")
    return math.inf if rng.random() < 0.15 else rng.uniform(0.0, 0.8 * seconds)


class SmallLimits:
    """Sets these limits of consensus and storage while a history runs, and restores them afterwards."""

    def __init__(self, values: dict[str, float]) -> None:
        self._values = values
        owners = limits, storage_limits, CacheSizes
        self._owners = {name: next(each for each in owners if hasattr(each, name)) for name in values}
        self._before = {name: getattr(owner, name) for name, owner in self._owners.items()}

    def __enter__(self) -> None:
        self._set(self._values)

    def __exit__(self, *raised: object) -> None:
        self._set(self._before)

    def _set(self, values: dict[str, float]) -> None:
        for name, value in values.items():
            setattr(self._owners[name], name, value)
