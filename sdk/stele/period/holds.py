"""Legal holds that prevent erasure in every ledger of a daily, monthly or yearly series.

A hold is placed on the ledger that lists the series' periods, and copied to each period's ledger. The
original's `reason` field names the held table. A copy's `reason` field has the id of the original.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from stele.client import BlockingClient, BlockingLedger, Hold
from stele.format.names import table_name
from stele.period.listing import inventory_of
from stele.period.names import RECORDS_TABLE, SUMMARIES_TABLE, list_name
from stele.rules.changes import HOLD_REASON_LENGTH_MAX


@dataclass(frozen=True)
class SeriesHold:
    """A hold that prevents erasure in every period of a series: in one `table`, or else in all tables."""

    hold: Hold
    table: str | None
    reason: str

    @property
    def copy_reason(self) -> str:
        return (copy_mark(self.hold.id) + self.reason)[:HOLD_REASON_LENGTH_MAX]

    def has_copy(self, found: Hold) -> bool:
        """Whether `found`, a hold in one ledger, is a copy of this series-wide hold.

        The held document keys are not compared, because a table with a primary key stores keys encoded.
        """
        return (
            found.reason == self.copy_reason
            and (found.key is None, found.prefix is None) == (self.hold.key is None, self.hold.prefix is None)
            and (found.release_keys, found.release_quorum)
            == (self.hold.release_keys, self.hold.release_quorum)
        )

    def place(self, period: BlockingLedger, table: str, warn: Callable[[str], None] = lambda _: None) -> Hold:
        """Copy this hold to `table` in the ledger `period`.

        In most ledgers of a series, a hold matches no document.
        """
        return period.place_hold(
            table,
            reason=self.copy_reason,
            key=self.hold.key,
            prefix=self.hold.prefix,
            release_keys=self.hold.release_keys,
            release_quorum=self.hold.release_quorum,
            future=True,
            warn=warn,
        )


def list_reason(table: str, reason: str) -> str:
    """The reason text under which a series-wide hold is stored: "table TABLE: REASON"."""
    return f"table {table}: {reason}"


def copy_mark(hold_id: int) -> str:
    """The prefix of a hold's `reason` field that marks it as a copy of series-wide hold `hold_id`."""
    return f"series hold {hold_id}: "


def series_holds(client: BlockingClient, series: str) -> list[SeriesHold]:
    """Read the holds that apply to a whole series, without proof."""
    listed, found = client.ledger(list_name(series)), []
    for table in (RECORDS_TABLE, SUMMARIES_TABLE):
        for hold in listed.retention(table, verify=False).holds:
            named = re.fullmatch(r"table (\S+): (.*)", hold.reason, re.DOTALL)
            found.append(
                SeriesHold(hold, named[1], named[2]) if named else SeriesHold(hold, None, hold.reason)
            )
    return found


def table_ids(period: BlockingLedger) -> list[str]:
    """Return the ids of a ledger's tables, including dropped tables but not system tables."""
    return [table.id for table in inventory_of(period).tables if not table.system]


def holds_in(period: BlockingLedger) -> list[Hold]:
    """Read the legal holds on all tables of the ledger `period`, without verifying proofs."""
    names = sorted({table_name(each) for each in table_ids(period)})
    return [hold for name in names for hold in period.retention(name, verify=False).holds]


def missing_holds(period: BlockingLedger, holds: Sequence[SeriesHold]) -> list[tuple[SeriesHold, str]]:
    """Return (hold, table id) for each of `holds` that a table of the ledger `period` still lacks."""
    if not holds:
        return []
    present = holds_in(period)
    return [
        (hold, table)
        for table in table_ids(period)
        for hold in holds
        if hold.table in (None, table_name(table))
        and not any(each.table_id == table and hold.has_copy(each) for each in present)
    ]
