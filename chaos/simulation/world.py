"""One history: a cluster, its clients and its faults, from one seed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

from chaos.simulation.client import Client
from chaos.simulation.declared_workload import DeclaredWorkload
from chaos.simulation.evidence import Evidence
from chaos.simulation.faults import (
    CLOCK_RATES,
    SmallLimits,
    Weather,
    small_limits,
    small_storage_limits,
    upgraded_s,
)
from chaos.simulation.incidents import Incidents
from chaos.simulation.nemesis import Nemesis
from chaos.simulation.network import Network
from chaos.simulation.node import SimulatedNode
from chaos.simulation.promises import Promises
from chaos.simulation.provable_workload import BUILD_DOCUMENTS, ProvableWorkload
from chaos.simulation.scheduler import Scheduler, Sink
from chaos.simulation.stepped_workload import SteppedWorkload
from chaos.simulation.violation import Violation
from chaos.simulation.workload import Workload
from consensus.errors import NotLeader, TooManyProposals
from consensus.membership import Member, Membership
from consensus.raft.core import RaftCore
from consensus.raft.messages import Message, VoteResponse
from storage.commands import DropLedger, encode_group

_STEP_S = 0.02
_RECOVERY_S_MAX = 20.0
_RESTART_S_MIN = 0.005
_GREETING_S_MAX = 0.05
_LOST_S_MAX = 0.1
_WINDOW_TICKS = 2
"""Ticks until a follower acknowledges a window of snapshot chunks: one for a probe, and one for the write."""
_DECLARED_ONE_IN = 6
"""Seeds with declared and write-once tables. These refuse more, so other rules are reached less often. Every
second one of them has provable indexes, and every eighth one also transactions of several steps."""


@dataclass(frozen=True, slots=True)
class History:
    """What happened in one seed: how much of everything, and whether a promise was broken."""

    seed: int
    nodes: int
    counts: Counter[str]
    violation: str | None = None


def play(seed: int, nodes: int, sink: Sink | None = None) -> History:
    """Plays one seed; `sink` takes the transcript line by line."""
    world = World(seed, nodes, sink)
    violation = None
    with SmallLimits(world.limits):
        try:
            world.run()
        except Violation as error:
            violation = str(error)
            world.scheduler.note("VIOLATION", violation)
    return History(seed, nodes, world.counted(), violation)


class World:
    """The state of one history."""

    def __init__(
        self, seed: int, nodes: int, sink: Sink | None = None, weather: Weather | None = None
    ) -> None:
        self.scheduler = Scheduler(seed, sink)
        rng = self.scheduler.rng
        self.weather = weather or Weather.drawn(rng).varied(seed)
        self._is_declared = seed % _DECLARED_ONE_IN == 1
        self.limits = small_limits(rng) | small_storage_limits(seed)
        self._is_provable = self._is_declared and seed // _DECLARED_ONE_IN % 2 == 1
        self._has_steps = self._is_provable and seed // _DECLARED_ONE_IN % 8 == 7
        if self._is_provable:
            self.limits["INDEX_BUILD_DOCUMENTS"] = BUILD_DOCUMENTS
        self.upgraded_s = upgraded_s(seed, self.weather.seconds)
        settings = f"{self.weather} {self.limits} upgraded_s={self.upgraded_s}"
        self.scheduler.note("world", f"seed={seed} nodes={nodes} {settings}")
        self._by_id: dict[str, SimulatedNode] = {}
        self.evidence = Evidence(self._by_id)
        self.promises = Promises(self.evidence)
        self.counts: Counter[str] = Counter()
        self._nemesis: Nemesis | None = None
        self.healed = False
        self.idle_until = 0.0
        self.ids: list[str] = []
        self.nodes: list[SimulatedNode] = []
        self.network = Network(self.scheduler, self.weather, self._deliver)
        bootstrap = Membership(
            tuple(Member(f"n{number}", f"z{number}", "host", number) for number in range(nodes))
        )
        for member in bootstrap.members:
            self._add_node(member.id, bootstrap)

    def _add_node(self, node_id: str, bootstrap: Membership) -> SimulatedNode:
        rate = self.scheduler.rng.choice((1.0, 1.0, self.scheduler.rng.uniform(*CLOCK_RATES)))
        node = self._by_id[node_id] = SimulatedNode(node_id, self, rate, bootstrap)
        self.ids.append(node_id)
        self.nodes.append(node)
        return node

    def node(self, node_id: str) -> SimulatedNode:
        return self._by_id[node_id]

    def new_node(self) -> SimulatedNode:
        """Starts another node with an empty disk, which waits to be added."""
        node = self._add_node(f"n{len(self.nodes)}", Membership())
        node.start()
        return node

    def leader(self) -> RaftCore | None:
        """The leader of the newest term, if there is one."""
        leading = [node.core for node in self.nodes if node.core is not None and node.core.state.leads]
        return max(leading, key=lambda core: core.state.term, default=None)

    def start(self) -> None:
        """Starts all nodes."""
        for node in self.nodes:
            node.start()

    def run(self) -> None:
        """Runs clients and faults, then heals everything, and checks that all nodes agree.

        Raises Violation.
        """
        self.start()
        clients = self.start_clients()
        nemesis = self._nemesis = Nemesis(self, self.weather)
        self.scheduler.advance(self.weather.seconds)
        nemesis.stop()
        for client in clients:
            client.stopped = True
        if self.weather.incident is not None:
            self._settle()
            Incidents(self).play(self.weather.incident)
        self.recover()

    @cached_property
    def _workload(self) -> Workload:
        rng = self.scheduler.rng
        if self._has_steps:
            return SteppedWorkload(rng, self.promises.model)
        declared = ProvableWorkload if self._is_provable else DeclaredWorkload
        return declared(rng, self.promises.model) if self._is_declared else Workload(rng)

    def start_clients(self) -> list[Client]:
        """Starts the writers and readers, which run until they are stopped."""
        weather = self.weather
        return [
            Client(f"client{number}", self, self._workload, weather, reads_only=number >= weather.writers)
            for number in range(weather.writers + weather.readers)
        ]

    def counted(self) -> Counter[str]:
        """How much happened."""
        promises = self.promises
        return self.counts + Counter(
            events=self.scheduler.events,
            leaders=len(promises.leaders),
            contested=self.evidence.contested_terms(),
            committed=promises.committed_index,
            crashes=sum(node.crashes for node in self.nodes),
            dropped=self.network.dropped,
            compacted=sum(
                node.core is not None and node.core.state.log.first_index > 1 for node in self.nodes
            ),
            memberships=self.promises.memberships,
            upgraded=promises.model.is_strict,
            roots=sum(len(each.root_blocks) for each in promises.model.ledgers.values()),
            histories=1,
        )

    def recover(self) -> None:
        """Waits until the cluster works again, and checks that all members agree."""
        self._settle()
        members = [node for node in self.nodes if node.id in self._members()]
        states = [node.core.state for node in members if node.core is not None]
        self.promises.check_end(states, [node.disk for node in members])

    def _settle(self) -> None:
        """Without faults, a new entry is committed and applied everywhere within a stated time."""
        self.healed = True
        self.scheduler.note("world", "is healed")
        recovery_s = _RECOVERY_S_MAX + self._snapshots_s()
        deadline = self.scheduler.now + recovery_s
        last: _Last | None = None
        while self.scheduler.now < deadline:
            self.scheduler.advance(_STEP_S)
            if last is None or last.error is not None:
                last = self._propose_last()
            elif last.told and self._quiet():
                return
        raise Violation(f"the healed cluster did not come back in {recovery_s:.0f} s")

    def _snapshots_s(self) -> float:
        """Seconds that it takes to send every node a snapshot, at the rate and window of this history.

        Twice, because a snapshot may be abandoned when its leader fails.
        """
        size_bytes = max(node.disk.size_bytes for node in self.nodes)
        sending_s = len(self.nodes) * size_bytes / self.weather.catch_up.rate_bytes_s
        chunks = size_bytes / self.limits["SNAPSHOT_CHUNK_SIZE_BYTES"]
        windows = chunks / self.limits["SNAPSHOT_CHUNKS_IN_FLIGHT_MAX"]
        acknowledging_s = windows * _WINDOW_TICKS * self.weather.timing.tick_s
        return 2 * (max(sending_s, acknowledging_s) + self.weather.install_s)

    def _members(self) -> frozenset[str]:
        """Ids of the members of the cluster, which must all come back."""
        leader = self.leader()
        return frozenset() if leader is None else leader.state.membership.ids

    def _quiet(self) -> bool:
        """Whether every member is up, has applied everything, and has its vote if it lost its disk.

        "Everything" includes late requests of clients.
        """
        leader = self.leader()
        if leader is None or not leader.state.membership_committed:
            return False
        for member in leader.state.membership.members:
            core = self.node(member.id).core
            if core is None or core.state.last_applied != leader.state.log.last_index or member.returning:
                return False
            if member.voter and core.state.incarnation != member.incarnation:
                return False
        return True

    def _propose_last(self) -> _Last | None:
        """An entry on the newest leader, if there is one."""
        core = self.leader()
        if core is None:
            return None
        last = _Last()
        try:
            last.index = core.propose(encode_group([DropLedger("nothing")], 0), last)
        except (NotLeader, TooManyProposals):  # NotLeader: it is transferring its leadership.
            return None
        return last

    # The nodes' surroundings.

    def send(self, source: SimulatedNode, target: str, message: Message, after_s: float) -> None:
        if target not in self._by_id:
            raise Violation(f"{source.id} sends to {target}, which nobody has heard of")
        self.evidence.check_message(source.id, target, message)
        if self._nemesis is not None and isinstance(message, VoteResponse) and message.granted:
            self._nemesis.voted(source)
        self.network.send(source.id, target, source.life, message, after_s)

    def _deliver(self, source: str, target: str, life: int, message: Message) -> None:
        self.node(target).receive(self.node(source), life, message)

    def block(self, links: Iterable[tuple[str, str]]) -> None:
        """Cuts these links (sender, receiver) and no others.

        As with TCP, only some senders and receivers notice that a link is gone; all notice that it is back.
        """
        before, self.network.blocked = self.network.blocked, frozenset(links)
        for source, target in sorted(before ^ self.network.blocked):
            core = self.node(source).core
            if core is None:
                continue
            if (source, target) in before:
                core.peer_connected(target)
            elif self.scheduler.rng.random() < 0.5:
                core.peer_disconnected(target)
                self._lose(source, target)
        self.scheduler.note("network", "blocks", sorted(f"{a}>{b}" for a, b in self.network.blocked))

    def _lose(self, source: str, target: str) -> None:
        """Mostly tells the receiver of a connection soon that the other end is gone."""
        if self.scheduler.rng.random() < 0.7:
            delay_s = self.scheduler.rng.uniform(0.0002, _LOST_S_MAX)
            self.scheduler.after(delay_s, lambda: self.node(target).ask(lambda core: core.peer_lost(source)))

    def went_down(self, node: SimulatedNode) -> None:
        """Tells some of the other nodes, and restarts the node after a while, like a supervisor."""
        for other in self._others(node):
            self._lose(node.id, other.state.node_id)
            if self.scheduler.rng.random() < 0.5:
                other.peer_disconnected(node.id)
        restart_s = self.scheduler.rng.uniform(_RESTART_S_MIN, self.weather.restart_s_max)
        self.scheduler.after(restart_s, node.start)

    def came_up(self, node: SimulatedNode) -> None:
        """Opens new connections in both directions. Their first messages may be delayed."""
        core = node.core
        if core is None:
            return
        for other in self.nodes:
            if other is node:
                continue
            core.peer_connected(other.id)
            if other.core is not None:
                other.core.peer_connected(node.id)
                self._greet(node, other)
                self._greet(other, node)

    def _greet(self, source: SimulatedNode, target: SimulatedNode) -> None:
        if (source.id, target.id) not in self.network.blocked:
            delay_s = self.scheduler.rng.uniform(0.0002, _GREETING_S_MAX)
            self.scheduler.after(delay_s, lambda: target.greet(source))

    def elected(self, node: SimulatedNode) -> None:
        if self._nemesis is not None:
            self._nemesis.elected(node)

    def _others(self, node: SimulatedNode) -> list[RaftCore]:
        return [each.core for each in self.nodes if each is not node and each.core is not None]


class _Last:
    """The completion of the last entry, which shows that the cluster has recovered."""

    def __init__(self) -> None:
        self.index = 0
        self.told = False
        self.error: Exception | None = None

    def done(self) -> bool:
        return self.told or self.error is not None

    def set_result(self, result: object) -> None:
        self.told = True

    def set_exception(self, error: Exception) -> None:
        self.error = error
