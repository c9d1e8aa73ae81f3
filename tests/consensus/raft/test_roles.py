"""PySyncObj's automaton for role, term and vote, as consensus/raft/roles.py holds it."""

from __future__ import annotations

import inspect
import re
from pathlib import Path

import pysyncobj.syncobj
from pysyncobj import _RAFT_STATE
from pysyncobj.version import VERSION

from consensus.config import Role, Timing
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.membership import Membership
from consensus.raft import roles
from consensus.raft.roles import Roles
from consensus.raft.state import State
from tests.consensus.rocks import RocksStore


def test_the_version_is_the_one_that_was_read() -> None:
    assert VERSION == roles.STOCK_VERSION == "0.3.17"
    assert list(Role) == [_RAFT_STATE.FOLLOWER, _RAFT_STATE.CANDIDATE, _RAFT_STATE.LEADER]


def test_every_private_name_exists_in_the_stock_engine() -> None:
    names = set(re.findall(r"_SyncObj(__\w+)", inspect.getsource(roles)))
    # Names inside the stock class's own source are not mangled yet.
    source = inspect.getsource(pysyncobj.syncobj.SyncObj)
    assert {name for name in names if f"self.{name}" not in source} == set()
    assert names


TRANSCRIPT = """
start        follower  term=0 vote=None leader=None
campaign     candidate term=1 vote=n0   leader=None
campaign     candidate term=2 vote=n0   leader=None
vote n1      candidate term=2 vote=n0   leader=None
win          leader    term=2 vote=n0   leader=n0
vote n1      leader    term=2 vote=n0   leader=n0
adopt 5      follower  term=5 vote=None leader=None
vote n1      follower  term=5 vote=n1   leader=None
vote n2      follower  term=5 vote=n1   leader=None
vote n1      follower  term=5 vote=n1   leader=None
follow n1    follower  term=5 vote=n1   leader=n1
restart      follower  term=5 vote=n1   leader=None
campaign     candidate term=6 vote=n0   leader=None
follow n2    follower  term=6 vote=n0   leader=n2
campaign     candidate term=7 vote=n0   leader=None
win          leader    term=7 vote=n0   leader=n0
step down    follower  term=7 vote=n0   leader=None
"""


def test_the_transitions(tmp_path: Path) -> None:
    """Thesis figure 3.3, and one vote a term; term and vote outlive a restart."""
    store = RocksStore(tmp_path)

    def start() -> tuple[State, Roles]:
        state = State("n0", Membership(), log=DurableLog(store), timing=Timing(), clock=lambda: 0.0)
        return state, Roles(state)

    state, automaton = start()
    state.log.append_new(0, Kind.NO_OP, b"")
    for line in TRANSCRIPT.strip().splitlines():
        step, expected = line[:13].strip(), line[13:].split()
        match step.split():
            case ["restart"]:
                state.log.sync()
                state, automaton = start()
            case ["campaign"]:
                automaton.campaign()
            case ["win"]:
                automaton.win()
            case ["step", "down"]:
                automaton.follow(None)
            case ["follow", leader_id]:
                automaton.follow(leader_id)
            case ["adopt", term]:
                automaton.adopt(int(term))
            case ["vote", candidate_id]:
                assert automaton.vote(candidate_id) is (f"vote={candidate_id}" in expected)
            case _:
                assert step == "start"
        shown = f"{state.role.name.lower()} term={state.term} vote={state.voted_for} leader={state.leader_id}"
        assert shown.split() == expected, step
        assert (state.log.current_term, state.log.voted_for) == (state.term, state.voted_for)
