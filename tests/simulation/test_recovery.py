"""How long a healed cluster may take to come back: what its members lack, at the set rate and window."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from chaos.simulation.faults import SmallLimits
from chaos.simulation.violation import Violation
from chaos.simulation.workload import Workload
from chaos.simulation.world import World
from consensus.config import CatchUp
from consensus.membership import Member
from storage.commands import encode_group
from tests.consensus.cores import Outcome
from tests.simulation.test_returns import MILD

pytestmark = pytest.mark.system

REQUESTS = 150
JOINING = 2
LIMITS: dict[str, float] = {
    "LOG_RETAINED_ENTRIES": 2,
    "LOG_COMPACTION_STEP_ENTRIES": 2,
    "SNAPSHOT_CHUNKS_IN_FLIGHT_MAX": 1,
}


@pytest.mark.parametrize(
    ("rate_bytes_s", "chunk_size_bytes"), [(9_000, 5_000), (100_000_000, 200)], ids=["rate", "window"]
)
def test_members_that_need_everything_get_the_time_that_it_takes(rate_bytes_s, chunk_size_bytes) -> None:
    """Nothing is wrong but that they were added right before the faults ended."""
    catch_up = CatchUp(rate_bytes_s, log_retained_size_bytes=1_000)
    world = World(1, 3, weather=replace(MILD, loss=0.0, duplication=0.0, catch_up=catch_up))
    world.limits = LIMITS | {"SNAPSHOT_CHUNK_SIZE_BYTES": chunk_size_bytes}
    with SmallLimits(world.limits):
        world.start()
        world.scheduler.advance(2.0)
        leader = world.leader()
        assert leader is not None
        workload, stamps = Workload(random.Random(1)), world.node(leader.state.node_id).stamps
        for _ in range(REQUESTS):
            leader.propose(encode_group(list(workload.request()(stamps)), stamps.now_us()), Outcome())
            world.scheduler.advance(0.02)
        for _ in range(JOINING):
            number = len(world.nodes)
            leader.changes.add_learner(Member(world.new_node().id, "zone", "host", number), Outcome())
            world.scheduler.advance(0.1)
        healed_at = world.scheduler.now
        world.recover()
    assert world.counts["installed"] == JOINING
    assert world.scheduler.now > healed_at + 20.0


def test_a_wide_window_of_small_chunks_does_not_excuse_a_stall(monkeypatch) -> None:
    catch_up = CatchUp(100_000_000, log_retained_size_bytes=1_000)
    world = World(1, 3, weather=replace(MILD, catch_up=catch_up, install_s=0.0))
    world.limits = {"SNAPSHOT_CHUNK_SIZE_BYTES": 5_000, "SNAPSHOT_CHUNKS_IN_FLIGHT_MAX": 16}
    monkeypatch.setattr(type(world.nodes[0].disk), "size_bytes", 2_000_000)
    with pytest.raises(Violation, match="did not come back"):
        world.recover()  # No node was started.
    assert world.scheduler.now < 30.0
