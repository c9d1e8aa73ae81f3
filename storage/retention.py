"""Retention rules and holds. They are in a table's catalogue document, and so in the journal.

A retention says how many days the content of a revision is kept at least, and after how many days without a
change a document's contents are erased. The first can be made longer, never shorter. A hold keeps contents
until it is released, whatever the retention says. `apply` checks both, on every replica.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from stele.format.canonical import canonicalize
from stele.format.hold import Hold, release_key
from stele.format.signed_write import Approvals
from storage import limits
from storage.command_versions import STRICT_VERSION
from storage.rows import LedgerRow

DAY_US = 86_400 * 1_000_000


class RuleInvalid(Exception):
    """A rule that cannot be made."""


class Retention(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    keep_days: int
    erase_after_days: int | None = None


class TableRules(NamedTuple):
    """The rules of a table as of block `read_seq`. `copy_id` as in `rows.LedgerRow`."""

    ledger_id: bytes
    table_id: str
    retention: Retention | None
    holds: tuple[Hold, ...]
    read_seq: int
    approvals: Approvals | None = None
    copy_id: str | None = None


def check_retention(before: Retention | None, wanted: Retention) -> None:
    """Raises RuleInvalid."""
    if not 0 <= wanted.keep_days <= limits.RETENTION_DAYS_MAX:
        raise RuleInvalid(f"keep_days must be 0 to {limits.RETENTION_DAYS_MAX}, got {wanted.keep_days}")
    if before is not None and wanted.keep_days < before.keep_days:
        raise RuleInvalid(
            f"the table keeps contents {before.keep_days} days, which can only be made longer; "
            f"{wanted.keep_days} is less"
        )
    after = wanted.erase_after_days
    if after is not None and not max(wanted.keep_days, 1) <= after <= limits.RETENTION_DAYS_MAX:
        raise RuleInvalid(
            f"erase_after_days must be at least 1 and at least keep_days ({wanted.keep_days}), and at most "
            f"{limits.RETENTION_DAYS_MAX}, got {after}"
        )


def expires_sooner(before_days: int | None, after_days: int | None) -> bool:
    """Whether a change of `erase_after_days` lets contents expire sooner."""
    return after_days is not None and (before_days is None or after_days < before_days)


def check_hold(hold: Hold) -> None:
    """Raises RuleInvalid and InvalidSignedWrite."""
    if hold.key is not None and hold.prefix is not None:
        raise RuleInvalid("a hold names a key or a prefix, not both")
    if not 0 < len(hold.reason) <= limits.HOLD_REASON_LENGTH_MAX:
        raise RuleInvalid(f"a hold needs a reason of up to {limits.HOLD_REASON_LENGTH_MAX} characters")
    if len(hold.release_keys) > limits.RELEASE_KEYS_MAX:
        raise RuleInvalid(f"a hold has at most {limits.RELEASE_KEYS_MAX} release keys")
    count = len({release_key(each) for each in hold.release_keys})
    if count != len(hold.release_keys):
        raise RuleInvalid("a release key is listed twice")
    if not min(count, 1) <= hold.release_quorum <= count:
        raise RuleInvalid(f"release_quorum must be 1 to {count}, the number of release keys")


def holds_max(required_version: int) -> int:
    """The most holds that a table can have. Older replicas do not know the reserved ones."""
    return limits.HOLDS_PER_TABLE_MAX + limits.HOLDS_RESERVED * (required_version >= STRICT_VERSION)


def check_place_for(hold: Hold, present: Sequence[Hold], required_version: int) -> None:
    """Check that a table with the `present` holds can have another one. Raises RuleInvalid.

    Some places are reserved for holds on the whole table, and each principal gets only a few of them. A
    single account could otherwise use up all holds, and then erase what others want to keep.
    """
    count = len(present)
    if count >= holds_max(required_version):
        raise RuleInvalid(f"the table has {count} holds, the most it can have: release one first")
    if required_version < STRICT_VERSION:
        return
    size_bytes = len(canonicalize(msgspec.to_builtins(hold)))
    if size_bytes > limits.HOLD_SIZE_BYTES_MAX:
        raise RuleInvalid(
            f"the hold has {size_bytes} bytes, and the limit is {limits.HOLD_SIZE_BYTES_MAX}: shorten the "
            "reason, or name fewer release keys"
        )
    if count < limits.HOLDS_PER_TABLE_MAX:
        return
    if not _is_on_all(hold):
        raise RuleInvalid(
            f"the table has {count} holds, and takes only those on the whole table beyond "
            f"{limits.HOLDS_PER_TABLE_MAX}: hold the whole table, or release another hold first"
        )
    own = sum(each.by == hold.by and _is_on_all(each) for each in present)
    if own >= limits.HOLDS_RESERVED_PER_PRINCIPAL_MAX:
        raise RuleInvalid(
            f"the table has {count} holds, and {own} on the whole table are by {hold.by!r}: release one of "
            "them, or ask another administrator to place this one"
        )


def _is_on_all(hold: Hold) -> bool:
    return hold.key is None and hold.prefix is None


def holds_on(holds: Iterable[Hold], former: str | None = None) -> tuple[Hold, ...]:
    """Of the holds in a table's document, those on the table itself, or on the `former` one with this id."""
    return tuple([each for each in holds if each.table_id == former])


def kept_until_us(retention: Retention | None, holds: Iterable[Hold], key: str, at_us: int) -> int | Hold:
    """Until when a revision's content is kept, or the hold that keeps it.

    `at_us` is when the revision was committed. Times are microseconds since the epoch; 0: it is not kept.
    """
    hold = next((each for each in holds if each.covers(key)), None)
    if hold is not None:
        return hold
    # A block's time may be a little ahead of the clock, so it is compared only if there is a retention.
    return at_us + retention.keep_days * DAY_US if retention is not None and retention.keep_days else 0


def ledger_kept_until_us(row: LedgerRow, last_at_us: int) -> int:
    """Until when a ledger cannot be deleted, given the time of its newest block; 0: it is not kept."""
    if not row.keep_days:
        return 0
    # An imported journal may have set its time back by thousands of years, and again.
    return min(max(last_at_us, row.corrected_from) + row.keep_days * DAY_US, limits.KEPT_UNTIL_US_MAX)


def prolonged_days(keep_days: int, last_at_us: int, at_us: int) -> int:
    """The retention of a ledger after a correction has set its time from `last_at_us` to `at_us`."""
    return keep_days + max(0, -(-(last_at_us - at_us) // DAY_US)) if keep_days else 0
