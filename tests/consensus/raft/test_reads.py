"""Linearizable reads: confirmation rounds (thesis section 6.4), and leases (section 6.4.1)."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus import limits
from consensus.config import ReadLease
from consensus.errors import ReadFailed
from consensus.raft.messages import AppendResponse, PreVote, PreVoteResponse, RequestVote, VoteResponse
from tests.consensus.cores import TIMING, Bench, Outcome, append, appends_to, replicating


def test_reads_are_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "READS_WAITING_MAX", 2)
    bench = replicating(tmp_path)
    bench.core.reads.add(Outcome())
    bench.core.reads.add(Outcome())
    with pytest.raises(ReadFailed, match="too many"):
        bench.core.reads.add(Outcome())


def test_a_read_waits_for_a_round_begun_after_it(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    first, second = Outcome(), Outcome()
    bench.core.reads.add(first)
    [message] = appends_to(bench, "n1")
    bench.core.reads.add(second)
    assert appends_to(bench, "n1") == []  # One round at a time.
    bench.acknowledge("n1", read_round=message.round)
    sent = appends_to(bench, "n2")
    assert first.told
    assert not second.told
    assert [each.round for each in sent] == [message.round + 1]
    bench.acknowledge("n1", read_round=message.round)
    bench.ready()
    assert not second.told
    bench.acknowledge("n2", read_round=message.round + 1)
    bench.ready()
    assert second.told


def test_reads_of_one_turn_share_a_round(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    reads = [Outcome() for _ in range(100)]
    for read in reads:
        bench.core.reads.add(read)
    [message] = appends_to(bench, "n1")
    bench.acknowledge("n1", read_round=message.round)
    bench.ready()
    assert all(read.told and read.error is None for read in reads)


def test_a_new_leader_answers_no_read_before_an_entry_of_its_term_is_committed(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.elect()
    read = Outcome()
    bench.core.reads.add(read)
    sent = appends_to(bench, "n1", TIMING.heartbeat_s * 1.1)
    assert [each.round for each in sent] == [0]
    bench.acknowledge("n1", 1)
    bench.ready()
    assert not read.told
    bench.acknowledge("n1")
    [message] = [each for each in appends_to(bench, "n1") if each.round == 1]
    bench.acknowledge("n1", read_round=message.round)
    bench.ready()
    assert read.told


def test_a_refusal_confirms_the_leader_too(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    lost = bench.core.propose(b"never reaches n1", Outcome())
    bench.ready()
    read = Outcome()
    bench.core.reads.add(read)
    [message] = appends_to(bench, "n1")
    bench.core.receive("n1", AppendResponse(bench.state.term, False, lost, lost, 0, message.round))
    bench.ready()
    assert read.told


def test_reads_fail_when_the_leader_is_deposed(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    read = Outcome()
    bench.core.reads.add(read)
    bench.ready()
    bench.core.receive("n1", VoteResponse(99, False))
    assert isinstance(read.error, ReadFailed)


# Leases: when reads pass at once, and what followers promise for it.

LEASE = ReadLease(clock_drift_max_ppm=100_000)
PROMISE_US = int(1e6 * TIMING.election_s_min)
LENGTH_S = TIMING.election_s_min * 0.9 / 1.1


def leading(path: Path) -> Bench:
    bench = Bench(path, read_lease=LEASE)
    bench.elect()
    bench.acknowledge("n1")
    bench.ready()
    return bench


def passes_at_once(bench: Bench) -> bool:
    outcome, is_confirmed = Outcome(), bench.core.reads.is_confirmed()
    bench.core.reads.add(outcome)
    bench.ready()
    assert outcome.told == is_confirmed
    return outcome.told


def test_a_sole_voter_is_confirmed_once_it_has_applied_an_entry_of_its_term(tmp_path: Path) -> None:
    bench = Bench(tmp_path, size=1)
    assert not bench.core.reads.is_confirmed()
    while not (bench.state.leads and bench.state.committed_in_term):
        assert not bench.core.reads.is_confirmed()
        bench.wait(TIMING.election_s_min)
    assert passes_at_once(bench)
    bench.state.last_applied -= 1
    assert not bench.core.reads.is_confirmed()


def test_a_lease_lasts_from_the_start_of_the_round_that_was_answered(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    assert not passes_at_once(bench)
    began, asked = bench.clock.now, bench.state.read_round
    bench.clock.now = began + 0.5 * LENGTH_S
    bench.acknowledge("n1", read_round=asked, promise_us=PROMISE_US)
    bench.ready()
    assert passes_at_once(bench)
    bench.clock.now = began + 0.99 * LENGTH_S
    assert passes_at_once(bench)
    bench.clock.now = began + 1.01 * LENGTH_S
    assert not passes_at_once(bench)


def test_a_lease_is_renewed_without_reads(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    for _ in range(50):
        bench.wait(TIMING.heartbeat_s)
        bench.acknowledge("n1", read_round=bench.state.read_round, promise_us=PROMISE_US)
    bench.ready()
    assert passes_at_once(bench)


def test_who_gives_its_place_away_has_no_lease_again(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    passes_at_once(bench)
    bench.acknowledge("n1", read_round=bench.state.read_round, promise_us=PROMISE_US)
    bench.ready()
    assert passes_at_once(bench)
    given_up = Outcome()
    bench.core.transfer.begin("n2", given_up)
    assert not passes_at_once(bench)
    for _ in range(20):
        bench.wait(TIMING.heartbeat_s)
        bench.acknowledge("n1", read_round=bench.state.read_round, promise_us=PROMISE_US)
    assert given_up.error is not None
    assert not passes_at_once(bench)


@pytest.mark.parametrize("forgets", ["closed connection", "higher term", "restart"])
def test_who_has_heard_a_leader_elects_nobody_meanwhile(tmp_path: Path, forgets: str) -> None:
    bench = Bench(tmp_path, read_lease=LEASE)
    bench.answer_to("n1", append(1))
    if forgets == "closed connection":
        bench.core.peer_lost("n1")
    elif forgets == "higher term":
        bench.core.receive("n2", VoteResponse(2, False))
    else:
        bench.restart()
    term = bench.state.term
    asked = bench.answer_to("n2", PreVote(term + 1, 1, 0))
    assert isinstance(asked, PreVoteResponse)
    assert not asked.granted
    bench.core.receive("n2", RequestVote(term + 1, 1, 0, False))
    assert not any(isinstance(each, PreVote) for _, each in bench.wait(0.95 * TIMING.election_s_min))
    assert bench.state.term == term
    assert bench.wait_for_pre_vote()


@pytest.mark.parametrize("promise_us", [0, PROMISE_US - 1])
def test_who_does_not_promise_enough_confirms_rounds_and_no_lease(tmp_path: Path, promise_us: int) -> None:
    bench = leading(tmp_path)
    outcome = Outcome()
    bench.core.reads.add(outcome)
    bench.ready()
    for _ in range(2):  # The round that the lease wants, and the read's.
        bench.acknowledge("n1", read_round=bench.state.read_round, promise_us=promise_us)
        bench.ready()
    assert outcome.told
    assert not passes_at_once(bench)
    bench.acknowledge("n2", read_round=bench.state.read_round, promise_us=PROMISE_US)
    bench.ready()
    assert passes_at_once(bench)


def test_answers_say_what_is_promised(tmp_path: Path) -> None:
    for lease, promise_us in ((None, 0), (LEASE, PROMISE_US)):
        bench = Bench(tmp_path / str(promise_us), read_lease=lease)
        answer = bench.answer_to("n1", append(1))
        assert isinstance(answer, AppendResponse)
        assert answer.promise_us == promise_us


def test_a_promise_is_kept_by_whoever_starts_without_leases(tmp_path: Path) -> None:
    bench = Bench(tmp_path, read_lease=LEASE)
    bench.answer_to("n1", append(1))
    bench.settings["read_lease"] = None
    bench.restart()
    asked = PreVote(bench.state.term + 1, 1, 0)
    refused = bench.answer_to("n2", asked)
    assert isinstance(refused, PreVoteResponse)
    assert not refused.granted
    assert not any(isinstance(each, PreVote) for _, each in bench.wait(0.95 * TIMING.election_s_min))
    bench.wait(0.1 * TIMING.election_s_min)
    granted = bench.answer_to("n2", asked)
    assert isinstance(granted, PreVoteResponse)
    assert granted.granted
    bench.restart()  # That is long ago, and nothing has been promised since.
    granted = bench.answer_to("n2", asked)
    assert isinstance(granted, PreVoteResponse)
    assert granted.granted


def test_the_heir_of_the_leader_is_elected_all_the_same(tmp_path: Path) -> None:
    bench = Bench(tmp_path, read_lease=LEASE)
    bench.answer_to("n1", append(1))
    assert bench.answer_to("n2", RequestVote(2, 1, 0, True)) == VoteResponse(2, True)


@pytest.mark.parametrize("drift", [-1, 1_000_000])
def test_a_drift_that_leaves_no_lease_is_refused(drift: int) -> None:
    with pytest.raises(ValueError):
        ReadLease(drift)
