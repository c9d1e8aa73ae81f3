"""Print how many roots of provable indexes a verification has recomputed."""

from __future__ import annotations

from stele.verify.index_roots import RootCounts


def root_counts_item(counts: RootCounts) -> dict[str, int]:
    """The output fields that count recomputed index roots; empty if the ledger has no such roots."""
    if not any(counts):
        return {}
    return {"index_roots_recomputed": counts.recomputed, "index_roots_not_recomputed": counts.not_recomputed}
