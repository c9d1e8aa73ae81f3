"""Membership changes on a core: when one may be made, who counts, and what happens to a lost disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus import limits, membership
from consensus.config import Role
from consensus.errors import MalformedMessage, NotLeader, OutcomeUnknown, TransferFailed
from consensus.log import record
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.membership import Member, Membership, MembershipRefused
from consensus.raft.messages import (
    Append,
    Contacts,
    PreVote,
    PreVoteResponse,
    RequestVote,
    TimeoutNow,
    VoteResponse,
)
from tests.consensus.cores import TIMING, Bench, Outcome, append, entries, members

NEWCOMER = Member("n3", "z3", "h", 7503)
OTHER_DISK = b"o" * 16


def leading(path: Path, size: int = 3) -> Bench:
    """n0 leads, and its no-op is committed."""
    bench = Bench(path, size)
    bench.elect()
    commit(bench)
    return bench


def commit(bench: Bench, *ids: str) -> None:
    """These acknowledge everything (n1, when none are named)."""
    for peer_id in ids or ("n1",):
        bench.acknowledge(peer_id)
    bench.ready()


def greet(bench: Bench, peer_id: str, incarnation: bytes) -> None:
    bench.core.peer_identified(peer_id, incarnation)
    bench.core.peer_connected(peer_id)


def refusal(call: object, *arguments: object) -> str:
    with pytest.raises(MembershipRefused) as refused:
        call(*arguments)  # type: ignore[operator]
    return refused.value.reason


def membership_record(index: int, term: int, changed: Membership) -> bytes:
    return record.encode(index, term, Kind.MEMBERSHIP, membership.encode(changed))


# One change at a time (F9).


def test_no_change_before_the_no_op_of_the_term_is_committed(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.elect()
    assert refusal(bench.core.changes.add_learner, NEWCOMER, Outcome()) == "not-ready"
    commit(bench)
    bench.core.changes.add_learner(NEWCOMER, Outcome())


def test_no_change_while_another_is_not_committed(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    first, second = Outcome(), Outcome()
    bench.core.changes.remove("n2", first)
    assert refusal(bench.core.changes.add_learner, NEWCOMER, second) == "change-in-progress"
    bench.ready()
    assert not first.told
    commit(bench)
    assert (first.told, first.error) == (True, None)
    bench.core.changes.add_learner(NEWCOMER, second)


def test_the_status_shows_a_change_until_it_is_committed(tmp_path):
    bench = leading(tmp_path)
    bench.core.changes.remove("n2", Outcome())
    bench.ready()
    assert bench.core.status().change_pending
    commit(bench)
    assert not bench.core.status().change_pending


def test_only_a_leader_that_stays_changes_anything(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    with pytest.raises(NotLeader):
        bench.core.changes.remove("n2", Outcome())
    bench.elect()
    commit(bench)
    bench.core.transfer.begin("n1", Outcome())
    assert refusal(bench.core.changes.remove, "n2", Outcome()) == "not-ready"


def test_a_change_that_another_leader_overwrites_is_forgotten(tmp_path: Path) -> None:
    """Thesis section 4.1: a server goes back to the membership before."""
    bench = leading(tmp_path)
    outcome = Outcome()
    bench.core.changes.remove("n2", outcome)
    bench.ready()
    assert bench.state.membership.ids == {"n0", "n1"}
    index = bench.state.membership_index
    term = bench.state.term + 1
    bench.answer_to("n1", append(term, (index - 1, 1), entries(index, term), commit_index=index))
    assert isinstance(outcome.error, OutcomeUnknown)
    assert bench.state.membership.ids == {"n0", "n1", "n2"}
    assert bench.state.membership_committed


def test_no_removal_that_the_rest_could_not_commit(tmp_path: Path) -> None:
    """n2 is silent: without n1, n0 would wait for it, for ever if n2 has lost its disk."""
    bench = leading(tmp_path)
    assert refusal(bench.core.changes.remove, "n1", Outcome()) == "quorum-at-risk"
    bench.acknowledge("n2")
    bench.core.peer_disconnected("n2")
    assert refusal(bench.core.changes.remove, "n1", Outcome()) == "quorum-at-risk"
    bench.core.peer_connected("n2")
    bench.core.changes.remove("n1", Outcome())
    assert bench.state.membership.ids == {"n0", "n2"}


def test_a_silent_voter_can_be_removed(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    bench.core.changes.remove("n2", Outcome())
    assert bench.state.membership.ids == {"n0", "n1"}


# Who counts.


def test_a_removed_voter_is_not_counted_any_more(tmp_path: Path) -> None:
    bench = leading(tmp_path, size=4)
    commit(bench, "n2")
    bench.core.changes.remove("n3", Outcome())
    bench.ready()
    before = bench.state.commit_index
    commit(bench, "n3")
    assert bench.state.commit_index == before
    commit(bench, "n1")
    assert bench.state.commit_index == before + 1


def test_a_removed_member_hears_that_it_is_committed_and_then_nothing(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    commit(bench, "n1", "n2")
    bench.core.changes.remove("n2", Outcome())
    sent = bench.ready()
    assert any(target == "n2" and isinstance(each, Append) and each.entries for target, each in sent)
    bench.acknowledge("n2")
    bench.acknowledge("n1")
    last = [each for target, each in bench.ready() if target == "n2"]
    assert [each.commit_index for each in last if isinstance(each, Append)] == [bench.state.commit_index]
    assert not any(target == "n2" for target, _ in bench.wait(1.0))


def test_a_learner_gets_the_log_and_is_not_counted(tmp_path: Path) -> None:
    bench = leading(tmp_path, size=1)
    bench.core.changes.add_learner(NEWCOMER, Outcome())
    greet(bench, "n3", OTHER_DISK)
    sent = bench.wait(2 * TIMING.heartbeat_s)
    assert bench.state.membership_committed
    assert any(target == "n3" and isinstance(each, Append) for target, each in sent)
    bench.core.propose(b"x", Outcome())
    bench.ready()
    assert bench.state.commit_index == bench.state.log.last_index
    bench.wait(2 * TIMING.leader_fallback_s)
    assert bench.state.leads


def test_a_learner_is_promoted_when_it_has_caught_up(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    bench.core.changes.add_learner(NEWCOMER, Outcome())
    bench.ready()
    commit(bench)
    assert refusal(bench.core.changes.promote, "n3", Outcome()) == "not-caught-up"
    greet(bench, "n3", OTHER_DISK)
    bench.ready()
    assert bench.state.membership["n3"].incarnation == OTHER_DISK
    commit(bench)
    assert refusal(bench.core.changes.promote, "n3", Outcome()) == "not-caught-up"
    bench.acknowledge("n3", 1)
    for _ in range(limits.CAUGHT_UP_LAG_ENTRIES_MAX):
        bench.core.propose(b"x", Outcome())
    assert refusal(bench.core.changes.promote, "n3", Outcome()) == "not-caught-up"
    commit(bench, "n1", "n3")
    bench.core.changes.promote("n3", Outcome())
    commit(bench)
    assert not bench.state.membership_committed  # Three of four.
    commit(bench, "n2")
    assert (bench.state.membership_committed, len(bench.state.membership.voters)) == (True, 4)


def test_a_learner_never_stands(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    without_me = members(3).removed("n0").with_learner(Member("n4", "", "h", 1))
    lost = members(3, known=True).with_incarnation("n0", bench.state.incarnation)
    for changed in (lost, without_me):
        index = bench.state.log.last_index + 1
        row = membership_record(index, 1, changed)
        bench.answer_to("n1", append(1, (index - 1, bench.state.log.last_term), (row,), commit_index=index))
        assert bench.wait(3 * TIMING.election_s_max) == []
        bench.core.receive("n1", TimeoutNow(1))
        assert bench.ready() == []
        assert (bench.state.role, bench.state.leader_id) == (Role.FOLLOWER, None)


def test_a_removed_server_votes_and_stands_until_that_is_committed(tmp_path: Path) -> None:
    """Thesis section 4.2.2 and figure 4.6: its log may be the only one that is new enough."""
    bench = Bench(tmp_path, 2)
    row = membership_record(2, 1, members(2).removed("n0"))
    bench.answer_to("n1", append(1, (1, 0), (row,)))
    asked = [each for target, each in bench.wait(2 * TIMING.election_s_max) if target == "n1"]
    assert isinstance(asked[0], PreVote)
    assert bench.state.role is Role.FOLLOWER  # It does not count itself.
    bench.core.receive("n1", PreVoteResponse(1, 2, True))
    assert any(isinstance(each, RequestVote) for _, each in bench.ready())
    bench.core.receive("n1", VoteResponse(2, True))
    assert bench.state.leads
    with pytest.raises(NotLeader):
        bench.core.propose(b"x", Outcome())
    commit(bench)
    assert bench.state.membership_committed
    assert bench.state.role is Role.FOLLOWER
    assert bench.state.departed


def test_a_leader_that_removes_itself_hands_over_once_that_is_committed(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    commit(bench, "n2")
    outcome = Outcome()
    bench.core.changes.remove("n0", outcome)
    with pytest.raises(NotLeader):
        bench.core.propose(b"x", Outcome())
    bench.ready()
    bench.acknowledge("n1")
    assert bench.ready() == [] or not bench.state.membership_committed  # One of two others.
    assert bench.state.leads
    bench.acknowledge("n2")
    sent = bench.ready()
    assert (outcome.told, outcome.error) == (True, None)
    assert ("n1", TimeoutNow(bench.state.term)) in sent
    assert (bench.state.role, bench.state.departed) == (Role.FOLLOWER, True)
    assert bench.wait(3 * TIMING.election_s_max) == []


def test_the_last_voter_stays(tmp_path: Path) -> None:
    bench = leading(tmp_path, size=1)
    assert refusal(bench.core.changes.remove, "n0", Outcome()) == "last-voter"


def test_the_leadership_goes_to_voters_only(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    bench.core.changes.add_learner(NEWCOMER, Outcome())
    greet(bench, "n3", OTHER_DISK)
    commit(bench)
    commit(bench)
    with pytest.raises(TransferFailed):
        bench.core.transfer.begin("n3", Outcome())
    for peer_id in ("n1", "n2"):
        bench.core.peer_disconnected(peer_id)
    with pytest.raises(TransferFailed, match="no other voter"):
        bench.core.transfer.begin(None, Outcome())


def test_learners_keep_no_leader_in_office_and_confirm_no_read(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    bench.core.changes.add_learner(NEWCOMER, Outcome())
    greet(bench, "n3", OTHER_DISK)
    commit(bench)
    commit(bench)
    read = Outcome()
    bench.core.reads.add(read)
    bench.ready()
    bench.acknowledge("n3", read_round=bench.state.read_round)
    bench.ready()
    assert not read.told
    bench.clock.now += TIMING.leader_fallback_s / 2
    for _ in range(int(TIMING.leader_fallback_s / TIMING.heartbeat_s) + 2):
        bench.acknowledge("n3", read_round=bench.state.read_round)
        bench.wait(TIMING.heartbeat_s)
    assert not bench.state.leads


# The log keeps it.


def test_the_membership_survives_restart_and_compaction(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    bench.core.changes.remove("n2", Outcome())
    bench.ready()
    commit(bench)
    changed, index = bench.state.membership, bench.state.membership_index
    for _ in range(3):
        bench.core.propose(b"x", Outcome())
    commit(bench)
    for first in (index, index + 2):
        log = DurableLog(bench.store)
        assert (log.memberships.at(index), log.memberships.at(index - 1)) != (None, None)
        log.delete_before(first)
        log.append_new(log.current_term, Kind.NO_OP, b"")
        log.sync()
        again = DurableLog(bench.store)
        assert again.memberships.latest is not None
        assert (again.memberships.latest.index, again.memberships.latest.membership) == (index, changed)
        assert again.memberships.at(again.first_index) == again.memberships.latest


def test_an_entry_that_is_no_membership_is_refused_before_it_changes_anything(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    wrong = record.encode(2, 1, Kind.MEMBERSHIP, membership.encode(Membership()))
    with pytest.raises(MalformedMessage):
        bench.core.receive("n1", append(1, (1, 0), (wrong,)))
    assert (bench.state.term, bench.state.log.last_index) == (0, 1)


# Who may be reached.


def test_a_member_that_was_away_learns_whom_to_let_in(tmp_path: Path) -> None:
    bench = leading(tmp_path)
    newer = members(3).removed("n2").with_learner(NEWCOMER)
    bench.core.receive("n1", Contacts(9, newer))
    assert bench.state.known_memberships == (members(3), newer)
    assert bench.state.membership == members(3)
    bench.core.receive("n1", Contacts(8, members(1)))
    assert bench.state.known_memberships[-1] == newer
    bench.core.peer_connected("n1")
    told = [each for step in bench.core.ready() for target, sent in step for each in sent if target == "n1"]
    assert told[0] == Contacts(9, newer)  # Others may have missed it, too.
