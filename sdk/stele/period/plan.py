"""List the retention rules, holds and deletion protection that each ledger of a series still lacks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import NamedTuple

from stele.client import BlockingClient, BlockingLedger, Forbidden, LedgerInfo, NotFound
from stele.client.times import time_text
from stele.common.observer import Observer
from stele.period.holds import missing_holds, series_holds
from stele.period.journals import tally_from
from stele.period.listing import SeriesList
from stele.period.names import scheduled_end
from stele.period.records import Period, Series, Settings

_ROTATION_DELAY_MAX = timedelta(hours=3)


class Change(NamedTuple):
    """A planned change to a ledger: `apply` makes it, and `text` is like "set deletion protection"."""

    text: str
    apply: Callable[[], object]


class Plan:
    """Computes the changes that make a ledger match the settings and legal holds of its series.

    `now` is the cluster's time when the plan was made. Reads are not verified.
    """

    def __init__(self, client: BlockingClient, series: Series) -> None:
        self._client, self._series = client, series
        self._holds = series_holds(client, series.name)
        self.now = SeriesList(client, series.name).cluster_time()

    def changes(self, period: Period, info: LedgerInfo) -> list[Change]:
        """List the changes that would give this ledger the series' settings and holds. Applies none."""
        try:
            return list(self._changes(period, info))
        except NotFound as error:
            if error.slug != "ledger-unknown":
                raise
            return []  # Another run has deleted the period.

    def _changes(self, period: Period, info: LedgerInfo) -> Iterator[Change]:
        ledger, settings = self._client.ledger(period.name), self._series.settings
        if settings is None:
            return
        if settings.keep_days is None and not info.deletion_protection:
            protect = partial(
                self._client.create_ledger, info.name, deletion_protection=True, ledger_id=info.id
            )
            yield Change("set deletion protection", protect)
        for hold, table_id in missing_holds(ledger, self._holds):
            yield Change(
                f"place series hold {hold.hold.id} on {table_id}", partial(hold.place, ledger, table_id)
            )
        days = settings.retention_days
        if not days or self._has_outlived(period, ledger, days):
            return
        for table in ledger.tables():
            rules = ledger.retention(table.name, verify=False)
            # A table whose documents expire keeps its own retention.
            if rules.erase_after_days is None and (rules.keep_days or 0) < days:
                text = f"raise the retention of {table.name!r} from {rules.keep_days or 0} to {days} days"
                if period.end is not None:
                    text += f", which keeps the period until {(self.now + timedelta(days=days)).date()}"
                yield Change(text, partial(ledger.set_retention, table.id, keep_days=days))

    def _has_outlived(self, period: Period, ledger: BlockingLedger, days: int) -> bool:
        """Whether the period's end and last write are both at least `days` old.

        A retention rule of `days` would then protect no document, and only delay deleting the ledger.
        """
        since = self.now - timedelta(days=days)
        if period.end is None or period.ended_at is None or since < period.ended_at:
            return False
        return (tally_from(ledger, period.end.size).written_at or since) <= since


def warn_of_long_retentions(
    client: BlockingClient, period: str, settings: Settings, observer: Observer
) -> None:
    """Warn of tables in the ledger `period` that forbid erasure for longer than `settings` require.

    This detects rotations by Stele 0.4.0, which used the whole ledger's lifetime as each table's retention.
    """
    ledger, days = client.ledger(period), settings.keep_days or 0
    for table in ledger.tables() if days > settings.retention_days else ():
        if table.state == "active" and ledger.retention(table.name, verify=False).keep_days == days:
            observer.warn(
                f"warning: table {table.name!r} of {period} forbids erasures for {days} days, and the series "
                f"for {settings.retention_days}. A rotation by 0.4.0 causes this. The next period inherits "
                "it, unless the run that begins it has --reset-retention"
            )


def warn_of_differences(client: BlockingClient, series: Series, observer: Observer) -> None:
    """Warn of periods that lack their series' settings or holds, or are overdue for rotation."""
    try:
        plan, ledgers = Plan(client, series), {info.name: info for info in client.ledgers()}
        for period in series.periods.values():
            info, scheduled = ledgers.get(period.name), scheduled_end(period.name)
            if info is None or info.id != period.ledger_id:
                continue
            if period.end is None and scheduled and scheduled[1] + _ROTATION_DELAY_MAX < plan.now:
                observer.warn(
                    f"warning: {period.name} should have ended at {time_text(scheduled[1])}: check the timer"
                )
            for change in plan.changes(period, info):
                observer.warn(f"warning: {period.name} needs stele period rotate to {change.text}")
    except (Forbidden, NotFound) as error:
        observer.warn(f"warning: not all retentions and holds were compared with the series: {error}")
