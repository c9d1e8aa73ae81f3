"""Whether contents may be erased. Times are microseconds since the epoch.

A check raises RuleBroken, or returns the earliest time at which the erasure is allowed; 0 for any time.
Replicas confirm with their own clocks that this time has passed.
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
        """The rules that restrict erasure in table `table_id`. `newest` is the latest table of that name.

        If `newest` has replaced table `table_id`, the old table's holds and last `retention` still apply.
        """
        entry = newest.entry
        if newest.id == table_id:
            return cls(table_id, entry.retention, entry.holds_on(), entry.rule("erase"))
        return cls(table_id, retention, entry.holds_on(table_id))

    def check_not_kept(
        self, key: str, written_us: int | None, at_us: int, waived: Waiver = Waiver.NONE
    ) -> int:
        """Raise RuleBroken if a hold or retention forbids the erasure. Return the retention's end, or 0.

        `written_us` is when the newest content to be erased was written, if there is any.
        """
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
        """Raise ApprovalsMissing unless an erasure has the required signers, or the document has expired.

        Expiry counts from `changed_us`. Returns the expiry time if the erasure relies on it, otherwise 0.
        """
        if self.rule is None or not (missing := lacking(self.rule, signers)):
            return 0
        days = None if self.retention is None else self.retention.erase_after_days
        if days is None or at_us < changed_us + days * DAY_US:
            what = f"erase of document {key!r} in table {table_name(self.table_id)!r}"
            raise ApprovalsMissing(self.rule, missing, what, "erase")
        return changed_us + days * DAY_US
