"""The error message for a write to a closed period: a dated ledger, such as `audit-2027-02`, that has ended.

A period is closed by lowering its quota, so the state machine only reports that the ledger is full.
"""

from __future__ import annotations

from stele.period.names import CLOSED_QUOTA_SIZE_BYTES, scheduled_end
from storage.ledger_state import LedgerState


def why_closed(state: LedgerState) -> str | None:
    """The error message if the ledger is a closed period (day, month or year) of a series, else None.

    The message warns against raising the quota, which would allow writes after the period's recorded end.
    """
    if state.row.quota_size_bytes != CLOSED_QUOTA_SIZE_BYTES or (period := scheduled_end(state.name)) is None:
        return None
    return (
        f"period {state.name!r} is closed: leave its quota as it is, and write to the newest open period, "
        f"which `stele period list {period[0]}` shows"
    )
