"""From a proposal to its result: windows, lost messages, bounds, and how followers learn of commits."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus import limits
from consensus.errors import (
    LogCorrupt,
    MalformedMessage,
    OutcomeUnknown,
    ProposalTooLarge,
    TooManyProposals,
)
from consensus.raft.messages import AppendResponse
from consensus.raft.proposals import Proposals
from tests.consensus.cores import TIMING, Bench, Outcome, append, appends_to, entries, propose, replicating
from tests.consensus.rocks import Recorder


def test_a_proposal_is_sent_at_once_and_answered_when_a_majority_has_it(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    [outcome] = propose(bench)
    [message] = appends_to(bench, "n1")
    assert len(message.entries) == 1
    assert not outcome.told
    bench.acknowledge("n2")
    bench.ready()
    assert outcome.result == 1
    assert isinstance(bench.machine, Recorder)
    assert bench.machine.applied == [(3, b"x")]


def test_proposals_of_one_turn_are_one_batch(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    batches = bench.store.batches
    propose(bench, 50)
    [message] = appends_to(bench, "n1")
    assert len(message.entries) == 50
    assert bench.store.batches == batches + 1


def test_a_window_that_is_full_sends_no_more_entries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BATCH_ENTRIES_MAX", 2)
    monkeypatch.setattr(limits, "IN_FLIGHT_BATCHES_MAX", 3)
    bench = replicating(tmp_path)
    propose(bench, 20)
    first = appends_to(bench, "n1")
    assert [len(each.entries) for each in first] == [2, 2, 2]
    assert [each.prev_index for each in first] == [2, 4, 6]
    heartbeats = appends_to(bench, "n1", TIMING.heartbeat_s * 1.1)
    assert [len(each.entries) for each in heartbeats] == [0]
    bench.acknowledge("n1", 4)
    assert [each.prev_index for each in appends_to(bench, "n1") if each.entries] == [8]


def test_a_lost_batch_is_found_by_the_next_heartbeat(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    propose(bench, 3)
    appends_to(bench, "n1")  # Lost.
    [heartbeat] = appends_to(bench, "n1", TIMING.heartbeat_s * 1.1)
    assert (heartbeat.prev_index, heartbeat.entries) == (5, ())
    bench.core.receive("n1", AppendResponse(bench.state.term, False, 5, 3, 0, 0))
    [again] = appends_to(bench, "n1")
    assert (again.prev_index, len(again.entries)) == (2, 3)


def test_a_lost_answer_is_made_good_by_the_next_heartbeat(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    [outcome] = propose(bench)
    appends_to(bench, "n1")
    [heartbeat] = appends_to(bench, "n1", TIMING.heartbeat_s * 1.1)
    bench.acknowledge("n1", heartbeat.prev_index)
    bench.ready()
    assert outcome.result == 1


def test_after_a_new_connection_everything_in_flight_is_sent_again(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    propose(bench, 3)
    appends_to(bench, "n1")
    bench.core.peer_disconnected("n1")
    assert appends_to(bench, "n1", 0.1) == []
    bench.core.peer_connected("n1")
    [again] = appends_to(bench, "n1")
    assert (again.prev_index, len(again.entries)) == (2, 3)


def test_a_follower_that_lost_its_disk_is_asked_once_a_heartbeat_and_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    bench = replicating(tmp_path)
    bench.core.peer_connected("n1")
    messages = 0
    for _ in range(100):
        for message in appends_to(bench, "n1", 0.01):
            messages += 1
            refusal = AppendResponse(bench.state.term, False, message.prev_index, 1, 0, message.round)
            bench.core.receive("n1", refusal)
        bench.acknowledge("n2")
    assert messages <= 1.2 / TIMING.heartbeat_s
    propose(bench, 1)
    for _ in range(100):
        for message in appends_to(bench, "n1", 0.02):
            refusal = AppendResponse(bench.state.term, False, message.prev_index, 1, 0, message.round)
            bench.core.receive("n1", refusal)
        bench.acknowledge("n2")
    assert [each.message for each in caplog.records] == [
        "n1 lacks entries that it acknowledged: is its disk an old copy?"
    ]


def test_an_answer_for_what_was_never_sent_has_no_effect(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    with pytest.raises(MalformedMessage):
        bench.core.receive("n1", AppendResponse(bench.state.term, True, 99, 0, 0, 0))
    assert bench.match_index("n1") == 2
    bench.ready()


def test_what_was_applied_is_not_applied_again_after_a_restart(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    records = entries(2, 1, 1, payload=b"a")
    bench.answer_to("n1", append(1, (1, 0), records, commit_index=3))
    bench.restart()
    assert (bench.state.last_applied, bench.state.commit_index) == (3, 3)
    bench.answer_to("n1", append(1, (3, 1), entries(4, 1, payload=b"b"), commit_index=4))
    assert isinstance(bench.machine, Recorder)
    assert bench.machine.applied == [(2, b"a"), (3, b"a"), (4, b"b")]


def test_a_log_that_lacks_what_is_applied_stops_the_node(tmp_path: Path) -> None:
    machine = Recorder()
    machine.applied.append((7, b"x"))
    with pytest.raises(LogCorrupt, match="applied"):
        Bench(tmp_path, machine=machine)


# Bounds.


def test_proposals_are_bounded_in_size_number_and_bytes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ENTRY_PAYLOAD_SIZE_BYTES_MAX", 100)
    monkeypatch.setattr(limits, "PROPOSALS_OUTSTANDING_MAX", 5)
    monkeypatch.setattr(limits, "PROPOSALS_OUTSTANDING_SIZE_BYTES_MAX", 250)
    bench = replicating(tmp_path)
    with pytest.raises(ProposalTooLarge):
        propose(bench, payload=b"x" * 101)
    propose(bench, 2, b"x" * 100)
    with pytest.raises(TooManyProposals, match="bytes"):
        propose(bench, payload=b"x" * 100)
    propose(bench, 3)
    with pytest.raises(TooManyProposals, match="5 proposals"):
        propose(bench)
    bench.acknowledge("n1")
    bench.ready()
    propose(bench, 5)


def test_a_long_replay_is_cut_into_ticks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "APPLY_ENTRIES_PER_PASS_MAX", 10)
    bench = Bench(tmp_path)
    bench.answer_to("n1", append(1, (1, 0), entries(2, *[1] * 25), commit_index=26))
    assert bench.state.last_applied == 11
    bench.ready()
    bench.ready()
    assert bench.state.last_applied == 26


# ReadIndex (Raft thesis section 6.4).


def test_a_proposal_replaced_by_another_leader_is_an_unknown_outcome(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    [outcome] = propose(bench)
    bench.ready()
    bench.answer_to("n1", append(9, (2, bench.state.term), entries(3, 9), commit_index=3))
    assert isinstance(outcome.error, OutcomeUnknown)
    assert outcome.result is None


def test_only_the_proposer_of_the_very_entry_gets_its_result() -> None:
    proposals, outcome, other = Proposals(), Outcome(), Outcome()
    proposals.add(7, 2, 10, outcome)
    proposals.add(8, 2, 10, other)
    proposals.applied(7, 3, "of another")
    proposals.applied(8, 2, "its own")
    assert isinstance(outcome.error, OutcomeUnknown)
    assert outcome.result is None
    assert other.result == "its own"


def test_an_answer_to_an_older_leadership_says_nothing_of_this_log(tmp_path: Path) -> None:
    """n0 led before, with a longer log: what it sent then is answered when it leads again."""
    bench = Bench(tmp_path)
    bench.elect()
    bench.acknowledge("n1")
    bench.ready()
    other = Bench(tmp_path / "other")
    other.answer_to("n2", append(bench.state.term))
    late = other.answer_to("n0", append(bench.state.term - 1, (70, 0)))
    held = bench.match_index("n1")
    bench.core.receive("n1", late)
    bench.ready()
    assert bench.state.leads
    assert bench.match_index("n1") == held


def test_an_idle_follower_learns_the_commit_index_without_waiting_for_a_heartbeat(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    propose(bench)
    appends_to(bench, "n1")
    bench.acknowledge("n1")
    [message] = appends_to(bench, "n1", limits.COMMIT_NOTICE_INTERVAL_S)
    assert (message.commit_index, message.entries) == (3, ())


def test_messages_that_only_tell_of_commits_are_seldom(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    bench.wait(limits.COMMIT_NOTICE_INTERVAL_S)
    told = 0
    for _ in range(20):  # All within a moment: each entry is committed before the next one comes.
        propose(bench)
        appends_to(bench, "n1")
        bench.acknowledge("n1")
        told += len(appends_to(bench, "n1"))
    assert told <= 1
    [message] = appends_to(bench, "n1", limits.COMMIT_NOTICE_INTERVAL_S)
    assert (message.commit_index, message.entries) == (bench.state.log.last_index, ())


def test_while_entries_tell_of_commits_no_other_messages_do(tmp_path: Path) -> None:
    bench = replicating(tmp_path)
    told = 0
    for _ in range(20):
        propose(bench)
        appends_to(bench, "n1")
        bench.acknowledge("n1")
        told += len(appends_to(bench, "n1", limits.COMMIT_NOTICE_INTERVAL_S * 0.9))
    assert told <= 2  # One before the first entry that tells, and a heartbeat.
    [message] = appends_to(bench, "n1", limits.COMMIT_NOTICE_INTERVAL_S)
    assert (message.commit_index, message.entries) == (bench.state.log.last_index, ())


def test_a_late_refusal_of_an_acknowledged_entry_repeats_no_entries(tmp_path):
    bench = replicating(tmp_path)
    held = bench.match_index("n1")
    propose(bench, 3)
    assert any(each.entries for each in appends_to(bench, "n1"))
    bench.core.receive("n1", AppendResponse(bench.state.term, False, held, held, 0, 0))
    assert not any(each.entries for each in appends_to(bench, "n1"))
    assert bench.core.replication.caught_up("n1")


def test_the_window_closes_when_exactly_its_size_is_in_flight(tmp_path, monkeypatch):
    bench = replicating(tmp_path)
    monkeypatch.setattr(limits, "IN_FLIGHT_SIZE_BYTES_MAX", len(entries(1, 1)[0]))
    for expected in (1, 0):
        propose(bench)
        assert sum(len(each.entries) for each in appends_to(bench, "n1")) == expected
    bench.acknowledge("n1", bench.state.log.last_index - 1)
    assert sum(len(each.entries) for each in appends_to(bench, "n1")) == 1
