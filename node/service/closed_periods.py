"""Rewords the refusal of a write to a closed period, which `apply` takes for a full ledger."""

from __future__ import annotations

import re

from stele.period.names import CLOSED_QUOTA_SIZE_BYTES, scheduled_end

_over_closing_quota = re.compile(f"ledger '([^']+)' holds .* quota of {CLOSED_QUOTA_SIZE_BYTES}:").match


def quota_detail(detail: str) -> str:
    """The text for a refusal by a quota. Raising a closed period's quota would write behind its end."""
    found = _over_closing_quota(detail)
    if found is None or (period := scheduled_end(found[1])) is None:
        return detail
    return (
        f"period {found[1]!r} is closed: leave its quota as it is, and write to the newest open period, "
        f"which `stele period list {period[0]}` shows"
    )
