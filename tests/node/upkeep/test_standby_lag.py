"""The lag of a standby in seconds, on a clock that the test moves."""

from __future__ import annotations

import pytest

from consensus.config import MemberStatus, ReplicaStatus, Role
from consensus.membership import Member, Membership
from node.api.v1.cluster_view import cluster_view
from node.upkeep import standby_lag
from node.upkeep.standby_lag import StandbyLag


class Node:
    membership = Membership(
        (
            Member("a", "z", "h", 1),
            Member("b", "z", "h", 2),
            Member("s", "far", "h", 3, voter=False, standby=True),
        )
    )

    def __init__(self, node_id, now_s):
        self.id, self.now_s, self.leader_id = node_id, now_s, "a"
        self.commit, self.match, self.silent_s = 10, 10, 0.0
        self.sent = []
        self.lag = StandbyLag(self, lambda: self.now_s)
        self.lag.check()

    def notify(self, peer_id, body):
        self.sent.append(body)

    def status(self):
        role = Role.LEADER if self.leader_id == self.id else Role.FOLLOWER
        standby = MemberStatus("s", "far", self.match, True, False, True, self.silent_s, standby=True)
        members = (*(MemberStatus(each, "z", self.commit, True) for each in "ab"), standby)
        return ReplicaStatus(
            self.id, role, 1, self.leader_id, self.commit, self.commit, 1, self.commit, members
        )

    def after(self, seconds, *, writes=0):
        for _ in range(seconds):
            self.now_s += 1
            self.commit += writes
            self.lag.check()
        return self.lag.lags_s().get("s")

    def warnings(self):
        view = cluster_view("c", self.status(), self.membership, {}, (), self.lag.lags_s())
        return {each.kind for each in view.warnings} & {"standby-behind", "learner-ready"}


def test_the_lag_is_the_age_of_the_first_missing_write_and_not_the_idle_time():
    leader = Node("a", 0.0)
    assert (leader.after(100), leader.warnings()) == (0, set())
    assert (leader.after(21, writes=1), leader.warnings()) == (20, {"standby-behind"})
    leader.match += 15
    assert leader.after(0) == 5
    assert leader.after(3) == 8
    leader.match = leader.commit
    assert (leader.after(1), leader.warnings()) == (0, set())


def test_an_absent_standby_lags_without_writes_and_across_leaders():
    leader, follower = Node("a", 0.0), Node("b", 5000.0)
    assert follower.after(1) is None
    leader.silent_s = 5.0
    assert leader.after(30) == 30
    follower.lag.take("s", leader.sent[-1])
    assert follower.after(0) is None
    follower.lag.take("a", leader.sent[-1])
    assert follower.after(1) == 30
    follower.leader_id, follower.match = "b", 0
    assert follower.after(4) == 35


def test_a_standby_without_voters_counts_on():
    leader, standby = Node("a", 0.0), Node("s", 77.0)
    standby.lag.take("a", leader.sent[-1])
    assert standby.after(1) == 0
    standby.leader_id = None
    assert standby.after(59) == 60


def test_a_long_lag_needs_bounded_memory_and_is_not_understated(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(standby_lag, "SAMPLES_MAX", 64)
    leader = Node("a", 0.0)
    assert leader.after(1001, writes=1) == 1000
    assert len(leader.lag._samples) <= 64
    leader.match += 900
    assert 100 <= leader.after(0) <= 1000
    leader.match += 80
    assert leader.after(0) == 20
