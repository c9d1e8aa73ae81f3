"""Count changes in equal intervals of time, for a bar chart."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from stele.client.times import time_text

CONSOLE_BARS_MAX = 60

_MONDAY = datetime.min.replace(tzinfo=UTC)
_STEPS = {
    f"{count} {unit}s" if count > 1 else unit: timedelta(**{f"{unit}s": count})
    for unit, counts in (
        ("second", (1, 5, 15)),
        ("minute", (1, 5, 15)),
        ("hour", (1, 3, 12)),
        ("day", (1,)),
        ("week", (1, 4, 13, 52, 520, 10_400)),
    )
    for count in counts
}
"""The time spans of a bar, by name. The widest covers all dates, as mirrored data may claim any time."""


class Bar(NamedTuple):
    since: str
    until: str
    changes: int


class Chart(NamedTuple):
    step: str
    bars: list[Bar]


def chart_of(times: Sequence[str]) -> Chart:
    """A histogram of `times`, in equal intervals that include empty ones. `times` must not be empty."""
    offsets = [datetime.fromisoformat(each) - _MONDAY for each in times]
    first, last = min(offsets), max(offsets)
    name = next(name for name, step in _STEPS.items() if last // step - first // step < CONSOLE_BARS_MAX)
    step, bars = _STEPS[name], []
    counts = Counter(each // step for each in offsets)
    for number in range(first // step, last // step + 1):
        since, until = max(first, number * step), min(last, (number + 1) * step - timedelta.resolution)
        bars.append(Bar(time_text(_MONDAY + since), time_text(_MONDAY + until), counts[number]))
    return Chart(name, bars)
