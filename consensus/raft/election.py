"""Elections: campaigns, votes, and how long a silent leader is trusted.

Thesis sections 3.4, 3.6.1 and 9.6. The transitions themselves are PySyncObj's (roles.py).
"""

from __future__ import annotations

import math
import random
from dataclasses import dataclass, field

from consensus import limits
from consensus.config import Role
from consensus.membership import Membership
from consensus.raft.messages import PreVote, PreVoteResponse, RequestVote, TimeoutNow, VoteResponse
from consensus.raft.roles import Roles
from consensus.raft.start_wait import StartWait
from consensus.raft.state import State


@dataclass(slots=True)
class Ballot:
    """A campaign for `term`, and the members that granted it their vote.

    `pre_vote`: it only asks whether this member could win. `transfer`: the leader told it to campaign.
    """

    term: int
    pre_vote: bool
    transfer: bool = False
    asked_at: float = -math.inf
    granted: set[str] = field(default_factory=set)


class Election:
    """Decides when this member campaigns and votes. `leases` lets leaders hold read leases (reads.py)."""

    def __init__(self, state: State, roles: Roles, rng: random.Random, *, leases: bool) -> None:
        self._state = state
        self._roles = roles
        self._rng = rng
        self._log = state.log
        self._clock = state.clock
        self._timing = state.timing
        self._leases = leases
        self._ballot: Ballot | None = None
        self._deadline = math.inf
        self._heard_at = -math.inf
        self._started_at = state.clock()
        self.start_wait = StartWait(state)
        self.promise_us = math.floor(1e6 * state.timing.election_s_min) if leases else 0
        # This member may have answered a leader with this promise just before a restart.
        former_us = self._log.identity.promise_us
        self._bound_until = self._clock() + former_us / 1e6 if former_us else None
        self._log.identity.promise(max(former_us, self.promise_us))

    # The timer.

    def reset_timer(self) -> None:
        """Randomized election timeout (thesis section 3.4)."""
        timeout_s = self._rng.uniform(self._timing.election_s_min, self._timing.election_s_max)
        self._deadline = self._clock() + timeout_s

    def hasten(self) -> None:
        """Shortens the timeout to a small random delay, which avoids split votes.

        It can be far below an election timeout, because pre-vote keeps needless campaigns harmless.
        """
        delay_s = self._rng.uniform(self._timing.hastened_s_min, self._timing.hastened_s_max)
        self._deadline = min(self._deadline, self._clock() + delay_s)

    def postpone(self, seconds: float) -> None:
        self._deadline = max(self._deadline, self._clock() + seconds)

    def leader_heard(self, leader_id: str) -> None:
        """Records a message from the leader of this term."""
        if self._state.leader_id != leader_id or self._state.role is not Role.FOLLOWER:
            self._roles.follow(leader_id)
        self._heard_at = self._clock()
        self.start_wait.leader_found()
        self._ballot = None
        self.reset_timer()

    def idle_until(self) -> float:
        """When a follower next needs a tick: at its election timeout, or once a heartbeat is overdue."""
        return min(self._deadline, self._heard_at + 2 * self._timing.heartbeat_s)

    def leader_lost(self) -> None:
        self._roles.follow(None)
        self.hasten()

    def term_rose(self) -> None:
        """Abandons a campaign for an earlier term; a new one follows soon."""
        if self._ballot is not None:
            self._ballot = None
            self.hasten()

    def _trusts_leader(self) -> bool:
        """Whether this member leads, or has heard from a leader within the minimum election timeout."""
        heard_lately = self._clock() - self._heard_at < self._timing.election_s_min
        keeps = self._leases or self._state.leader_id is not None
        return self._state.leads or self._bound_until is not None or (heard_lately and keeps)

    def _promised(self) -> bool:
        """Whether a leader's read lease may still rely on this member refusing to vote (reads.py)."""
        return (self._leases or self._bound_until is not None) and self._trusts_leader()

    # Campaigning.

    def tick(self) -> bool:
        """Campaigns when it is time to; returns whether this member won, as the only voter."""
        if self._bound_until is not None and self._clock() >= self._bound_until:
            self._bound_until = None
            self._log.identity.promise(self.promise_us)
        if self.start_wait.expire() and self._ballot is not None and self._ballot.pre_vote:
            # Ask anew: the answers are old, and other members end their wait at the same time.
            self._ballot = None
            self.hasten()
        if not self._promised() and not self._state.leads and self._clock() >= self._deadline:
            if self._may_campaign():
                self._begin_pre_vote()
            else:
                if self._state.leader_id is not None:
                    self._roles.follow(None)
                self.reset_timer()
        ballot = self._ballot
        if ballot is None or ballot.pre_vote or ballot.term == self._state.term:
            return False
        self._roles.campaign()
        return self._count(ballot)

    def _is_voter_of(self, membership: Membership) -> bool:
        own = membership.get(self._state.node_id)
        return own is not None and own.voter and own.incarnation in (b"", self._state.incarnation)

    def _may_campaign(self) -> bool:
        """Whether this member is a voter and not about to stop.

        A removed voter may campaign until its removal is committed: it may be the only one whose log is new
        enough (thesis section 4.2.2 and figure 4.6).
        """
        state = self._state
        if state.stopping or not state.may_have_committed(self._log.last_index):
            return False
        if state.is_last_resort and len(state.membership.voters) > 1 and not self._has_nobody_won():
            return False
        return self._is_voter_of(state.membership) or (
            not state.membership_committed and self._is_voter_of(state.committed_membership)
        )

    def _has_nobody_won(self) -> bool:
        """Whether no leader has been heard from for several election timeouts."""
        since = max(self._heard_at, self._started_at + self._timing.start_wait_s)
        return self._clock() - since >= limits.LAST_RESORT_ELECTIONS * self._timing.election_s_max

    def _begin_pre_vote(self) -> None:
        """Asks whether this member could win, before it raises its term (pre-vote).

        So a member that was partitioned does not depose a healthy leader on its return (thesis section 9.6).
        There is no deadline: it repeats the request until a majority grants it, or a leader or a later term
        ends it.
        """
        self._roles.follow(None)
        self._deadline = math.inf
        self._ballot = Ballot(self._state.term + 1, pre_vote=True)
        self._count(self._ballot)

    def _begin_vote(self, *, transfer: bool) -> None:
        """The next tick makes this member a candidate."""
        self._ballot = Ballot(self._state.term + 1, pre_vote=False, transfer=transfer)
        self.reset_timer()

    def ask(self) -> None:
        """Sends vote requests, and repeats them until they are answered (thesis section 3.3)."""
        ballot, now = self._ballot, self._clock()
        if ballot is None or now - ballot.asked_at < self._timing.heartbeat_s:
            return
        ballot.asked_at = now
        last = self._log.last_index, self._log.last_term
        request = (
            PreVote(ballot.term, *last)
            if ballot.pre_vote
            else RequestVote(ballot.term, *last, ballot.transfer)
        )
        for voter in self._state.membership.voters:
            if voter.id not in ballot.granted and voter.id in self._state.connected:
                self._state.outbox.put(voter.id, request)

    def ask_again(self) -> None:
        """Makes the next tick resend the current campaign's vote or pre-vote requests."""
        if self._ballot is not None:
            self._ballot.asked_at = -math.inf

    def _count(self, ballot: Ballot) -> bool:
        """Counts the votes; returns whether this member now leads."""
        if not self._has_won(ballot.granted):
            return False
        if ballot.pre_vote:
            if not self.start_wait.holds_back(ballot.granted):
                self._begin_vote(transfer=False)
            return False
        self._ballot = None
        self.start_wait.leader_found()
        self._roles.win()
        return True

    def _has_won(self, granted: set[str]) -> bool:
        """Whether a majority of the voters agrees (thesis sections 3.4 and 4.2.2).

        This member counts itself if it is a voter. Without a membership entry in the log, all voters must
        agree: a member that lost its disk looks like a new one, so the voter that still has the log must be
        asked.
        """
        state = self._state
        if state.stopping or not state.may_have_committed(self._log.last_index):
            return False  # This may have changed since the campaign began.
        if self._is_voter_of(state.membership):
            granted = granted | {state.node_id}
        if self._log.memberships.latest is None:
            return bool(granted) and state.membership.voter_ids <= granted
        return state.membership.has_quorum(granted)

    def on_pre_vote_response(self, sender_id: str, message: PreVoteResponse) -> None:
        ballot = self._ballot
        if ballot is not None and ballot.pre_vote and message.granted and message.asked_term == ballot.term:
            ballot.granted.add(sender_id)
            self._count(ballot)

    def on_vote_response(self, sender_id: str, message: VoteResponse) -> bool:
        """Counts a vote, once if it is repeated; returns whether it was the last one needed."""
        ballot = self._ballot
        if ballot is None or self._state.role is not Role.CANDIDATE or message.term != self._state.term:
            return False
        if self._log.memberships.latest is None and not self._state.incarnations.get(sender_id):
            return False  # The first membership entry will record which disk has voted: it must be known.
        if message.granted:
            ballot.granted.add(sender_id)
            return self._count(ballot)
        # Most likely the vote is split; the next attempt need not wait for a whole timeout.
        self.hasten()
        return False

    def on_timeout_now(self, sender_id: str, message: TimeoutNow) -> None:
        """Leadership transfer (thesis section 3.10): the leader tells this member to campaign."""
        of_leader = message.term == self._state.term and self._state.leader_id == sender_id
        if of_leader and self._may_campaign():
            self._begin_vote(transfer=True)

    # Voting.

    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        """Whether the candidate's log has all that may be committed (thesis section 3.6.1)."""
        newer = (message.last_term, message.last_index) >= (self._log.last_term, self._log.last_index)
        return newer and self._state.may_have_committed(message.last_index)

    def disregards(self, message: RequestVote) -> bool:
        """Whether to ignore a candidate, and its term, because a leader is alive.

        Thesis section 4.2.3. A candidate that the leader itself told to campaign is not ignored.
        """
        return message.term > self._state.term and not message.transfer and self._trusts_leader()

    def on_pre_vote(self, sender_id: str, message: PreVote) -> None:
        """Answers a pre-vote, which changes and promises nothing (thesis section 9.6)."""
        term = self._state.term
        granted = message.term > term and not self._trusts_leader() and self._is_up_to_date(message)
        self._state.outbox.put(sender_id, PreVoteResponse(term, message.term, granted))

    def on_request_vote(self, sender_id: str, message: RequestVote) -> None:
        """Answers a vote request (thesis sections 3.4 and 3.6.1)."""
        granted = (
            message.term == self._state.term
            and (message.transfer or not self._trusts_leader())
            and self._is_up_to_date(message)
            and self._roles.vote(sender_id)
        )
        if granted:
            self._ballot = None
            self.reset_timer()
        self._state.outbox.put(sender_id, VoteResponse(self._state.term, granted))
