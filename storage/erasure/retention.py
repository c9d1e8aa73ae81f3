"""Describe a table's retention, holds and approval rules, and compute when a ledger may be deleted."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from stele.format.hold import Hold
from stele.format.signed_write import Approvals
from stele.rules.erasure import DAY_US
from stele.rules.table import Retention
from storage import limits
from storage.database.disk import Disk
from storage.ledger_state import LedgerState, stored_block
from storage.rows import LedgerRow, StoredBlock, table_member
from storage.versions.legacy import Legacy


class TableRules(NamedTuple):
    """A table's retention, legal holds and approval rules as of block `read_seq`.

    `copy_id` distinguishes an imported or recovered ledger from other copies with the same `ledger_id`.
    """

    ledger_id: bytes
    table_id: str
    retention: Retention | None
    holds: tuple[Hold, ...]
    read_seq: int
    approvals: Approvals | None = None
    copy_id: str | None = None
    salts: Mapping[Hold, str | None] = {}
    """The salt of each hold that the catalogue stores only as a salted hash; None for other holds."""


def writes_contents(state: LedgerState, block: StoredBlock) -> bool:
    """Whether a block writes any document outside the system table of index root hashes.

    That table is ignored because an erasure also updates it, without adding any content to retain.
    """
    if (roots := state.roots_table) is None:
        return bool(block.leaf_ends)
    member = table_member(roots.id)
    return any(member not in each for each in block.leaf_ends)


def find_written_at_us(disk: Disk, state: LedgerState) -> int:
    """The time of the newest block for which `writes_contents` is true, or 0. Reads all later blocks."""
    blocks = (stored_block(disk, state.number, seq) for seq in reversed(range(state.size)))
    return next((each.commit().at for each in blocks if writes_contents(state, each)), 0)


def deletable_at_us(state: LedgerState, legacy: Legacy) -> int:
    """The earliest time at which retention periods allow deleting a ledger; 0 if no retention applies."""
    # After a correction, `written_at` can be the later one. The ledger's row accounts for that.
    since_us = state.last_at if legacy.keeps_ledgers_after_any_block else min(state.written_at, state.last_at)
    return ledger_kept_until_us(state.row, since_us)


def ledger_kept_until_us(row: LedgerRow, last_at_us: int) -> int:
    """When a ledger becomes deletable, counting its retention from `last_at_us`; 0 if it has no retention."""
    if not row.keep_days:
        return 0
    if row.has_moved and row.shared_end is not None:
        last_at_us = min(last_at_us, row.shared_end.at_us)  # Later blocks add no contents.
    # An imported journal may have set its time back by thousands of years, and again.
    return min(max(last_at_us, row.corrected_from) + row.keep_days * DAY_US, limits.KEPT_UNTIL_US_MAX)
