"""State of one Raft member: thesis figure 3.1, and what it knows of its peers.

All Raft modules read this state. Each group of fields is written by one module, which its comment names.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable

from consensus.config import Role, Timing
from consensus.errors import NotLeader, ReplicaStopped
from consensus.log.durable_log import DurableLog
from consensus.membership import Location, Membership
from consensus.raft.messages import Contacts, Outbox
from consensus.state_machine import Backlog

logger = logging.getLogger(__name__)


class State:
    """One member's Raft state, shared by the modules for elections, replication, reads and membership.

    `bootstrap` is the membership of an empty log; it is empty for a server that waits to be added. `clock`
    gives monotonic seconds. `must_rejoin` means that the server has lost a log.
    """

    def __init__(
        self,
        node_id: str,
        bootstrap: Membership,
        *,
        log: DurableLog,
        timing: Timing,
        clock: Callable[[], float],
        must_rejoin: bool = False,
    ) -> None:
        self.node_id = node_id
        self.bootstrap = bootstrap
        self._must_rejoin = must_rejoin
        self.log = log
        self.timing = timing
        self.clock = clock
        self.outbox = Outbox()
        # roles.py
        self.term = 0
        self.voted_for: str | None = None
        self.role = Role.FOLLOWER
        self.leads = False
        self.leader_id: str | None = None
        # replication.py on a leader, follower.py on a follower
        self.commit_index = 0
        # The lowest index that every member is known to hold in this term, 0 when unknown.
        self.retain_index = 0
        # The lowest index that members need while they catch up, 0 for none. It outlasts a term.
        self.pinned_index = 0
        # reads.py: the number of the last confirmation round; it only rises.
        self.read_round = 0
        # core.py
        self.last_applied = 0
        self.tick_at = -math.inf  # The first pass from this time on is a tick.
        self.stopping = False  # This node is about to stop: it still votes, and does not campaign.
        self.declines = False  # Leaders should not transfer the leadership to this node.
        self.is_last_resort = False  # This node declines, and campaigns only if no other node wins.
        self.backlog = Backlog.NONE
        self.stopped = False
        self.connected: set[str] = set()
        self.incarnations: dict[str, bytes] = {}
        # Where members are, until this node finds that the committed membership says the same.
        self.locations: dict[str, Location] = {}
        self._contacts = Contacts(0, Membership())
        self._reported: dict[str, bytes] = {}

    def request_tick(self) -> None:
        """Makes the Raft loop check elections, membership and compaction in its next iteration."""
        self.tick_at = -math.inf

    @property
    def committed_in_term(self) -> bool:
        """Whether an entry of this term is committed.

        Until then, a leader does not know what its predecessors committed (thesis section 6.4).
        """
        return self.log.term_at(self.commit_index) == self.term

    def check_running(self) -> None:
        """Raises ReplicaStopped if this member has stopped."""
        if self.stopped:
            raise ReplicaStopped("this node has stopped")

    def check_leads(self) -> None:
        """Raises ReplicaStopped if this member has stopped, or NotLeader if it does not lead."""
        self.check_running()
        if not self.leads:
            raise NotLeader(self.leader_id)

    # Membership.

    @property
    def membership(self) -> Membership:
        """The latest membership in the log, committed or not (thesis section 4.1)."""
        latest = self.log.memberships.latest
        return self.bootstrap if latest is None else latest.membership

    @property
    def membership_index(self) -> int:
        """Index of the entry that holds `membership`, 0 for the bootstrap membership."""
        latest = self.log.memberships.latest
        return 0 if latest is None else latest.index

    @property
    def membership_committed(self) -> bool:
        return self.membership_index <= self.commit_index

    @property
    def committed_membership(self) -> Membership:
        """The latest membership known to be committed."""
        committed = self.log.memberships.at(self.commit_index)
        return self.bootstrap if committed is None else committed.membership

    @property
    def departed(self) -> bool:
        """Whether this node's removal is committed, and it no longer leads."""
        return not self.leads and self.node_id in self.committed_membership.retired

    @property
    def has_joined(self) -> bool:
        """Whether the applied membership includes this node with its present disk, or lists it as removed.

        Until then, a joining node is replaying old entries, from a time when the cluster may have had another
        id (recovery.py).
        """
        applied = self.log.memberships.at(self.last_applied)
        if applied is None:
            return False
        own = applied.membership.get(self.node_id)
        if own is None:
            return self.node_id in applied.membership.retired
        return own.incarnation in (b"", self.incarnation)

    @property
    def is_recovering(self) -> bool:
        """Whether this node has yet to apply its own disaster recovery, which changes the cluster id."""
        membership = self.membership
        return 0 < self.last_applied <= membership.recovered_at and membership.ids == {self.node_id}

    # Incarnations (membership.py).

    @property
    def incarnation(self) -> bytes:
        return self.log.identity.incarnation

    def counts(self, peer_id: str) -> bool:
        """Whether votes and acknowledgements of `peer_id` count.

        They do not if its incarnation is not the member's: a server with the same id and another disk has
        forgotten what the member promised.
        """
        member = self.membership.get(peer_id)
        if member is None or not member.incarnation:
            return True
        found = self.incarnations.get(peer_id, b"")
        if found == member.incarnation:
            return True
        if found and self._reported.get(peer_id) != found:
            self._reported[peer_id] = found
            logger.warning("%s has a different disk from the one on record; its votes do not count", peer_id)
        return False

    # Addresses.

    @property
    def contacts(self) -> Contacts:
        """The newest membership known to be committed; its index is 0 if there is none.

        It comes from the log or from another member.
        """
        committed = self.log.memberships.at(self.commit_index)
        if committed is None or committed.index < self._contacts.index:
            return self._contacts
        return Contacts(committed.index, committed.membership)

    def learn_contacts(self, message: Contacts) -> None:
        if message.index > self._contacts.index:
            self._contacts = message

    def may_have_committed(self, last_index: int) -> bool:
        """Whether a log that ends at `last_index` could contain all committed entries.

        It cannot if peers have reported a committed membership at a later index.

        A founding member with an empty disk hears of its cluster before it has the log. Without this check,
        several such members could found a second cluster. A member that has lost a log knows of its cluster
        even if no peer does, so it rules out an empty log, which ends at index 1.
        """
        if self._must_rejoin and last_index <= 1:
            return False
        return last_index >= self._contacts.index

    @property
    def membership_basis(self) -> object:
        """A cheap cache key for the results of `known_memberships`, `departed` and `has_joined`."""
        latest = self.log.memberships.latest
        is_applied = latest is None or latest.index <= self.last_applied
        progress = None if is_applied else (self.commit_index, self.last_applied)
        return latest, progress, self._contacts, self.leads

    @property
    def known_memberships(self) -> tuple[Membership, ...]:
        """Memberships whose members may connect and are dialled, oldest first.

        These are the latest one in the log, and the newest known to be committed. The second may come from
        another member: a member that was away while others were replaced must reach the new ones before they
        can send it the entries that name them.
        """
        latest, contacts = self.membership, self.contacts
        if contacts.index > self.membership_index:
            return latest, contacts.membership
        committed = contacts.membership if contacts.index else self.bootstrap
        return (latest,) if contacts.index == self.membership_index else (committed, latest)
