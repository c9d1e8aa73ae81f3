"""Notices that the wall clock was set, by comparing it with the elapsed time."""

from __future__ import annotations

import sys
import time

STEP_S_MAX = 3600.0

# These clocks go on while the machine sleeps. Some builds of Python lack the name CLOCK_BOOTTIME.
_ELAPSED_CLOCK = getattr(time, "CLOCK_BOOTTIME", 7) if sys.platform == "linux" else time.CLOCK_MONOTONIC


def boot_time_s() -> float:
    """When the machine has started, by the wall clock. Only a step of that clock changes it."""
    return time.time_ns() / 1e9 - time.clock_gettime(_ELAPSED_CLOCK)


class ClockSteps:
    """The sum of the wall clock's steps since the start, or since `accept`."""

    def __init__(self) -> None:
        self.accept()

    def accept(self) -> None:
        self._boot_time_s = boot_time_s()

    def exceed_limit(self) -> bool:
        # A step back counts too: blocks with its dates expire early once the clock is corrected.
        return abs(boot_time_s() - self._boot_time_s) > STEP_S_MAX
