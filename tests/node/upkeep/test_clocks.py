"""A node knows whether its clock is right, and a leader whose clock is wrong leaves the dating to others."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from consensus.config import ReplicaStatus
from node.upkeep import clocks as upkeep_clocks
from node.upkeep.clocks import Clocks, ClockUntrusted

NS_PER_S = 1_000_000_000
TEN_YEARS_S = 10 * 365 * 86_400


class Machine:
    """One node: a wall clock, a monotonic one, and the way to the others."""

    def __init__(self, node_id: str, cluster: Cluster, wall_s: float) -> None:
        self.id, self.cluster, self.wall_s = node_id, cluster, wall_s
        self.connected = True
        self.clocks = Clocks(
            node_id,
            self,
            lambda: cluster.voters,
            offset_max_s=5,
            wall_ns=lambda: int((self.wall_s + cluster.now_s) * NS_PER_S),
            monotonic_ns=lambda: int((hash(node_id) % 1000 + cluster.now_s) * NS_PER_S),
        )

    def notify(self, peer_id: str | None, body: bytes) -> int:
        targets = [
            each for each in self.cluster.machines if each.id != self.id and peer_id in (None, each.id)
        ]
        for target in targets:
            if target.connected and self.connected:
                self.cluster.now_s += self.cluster.latency_s
                target.clocks.take(self.id, body)
        return len(targets)

    def status(self) -> ReplicaStatus:
        raise NotImplementedError


class Cluster:
    def __init__(self, *walls_s: float, latency_s: float = 0.001) -> None:
        self.now_s, self.latency_s = 0.0, latency_s
        self.voters = [f"n{number}" for number in range(len(walls_s))]
        self.machines = [Machine(f"n{number}", self, 1e9 + wall_s) for number, wall_s in enumerate(walls_s)]

    def compare(self) -> None:
        for machine in self.machines:
            machine.clocks.ask()

    def dates(self) -> list[bool]:
        """Which nodes would date an entry."""
        return [self._dates(machine.clocks.entry_time_us) for machine in self.machines]

    def _dates(self, stamp: Callable[[], int]) -> bool:
        try:
            return stamp() > 0
        except ClockUntrusted:
            return False


def test_a_clock_far_from_the_majoritys_dates_nothing_and_the_others_do() -> None:
    cluster = Cluster(0, TEN_YEARS_S, 2)
    assert cluster.dates() == [False] * 3
    cluster.compare()
    assert cluster.dates() == [True, False, True]
    wrong = cluster.machines[1].clocks
    assert wrong.offsets_s()["n1"] == pytest.approx(TEN_YEARS_S - 2, abs=0.1)
    assert "n1 is 315,359,998" in (wrong.alarm() or "")
    assert list(cluster.machines[0].clocks.off_s()) == ["n1"]
    # Readers at the wrong node are told by the others' time.
    assert wrong.now_us() == pytest.approx((1e9 + 2 + cluster.now_s) * 1e6, abs=1e5)


def test_what_is_dated_by_the_last_comparison_outlives_a_jump() -> None:
    cluster = Cluster(0, 0, 0)
    cluster.compare()
    jumping = cluster.machines[1]
    for jumped_s in (0, TEN_YEARS_S):
        jumping.wall_s += jumped_s
        for _ in range(2):
            assert jumping.clocks.steady_us() == pytest.approx((1e9 + cluster.now_s) * 1e6, abs=1e5)
            cluster.compare()


def test_a_jump_before_the_third_clock_is_known_does_not_move_the_time_between_the_others() -> None:
    cluster = Cluster(0, 0, 0)
    cluster.machines[2].connected = False
    cluster.compare()
    cluster.machines[0].wall_s += TEN_YEARS_S
    for _ in range(3):
        cluster.compare()
        for machine in cluster.machines:
            assert machine.clocks.steady_us() == pytest.approx((1e9 + cluster.now_s) * 1e6, abs=1e5)
            assert machine.clocks.now_us() == pytest.approx((1e9 + cluster.now_s) * 1e6, abs=1e5)


def test_a_bare_majority_that_agrees_is_enough_and_one_that_does_not_is_not() -> None:
    cluster = Cluster(0, 3, 0)
    cluster.machines[2].connected = False
    cluster.compare()
    assert cluster.dates() == [True, True, False]
    cluster.machines[0].wall_s += 1_000
    assert cluster.dates()[0] is False
    cluster.compare()
    assert cluster.dates() == [False] * 3
    # The third one settles it, and is remembered when it is gone again.
    cluster.machines[2].connected = True
    cluster.compare()
    cluster.machines[2].connected = False
    assert cluster.dates() == [False, True, True]


def test_a_jump_shows_at_once_and_a_clock_that_was_set_right_is_believed_again() -> None:
    cluster = Cluster(0, 0, 0)
    cluster.compare()
    cluster.machines[0].wall_s += TEN_YEARS_S
    assert cluster.dates() == [False, True, True]
    cluster.compare()
    assert cluster.dates() == [False, True, True]
    cluster.machines[0].wall_s -= TEN_YEARS_S
    assert cluster.dates() == [True] * 3
    cluster.compare()
    assert cluster.machines[1].clocks.off_s() == {}


def test_slow_links_do_not_look_like_wrong_clocks() -> None:
    cluster = Cluster(0, 0, 0, latency_s=0.4)
    for _ in range(upkeep_clocks.CLOCK_SAMPLES_KEPT + 1):
        cluster.compare()
    assert cluster.dates() == [True] * 3
    assert all(abs(offset_s) < 0.5 for offset_s in cluster.machines[0].clocks.offsets_s().values())


def test_a_node_alone_has_its_own_clock() -> None:
    assert Cluster(TEN_YEARS_S).dates() == [True]


@pytest.mark.virtual_time
async def test_clocks_that_were_just_set_right_agree_with_the_operators() -> None:
    cluster = Cluster(86_400, 86_400, 86_400)
    cluster.compare()
    for machine in cluster.machines:
        machine.wall_s -= 86_400
    clocks = cluster.machines[0].clocks
    assert await clocks.agree(int((1e9 + cluster.now_s) * 1e6), 15_000_000)
    assert not await clocks.agree(int((1e9 + 60 + cluster.now_s) * 1e6), 15_000_000)
