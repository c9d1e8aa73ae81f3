"""What a series promises, in whole days. This module uses nothing of the product."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

FIRST_TABLE = "events"


@dataclass
class Event:
    """An acknowledged event that nobody has erased."""

    key: str
    table: str
    day: int


class Hold(NamedTuple):
    """A hold on one event, or without a key on its table. Without a period, it covers the series."""

    id: int
    period: str | None
    table: str
    key: str | None


@dataclass
class Period:
    name: str
    keep_days: dict[str, int]
    """By table, the retention that the cluster must enforce by now."""
    events: list[Event] = field(default_factory=list)
    open_day: int = 0
    """The last day on which it is known to have been open."""
    ended_day: int | None = None
    """The day by which it has certainly ended. An interrupted rotation may have ended it earlier."""
    changed_day: int = 0
    """The cluster counts a retention again from the last change of rules."""


@dataclass
class Settings:
    """The arguments of the timer. Zero stands for an option that is not given."""

    keep_days: int = 0
    delete_after_days: int = 0
    exports: bool = False

    @property
    def life_days(self) -> int:
        return max(self.keep_days, self.delete_after_days)


@dataclass
class Model:
    """The part of the state that a backup holds."""

    periods: dict[str, Period] = field(default_factory=dict)
    holds: list[Hold] = field(default_factory=list)
    protected: set[str] = field(default_factory=set)
    """The periods that began before the series deleted any. They stay until an administrator agrees."""
    has_missing_period: bool = False

    def holds_on(self, period: Period) -> list[Hold]:
        return [hold for hold in self.holds if hold.period in (None, period.name)]

    def is_held(self, period: Period, event: Event) -> bool:
        return any(
            hold.table == event.table and hold.key in (None, event.key) for hold in self.holds_on(period)
        )

    def is_due(self, period: Period, settings: Settings, day: int) -> bool:
        """Whether a rotation must delete the period."""
        if period.ended_day is None or not settings.life_days or self.holds_on(period):
            return False
        if period.name in self.protected:
            return False
        if min(period.keep_days.values()) < settings.keep_days:
            return False  # This rotation changes its rules.
        rules_end_day = period.changed_day + max(period.keep_days.values())
        return day >= max(period.ended_day + settings.life_days, rules_end_day)

    def rotated(self, settings: Settings, day: int) -> None:
        """A rotation has run to its end."""
        for period in self.periods.values():
            if period.ended_day is None and period.name != max(self.periods):
                period.ended_day = day
            for table, days in period.keep_days.items():
                if days < settings.keep_days:
                    period.keep_days[table], period.changed_day = settings.keep_days, day


def is_retained(period: Period, event: Event, day: int) -> bool:
    return day < event.day + period.keep_days[event.table]
