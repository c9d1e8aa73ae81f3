"""The wait for all voters after a start.

A voter that has just started may run on an old copy of its volume, and cannot know it. With a voter that
lags, it would form a majority that lacks committed entries. So for a short time, its pre-vote counts only if
all voters grant theirs, which lets a voter with an intact log win. Only pre-votes wait, so Raft's safety does
not depend on this rule.

A majority is enough if none of its members has started or reconnected since the last leader. The candidate
does not wait for a voter that has returned with a new incarnation. Real votes and leadership transfers never
wait.
"""

from __future__ import annotations

from consensus.raft.state import State


class StartWait:
    """Tracks the voters that have started or connected since this member last had a leader."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._arrived: set[str] = set()
        self._until: float | None = None
        self.arrived(state.node_id)

    def arrived(self, member_id: str) -> None:
        """Restarts the election's wait for all voters, because a voter has started or connected.

        Each voter restarts the wait only once: a flapping link must not prevent elections.
        """
        state = self._state
        if state.leads or not state.timing.start_wait_s:
            return
        if member_id in state.membership.voter_ids and member_id not in self._arrived:
            self._arrived.add(member_id)
            self._until = state.clock() + state.timing.start_wait_s

    def leader_found(self) -> None:
        self._arrived.clear()
        self._until = None

    def expire(self) -> bool:
        """Ends the wait if its time is over; returns whether it ended in this call."""
        if self._until is None or self._state.clock() < self._until:
            return False
        self._until = None
        return True

    def holds_back(self, granted: set[str]) -> bool:
        """Whether a campaign must wait for more than a majority of pre-votes, as voters have just started.

        `granted` has the ids of the other members that have granted their pre-vote.
        """
        if self._until is None:
            return False
        state = self._state
        agreeing = granted | {state.node_id}
        if state.membership.has_quorum(agreeing - self._arrived):
            return False  # A failover: these voters have run since the last leader.
        return not all(self._has_lost_disk(each) for each in state.membership.voter_ids - agreeing)

    def _has_lost_disk(self, voter_id: str) -> bool:
        """Whether a voter has reconnected with a new disk id, so that it does not count towards a quorum."""
        return voter_id in self._state.incarnations and not self._state.counts(voter_id)
