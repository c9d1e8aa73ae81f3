"""Incidents: sequences of faults that random choice would almost never put together.

An incident strikes a cluster that has recovered from its random faults, with the members and logs that those
have left. The seed chooses the victims and the times.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Protocol

from chaos.simulation.client import Client
from chaos.simulation.faults import Incident
from chaos.simulation.nemesis import Everything as Cluster
from chaos.simulation.node import SimulatedNode
from chaos.simulation.operators import Operators, Told
from chaos.simulation.violation import Violation
from consensus.membership import Member, Membership
from consensus.raft.core import RaftCore
from storage.commands import CreateLedger, DropLedger, encode_group

_STEP_S = 0.02
_PATIENCE_S = 20.0
_HANG_S = 4.0
_ERASURE_INTERVAL_S = 0.4
_OUTAGE_S = 5.0
"""Longer than any message is delayed: a real connection ends with its process."""
_VOTERS_MIN = 3
"""Fewer voters tolerate no bad disk."""


class Everything(Cluster, Protocol):
    """The parts of the world that incidents change."""

    def start_clients(self) -> list[Client]: ...


class Incidents:
    """Plays an incident, and advances the time meanwhile. Methods raise Violation."""

    def __init__(self, world: Everything) -> None:
        self._world = world
        self._scheduler = world.scheduler
        self._rng = world.scheduler.rng
        self._operators = Operators(world)
        self._wait_s = world.weather.timing.start_wait_s

    def play(self, incident: Incident) -> None:
        """Does nothing if the cluster is too small to survive the incident."""
        membership = self._membership()
        if len(membership.voters) < _VOTERS_MIN and incident is not Incident.REMOVAL_INTERRUPTED:
            return
        self._scheduler.note("incident", incident.value)
        self._world.counts[incident.value] += 1
        self._stop(node for node in self._world.nodes if node.id not in membership.ids)
        match incident:
            case Incident.LONG_ABSENCE:
                self._return_during_erasures()
            case Incident.SYNCED_DATA_LOST:
                self._lose_synced_data()
            case Incident.OLD_VOLUME:
                self._restore_old_volume()
            case Incident.SYNC_HANGS:
                self._hang_leaders_sync()
            case Incident.REMOVAL_INTERRUPTED:
                self._interrupt_removal()

    # A node is away.

    def _return_during_erasures(self) -> None:
        """A member catches up with at most one slow installation, although erasures never stop."""
        catch_up = self._world.weather.catch_up
        victim = self._world.node(self._rng.choice(sorted(self._membership().ids)))
        installations = victim.installations
        away_s = self._rng.choice((0.8, 2.0)) * catch_up.erasure_wait_s
        self._stop([victim])
        with self._erasures():
            self._scheduler.advance(away_s)
            # Smaller logs are compacted for their size.
            is_kept = (
                away_s < catch_up.erasure_wait_s and catch_up.log_retained_size_bytes > victim.disk.size_bytes
            )
            self._start([victim])
            self._await("a snapshot or entries", lambda: victim.is_installing or self._has_caught_up(victim))
            if self._rng.random() < 0.5:
                self._scheduler.advance(self._rng.uniform(0.0, self._world.weather.install_s))
                self._operators.transfer()
            self._await(f"{victim.id} to catch up", lambda: self._has_caught_up(victim))
        needed = victim.installations - installations
        self._world.counts["returns by snapshot" if needed else "returns by log"] += 1
        if needed > (0 if is_kept else 1):
            raise Violation(f"{victim.id} needed {needed} snapshots after {away_s:.1f} s")

    def _has_caught_up(self, node: SimulatedNode) -> bool:
        commit_index = self._leader().state.commit_index
        return node.core is not None and node.core.state.last_applied >= commit_index

    @contextmanager
    def _erasures(self) -> Iterator[None]:
        """Deletes a new ledger again and again. That compacts the log as an erasure does."""
        is_running = True

        def erase(core: RaftCore) -> None:
            stamps = self._world.node(core.state.node_id).stamps
            at = stamps.now_us()
            create = CreateLedger(
                "erased", stamps.ledger_id(), stamps.transaction_id(at), at, "simulation", False
            )
            core.propose(encode_group([create, DropLedger("erased")], at), self._told("erased"))

        def repeat() -> None:
            if is_running:
                self._operators.ask_leaders(erase)
                self._scheduler.after(_ERASURE_INTERVAL_S, repeat)

        repeat()
        yield
        is_running = False

    # A node forgets.

    def _lose_synced_data(self) -> None:
        """A store goes back behind its mark. The intact nodes come too late for the start wait."""
        victim, lagging, intact = self._forget_while_others_lag(keeps_mark=True)
        self._start([victim, *lagging])
        self._scheduler.advance(2 * self._wait_s)
        self._start(intact)
        victim.lose_disk()  # The operator's repair.
        self._start([victim])

    def _restore_old_volume(self) -> None:
        """A store goes back with its mark. The intact nodes come within the start wait."""
        victim, lagging, intact = self._forget_while_others_lag(keeps_mark=False)
        self._start(lagging)
        # The lagging nodes' own wait may be over when the victim connects.
        self._scheduler.advance(self._rng.choice((0.0, 1.5 * self._wait_s)))
        self._start([victim])
        self._scheduler.advance(self._rng.uniform(0.0, 0.6 * self._wait_s))
        self._start(intact)

    def _forget_while_others_lag(
        self, *, keeps_mark: bool
    ) -> tuple[SimulatedNode, list[SimulatedNode], list[SimulatedNode]]:
        """A bare majority commits, all nodes stop, and one of that majority loses the entries.

        Returns that victim, the lagging voters, and the other members.
        """
        membership = self._membership()
        voters = [self._world.node(each.id) for each in membership.voters]
        self._rng.shuffle(voters)
        victim, lagging = voters[0], voters[membership.quorum :]
        intact = voters[1 : membership.quorum] + [self._world.node(each.id) for each in membership.learners]
        with self._clients():
            self._stop(lagging)
            self._scheduler.advance(self._rng.choice((0.0, 0.1)))
            copy = victim.disk.copy()
            self._await_commits()
        self._stop(self._world.nodes)
        self._scheduler.advance(_OUTAGE_S)
        victim.go_back(copy, keeps_mark=keeps_mark)
        return victim, lagging, intact

    # A disk hangs.

    def _hang_leaders_sync(self) -> None:
        """The other nodes commit while the leader hangs. It wakes up with requests waiting."""
        hung = self._leader().state
        node, term = self._world.node(hung.node_id), hung.term
        with self._clients():
            node.next_sync_hangs_s = _HANG_S
            self._await("another leader", lambda: self._leader().state.term > term)
            self._await_commits()

    # A removal is interrupted.

    def _interrupt_removal(self) -> None:
        """Without any write, a new voter leads, and all nodes stop when only it has its removal."""
        voter_ids = sorted(self._membership().voter_ids)
        self._rng.shuffle(voter_ids)
        for member_id in voter_ids[self._rng.choice((1, 1, 2)) :]:
            self._remove(member_id)
        new = self._add_voter()
        self._request(lambda core: core.transfer.begin(new.id, self._told("transferred")), lambda: new.leads)
        members = [self._world.node(each.id) for each in self._membership().members]
        self._operators.ask_leaders(lambda core: core.changes.remove(new.id, self._told("removed")))
        self._world.block((new.id, each.id) for each in members if each is not new)
        self._scheduler.advance(self._rng.uniform(0.02, 0.2))
        self._stop(members)
        self._world.block(())
        self._start(members)

    def _remove(self, member_id: str) -> None:
        self._request(
            lambda core: core.changes.remove(member_id, self._told("removed")),
            lambda: member_id not in self._membership().ids and not self._world.node(member_id).leads,
        )
        self._stop([self._world.node(member_id)])

    def _add_voter(self) -> SimulatedNode:
        new = self._world.new_node()
        member = Member(new.id, "zone", "host", self._world.nodes.index(new))
        self._request(
            lambda core: core.changes.add_learner(member, self._told("added")),
            lambda: new.id in self._membership().ids,
        )
        self._request(
            lambda core: core.changes.promote(new.id, self._told("promoted")),
            lambda: new.id in self._membership().voter_ids,
        )
        return new

    # Steps.

    def _told(self, what: str) -> Told:
        return Told(self._world.counts, what)

    def _request(self, request: Callable[[RaftCore], object], done: Callable[[], bool]) -> None:
        """Repeats an operator's request until it has had its effect."""
        deadline = self._scheduler.now + _PATIENCE_S
        while not done():
            self._operators.ask_leaders(request)
            self._step("an operator's request", deadline)

    def _leader(self) -> RaftCore:
        """Waits for a leader that knows what is committed."""
        deadline = self._scheduler.now + _PATIENCE_S
        while (leader := self._world.leader()) is None or not leader.state.committed_in_term:
            self._step("a leader", deadline)
        return leader

    def _membership(self) -> Membership:
        return self._leader().state.committed_membership

    def _await_commits(self) -> None:
        """Waits until a few entries are applied that no log has yet."""
        index = self._leader().state.log.last_index + self._rng.randint(2, 10)
        self._await("writes", lambda: self._leader().state.last_applied >= index)

    def _await(self, what: str, done: Callable[[], bool]) -> None:
        deadline = self._scheduler.now + _PATIENCE_S
        while not done():
            self._step(what, deadline)

    def _step(self, awaited: str, deadline: float) -> None:
        if self._scheduler.now >= deadline:
            raise Violation(f"an incident waited in vain for {awaited}")
        self._scheduler.advance(_STEP_S)

    @contextmanager
    def _clients(self) -> Iterator[None]:
        clients = self._world.start_clients()
        yield
        for client in clients:
            client.stopped = True

    def _stop(self, nodes: Iterable[SimulatedNode]) -> None:
        for node in nodes:
            node.kept_down = True
            node.crash(power_lost=self._rng.random() < 0.5)

    def _start(self, nodes: Iterable[SimulatedNode]) -> None:
        for node in nodes:
            node.kept_down = False
            node.start()
