"""Three members play a scenario, and every message they send is in the transcript.

A line without `>` is a command; below it is everything that is sent because of it. Fields that are 0 or False
are left out.
"""

from __future__ import annotations

import random
from collections import deque
from pathlib import Path

import pytest

from consensus.config import Timing
from consensus.log.durable_log import DurableLog
from consensus.raft.core import RaftCore
from consensus.raft.messages import Contacts, Message
from tests.consensus.cores import Clock, Outcome, members
from tests.consensus.rocks import Recorder, RocksStore

TIMING = Timing()


class Group:
    """n0, n1 and n2. A member's clock moves only while it `waits`, until it sends something."""

    def __init__(self, path: Path) -> None:
        self.cut_off = ""
        self.clocks = {node_id: Clock() for node_id in ("n0", "n1", "n2")}
        self.cores = {
            node_id: RaftCore(
                node_id,
                members(3),
                log=DurableLog(RocksStore(path / node_id)),
                state_machine=Recorder(),
                timing=TIMING,
                clock=clock,
                rng=random.Random(1),
            )
            for node_id, clock in self.clocks.items()
        }
        for node_id, core in self.cores.items():
            for peer_id in sorted(self.cores.keys() - {node_id}):
                core.peer_identified(peer_id, self.cores[peer_id].state.incarnation)
                core.peer_connected(peer_id)

    def play(self, command: str) -> list[str]:
        """Does what it says, and delivers messages one by one until there are none."""
        node_id, verb, *rest = command.split()
        core = self.cores[node_id]
        match verb:
            case "proposes":
                core.propose(b"x", Outcome())
            case "hands":
                core.transfer.begin(rest[-1], Outcome())
            case "is":
                self.cut_off = node_id if rest[0] == "cut" else ""
        lines = [command]
        waiting = deque(self._ready(node_id))
        while verb == "waits" and not waiting:
            self.clocks[node_id].now += TIMING.tick_s
            waiting.extend(self._ready(node_id))
        while waiting:
            sender_id, target_id, message = waiting.popleft()
            lost = self.cut_off in (sender_id, target_id)
            lines.append(f"    {sender_id} > {target_id}  {_shown(message)}{'  (lost)' if lost else ''}")
            if not lost:
                self.cores[target_id].receive(sender_id, message)
                waiting.extend(self._ready(target_id))
        return lines

    def _ready(self, node_id: str) -> list[tuple[str, str, Message]]:
        return [
            (node_id, target_id, each)
            for outgoing in self.cores[node_id].ready()
            for target_id, messages in outgoing
            for each in messages
            if not isinstance(each, Contacts)
        ]


def _shown(message: Message) -> str:
    fields = {name: getattr(message, name) for name in message.__struct_fields__}
    if "entries" in fields:
        del fields["fingerprint"]
        fields["entries"] = len(fields["entries"])
    return " ".join([type(message).__name__, *(f"{name}={value}" for name, value in fields.items() if value)])


def check(group: Group, transcript: str) -> None:
    commands = [line for line in transcript.strip().splitlines() if ">" not in line]
    played = [line for command in commands for line in group.play(command)]
    assert "\n".join(played) == transcript.strip()


@pytest.fixture
def led_by_n0(tmp_path: Path) -> Group:
    group = Group(tmp_path)
    group.play("n0 waits")
    return group


FOUNDED = """
n0 waits
    n0 > n1  PreVote term=1 last_index=1
    n0 > n2  PreVote term=1 last_index=1
    n1 > n0  PreVoteResponse asked_term=1 granted=True
    n2 > n0  PreVoteResponse asked_term=1 granted=True
    n0 > n1  RequestVote term=1 last_index=1
    n0 > n2  RequestVote term=1 last_index=1
    n1 > n0  VoteResponse term=1 granted=True
    n2 > n0  VoteResponse term=1 granted=True
    n0 > n1  Append term=1 prev_index=1 entries=2 commit_index=1
    n0 > n2  Append term=1 prev_index=1 entries=2 commit_index=1
    n1 > n0  AppendResponse term=1 accepted=True log_index=3
    n2 > n0  AppendResponse term=1 accepted=True log_index=3
n0 proposes
    n0 > n1  Append term=1 prev_index=3 prev_term=1 entries=1 commit_index=3 retain_index=3
    n0 > n2  Append term=1 prev_index=3 prev_term=1 entries=1 commit_index=3 retain_index=3
    n1 > n0  AppendResponse term=1 accepted=True log_index=4
    n2 > n0  AppendResponse term=1 accepted=True log_index=4
"""


