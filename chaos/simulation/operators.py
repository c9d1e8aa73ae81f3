"""Operations on a simulated cluster: membership changes, transfers, and lost disks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from chaos.simulation.faults import Weather
from chaos.simulation.node import SimulatedNode
from chaos.simulation.scheduler import Scheduler
from chaos.simulation.violation import Violation
from consensus.errors import ConsensusError, NotLeader, OutcomeUnknown, TooManyProposals, TransferFailed
from consensus.membership import Member, Membership, MembershipRefused
from consensus.raft.core import RaftCore

_NODES_MAX = 8
_VOTERS_MIN = 2
_PROMOTIONS_TRIED = 15
_STANDBY_ONE_IN = 3


class Everything(Protocol):
    """The parts of the world that operators change."""

    scheduler: Scheduler
    weather: Weather
    nodes: list[SimulatedNode]
    counts: Counter[str]
    healed: bool

    def leader(self) -> RaftCore | None: ...
    def new_node(self) -> SimulatedNode: ...
    def node(self, node_id: str) -> SimulatedNode: ...


class Operators:
    """Each action makes one request, and does not wait for the outcome."""

    def __init__(self, world: Everything) -> None:
        self._world = world
        self._rng = world.scheduler.rng
        self.acts: dict[str, Callable[[], None]] = {
            "transfer": self.transfer,
            "add": self._add,
            "promote": self._promote,
            "remove": self._remove,
            "replace": self._replace,
            "lose a disk": self._lose_disk,
        }

    def ask_leaders(self, request: Callable[[RaftCore], object]) -> None:
        """Asks every node that believes to be the leader."""
        for node in self._world.nodes:
            if node.leads:
                node.ask(partial(self._ask, request))

    def _ask(self, request: Callable[[RaftCore], object], core: RaftCore) -> None:
        with suppress(NotLeader, TransferFailed, TooManyProposals, MembershipRefused):
            request(core)

    # Leadership.

    def transfer(self) -> None:
        """Requests a transfer to a random node, to the one that lags most, or to the leader's choice.

        It may succeed or fail.
        """
        nodes = self._world.nodes
        behind = min(nodes, key=lambda node: node.core.state.last_applied if node.core else 1 << 60)
        target_id = self._rng.choice((behind.id, None, self._rng.choice(nodes).id))
        self.ask_leaders(lambda core: core.transfer.begin(target_id, Told(self._world.counts, "transferred")))

    # Membership.

    def _membership(self) -> Membership:
        leader = self._world.leader()
        return Membership() if leader is None else leader.state.membership

    def _wants_standby(self) -> bool:
        """The time decides, which is random enough: a draw would change every history that adds a node."""
        return int(self._world.scheduler.now * 1e6) % _STANDBY_ONE_IN == 0

    def _add(self) -> None:
        """Adds a new node, one that was started before, or a removed one, which must be refused.

        Some are standbys. Their promotion is requested like any other, and must be refused.
        """
        membership = self._membership()
        strangers = [node for node in self._world.nodes if node.id not in membership.ids]
        if not membership.members or (len(self._world.nodes) >= _NODES_MAX and not strangers):
            return
        if len(self._world.nodes) < _NODES_MAX and (not strangers or self._rng.random() < 0.5):
            node = self._world.new_node()
        else:
            node = self._rng.choice(strangers)
        number = self._world.nodes.index(node)
        member = Member(node.id, "zone", "host", number, standby=self._wants_standby())
        what = "standbys added" if member.standby else "added"
        told = Told(self._world.counts, what, partial(self._promote_soon, node.id, _PROMOTIONS_TRIED))
        self.ask_leaders(lambda core: core.changes.add_learner(member, told))

    def _promote_soon(self, node_id: str, tries: int) -> None:
        """Promotes a new member soon; this succeeds once it has caught up."""
        self._world.scheduler.after(self._rng.uniform(0.02, 0.3), lambda: self._try_promotion(node_id, tries))

    def _try_promotion(self, node_id: str, tries: int) -> None:
        member = self._membership().get(node_id)
        if tries and not self._world.healed and (member is None or not member.voter):
            self.ask_leaders(partial(self._give_a_vote, node_id))
            self._promote_soon(node_id, tries - 1)

    def _promote(self) -> None:
        """Requests a vote for each learner; for some, to make them standbys first."""
        for learner in self._membership().learners:
            if self._wants_standby():
                self.ask_leaders(partial(self._make_standby, learner.id))
            self.ask_leaders(partial(self._give_a_vote, learner.id))

    def _make_standby(self, node_id: str, core: RaftCore) -> None:
        core.changes.make_standby(node_id, Told(self._world.counts, "made standbys"))

    def _give_a_vote(self, node_id: str, core: RaftCore) -> None:
        core.changes.promote(node_id, Told(self._world.counts, "promoted"))

    def _remove(self) -> None:
        membership = self._membership()
        if membership.members and len(membership.voters) > _VOTERS_MIN:
            removed = self._rng.choice(membership.members).id
            self.ask_leaders(partial(self._take_away, removed))

    def _take_away(self, node_id: str, core: RaftCore) -> None:
        """Removes a member, unless another voter has lost its disk and no leader can know it yet.

        That is so while its last answer is recent. One voter fewer may then be one too few, which no
        replication survives.
        """
        heard_s = {each.id: each.last_heard_s for each in core.status().members}
        for each in core.state.membership.voters:
            lost = each.incarnation not in (b"", self._world.node(each.id).incarnation)
            silent_s = heard_s[each.id] if lost and each.id != node_id else None
            if silent_s is not None and silent_s <= self._world.weather.timing.leader_fallback_s:
                return
        core.changes.remove(node_id, Told(self._world.counts, "removed"))

    def _replace(self) -> None:
        """Requests several changes at once; all but one are refused, or must wait."""
        for act in self._rng.sample((self._add, self._promote, self._remove, self._remove), 4):
            act()

    # Disks.

    def _lose_disk(self) -> None:
        """Loses a disk, but only while all other voters have theirs: replication survives no more.

        So the membership must name the current disks, and all voters must be up and have what is committed. A
        second disk may be lost once the first is replaced. Before the first membership entry, no disk is
        named, and one may be lost.
        """
        newest = self._world.leader()
        if newest is None:
            return
        leader = newest.state
        if len(leader.membership.voters) < 3 or not leader.membership_committed:
            return
        members = [self._world.node(each.id) for each in leader.membership.voters]
        named = {each.id: each.incarnation for each in leader.membership.voters}
        for node in members:
            if node.core is None:
                return
            state = node.core.state
            if (
                state.log.synced_index < leader.commit_index
                or state.membership_index != leader.membership_index
            ):
                return
            if state.incarnation != named[node.id] and (named[node.id] or self._world.counts["disks lost"]):
                return
        standbys = [self._world.node(each) for each in sorted(leader.membership.standby_ids)]
        self._rng.choice(members + [node for node in standbys if node.core is not None]).lose_disk()
        self._world.counts["disks lost"] += 1


@dataclass(slots=True)
class Told:
    """The completion of an operator's request, which counts successes."""

    counts: Counter[str]
    what: str
    then: Callable[[], None] = lambda: None
    told: bool = False

    def done(self) -> bool:
        return self.told

    def set_result(self, result: object) -> None:
        self.told = True
        self.counts[self.what] += 1
        self.then()

    def set_exception(self, error: ConsensusError) -> None:
        if not isinstance(error, TransferFailed | OutcomeUnknown):
            raise Violation(f"an operator was told {error!r}")
        self.told = True
