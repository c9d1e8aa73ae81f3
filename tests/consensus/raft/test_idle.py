"""An idle member sleeps until a heartbeat is due, and misses no deadline for that."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.raft.messages import Append, Message, PreVote
from tests.consensus.cores import TIMING, Bench, append, entries, propose, replicating


def wake(bench: Bench) -> list[Message]:
    """Runs the next pass only when the core asks for it, as the driver does."""
    assert bench.core.wake_at > bench.clock.now
    bench.clock.now = bench.core.wake_at
    return [message for _, message in bench.ready()]


def acknowledge_all(bench: Bench) -> None:
    for peer_id in sorted(bench.state.connected):
        bench.acknowledge(peer_id)
    bench.ready()


@pytest.fixture
def leader(tmp_path: Path) -> Bench:
    bench = replicating(tmp_path)
    for _ in range(2):
        wake(bench)
        acknowledge_all(bench)
    return bench


@pytest.fixture
def follower(tmp_path: Path) -> Bench:
    bench = Bench(tmp_path)
    bench.answer_to("n1", append(1, records=entries(2, 1), commit_index=2))
    return bench


@pytest.mark.parametrize("absent_ids", [(), ("n2",)])
def test_a_leader_wakes_only_for_heartbeats(leader: Bench, absent_ids: tuple[str, ...]) -> None:
    for peer_id in absent_ids:
        leader.core.peer_disconnected(peer_id)
    for _ in range(50):
        assert leader.core.wake_at - leader.clock.now == pytest.approx(TIMING.heartbeat_s)
        assert len(wake(leader)) == len(leader.state.connected)
        acknowledge_all(leader)


def test_a_write_ends_the_sleep_so_that_followers_learn_of_its_commit(leader: Bench) -> None:
    leader.clock.now += TIMING.tick_s / 4
    for _ in range(2):
        propose(leader)
        leader.ready()
        acknowledge_all(leader)
    assert leader.core.wake_at <= leader.clock.now + TIMING.tick_s
    told = [each.commit_index for each in wake(leader) if isinstance(each, Append)]
    assert told == [leader.state.log.last_index] * 2


def test_a_leader_without_answers_steps_down_in_time(leader: Bench) -> None:
    deadline = leader.clock.now + TIMING.leader_fallback_s + TIMING.tick_s
    while leader.state.leads:
        assert leader.clock.now < deadline
        wake(leader)


def test_heartbeats_come_before_a_followers_timer(follower: Bench) -> None:
    for _ in range(50):
        follower.clock.now += 1.5 * TIMING.heartbeat_s
        assert follower.clock.now < follower.core.wake_at
        follower.answer_to("n1", append(1, (2, 1), commit_index=2))


@pytest.mark.parametrize("is_link_closed", [False, True])
def test_a_follower_campaigns_in_time(follower: Bench, is_link_closed: bool) -> None:
    deadline = follower.clock.now + (TIMING.hastened_s_max if is_link_closed else TIMING.election_s_max)
    if is_link_closed:
        follower.core.peer_lost("n1")
        follower.ready()
    while not any(isinstance(each, PreVote) for each in wake(follower)):
        assert follower.clock.now < deadline
    assert follower.clock.now <= deadline + TIMING.tick_s


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_pause_during_the_sleep_is_not_blamed_on_others(role: str, request: pytest.FixtureRequest) -> None:
    bench = request.getfixturevalue(role)
    bench.clock.now += 10 * TIMING.election_s_max
    bench.ready()
    assert bench.state.leader_id is not None


def test_a_leader_does_not_sleep_while_a_connected_follower_lacks_entries(leader: Bench) -> None:
    propose(leader)
    leader.ready()
    leader.acknowledge("n1")
    wake(leader)
    assert leader.state.last_applied == leader.state.log.last_index
    assert leader.core.wake_at <= leader.clock.now + TIMING.tick_s
