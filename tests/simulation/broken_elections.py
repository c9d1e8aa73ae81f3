"""Elections with one rule broken."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import msgspec
import pytest

from chaos.simulation import network
from consensus.config import Role
from consensus.log.durable_log import DurableLog
from consensus.raft import messages
from consensus.raft.core import RaftCore
from consensus.raft.election import Election
from consensus.raft.messages import Message, Outgoing, TimeoutNow, VoteResponse
from consensus.raft.proposals import Completion
from consensus.raft.replication import Replication
from consensus.raft.roles import Roles
from consensus.raft.start_wait import StartWait
from consensus.raft.transfer import Transfer
from storage.database.sync_mark import Position


def lost_vote(patch: pytest.MonkeyPatch) -> None:
    load = DurableLog._load_hard_state

    def forget(self: DurableLog, row: bytes) -> None:
        load(self, row)
        self._hard_state = (self.current_term, None)

    patch.setattr(DurableLog, "_load_hard_state", forget)


def vote_for_any_log(patch: pytest.MonkeyPatch) -> None:
    """Every candidate's log looks newer than it is to those it asks."""

    def boast(message: Message) -> bytes:
        if hasattr(message, "last_term"):
            message = msgspec.structs.replace(message, last_term=1 << 40)
        return messages.encode(message)

    patch.setattr(network, "encode", boast)


def vote_counted_twice(patch: pytest.MonkeyPatch) -> None:
    """syncobj.py counts answers, not voters."""
    count = itertools.count()

    def on_vote_response(self: Election, sender_id: str, message: VoteResponse) -> bool:
        ballot, state = self._ballot, self._state
        candidate = state.role is Role.CANDIDATE and message.term == state.term
        if ballot is None or not candidate or not message.granted:
            return False
        ballot.granted.add(f"{sender_id} {next(count)}")
        return self._count(ballot)

    patch.setattr(Election, "on_vote_response", on_vote_response)

    def has_won(self: Election, granted: set[str]) -> bool:
        first = self._log.memberships.latest is None
        membership = self._state.membership
        return len(granted) + 1 >= (len(membership.voters) if first else membership.quorum)

    patch.setattr(Election, "_has_won", has_won)


def term_not_on_disk(patch: pytest.MonkeyPatch) -> None:
    """A node that restarts knows no more of terms than its log's entries tell."""

    def forget(self: DurableLog, row: bytes) -> None:
        self._hard_state = (self.last_term, None)

    patch.setattr(DurableLog, "_load_hard_state", forget)


def vote_before_sync(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 3.8: a vote leaves before it is on disk."""
    answer_early(patch, VoteResponse)


def answer_early(patch: pytest.MonkeyPatch, kind: type[Message]) -> None:
    """Messages of one kind do not wait for the sync."""
    ready = RaftCore.ready

    def impatient(self: RaftCore) -> Iterator[Outgoing]:
        early: Outgoing = []
        for peer_id, waiting in self.state.outbox._waiting.items():
            early.append((peer_id, [each for each in waiting if isinstance(each, kind)]))
            waiting[:] = [each for each in waiting if not isinstance(each, kind)]
        yield early
        yield from ready(self)

    patch.setattr(RaftCore, "ready", impatient)


def two_votes_in_a_term(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 3.4: first come, first served, and nobody after that."""
    vote = Roles.vote

    def vote_again(self: Roles, candidate_id: str) -> bool:
        if not self._state.leads:
            self._state.voted_for = self._engine._SyncObj__votedForNodeId = None
        return vote(self, candidate_id)

    patch.setattr(Roles, "vote", vote_again)


def votes_of_any_term(patch: pytest.MonkeyPatch) -> None:
    """A vote for an earlier candidacy counts in this one."""

    on_vote_response = Election.on_vote_response

    def of_any_term(self: Election, sender_id: str, message: VoteResponse) -> bool:
        return on_vote_response(self, sender_id, VoteResponse(self._state.term, message.granted))

    patch.setattr(Election, "on_vote_response", of_any_term)


def half_is_enough(patch: pytest.MonkeyPatch) -> None:
    """One vote less than a majority."""
    patch.setattr(
        Election,
        "_has_won",
        lambda self, granted: (
            len(granted) + 2 >= self._state.membership.quorum + (self._state.node_id in granted)
        ),
    )


def mark_ignored(patch: pytest.MonkeyPatch) -> None:
    """A node that has lost synced writes starts and votes."""
    patch.setattr(Position, "loss_since", lambda self, marked: None)


def no_start_wait(patch: pytest.MonkeyPatch) -> None:
    """Any majority elects, also right after a start."""
    patch.setattr(StartWait, "holds_back", lambda self, granted: False)


def no_wait_after_reconnection(patch: pytest.MonkeyPatch) -> None:
    """Only a node's own start begins the wait."""
    arrived = StartWait.arrived

    def own_start_only(self: StartWait, member_id: str) -> None:
        if member_id == self._state.node_id:
            arrived(self, member_id)

    patch.setattr(StartWait, "arrived", own_start_only)


# What a test shows, because safety does not depend on it.


def no_pre_vote(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 9.6."""
    patch.setattr(Election, "_begin_pre_vote", lambda self: self._begin_vote(transfer=False))


def pre_vote_against_a_leader(patch: pytest.MonkeyPatch) -> None:
    """Thesis sections 9.6 and 4.2.3: members that hear a leader depose it all the same."""
    patch.setattr(Election, "_trusts_leader", lambda self: False)


def no_check_quorum(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 6.2: a leader without a majority stays."""
    patch.setattr(Replication, "has_quorum", lambda self: True)


def higher_term_ignored_by_a_leader(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 3.3."""
    observe = RaftCore._observe_term

    def observe_term(self: RaftCore, term: int) -> None:
        if not self.state.leads:
            observe(self, term)

    patch.setattr(RaftCore, "_observe_term", observe_term)


def transfer_to_who_lacks_entries(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 3.10: the target stands although it lacks entries."""

    def advance(self: Transfer) -> None:
        if self.attempt is not None and self._state.leads:
            self._state.outbox.put(self.attempt.target_id, TimeoutNow(self._state.term))

    patch.setattr(Transfer, "advance", advance)


def transfer_is_not_marked(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 4.2.3: without the mark, those who hear the leader disregard its heir."""
    begin_vote = Election._begin_vote
    patch.setattr(Election, "_begin_vote", lambda self, transfer: begin_vote(self, transfer=False))


def stands_for_anybody(patch: pytest.MonkeyPatch) -> None:
    """A member that is told to stand does not ask whether its leader says so."""
    patch.setattr(
        Election, "on_timeout_now", lambda self, sender_id, message: self._begin_vote(transfer=True)
    )


def proposals_during_a_transfer(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 3.10, step 1: the old leader takes no more requests."""
    propose = RaftCore.propose

    def propose_on(self: RaftCore, payload: bytes, completion: Completion) -> int:
        attempt, self.transfer.attempt = self.transfer.attempt, None
        try:
            return propose(self, payload, completion)
        finally:
            self.transfer.attempt = attempt

    patch.setattr(RaftCore, "propose", propose_on)
