"""A member whose disk was restored from an old copy: the same incarnation, without what it acknowledged."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from consensus.membership import Location, Membership
from consensus.raft.messages import AppendResponse, VoteResponse
from tests.consensus.cores import TIMING, Bench, Outcome, append, members
from tests.consensus.raft.test_incarnations import with_known_disks
from tests.consensus.raft.test_membership_changes import commit, membership_record

HELD = 2


def deny(bench: Bench, *read_rounds: int) -> None:
    """n1 answers to messages of these rounds that its log ends at entry HELD; n2 answers as it should."""
    for read_round in read_rounds:
        bench.wait(1.1 * TIMING.heartbeat_s)
        asked = bench.state.log.last_index
        bench.core.receive("n1", AppendResponse(bench.state.term, False, asked, HELD + 1, 0, read_round))
        bench.acknowledge("n2")
        bench.ready()


def test_who_lacks_what_it_acknowledged_loses_its_vote_until_it_has_caught_up(tmp_path: Path) -> None:
    bench = with_known_disks(tmp_path)
    before = bench.state.membership
    bench.core.peer_connected("n1")  # After its restart.
    old_round = bench.state.read_round
    deny(bench, old_round)
    assert bench.state.membership == before
    assert bench.state.read_round == old_round + 1, "no answer would tell whether the refusal came late"
    deny(bench, old_round + 1)
    n1 = bench.state.membership["n1"]
    assert (n1.voter, n1.returning, n1.incarnation) == (False, True, before["n1"].incarnation)
    assert bench.match_index("n1") == 0
    commit(bench, "n2")
    assert bench.state.membership_committed
    commit(bench, "n1", "n2")
    bench.ready()
    commit(bench, "n1", "n2")
    assert bench.state.membership == before


def test_what_was_forgotten_does_not_commit_anything(tmp_path: Path) -> None:
    bench = with_known_disks(tmp_path)
    bench.core.propose(b"x", Outcome())
    bench.ready()
    committed = bench.state.commit_index
    bench.core.peer_connected("n1")
    for _ in range(2):
        bench.wait(1.1 * TIMING.heartbeat_s)
        denied = AppendResponse(bench.state.term, False, committed, HELD + 1, 0, bench.state.read_round)
        bench.core.receive("n1", denied)
        bench.acknowledge("n2", committed)
        bench.ready()
    assert not bench.state.membership["n1"].voter
    bench.acknowledge("n1")  # Of the learner that it is now.
    bench.ready()
    assert bench.state.commit_index == committed


def test_a_follower_that_has_forgotten_confirms_no_read(tmp_path: Path) -> None:
    bench = with_known_disks(tmp_path)
    state, read = bench.state, Outcome()
    bench.core.peer_disconnected("n2")
    bench.core.reads.add(read)
    bench.ready()
    denied = AppendResponse(state.term, False, state.log.last_index, HELD + 1, 0, state.read_round)
    bench.core.receive("n1", denied)
    bench.ready()
    assert not read.told
    n1 = bench.core.status().members[1]
    assert (n1.voter, n1.forgotten, n1.caught_up) == (True, True, False)
    bench.core.peer_connected("n2")
    bench.acknowledge("n2", read_round=state.read_round)
    bench.ready()
    assert (read.told, read.error) == (True, None)
    assert not any(each.forgotten for each in bench.core.status().members)


def test_answers_that_come_late_take_no_vote(tmp_path: Path) -> None:
    """However many they are: each was overtaken by what n1 has acknowledged since."""
    bench = with_known_disks(tmp_path)
    before = bench.state.membership
    deny(bench, *[bench.state.read_round] * 10)
    assert bench.state.membership == before


def test_a_leader_that_has_lost_its_vote_gets_it_back(tmp_path: Path) -> None:
    """It was elected before it knew that the others had committed that; nobody else would give it back."""
    bench = Bench(tmp_path)
    known = members(3, known=True)
    own = msgspec.structs.replace(known["n0"], incarnation=bench.state.incarnation)
    before = Membership((own, known["n1"], known["n2"]))
    records = [membership_record(2, 1, before), membership_record(3, 1, before.without_vote("n0"))]
    bench.answer_to("n1", append(1, records=tuple(records), commit_index=2))
    assert not bench.state.membership["n0"].voter
    bench.stand()
    for peer_id in ("n1", "n2"):
        bench.core.receive(peer_id, VoteResponse(bench.state.term, True))
    bench.ready()
    assert bench.state.leads
    commit(bench, "n1", "n2")
    assert (bench.state.membership, bench.state.membership_committed) == (before, False)
    commit(bench, "n1", "n2")
    assert (bench.state.membership, bench.state.membership_committed) == (before, True)


@pytest.mark.parametrize("has_other_entry", [False, True])
def test_a_short_log_and_another_entry_each_prove_a_loss(tmp_path, has_other_entry):
    bench = with_known_disks(tmp_path)
    state, held = bench.state, bench.match_index("n1")
    bench.core.propose(b"x", Outcome())
    bench.core.reads.add(Outcome())
    bench.ready()
    refusal = (held, held, state.term + 1) if has_other_entry else (held + 1, held, 0)
    bench.core.receive("n1", AppendResponse(state.term, False, *refusal, state.read_round))
    assert bench.core.status().members[1].forgotten


def test_a_vote_that_cannot_be_taken_yet_holds_up_no_other_change(tmp_path):
    bench = with_known_disks(tmp_path)
    state = bench.state
    bench.core.peer_disconnected("n2")
    bench.core.reads.add(Outcome())
    bench.ready()
    denied = AppendResponse(state.term, False, state.log.last_index, HELD + 1, 0, state.read_round)
    bench.core.receive("n1", denied)
    bench.core.located("n1", Location("moved", 7501))
    bench.ready()
    assert bench.core.status().members[1].forgotten
    assert (state.membership["n1"].voter, state.membership["n1"].host) == (True, "moved")
