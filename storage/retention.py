"""The rules of a table as readers get them, and the retention of a whole ledger."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from stele.format.deprecation import moved
from stele.format.hold import Hold
from stele.format.signed_write import Approvals
from stele.rules.erasure import DAY_US
from stele.rules.table import Retention
from storage import limits
from storage.rows import LedgerRow


class TableRules(NamedTuple):
    """The rules of a table as of block `read_seq`. `copy_id` as in `rows.LedgerRow`."""

    ledger_id: bytes
    table_id: str
    retention: Retention | None
    holds: tuple[Hold, ...]
    read_seq: int
    approvals: Approvals | None = None
    copy_id: str | None = None
    salts: Mapping[Hold, str | None] = {}
    """The salt of each concealed hold."""


def ledger_kept_until_us(row: LedgerRow, last_at_us: int) -> int:
    """Until when a ledger cannot be deleted, given the time of its newest block; 0: it is not kept."""
    if not row.keep_days:
        return 0
    if row.has_moved and row.shared_end is not None:
        last_at_us = row.shared_end.at_us  # Later blocks add no contents.
    # An imported journal may have set its time back by thousands of years, and again.
    return min(max(last_at_us, row.corrected_from) + row.keep_days * DAY_US, limits.KEPT_UNTIL_US_MAX)


moved(__name__, "storage.legacy")
