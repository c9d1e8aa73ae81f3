"""Resolves disputes: this node's journal differs from that of a leader.

Each seal contains the root of its proposer's previous seal (storage/apply/seal.py). A replica with another
root there cannot know which one is right. If it stopped at once, one leader with a wrong journal could stop a
correct majority. So it waits for the voters' cosignatures, and stops if a majority contradicts it, or if none
confirms it in time.
"""

from __future__ import annotations

from collections.abc import Callable

import structlog

from node.trust.contradictions import Contradictions
from storage.apply.transition import Dispute
from storage.errors import JournalOutvoted
from storage.store import LedgerInfo, Store

DISPUTE_TIMEOUT_S = 10.0
"""A node whose journal differs from the leader's stops if no majority has confirmed either within this
time."""

_log = structlog.get_logger("node.cosigning")


class Disputes:
    """Tracks unresolved mismatches between this node's journal and a leader's, at most one per ledger.

    `monotonic_s` is a clock.
    """

    def __init__(
        self, store: Store, contradictions: Contradictions, monotonic_s: Callable[[], float]
    ) -> None:
        self._store = store
        self._contradictions = contradictions
        self._monotonic_s = monotonic_s
        self._open: dict[bytes, tuple[Dispute, float]] = {}

    def noticed(self, dispute: Dispute) -> None:
        """Record that this node's journal differs from the leader's, and start a timeout. Never raises."""
        if dispute.ledger_id not in self._open:
            self._open[dispute.ledger_id] = dispute, self._monotonic_s() + DISPUTE_TIMEOUT_S
            _log.critical("this node's journal differs from the leader's", **_details(dispute))

    def settle(self, ledgers: dict[bytes, LedgerInfo]) -> None:
        """Dismiss mismatches with the leader's journal in which a majority agrees with this node.

        Raises JournalOutvoted if this node must stop: a majority disagrees, or none agrees in time.
        """
        against = self._contradictions.majority_against()
        if against is not None:
            raise JournalOutvoted(against)
        for ledger_id, (dispute, until_s) in list(self._open.items()):
            info = ledgers.get(ledger_id)
            if info is None:
                del self._open[ledger_id]
            elif self._contradictions.majority_agrees(info, dispute.size):
                _log.error("the leader's journal was wrong; a majority has this node's", **_details(dispute))
                del self._open[ledger_id]
            elif self._monotonic_s() > until_s:
                raise JournalOutvoted(f"{_sentence(dispute)}, and no majority says which is right")

    def alarms(self) -> list[str]:
        """An alarm for each unresolved mismatch between this node's journal and a leader's."""
        return [_sentence(dispute) for dispute, _ in self._open.values()]


def _sentence(dispute: Dispute) -> str:
    own = "no seal" if dispute.own is None else f"root {dispute.own.hex()}"
    return (
        f"ledger {dispute.ledger!r}: a leader sealed {dispute.size} blocks with root {dispute.theirs.hex()}, "
        f"but this replica has {own} there"
    )


def _details(dispute: Dispute) -> dict[str, object]:
    return {
        "ledger": dispute.ledger,
        "size": dispute.size,
        "its_root": dispute.theirs.hex(),
        "own_root": None if dispute.own is None else dispute.own.hex(),
    }
