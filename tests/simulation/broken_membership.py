"""Membership changes and lost disks with one rule broken (membership_changes.py, election.py,
membership.py)."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from consensus.membership import Membership
from consensus.membership_history import MembershipHistory
from consensus.raft.election import Election
from consensus.raft.membership_changes import MembershipChanges
from consensus.raft.progress import Progress
from consensus.raft.replication import Replication
from consensus.raft.state import State


def commit_of_membership_forgotten(patch: pytest.MonkeyPatch) -> None:
    """After a start, only the state machine tells what is committed."""
    patch.setattr(MembershipHistory, "committed_index", 0)


def two_changes_at_once(patch: pytest.MonkeyPatch) -> None:
    """F9, thesis section 4.1: one change begins before the last one is committed."""
    patch.setattr(State, "membership_committed", property(lambda self: True))


def change_before_the_no_op(patch: pytest.MonkeyPatch) -> None:
    """F9, Ongaro's correction of 2015: a new leader does not know yet what its predecessor changed."""
    check, advance = MembershipChanges._check_may_change, MembershipChanges.advance

    def hasty(self: Any, act: Any) -> None:
        with pytest.MonkeyPatch.context() as unknown:
            unknown.setattr(State, "committed_in_term", True)
            act(self)

    patch.setattr(MembershipChanges, "_check_may_change", lambda self: hasty(self, check))
    patch.setattr(MembershipChanges, "advance", lambda self: hasty(self, advance))


def membership_used_when_committed(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 4.1: a server uses the latest membership in its log, committed or not."""
    patch.setattr(State, "membership", property(lambda self: self.committed_membership))


def membership_not_taken_back(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 4.1: a server goes back to the membership before when the entry is truncated."""
    patch.setattr(MembershipHistory, "truncate_from", lambda self, index: None)


def learners_are_counted(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 4.2.1: who has no vote yet counts as if it had one."""
    patch.setattr(Membership, "voters", property(lambda self: self.members))


def ids_are_used_again(patch: pytest.MonkeyPatch) -> None:
    """A server that was removed may come back under its id, with what it knows from before."""
    removed = Membership.removed

    def forget(self: Membership, member_id: str) -> Membership:
        return msgspec.structs.replace(removed(self, member_id), retired=self.retired)

    patch.setattr(Membership, "removed", forget)


def two_votes_in_one_change(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 4.1: all learners get their votes at once."""

    def promoted(self: Membership, member_id: str) -> Membership:
        return self._with(
            [msgspec.structs.replace(each, voter=True, returning=False) for each in self.members]
        )

    def removed(self: Membership, member_id: str) -> Membership:
        gone = {member_id, *(each.id for each in self.voters[:1])}
        return self._with([each for each in self.members if each.id not in gone], (*self.retired, *gone))

    patch.setattr(Membership, "promoted", promoted)
    patch.setattr(Membership, "removed", removed)


def lost_disk_keeps_its_vote(patch: pytest.MonkeyPatch) -> None:
    """Whoever comes with another disk is a voter at once."""

    def with_incarnation(self: Membership, member_id: str, incarnation: bytes) -> Membership:
        return self._replacing(msgspec.structs.replace(self[member_id], incarnation=incarnation))

    patch.setattr(Membership, "with_incarnation", with_incarnation)


def incarnations_are_not_checked(patch: pytest.MonkeyPatch) -> None:
    """What a server with an empty disk grants and acknowledges counts as the former one's."""
    patch.setattr(State, "counts", lambda self, peer_id: True)


def disk_lost_and_still_a_voter(patch: pytest.MonkeyPatch) -> None:
    """A server that comes with another disk stands and counts itself."""

    def is_voter_of(self: Election, membership: Membership) -> bool:
        own = membership.get(self._state.node_id)
        return own is not None and own.voter

    patch.setattr(Election, "_is_voter_of", is_voter_of)


def first_leader_by_majority(patch: pytest.MonkeyPatch) -> None:
    """Before a log has a membership, a majority is enough, as if nobody could have lost its disk."""

    def has_won(self: Election, granted: set[str]) -> bool:
        return self._state.membership.has_quorum(granted | {self._state.node_id})

    patch.setattr(Election, "_has_won", has_won)


def match_of_the_former_disk(patch: pytest.MonkeyPatch) -> None:
    """What the former server of that id held, the one with the new disk is believed to hold."""
    add = Replication.add

    def keep(self: Replication, peer_id: str) -> None:
        if peer_id not in self.progress:
            add(self, peer_id)

    patch.setattr(Replication, "add", keep)


def promoted_unready(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 4.2.1: a vote for a server that does not have the log."""
    patch.setattr(MembershipChanges, "may_be_promoted", lambda self, member_id: True)


def removed_leader_stays(patch: pytest.MonkeyPatch) -> None:
    """Thesis section 4.2.2: a leader that is no member any more leads on."""
    patch.setattr(MembershipChanges, "departs", lambda self: False)


def transfer_to_a_learner(patch: pytest.MonkeyPatch) -> None:
    """Only voters can lead."""
    patch.setattr(Membership, "voter_ids", property(lambda self: self.ids))


def change_that_nobody_could_commit(patch: pytest.MonkeyPatch) -> None:
    """A membership is proposed whose voters are not there."""
    patch.setattr(MembershipChanges, "_check_can_commit", lambda self, changed: None)


def forgotten_and_still_a_voter(patch: pytest.MonkeyPatch) -> None:
    """A disk that was restored from an old copy counts as the one that it was."""
    patch.setattr(Progress, "denies", lambda self, read_round: None)


def standby_is_promoted(patch: pytest.MonkeyPatch) -> None:
    """A promotion gives a standby a vote."""

    def promoted(self: Membership, member_id: str) -> Membership:
        member = msgspec.structs.replace(self[member_id], voter=True, returning=False, standby=False)
        return self._replacing(member) if self[member_id].standby else original(self, member_id)

    original = Membership.promoted
    patch.setattr(Membership, "promoted", promoted)
