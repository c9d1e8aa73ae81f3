"""The cluster's own ledgers, created by the leader on their first write."""

from __future__ import annotations

from node.ledger.committer import Committer
from node.stamps import Stamps
from stele.format.erasure import NODE_PRINCIPAL
from storage.commands import CreateLedger, CreateTable
from storage.outcomes import Refused
from storage.store import Store

SYSTEM_LEDGER = "$system"
"""Signed statements about the cluster's keys. Every client may read it."""

ACCESS_LEDGER = "$access"
"""The name of the ledger that stores API tokens, grants, and who created, changed or deleted each ledger."""

LEDGERS_TABLE = "ledgers"
"""The table of $access that records who created, changed and deleted ledgers. Auditors may read it."""

TIMESTAMPS_LEDGER = "$timestamps"
"""Timestamps by an outside authority. They are not in $system, because clients replay all of that ledger."""

WRITTEN_BY = NODE_PRINCIPAL
"""The principal of the cluster's own transactions."""


def cluster_id(store: Store) -> str:
    """The id of the cluster whose data the store has, "" before the first leader has created $system.

    It is the id of the ledger $system, or the new `copy_id` that a disaster recovery gave that ledger.
    """
    state = store.machine.ledgers.get(SYSTEM_LEDGER)
    return "" if state is None else state.row.copy_id or state.row.id.hex()


async def make_table(
    store: Store, committer: Committer, stamps: Stamps, ledger: str, table: str
) -> Refused | None:
    """Create the ledger and the table if they are missing.

    Returns the refusal if the cluster has too many ledgers. Raises what Committer.submit raises.
    """
    if store.ledger(ledger) is None:
        at = stamps.now_us()
        outcome = await committer.submit(
            CreateLedger(ledger, stamps.ledger_id(), stamps.transaction_id(at), at, WRITTEN_BY, True)
        )
        if isinstance(outcome, Refused):
            return outcome
    if store.view(ledger).table(table) is None:
        at = stamps.now_us()
        await committer.submit(
            CreateTable(ledger, table, stamps.transaction_id(at), at, WRITTEN_BY, stamps.salt())
        )
    return None
