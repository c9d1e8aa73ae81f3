"""Membership changes on the leader, one server at a time (Raft thesis chapter 4).

consensus/membership.py defines the changes. This module decides when one may be made, makes some
automatically, and lets a removed leader step down.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from consensus import membership
from consensus.log.record import Kind
from consensus.membership import Member, Membership, MembershipRefused
from consensus.raft.messages import TimeoutNow
from consensus.raft.proposals import Completion, Proposals
from consensus.raft.reads import Reads
from consensus.raft.replication import Replication
from consensus.raft.state import State
from consensus.raft.transfer import Transfer


class MembershipChanges:
    """Changes the membership. A requested change completes with None, or with OutcomeUnknown.

    `joiners` returns the servers that become voters without a request, after a disaster recovery.
    """

    def __init__(
        self,
        state: State,
        replication: Replication,
        proposals: Proposals,
        reads: Reads,
        transfer: Transfer,
        joiners: Callable[[], Sequence[Member]],
    ) -> None:
        self._state = state
        self._replication = replication
        self._proposals = proposals
        self._reads = reads
        self._transfer = transfer
        self._joiners = joiners
        self._departs_by: float | None = None

    def add_learner(self, member: Member, completion: Completion) -> None:
        """Adds a server without a vote. Raises NotLeader, MembershipRefused, MembershipInvalid."""
        self._check_may_change()
        self._change(self._state.membership.with_learner(member), completion)

    def make_standby(self, member_id: str, completion: Completion) -> None:
        """Makes a learner a standby. Raises NotLeader, MembershipRefused."""
        self._check_may_change()
        self._change(self._state.membership.with_standby(member_id), completion)

    def promote(self, member_id: str, completion: Completion) -> None:
        """Makes a learner that has caught up a voter. Raises NotLeader, MembershipRefused."""
        self._check_may_change()
        promoted = self._state.membership.promoted(member_id)
        if not self.may_be_promoted(member_id):
            raise MembershipRefused("not-caught-up", f"{member_id} has not caught up with the log yet")
        self._check_can_commit(promoted)
        self._change(promoted, completion)

    def remove(self, member_id: str, completion: Completion) -> None:
        """Removes a member, which may be this node. Raises NotLeader, MembershipRefused.

        A leader that removes itself leads until that is committed, and accepts no more proposals.
        """
        self._check_may_change()
        removed = self._state.membership.removed(member_id)
        self._check_can_commit(removed)
        self._change(removed, completion)

    def may_be_promoted(self, member_id: str) -> bool:
        """Whether a learner has nearly all of the log, and its incarnation is known."""
        return (
            member_id in self._replication.progress
            and bool(self._state.membership[member_id].incarnation)
            and self._replication.caught_up(member_id)
        )

    def _check_may_change(self) -> None:
        """Refuses a change while another is pending or no entry of this term is committed.

        F9: otherwise, two changes can lead to majorities that do not overlap (thesis section 4.1; Ongaro's
        correction of 2015, https://groups.google.com/g/raft-dev/c/t4xj6dJTP6E).
        """
        self._state.check_leads()
        if not self._state.membership_committed:
            raise MembershipRefused("change-in-progress", "the last change is not committed yet")
        if not self._state.committed_in_term or self._gives_way:
            raise MembershipRefused("not-ready", "the leader was just elected, or is transferring leadership")

    def _counted_on(self) -> set[str]:
        """Ids of the members likely to acknowledge: connected, recently heard from, disk not replaced."""
        state, progress = self._state, self._replication.progress
        since = state.clock() - state.timing.leader_fallback_s
        answering = {
            peer_id for peer_id, each in progress.items() if each.heard_at > since and each.installing is None
        }
        return {each for each in answering & state.connected if state.counts(each)} | {state.node_id}

    def _check_can_commit(self, changed: Membership) -> None:
        """Refuses a change whose own quorum could not commit it.

        A membership applies as soon as it is in the log (section 4.1). Without a quorum, the cluster would
        stop until a member comes back; for ever if that member has lost its disk, because the change that
        readmits it could not be committed either. etcd refuses the same (--strict-reconfig-check).
        """
        counted_on = self._counted_on()
        if not changed.has_quorum(counted_on):
            away = ", ".join(sorted(changed.voter_ids - counted_on))
            raise MembershipRefused(
                "quorum-at-risk",
                f"after this change, {changed.quorum} of {len(changed.voters)} voters are needed, but these "
                f"are not available: {away}",
            )

    @property
    def _gives_way(self) -> bool:
        """Whether this leader appends nothing more: it hands over, or was removed."""
        return self._transfer.attempt is not None or self._state.node_id not in self._state.membership.ids

    def _change(self, changed: Membership, completion: Completion | None) -> None:
        """Appends a membership entry, which applies on this node at once (section 4.1)."""
        payload = membership.encode(changed)
        membership.decode(payload)  # Raises for what other members would refuse.
        if completion is not None:
            self._proposals.check_room(len(payload))
        before, term = self._state.membership, self._state.term
        index = self._state.log.append_new(term, Kind.MEMBERSHIP, payload)
        if completion is not None:
            self._proposals.add(index, term, len(payload), completion)
        for member in changed.members:
            former = before.get(member.id)
            if former is None or member.id not in self._replication.progress:
                continue
            # A new disk, or a vote lost with its promises: earlier acknowledgements no longer hold.
            if former.incarnation != member.incarnation or (former.voter and not member.voter):
                self._replication.add(member.id)
        self._replication.follow_membership()
        self._state.request_tick()

    def advance(self) -> None:
        """Makes automatic membership changes: records new disks and addresses, demotes or restores voters."""
        state = self._state
        if not state.membership_committed or not state.committed_in_term or self._gives_way:
            return
        self._note_urgent()
        for member in state.membership.members:
            if member.id == state.node_id:
                if member.returning and self._return_own_vote():
                    return
                continue
            found = state.incarnations.get(member.id, b"")
            known = bool(member.incarnation) or not member.voter
            if found and found != member.incarnation and known:
                self._change(state.membership.with_incarnation(member.id, found), None)
                return
            if self._replication.progress[member.id].forgotten and self._take_vote(member):
                return
            if member.returning and self.may_be_promoted(member.id) and self._return_vote(member.id):
                return
        if self._admit_joiner():
            return
        if state.locations:
            self._record_locations()

    def _note_urgent(self) -> None:
        """Keeps a recovery's joiners urgent until they first vote, also if the only voter has restarted."""
        present, urgent = self._state.membership, self._replication.urgent
        if not present.recovered_at:
            return
        returning = {each.id for each in present.members if each.returning}
        urgent &= returning
        if len(present.voters) == 1:
            urgent |= returning

    def _admit_joiner(self) -> bool:
        """Adds a server that a disaster recovery expects; returns whether the change began.

        The server must be connected, because a member that never comes would hold up every erasure.
        """
        state, present = self._state, self._state.membership
        waiting = state.connected - present.ids
        # A joiner must get a snapshot, because the entries before the recovery belong to another cluster id.
        if not waiting or not 0 < present.recovered_at < state.log.first_index:
            return False
        for member in self._joiners():
            if member.id in waiting:
                try:
                    changed = present.with_learner(member, returning=True)
                except MembershipRefused:  # It was removed, or another member has its address.
                    continue
                self._replication.urgent.add(member.id)
                self._change(changed, None)
                return True
        return False

    def _record_locations(self) -> None:
        """Appends a membership entry with the new address of one member that has moved.

        Servers that join or were down need the entry to find that member.
        """
        state, present = self._state, self._state.membership
        for member_id, location in list(state.locations.items()):
            if member_id not in present.ids:
                continue
            changed = present.with_location(member_id, location)
            if changed != present:
                self._change(changed, None)
                return
            del state.locations[member_id]

    def _return_own_vote(self) -> bool:
        """Makes this leader a voter again after an automatic demotion; returns whether the change began.

        A demoted node can be elected by members that did not know of the demotion. Restoring its vote is
        safe, because a leader has all committed entries (leader completeness, section 3.6.3).
        """
        own = self._state.membership[self._state.node_id]
        return own.incarnation == self._state.incarnation and self._return_vote(own.id)

    def _return_vote(self, member_id: str) -> bool:
        """Makes a demoted member a voter again; False while the new quorum could not commit the change."""
        promoted = self._state.membership.promoted(member_id)
        if not promoted.has_quorum(self._counted_on()):
            return False
        self._change(promoted, None)
        return True

    def _take_vote(self, member: Member) -> bool:
        """Demotes a voter whose disk was restored from an old copy; returns whether the change began.

        Like a new disk, the copy lacks votes and acknowledged entries (membership.py), but its id is the
        same. Only a leader that got those acknowledgements can tell. The change is not made while the other
        members could not commit it.
        """
        if not member.voter:
            self._replication.add(member.id)
            return False
        changed = self._state.membership.without_vote(member.id)
        if not changed.has_quorum(self._counted_on() - {member.id}):
            return False
        self._change(changed, None)
        return True

    def departs(self) -> bool:
        """Whether this leader steps down now, because its removal is committed (section 4.2.2).

        It first tells a voter that has the whole log to campaign, which saves an election timeout.
        """
        state = self._state
        gone = state.leads and state.membership_committed and state.node_id not in state.membership.ids
        if not gone:
            self._departs_by = None
            return False
        self._reads.give_up_lease()
        now = state.clock()
        if self._departs_by is None:
            self._departs_by = now + state.timing.election_s_min
        successor_id = self._successor()
        if successor_id is not None:
            state.outbox.put(successor_id, TimeoutNow(state.term))
        return successor_id is not None or now >= self._departs_by

    def _successor(self) -> str | None:
        """A connected voter with the whole log, to lead next. None until this node has applied its log."""
        state, progress = self._state, self._replication.progress
        last_index = state.log.last_index
        if state.last_applied < last_index:
            return None
        voters = sorted(state.membership.voter_ids & state.connected)
        return next((each for each in voters if progress[each].match_index == last_index), None)
