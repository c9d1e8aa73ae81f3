"""Whether contents may be erased. Times are microseconds since the epoch.

A check raises RuleBroken, or returns the time that must have come for its result to hold, 0 if none.
Replicas confirm that time with their own clocks.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from stele.format.hold import Hold
from stele.format.names import table_name
from stele.format.signed_write import ApprovalRule, SignerKey, lacking
from stele.format.times import format_time, parse_time
from stele.rules.errors import ApprovalsMissing, RuleBroken, Waiver
from stele.rules.table import Retention, Table

DAY_US = 86_400 * 1_000_000
END_OF_TIME_US = parse_time("9999-12-31T23:59:59Z")


class Protection(NamedTuple):
    """The rules that protect the contents of a table from erasure."""

    table_id: str
    retention: Retention | None = None
    holds: tuple[Hold, ...] = ()
    rule: ApprovalRule | None = None

    @classmethod
    def of(cls, table_id: str, newest: Table, retention: Retention | None) -> Protection:
        """The protection of table `table_id`, where `newest` is the table that has its name now.

        A former table of that name keeps its last `retention`, and its holds.
        """
        entry = newest.entry
        if newest.id == table_id:
            return cls(table_id, entry.retention, entry.holds_on(), entry.rule("erase"))
        return cls(table_id, retention, entry.holds_on(table_id))

    def check_not_kept(
        self, key: str, written_us: int | None, at_us: int, waived: Waiver = Waiver.NONE
    ) -> int:
        """Check holds and retention. `written_us` is the latest time of the erased contents, if any."""
        hold = next((each for each in self.holds if each.covers(key)), None)
        if hold is not None and Waiver.ERASURE_ON_HOLD not in waived:
            message = f"document {key!r} is on hold {hold.id} ({hold.reason}): nothing of it can be erased"
            raise RuleBroken("held", f"it erases {key!r}, which is on hold {hold.id}", message=message)
        days = 0 if self.retention is None else self.retention.keep_days
        # A block's time may be a little ahead of the clock, so it is compared only if there is a retention.
        if not days or written_us is None or Waiver.EARLY_ERASURE in waived:
            return 0
        until_us = written_us + days * DAY_US
        if at_us < until_us:
            until = format_time(min(until_us, END_OF_TIME_US))
            message = f"contents of {self.table_id!r} are kept: those of document {key!r} until {until}"
            fact = f"it erases {key!r}, whose content must be kept for {days} days, until {until}"
            raise RuleBroken("retained", fact, message=message)
        return until_us

    def check_approved(self, key: str, signers: Iterable[SignerKey], changed_us: int, at_us: int) -> int:
        """Check the approvals. Contents that have expired since `changed_us` need none."""
        if self.rule is None or not (missing := lacking(self.rule, signers)):
            return 0
        days = None if self.retention is None else self.retention.erase_after_days
        if days is None or at_us < changed_us + days * DAY_US:
            what = f"erase of document {key!r} in table {table_name(self.table_id)!r}"
            raise ApprovalsMissing(self.rule, missing, what, "erase")
        return changed_us + days * DAY_US
