"""The trials judge something on a sound node and find nothing there; they find bugs that are planted."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path

import pytest

from chaos.checkers import times
from chaos.checkers.anomaly import Anomaly
from chaos.history import Operation, Write
from chaos.lab import access
from chaos.lab.cluster import Cluster, zones_of
from chaos.lab.proxies import Proxies
from chaos.trials.approvals import Approvals
from chaos.trials.balances import Balances
from chaos.trials.consumers import Consumers
from chaos.trials.files import Files
from chaos.trials.heavy import Heavy
from chaos.trials.imports import Imports
from chaos.trials.indexes import Indexes
from chaos.trials.invoices import Invoices
from chaos.trials.keeping import Keeping
from chaos.trials.lives import Lives
from chaos.trials.loads import Loads
from chaos.trials.migrations import Migrations
from chaos.trials.moves import Moves
from chaos.trials.nested import Nested
from chaos.trials.periods import Periods
from chaos.trials.proved_balances import ProvedBalances
from chaos.trials.qldb_transfers import QldbTransfers
from chaos.trials.recent_past import RecentPast
from chaos.trials.revocations import Revocations
from chaos.trials.shared_client import SharedClient
from chaos.trials.trial import Trial

PLANTED = Path(__file__).with_name("planted")
LOAD_S = 20.0
LOAD_WITH_QUERIES_S = 40.0
"""A node's first query starts processes, which takes its time on a busy machine."""
TRIALS: dict[type[Trial], str] = {
    Approvals: "approvals_forgotten",
    Balances: "write_once_forgotten",
    Consumers: "stream_goes_on_too_late",
    Files: "chunks_forgotten",
    Heavy: "",
    Imports: "import_forgets_a_document",
    Indexes: "index_lacks_documents",
    Invoices: "transaction_key_dropped",
    Keeping: "hold_forgotten",
    Lives: "",
    Loads: "",
    Migrations: "",
    Moves: "moved_ledger_takes_writes",
    Nested: "rollback_keeps_writes",
    Periods: "quota_forgotten",
    ProvedBalances: "tree_drops_signs",
    QldbTransfers: "commit_called_a_conflict",
    RecentPast: "",
    Revocations: "revoked_token_counts",
    SharedClient: "outcomes_in_order_of_arrival",
}
"""With a bug (planted/sitecustomize.py) that they find. The others look for what only faults can show."""
FURTHER_BUGS = (
    (Keeping, "context_outlives_document"),
    (Keeping, "context_not_kept"),
    (SharedClient, "proof_of_first_version"),
)


async def judged(kind: type[Trial], folder: Path, bug: str) -> tuple[int, list[Anomaly]]:
    """What a trial has judged and found on one node, with a planted bug or without."""
    zones = zones_of(1, 1)
    cluster = Cluster(folder, zones, Proxies(zones), settings=access.SETTINGS)
    for node in cluster.nodes.values():
        node.environment |= {"PYTHONPATH": str(PLANTED), "PLANTED_BUG": bug} if bug else {}
    try:
        await cluster.start()
        trial = kind(cluster.endpoints, random.Random(1))
        stopped = asyncio.Event()
        working = asyncio.create_task(trial.work(stopped))
        await asyncio.sleep(LOAD_WITH_QUERIES_S if kind in (Indexes, QldbTransfers) else LOAD_S)
        stopped.set()
        await working
        found = await trial.judge()
        return trial.judged, found
    finally:
        await cluster.stop()


@pytest.mark.slow
@pytest.mark.parametrize("kind", TRIALS)
async def test_a_sound_node_passes(kind: type[Trial], tmp_path: Path) -> None:
    count, found = await judged(kind, tmp_path, "")
    assert found == []
    assert count > 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "bug"), [(kind, bug) for kind, bug in (*TRIALS.items(), *FURTHER_BUGS) if bug]
)
async def test_a_planted_bug_is_found(kind: type[Trial], bug: str, tmp_path: Path) -> None:
    _, found = await judged(kind, tmp_path, bug)
    assert found != []


@pytest.mark.parametrize(
    ("at", "found"), [("2026-12-17T18:00:05.000000Z", 0), ("2036-12-17T18:00:05.000000Z", 1)]
)
def test_a_block_dated_by_a_wrong_clock_is_found(at: str, found: int) -> None:
    written = Operation(
        client=1,
        kind="put",
        ledger="l",
        writes=(Write("t", "k", {}, 0),),
        invoked_ns=5_000_000_000,
        completed_ns=6_000_000_000,
        outcome="ok",
        seq=2,
        as_of=at,
    )
    assert len(times.check([written], "2026-12-17T18:00:00.000000Z", 0)) == found
