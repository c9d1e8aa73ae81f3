"""Words the refusal of a write to a closed period, which `apply` takes for a full ledger."""

from __future__ import annotations

from stele.period.names import CLOSED_QUOTA_SIZE_BYTES, scheduled_end
from storage.ledger_state import LedgerState


def why_closed(state: LedgerState) -> str | None:
    """The text for a closed period, else None. With a larger quota, writes would follow its recorded end."""
    if state.row.quota_size_bytes != CLOSED_QUOTA_SIZE_BYTES or (period := scheduled_end(state.name)) is None:
        return None
    return (
        f"period {state.name!r} is closed: leave its quota as it is, and write to the newest open period, "
        f"which `stele period list {period[0]}` shows"
    )