def test_the_first_leader_is_elected_by_all_and_commits(tmp_path: Path) -> None:
    check(Group(tmp_path), FOUNDED)


AWAY = """
n2 is cut off
n0 proposes
    n0 > n1  Append term=1 prev_index=3 prev_term=1 entries=1 commit_index=3 retain_index=3
    n0 > n2  Append term=1 prev_index=3 prev_term=1 entries=1 commit_index=3 retain_index=3  (lost)
    n1 > n0  AppendResponse term=1 accepted=True log_index=4
n2 is back
n0 waits
    n0 > n1  Append term=1 prev_index=4 prev_term=1 commit_index=4 retain_index=3
    n1 > n0  AppendResponse term=1 accepted=True log_index=4
n0 waits
    n0 > n1  Append term=1 prev_index=4 prev_term=1 commit_index=4 retain_index=3
    n0 > n2  Append term=1 prev_index=4 prev_term=1 commit_index=4 retain_index=3
    n1 > n0  AppendResponse term=1 accepted=True log_index=4
    n2 > n0  AppendResponse term=1 log_index=4 conflict_index=4
    n0 > n2  Append term=1 prev_index=3 prev_term=1 entries=1 commit_index=4 retain_index=3
    n2 > n0  AppendResponse term=1 accepted=True log_index=4
"""


def test_a_member_that_was_away_is_brought_up_to_date(led_by_n0: Group) -> None:
    check(led_by_n0, AWAY)


DEPOSED = """
n0 is cut off
n0 proposes
    n0 > n1  Append term=1 prev_index=3 prev_term=1 entries=1 commit_index=3 retain_index=3  (lost)
    n0 > n2  Append term=1 prev_index=3 prev_term=1 entries=1 commit_index=3 retain_index=3  (lost)
n1 waits
    n1 > n0  PreVote term=2 last_index=3 last_term=1  (lost)
    n1 > n2  PreVote term=2 last_index=3 last_term=1
    n2 > n1  PreVoteResponse term=1 asked_term=2
n2 waits
    n2 > n0  PreVote term=2 last_index=3 last_term=1  (lost)
    n2 > n1  PreVote term=2 last_index=3 last_term=1
    n1 > n2  PreVoteResponse term=1 asked_term=2 granted=True
    n2 > n0  RequestVote term=2 last_index=3 last_term=1  (lost)
    n2 > n1  RequestVote term=2 last_index=3 last_term=1
    n1 > n2  VoteResponse term=2 granted=True
    n2 > n0  Append term=2 prev_index=3 prev_term=1 entries=1 commit_index=1  (lost)
    n2 > n1  Append term=2 prev_index=3 prev_term=1 entries=1 commit_index=1
    n1 > n2  AppendResponse term=2 accepted=True log_index=4
n0 is back
n2 waits
    n2 > n1  Append term=2 prev_index=4 prev_term=2 commit_index=4
    n1 > n2  AppendResponse term=2 accepted=True log_index=4
n2 waits
    n2 > n0  Append term=2 prev_index=3 prev_term=1 commit_index=3
    n2 > n1  Append term=2 prev_index=4 prev_term=2 commit_index=4
    n0 > n2  AppendResponse term=2 accepted=True log_index=3
    n1 > n2  AppendResponse term=2 accepted=True log_index=4
    n2 > n0  Append term=2 prev_index=3 prev_term=1 entries=1 commit_index=4 retain_index=3
    n0 > n2  AppendResponse term=2 accepted=True log_index=4
"""


def test_an_old_leaders_entries_give_way_to_those_of_the_next(led_by_n0: Group) -> None:
    check(led_by_n0, DEPOSED)


HANDED = """
n0 hands over to n1
    n0 > n1  TimeoutNow term=1
    n1 > n0  RequestVote term=2 last_index=3 last_term=1 transfer=True
    n1 > n2  RequestVote term=2 last_index=3 last_term=1 transfer=True
    n0 > n1  VoteResponse term=2 granted=True
    n2 > n1  VoteResponse term=2 granted=True
    n1 > n0  Append term=2 prev_index=3 prev_term=1 entries=1 commit_index=1
    n1 > n2  Append term=2 prev_index=3 prev_term=1 entries=1 commit_index=1
    n0 > n1  AppendResponse term=2 accepted=True log_index=4
    n2 > n1  AppendResponse term=2 accepted=True log_index=4
"""


def test_a_leader_hands_over_without_an_election_timeout(led_by_n0: Group) -> None:
    check(led_by_n0, HANDED)
