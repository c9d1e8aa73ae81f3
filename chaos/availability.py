"""Measure how long writes stopped, during which fault, and how soon they resumed.

The summary lists each pause of writes over five seconds, with the faults that were active then. Expect such a
pause when a fault stops a majority: the nodes must start again, and then wait five seconds for a voter that
is still absent.

On a small machine, writes can also pause without a fault. The default load saturates two slow cores, and the
trials' erasures make the nodes compact their files. Clients give up each attempt after two seconds.
"""

from __future__ import annotations

import itertools
from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from chaos import limits
from chaos.faults.fault import Happened
from chaos.history import Operation

_NS_PER_S = 1e9


class Gap(NamedTuple):
    """A time without an acknowledged write, in monotonic nanoseconds."""

    began_ns: int
    ended_ns: int

    @property
    def seconds(self) -> float:
        return (self.ended_ns - self.began_ns) / _NS_PER_S


class ActiveFault(msgspec.Struct, frozen=True):
    """A fault during a pause. Times count from the start of the load."""

    kind: str
    targets: tuple[str, ...]
    began_s: float
    healed_s: float

    def __str__(self) -> str:
        return f"{self.kind} of {', '.join(self.targets)} from {self.began_s:.1f} to {self.healed_s:.1f} s"


class Pause(msgspec.Struct, frozen=True):
    """A long gap. `began_s` counts from the start of the load."""

    began_s: float
    seconds: float
    faults: tuple[ActiveFault, ...]

    def __str__(self) -> str:
        faults = "; ".join(map(str, self.faults)) or "no fault"
        return f"{self.seconds:.1f} s from {self.began_s:.1f} s on: {faults}"


class WriteTimes:
    """When writes were acknowledged: 8 bytes each, so that those of hours fit into memory."""

    def __init__(self, history: Iterable[Operation] = ()) -> None:
        self._ended_ns = array("q")
        self._last_ns = 0
        for each in history:
            self.add(each)

    def add(self, operation: Operation) -> None:
        self._last_ns = max(self._last_ns, operation.completed_ns)
        if operation.writes and operation.outcome == "ok":
            self._ended_ns.append(operation.completed_ns)

    def __len__(self) -> int:
        return len(self._ended_ns)

    def gaps(self, at_least_s: float = 0.0) -> list[Gap]:
        """Times between two acknowledged writes, over all clients, and from the last one to the end."""
        ended = sorted(self._ended_ns)
        if ended and ended[-1] < self._last_ns:
            ended.append(self._last_ns)
        at_least_ns = at_least_s * _NS_PER_S
        return [Gap(began, end) for began, end in itertools.pairwise(ended) if end - began >= at_least_ns]


def longest_by_fault(gaps: Sequence[Gap], faults: Iterable[Happened]) -> dict[str, list[float]]:
    """For each kind of fault, the longest gap in seconds that each of its occurrences overlaps."""
    found: dict[str, list[float]] = defaultdict(list)
    for fault in faults:
        longest_s = 0.0
        for gap in _from(gaps, fault.began_ns):
            if gap.began_ns >= fault.healed_ns:
                break
            longest_s = max(longest_s, gap.seconds)
        found[fault.kind].append(longest_s)
    return dict(found)


def recovery_by_fault(gaps: Sequence[Gap], faults: Iterable[Happened]) -> dict[str, list[float]]:
    """For each kind of fault, the seconds from each healing until writes resumed."""
    found: dict[str, list[float]] = defaultdict(list)
    for fault in faults:
        gap = next(iter(_from(gaps, fault.healed_ns)), None)
        stood = gap is not None and gap.began_ns <= fault.healed_ns
        found[fault.kind].append((gap.ended_ns - fault.healed_ns) / _NS_PER_S if gap and stood else 0.0)
    return dict(found)


def long_pauses(gaps: Iterable[Gap], faults: Sequence[Happened], began_ns: int) -> list[Pause]:
    """Each gap over LONG_PAUSE_S, with the faults that overlap the gap."""

    def since_s(at_ns: int) -> float:
        return (at_ns - began_ns) / _NS_PER_S

    def during(gap: Gap) -> tuple[ActiveFault, ...]:
        return tuple(
            ActiveFault(each.kind, each.targets, since_s(each.began_ns), since_s(each.healed_ns))
            for each in faults
            if each.began_ns < gap.ended_ns and gap.began_ns < each.healed_ns
        )

    long_gaps = (gap for gap in gaps if gap.seconds > limits.LONG_PAUSE_S)
    return [Pause(since_s(gap.began_ns), gap.seconds, during(gap)) for gap in long_gaps]


def _from(gaps: Sequence[Gap], at_ns: int) -> Iterable[Gap]:
    """Gaps that end after `at_ns`, in order."""
    return itertools.islice(gaps, bisect_right(gaps, at_ns, key=lambda gap: gap.ended_ns), None)
