"""Linearizable reads: ReadIndex and leases (thesis sections 6.4 and 6.4.1).

ReadIndex: one confirmation round is open at a time, shared by all reads that wait for it. A read joins the
next round to begin, never one whose messages have been sent. Every append message carries the number of the
round, and followers echo it.

Leases save these messages. A member that has heard its leader elects nobody, itself included, for
`election_s_min` of its own clock, even when the leader's connection is closed, and even after a restart
(election.py). So for that long from the start of a round that a quorum has answered, nobody else can be
elected, and this leader's state is the latest. The lease is shorter by the drift allowed between clocks.

Each answer says how long its sender keeps this promise. Only a promise that is long enough counts for a
lease, so members may be configured differently: without a majority that has leases, reads use rounds. The
promise is on disk before it is given. It does not bind a member that the leader itself told to campaign, so a
leader that transfers its leadership has no lease for the rest of its term.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from operator import attrgetter

from consensus import limits
from consensus.config import ReadLease
from consensus.errors import ReadFailed
from consensus.raft.progress import Progress
from consensus.raft.proposals import Completion, fail, succeed
from consensus.raft.replication import Replication
from consensus.raft.state import State


class Reads:
    """Reads that are pending on this leader."""

    def __init__(self, state: State, replication: Replication, read_lease: ReadLease | None) -> None:
        self._state = state
        self._replication = replication
        self._read_lease = read_lease
        self._leases = False
        self._lease_until = -math.inf
        self._round_began_at = -math.inf
        self._round_open = False
        self._read_index = 0
        self._waiting: list[Completion] = []
        self._next: list[Completion] = []

    def begin_leadership(self) -> None:
        self._leases = self._read_lease is not None
        self._lease_until = self._round_began_at = -math.inf

    def give_up_lease(self) -> None:
        """Disables lease reads for this term: a leadership transfer can elect a leader during the lease."""
        self._leases = False

    def add(self, completion: Completion) -> None:
        """Completes with None once a read is linearizable, or fails with ReadFailed.

        Raises NotLeader, and ReadFailed when too many wait.
        """
        self._state.check_leads()
        if len(self._next) + len(self._waiting) >= limits.READS_WAITING_MAX:
            raise ReadFailed("too many reads wait for the leader to confirm itself")
        self._next.append(completion)

    def is_confirmed(self) -> bool:
        """Whether a read is linearizable now, without a round.

        That is so on a leader that has applied all commits, and has a lease or is the only voter.
        """
        state = self._state
        if not state.leads or state.last_applied != state.commit_index or not state.committed_in_term:
            return False
        return self._has_lease() or state.membership.has_quorum({state.node_id})

    def _has_lease(self) -> bool:
        return self._leases and self._state.clock() < self._lease_until

    def advance(self) -> None:
        """Advances the pending reads, and renews the lease.

        (1) An entry of this term is committed; (2) the commit index becomes the read index; (3) a quorum
        answers a round begun after that; (4) the state machine has applied the read index.
        """
        if not (self._next or self._round_open or self._leases or self._replication.any_in_doubt()):
            return
        state, now = self._state, self._state.clock()
        if not state.committed_in_term:
            return
        if self._has_lease() and state.last_applied == state.commit_index:
            passing, self._next = self._next, []
            _pass(passing)
        for _ in range(2):  # Without followers a round is confirmed as soon as it begins.
            if self._round_open and self._confirmed():
                if self._read_lease is not None and self._promised():
                    length_s = self._read_lease.length_s(state.timing.election_s_min)
                    self._lease_until = max(self._lease_until, self._round_began_at + length_s)
                self._finish_round(state.last_applied)
            renews = self._leases and now - self._round_began_at >= state.timing.heartbeat_s
            wanted = self._next or renews or self._replication.any_in_doubt()
            if self._round_open or not wanted:
                return
            self._begin_round(now)

    def _begin_round(self, now: float) -> None:
        self._round_open, self._round_began_at = True, now
        self._waiting, self._next = self._next, []
        self._read_index = self._state.commit_index
        self._state.read_round += 1
        self._replication.heartbeat()

    def _confirmed(self) -> bool:
        """Whether a majority of the voters, this one included, has answered a message of the open round."""
        return self._has_quorum(attrgetter("confirmed_round"))

    def _promised(self) -> bool:
        """Whether a majority, in this heartbeat round, promised not to vote for the duration of a lease."""
        return self._has_quorum(attrgetter("promised_round"))

    def _has_quorum(self, round_of: Callable[[Progress], int]) -> bool:
        """Whether a majority of the voters, counting this leader, has answered the current heartbeat round.

        A follower that has lost entries does not count: it may also have forgotten a later leader.
        """
        state = self._state
        reached = {state.node_id}
        for peer_id, each in self._replication.progress.items():
            if round_of(each) >= state.read_round and not each.forgotten:
                reached.add(peer_id)
        return state.membership.has_quorum(reached)

    def _finish_round(self, last_applied: int) -> None:
        """Completes the reads of a confirmed round, once the read index is applied."""
        if last_applied >= self._read_index:
            waiting, self._waiting, self._round_open = self._waiting, [], False
            _pass(waiting)

    def fail(self, reason: str) -> None:
        waiting = self._waiting + self._next
        self._waiting, self._next, self._round_open = [], [], False
        for each in waiting:
            fail(each, ReadFailed(reason))


def _pass(reads: list[Completion]) -> None:
    for each in reads:
        succeed(each)
