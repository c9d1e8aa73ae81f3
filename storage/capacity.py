"""How much a ledger can hold: its quota, and its tables, indexes and holds.

These are limits of nodes. Unlike the rules in `stele.rules`, verifiers do not check them.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from stele.format.canonical import canonicalize
from stele.format.hold import Hold
from stele.rules.holds import is_replaced
from stele.rules.index_layout import IndexInvalid
from stele.rules.table import TableEntry
from storage import limits
from storage.commands import Operation, Transact
from storage.index.definition import check
from storage.ledger_state import LedgerState
from storage.outcomes import Refused
from storage.versions.legacy import Legacy


def quota_refusal(
    state: LedgerState, operations: Sequence[Operation], information: bytes, legacy: Legacy
) -> Refused | None:
    """The refusal of a write that would take the ledger over its quota. Deletes are always possible."""
    quota, contents = state.row.quota_size_bytes, sum(len(each.payload) for each in operations)
    held, added, what = state.size_bytes, contents + len(information), "contents and blocks"
    if legacy.quota_ignores_blocks:
        held, added, what = state.content_size_bytes, contents, "contents"
    if not contents or held + added <= quota:
        return None
    detail = f"ledger {state.name!r} holds {held} bytes of {what}, {added} more would exceed its quota"
    return Refused("quota-exceeded", f"{detail} of {quota}: raise the quota, or erase contents")


def counted(command: Transact, operations: Sequence[Operation]) -> Sequence[Operation]:
    """The writes that count towards the quota: `operations` and `command.system`."""
    return [*operations, *command.system] if command.system else operations


def table_refusal(
    state: LedgerState,
    entry: TableEntry,
    seq: int,
    legacy: Legacy,
    indexes_max: int = limits.INDEXES_PER_TABLE_MAX,
) -> Refused | None:
    """Refuse a table definition that exceeds the limit on tables, holds or indexes; None if it is valid.

    Also refuses an invalid index that block `seq` would create.
    """
    if entry.name not in state.tables and state.has_all_tables:
        detail = f"ledger {state.name!r} has {limits.TABLES_PER_LEDGER_MAX} tables, the most it can have"
        return Refused("table-limit", f"{detail}: use the name of a dropped one, or another ledger")
    most = limits.HOLDS_PER_TABLE_MAX + (0 if legacy.reserves_no_holds else limits.HOLDS_RESERVED)
    if sum(not is_replaced(each, entry.holds[-1:]) for each in entry.holds) > most:
        return Refused("rule-refused", f"the table has {most} holds, the most it can have: release one first")
    if len(entry.indexes) > indexes_max:
        return Refused("index-limit", f"table {entry.name!r} has {indexes_max} indexes, the most it can have")
    if len(entry.indexes) > limits.LEGACY_INDEXES_PER_TABLE_MAX:
        size_bytes = len(canonicalize(msgspec.to_builtins(entry.indexes)))
        if size_bytes > limits.INDEXES_SIZE_BYTES_MAX:
            detail = f"the index definitions of table {entry.name!r} would have {size_bytes} bytes"
            return Refused("index-limit", f"{detail}, and the limit is {limits.INDEXES_SIZE_BYTES_MAX}")
    try:
        for index in entry.indexes:
            if index.created_seq == seq:
                check(index.name, index.fields)
    except IndexInvalid as error:
        return Refused("index-invalid", str(error))
    return None


def hold_refusal(holds: Sequence[Hold]) -> Refused | None:
    """Refuses the new hold, the last of `holds`, if it exceeds a limit on size or count.

    Some places are reserved for holds on the whole table, and each principal gets only a few of them. A
    single account could otherwise use up all holds, and then erase what others want to keep.
    """
    *present, hold = holds
    count, size_bytes = len(present), len(canonicalize(msgspec.to_builtins(hold)))
    own = sum(each.by == hold.by and _is_on_all(each) for each in present)
    if size_bytes > limits.HOLD_SIZE_BYTES_MAX:
        detail = (
            f"the hold has {size_bytes} bytes, and the limit is {limits.HOLD_SIZE_BYTES_MAX}: shorten the "
            "reason, or name fewer release keys"
        )
    elif count >= limits.HOLDS_PER_TABLE_MAX and not _is_on_all(hold):
        detail = (
            f"the table has {count} holds, and takes only those on the whole table beyond "
            f"{limits.HOLDS_PER_TABLE_MAX}: hold the whole table, or release another hold first"
        )
    elif count >= limits.HOLDS_PER_TABLE_MAX and own >= limits.HOLDS_RESERVED_PER_PRINCIPAL_MAX:
        detail = (
            f"the table has {count} holds, and {own} on the whole table are by {hold.by!r}: release one of "
            "them, or ask another administrator to place this one"
        )
    else:
        return None
    return Refused("rule-refused", detail)


def _is_on_all(hold: Hold) -> bool:
    return hold.key is None and hold.prefix is None
