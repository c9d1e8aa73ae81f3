"""After a start, an election waits for all voters; a failover does not."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.config import Timing
from consensus.raft.messages import PreVote, PreVoteResponse
from tests.consensus.cores import Bench, append, members
from tests.consensus.raft.test_incarnations import with_known_disks

TIMING = Timing()
WAIT_S = TIMING.start_wait_s
SOON_S = TIMING.hastened_s_max + 4 * TIMING.tick_s


def campaigns(bench: Bench, within_s: float, *granting: str) -> bool:
    """Whether n0 raises its term in this time, while these voters grant each pre-vote."""
    term, end = bench.state.term, bench.clock.now + within_s
    while bench.state.term == term and bench.clock.now < end:
        for target, message in bench.wait(TIMING.tick_s):
            if isinstance(message, PreVote) and target in granting:
                bench.core.receive(target, PreVoteResponse(term, message.term, True))
    return bench.state.term > term


def reconnect(bench: Bench, peer_id: str) -> None:
    bench.core.peer_identified(peer_id, members(5, known=True)[peer_id].incarnation)


def lose_leader(bench: Bench) -> None:
    """n0 hears the leader n2, whose process then ends."""
    bench.answer_to("n2", append(bench.state.term + 1))
    bench.core.peer_lost("n2")


def test_a_bare_majority_elects_only_after_the_wait(tmp_path: Path) -> None:
    bench = Bench(tmp_path, timing=TIMING)
    assert not campaigns(bench, WAIT_S, "n1")
    assert campaigns(bench, SOON_S, "n1")


def test_a_pre_vote_from_the_wait_does_not_count_after_it(tmp_path: Path) -> None:
    bench = Bench(tmp_path, timing=TIMING)
    assert not campaigns(bench, SOON_S, "n1")
    assert not campaigns(bench, 2 * WAIT_S)


@pytest.mark.parametrize("founding", [False, True])
@pytest.mark.parametrize("size", [1, 3])
def test_all_voters_elect_at_once(tmp_path: Path, size: int, founding: bool) -> None:
    assert campaigns(Bench(tmp_path, size, bootstrap=founding, timing=TIMING), SOON_S, "n1", "n2")


def test_zero_turns_the_wait_off(tmp_path: Path) -> None:
    assert campaigns(Bench(tmp_path, timing=Timing(start_wait_s=0)), SOON_S, "n1")


def test_a_failover_does_not_wait(tmp_path: Path) -> None:
    bench = Bench(tmp_path, timing=TIMING)
    lose_leader(bench)
    assert campaigns(bench, SOON_S, "n1")


def test_a_voter_that_returns_does_not_delay_a_majority_that_stayed(tmp_path: Path) -> None:
    bench = Bench(tmp_path, 5, timing=TIMING)
    lose_leader(bench)
    reconnect(bench, "n2")
    assert campaigns(bench, SOON_S, "n1", "n3")


def test_a_voter_that_reconnects_begins_the_wait_once_between_two_leaders(tmp_path: Path) -> None:
    bench = Bench(tmp_path, timing=TIMING)
    for _ in range(2):
        lose_leader(bench)
        assert not campaigns(bench, 2 * WAIT_S)
        for _ in range(2):
            reconnect(bench, "n1")
            assert not campaigns(bench, WAIT_S / 2 - TIMING.tick_s, "n1")
        assert campaigns(bench, 2 * SOON_S, "n1")


def test_a_server_without_a_vote_does_not_prolong_the_wait(tmp_path: Path) -> None:
    bench = Bench(tmp_path, timing=TIMING)
    assert not campaigns(bench, WAIT_S, "n1")
    reconnect(bench, "n4")
    assert campaigns(bench, SOON_S, "n1")


def test_a_voter_with_a_new_disk_is_not_awaited(tmp_path: Path) -> None:
    bench = with_known_disks(tmp_path)
    bench.timing = TIMING
    bench.restart()
    assert not campaigns(bench, SOON_S, "n1")
    bench.restart()
    bench.core.peer_identified("n2", b"\xff" * 16)
    assert campaigns(bench, SOON_S, "n1")
