"""The numbers that a statement has taken from the counters of serial and identity columns."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(slots=True)
class CounterUse:
    """The state behind currval and lastval. Counters are named by `counter_name`.

    `earlier` has the session's numbers before the statement, and `current` those that the statement has
    changed. `last` is the counter that gave out the latest number.
    """

    earlier: Mapping[str, str] = field(default_factory=dict)
    last: str = ""
    current: dict[str, str] = field(default_factory=dict)
    asked: set[str] = field(default_factory=set)
    """The counters that currval has read, and ANY_COUNTER after lastval."""
    of_defaults: set[str] = field(default_factory=set)
    """The counters that have numbered new rows, and then also ANY_COUNTER."""


ANY_COUNTER = "*"


def counter_name(table: str, column: str) -> str:
    return f"{table}.{column}"
