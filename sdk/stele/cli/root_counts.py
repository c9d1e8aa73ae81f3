"""Print how many roots of provable indexes a verification has recomputed."""

from __future__ import annotations

from stele.verify.index_roots import RootCounts


def root_counts_item(counts: RootCounts) -> dict[str, int]:
    """The members of a result; none for a ledger without roots."""
    if not any(counts):
        return {}
    return {"index_roots_recomputed": counts.recomputed, "index_roots_not_recomputed": counts.not_recomputed}
