"""Derive a series' stored settings from the options of `stele period rotate`. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from stele.client import Conflict
from stele.common.errors import UsageError
from stele.period.names import Unit
from stele.period.records import Series, Settings
from stele.rules.changes import RETENTION_DAYS_MAX

CLUSTER_LEDGERS_MAX = 1_000
_UNIT_DAYS = {"day": 1, "month": 30, "year": 365}


@dataclass(frozen=True)
class Options:
    """The settings passed to `rotate()`. None and False leave a setting unchanged. Raises UsageError."""

    unit: Unit | None
    keep_days: int | None
    delete_after_days: int | None
    exports: bool
    encrypts: bool

    def __post_init__(self) -> None:
        for flag, days in (("--keep-days", self.keep_days), ("--delete-after-days", self.delete_after_days)):
            if days is not None and not 1 <= days <= RETENTION_DAYS_MAX:
                raise UsageError(f"{flag} must be from 1 to {RETENTION_DAYS_MAX}")
        if self.delete_after_days and self.delete_after_days < (self.keep_days or 0):
            raise UsageError("--delete-after-days must be at least --keep-days")

    def settings_for(self, series: Series) -> Settings:
        """Merge these options into the series' settings.

        Raises UsageError if a new series lacks a unit (day, month or year), and Conflict if the unit would
        change or a retention would become shorter.
        """
        former = series.settings or (None if self.unit is None else Settings(self.unit))
        if former is None:
            raise UsageError(f"there is no series {series.name!r}: give --by to begin it")
        retention_days = self.keep_days or former.retention_days
        days = self.delete_after_days or max(retention_days, former.keep_days or 0)
        is_stated = retention_days != days or former.erasable_after_days is not None
        wanted = Settings(
            self.unit or former.unit,
            days or None,
            former.exports or self.exports,
            former.encrypts or self.encrypts,
            retention_days if is_stated else None,
        )
        if not wanted.may_follow(former):
            raise Conflict(
                f"series {series.name!r} has {describe(former)}. Its unit cannot change, and its numbers of "
                "days can only be raised"
            )
        return wanted


def describe(settings: Settings) -> str:
    deletion = f"deletion after {settings.keep_days} days" if settings.keep_days else "no deletion"
    return f"periods by {settings.unit}, a retention of {settings.retention_days} days, and {deletion}"


def warnings_of(settings: Settings, other_ledgers: int) -> Iterator[str]:
    """Yield warnings about rotation settings that cannot work, such as needing too many ledgers.

    `other_ledgers` is the number of the cluster's ledgers that this rotation does not produce.
    """
    room = CLUSTER_LEDGERS_MAX - other_ledgers
    if settings.keep_days is None:
        if settings.exports:
            yield "periods are exported only before their deletion: give --keep-days or --delete-after-days"
        is_too_long = settings.unit == "day"
    else:
        is_too_long = settings.keep_days // _UNIT_DAYS[settings.unit] + 2 > room
    if is_too_long:
        yield (
            f"the cluster has room for {room} periods, too few for {describe(settings)}. The last period "
            "will stay open: prefer a series with a longer unit"
        )
