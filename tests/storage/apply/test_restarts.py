"""Replicas have the same outcomes and rows, also when one of them restarts in between."""

from __future__ import annotations

import random

import pytest

from chaos.simulation.disk import Fate, SimulatedDisk
from chaos.simulation.workload import Workload
from node.stamps import Stamps
from stele.rules.erasure import DAY_US
from storage import keys, limits
from storage.apply.machine import LedgerMachine
from storage.commands import Command, Seal, encode_group
from storage.outcomes import Refused

pytestmark = pytest.mark.system

_OWN_KINDS = b"W"
"""The trees of the state maps, which a replica saves when it stops."""
_SMALL_LIMITS = {
    "CONDITION_CHANGES_MAX": 3,
    "CONDITION_SCAN_ROWS_MAX": 2,
    "CONDITIONS_PER_ENTRY_MAX": 6,
    "ERASURE_WALK_ROWS_MAX": 45,
    "INDEX_BUILD_DOCUMENTS": 2,
    "INDEX_CHANGES_KEPT": 3,
    "INDEX_CONDITION_CHANGES_MAX": 2,
}
"""How much one entry may read, so little that transactions are refused for it."""


def _rows(disk: SimulatedDisk) -> dict[bytes, bytes]:
    return {key: row for key, row in disk.scan(*keys.EVERYTHING) if key[0] not in _OWN_KINDS}


def seals(machine: LedgerMachine, stamps: Stamps) -> list[Command]:
    """The seals that a leader would propose."""
    found: list[Command] = []
    for state in machine.ledgers.values():
        sealed, at = state.sealed, stamps.now_us()
        size, root = (0, bytes(32)) if sealed is None else (sealed.size, sealed.root)
        found.append(Seal(state.name, state.row.id, stamps.transaction_id(at), at, "stele", size, root))
    return found


@pytest.mark.parametrize("limited", [False, True])
@pytest.mark.parametrize("seed", range(2))
def test_a_restart_changes_no_outcome_and_no_row(
    seed: int, limited: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in _SMALL_LIMITS.items() if limited else ():
        monkeypatch.setattr(limits, name, value)
    rng, reasons = random.Random(seed), set[str]()
    now = 1_790_000_000_000_000
    workload, stamps = Workload(rng), Stamps(lambda: now * 1000, rng.randbytes)
    disks = [SimulatedDisk(rng, lambda synced, deletes: Fate.DONE) for _ in range(2)]
    steady, restarted = map(LedgerMachine, disks)
    for index in range(1, 300):
        now += rng.choice((1_000, 1_000, DAY_US))
        commands = [each for _ in range(rng.randint(1, 4)) for each in workload.request()(stamps)]
        payload = encode_group([*commands, *(seals(steady, stamps) if index % 5 == 0 else ())], now)
        outcomes = steady.apply(index, payload)
        assert restarted.apply(index, payload) == outcomes
        workload.learn(outcomes)
        reasons |= {each.reason for each in outcomes if isinstance(each, Refused)}
        if rng.random() < 0.2:
            if rng.random() < 0.5:
                restarted.finish()
            restarted = LedgerMachine(disks[1])
    assert _rows(disks[0]) == _rows(disks[1])
    assert not limited or {"read-too-old", "overloaded"} <= reasons
