"""A cluster commits a run of steps whole or not at all, whichever step fails, and if its leader dies."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import Future
from dataclasses import replace

import pytest

from chaos.simulation.declared_workload import origin
from chaos.simulation.world import World
from storage.commands import (
    CreateIndex,
    CreateLedger,
    CreateTable,
    DropTable,
    Operation,
    Steps,
    Transact,
    encode_group,
)
from tests.simulation.test_returns import MILD

pytestmark = pytest.mark.system

LEDGER = "alpha"
BLOCKS = 4
CALM = replace(MILD, loss=0.0, duplication=0.0)


def started(seed: int) -> World:
    world = World(seed, 3, weather=CALM)
    world.start()
    world.scheduler.advance(2.0)
    propose(world, lambda stamps: CreateLedger(LEDGER, stamps.ledger_id(), *origin(stamps)[:3], True))
    world.scheduler.advance(0.5)
    return world


def propose(world: World, make):
    """Give the leader a command. Returns that node."""
    node = world.node(world.leader().state.node_id)
    payload = encode_group([make(node.stamps)], node.stamps.now_us())
    node.ask(lambda core: core.propose(payload, Future()))
    return node


def migration(stamps, failing: int | None = None) -> Steps:
    """A run of BLOCKS blocks. With `failing`, the step at that position is refused."""

    def put(key: str, n: int) -> tuple[Operation]:
        return (Operation("put", "cars", key, b'{"n":%d}' % n, stamps.salt()),)

    steps = [
        CreateTable(LEDGER, "cars", *origin(stamps)),
        Transact(LEDGER, *origin(stamps)[:3], put("a", 1)),
        CreateIndex(LEDGER, "cars", "by_n", ("n",), True, *origin(stamps)),
    ]
    if failing is not None and failing < len(steps):
        steps[failing] = DropTable(LEDGER, "missing", *origin(stamps))
    last = put("b", 1 if failing == len(steps) else 2)
    return Steps(LEDGER, *origin(stamps)[:3], last, steps=tuple(steps))


def sizes(world: World) -> set[int]:
    """Heal the cluster, compare it with the model, and return the numbers of blocks after the first."""
    world.recover()
    return {node.machine.ledgers[LEDGER].size - 1 for node in world.nodes}


def test_each_step_is_refused_in_turn() -> None:
    world = started(0)
    for failing in range(BLOCKS):
        propose(world, lambda stamps, failing=failing: migration(stamps, failing))
        assert sizes(world) == {0}
    propose(world, migration)
    assert sizes(world) == {BLOCKS}


def test_the_leader_dies_around_the_commit() -> None:
    found: Counter[int] = Counter()
    for seed in range(12):
        world = started(seed)
        if seed % 4 == 0:  # The entry reaches no other node.
            world.block([(world.leader().state.node_id, each) for each in world.ids])
        leader = propose(world, migration)
        world.scheduler.advance(0.0001 * 2**seed)
        leader.crash(power_lost=seed % 2 == 0)
        world.scheduler.advance(1.0)
        world.block(())
        (size,) = sizes(world)
        found[size] += 1
    assert found.keys() == {0, BLOCKS}
