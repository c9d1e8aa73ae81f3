"""Simulated clients: their requests, and the checks of their answers.

A client has one request at a time. If the answer never comes, the outcome is unknown; the client then mostly
retries at another node with the same idempotency key, as the SDK does.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from chaos.simulation.faults import Weather
from chaos.simulation.model import Place
from chaos.simulation.node import SimulatedNode
from chaos.simulation.promises import Promises
from chaos.simulation.reviewers import review
from chaos.simulation.rules import DAY_US
from chaos.simulation.scheduler import Scheduler
from chaos.simulation.state import Shown
from chaos.simulation.violation import Violation
from chaos.simulation.workload import RULED, Make, Workload
from consensus.errors import ConsensusError, NotLeader, OutcomeUnknown, ReadFailed, TooManyProposals
from consensus.raft.core import RaftCore
from storage.commands import Command, RequireVersion, Seal, Transact, encode_group
from storage.errors import TableDropped, TableUnknown
from storage.outcomes import Committed, Outcome
from storage.versions.command_versions import LATEST_VERSION
from storage.view import View

_TIMEOUT_S = (0.05, 0.5)
_SEALS = 0.2
"""Share of the writes that come with a seal."""
_REVIEWS = 0.3
"""Share of the writes that come with a reviewer's decision, if there is anything to decide."""
_BURST_RATE = 0.05
_WRONG_CLOCKS = 0.01


class Everything(Protocol):
    """What a client needs of the world."""

    scheduler: Scheduler
    promises: Promises
    nodes: list[SimulatedNode]
    counts: Counter[str]
    upgraded_s: float
    idle_until: float


@dataclass(slots=True)
class _Call:
    """A pending request; the core's completion of it."""

    client: Client
    node: SimulatedNode
    floor: int
    finished: bool = False

    def done(self) -> bool:
        return self.finished

    def set_exception(self, error: ConsensusError) -> None:
        if not isinstance(error, OutcomeUnknown | ReadFailed):
            raise Violation(f"a client was told {error!r}")
        self.finished = True
        self.client.unknown(self, error)


@dataclass(slots=True)
class _Write(_Call):
    payload: bytes = b""
    index: int = 0
    commands: Sequence[Command] = ()

    def set_result(self, result: object) -> None:
        self.finished = True
        self.client.promises.check_acknowledged(self.index, self.payload, self.floor, result)
        self.client.acknowledged(self, result)


@dataclass(slots=True)
class _Read(_Call):
    place: Place = ("", "", "")
    core: RaftCore | None = None
    commit_index: int = 0

    def set_result(self, result: object) -> None:
        self.finished = True
        if self.core is not None and self.core.state.last_applied < self.commit_index:
            raise Violation(
                f"a read at {self.core.state.last_applied} began when {self.commit_index} was committed"
            )
        shown = _shown_by(self.node, self.place)
        self.client.promises.check_read(self.place, self.node.machine.applied_index, self.floor, shown)
        self.client.read(self, shown)


def _shown_by(node: SimulatedNode, place: Place) -> Shown | None:
    """The live document at `place` as the newest view of a node shows it."""
    ledger, table, key = place
    state = node.machine.ledgers.get(ledger)
    if state is None:
        return None
    try:
        revision = View(node.disk, state, state.size - 1).get(table, key)
    except (TableUnknown, TableDropped):
        return None
    if revision is None or revision.op == "delete":
        return None
    return Shown(revision.version, revision.payload)


class Client:
    """Asks one node after the other."""

    def __init__(
        self, name: str, world: Everything, workload: Workload, weather: Weather, *, reads_only: bool
    ) -> None:
        self.name = name
        self.promises = world.promises
        self._world = world
        self._scheduler = world.scheduler
        self._workload = workload
        self._interval_s = weather.request_interval_s
        self._burst = weather.burst
        self._reads_only = reads_only
        self._node = self._scheduler.rng.choice(world.nodes)
        self._call: _Call | None = None
        self._asked: Make | None = None
        self._deadline = 0.0
        self.stopped = False
        self._plan()

    def _plan(self) -> None:
        self._scheduler.after(self._scheduler.rng.uniform(0.0, 2 * self._interval_s), self._act)

    def _act(self) -> None:
        if self.stopped:
            return
        self._plan()
        now = self._scheduler.now
        if now < self._world.idle_until:
            return
        if self._call is not None and not self._call.finished:
            if now < self._deadline:
                return
            # Some retry at the same node: entries and reads gather on an isolated leader.
            if self._scheduler.rng.random() < 0.5:
                self._go_elsewhere()
        self._call = None
        self._deadline = now + self._scheduler.rng.uniform(*_TIMEOUT_S)
        if self._reads_only and self._scheduler.rng.random() < 0.5:
            self._go_elsewhere()
        if not self._reads_only and self._scheduler.rng.random() < _BURST_RATE:
            for _ in range(self._burst):
                self._propose(self._workload.request())
        if self._reads_only or (self._asked is None and self._scheduler.rng.random() < 0.2):
            self._start_read()
        else:
            self._start_write()

    def _go_elsewhere(self, leader_id: str | None = None) -> None:
        """Changes to the given leader, or to a random node. Readers mostly choose one that leads, or did."""
        known = [node for node in self._world.nodes if node.id == leader_id]
        if not known and self._reads_only and self._scheduler.rng.random() < 0.8:
            known = [node for node in self._world.nodes if node.leads]
        self._node = self._scheduler.rng.choice(known or self._world.nodes)

    def _start_write(self) -> None:
        if self._asked is not None and self._scheduler.rng.random() < 0.2:
            self._asked = None  # Gives up, and never learns the outcome.
        self._asked = self._asked or self._workload.request()
        self._call = self._propose(self._asked)

    def _propose(self, asked: Make) -> _Write:
        node = self._node
        write = _Write(self, node, self.promises.shown_index)

        def propose(core: RaftCore) -> None:
            # Read the floor again, since the request is only now at the node: a later one is stricter.
            write.floor = self.promises.shown_index
            commands = list(asked(node.stamps))
            # Put a seal for some ledger among the commands, as a leader does.
            if self._scheduler.rng.random() < _SEALS:
                place = self._scheduler.rng.randint(0, len(commands))
                commands[place:place] = node.seal(self._workload.place()[0])
            if self._scheduler.rng.random() < _REVIEWS:
                commands += review(node.machine, node.stamps, RULED, self._scheduler.rng)
            # Like node/upkeep/upgrading.py: each leader excludes older nodes, ahead of its first write.
            is_first = self._scheduler.now >= self._world.upgraded_s and node.required_in != core.state.term
            if is_first:
                commands.insert(0, RequireVersion(LATEST_VERSION))
            write.commands = commands
            write.payload = encode_group(commands, self._entry_time(node.stamps.now_us()))
            write.index = core.propose(write.payload, write)
            if is_first:
                node.required_in = core.state.term
            self._scheduler.note(node.id, f"appends {write.index} for {self.name}", write.payload)

        self._ask(node, propose, write)
        return write

    def _entry_time(self, now_us: int) -> int:
        """The current time, or sometimes that of an unsynchronized clock, a day ahead."""
        return now_us + DAY_US if self._scheduler.rng.random() < _WRONG_CLOCKS else now_us

    def _start_read(self) -> None:
        node = self._node
        read = _Read(self, node, self.promises.shown_index, place=self._workload.place())
        self._call = read

        def begin(core: RaftCore) -> None:
            read.floor = self.promises.shown_index
            read.core, read.commit_index = core, core.state.commit_index
            core.reads.add(read)

        self._ask(node, begin, read)

    def _ask(self, node: SimulatedNode, request: Callable[[RaftCore], None], call: _Call) -> None:
        def put(core: RaftCore) -> None:
            try:
                request(core)
            except NotLeader as error:
                call.finished = True
                self._world.counts["refused"] += 1
                self._go_elsewhere(error.leader_id)
            except (TooManyProposals, ReadFailed):
                call.finished = True
                self._world.counts["refused"] += 1

        node.ask(put)

    # Outcomes of calls. A late answer to a call that was given up is an answer, too.

    def acknowledged(self, write: _Write, result: object) -> None:
        self._world.counts["acknowledged"] += 1
        self._scheduler.note(self.name, f"is told {write.index}", result)
        if isinstance(result, list):
            self._workload.learn(result)
            self._check_sealed(write, result)
        if self._call is write:
            self._asked = None

    def _check_sealed(self, write: _Write, outcomes: Sequence[Outcome]) -> None:
        """A seal that ends an entry covers its writes and repeats, so a verified write needs no other."""
        seal = write.commands[-1] if write.commands else None
        if not isinstance(seal, Seal):
            return
        state = write.node.machine.ledgers.get(seal.ledger)
        if state is None or state.row.id != seal.id:
            return
        for command, outcome in zip(write.commands, outcomes, strict=True):
            if (
                isinstance(command, Transact)
                and command.ledger == seal.ledger
                and isinstance(outcome, Committed)
            ):
                self._world.counts["sealed writes"] += 1
                if state.sealed is None or state.sealed.size <= outcome.seq:
                    raise Violation(f"the seal that ends entry {write.index} omits block {outcome.seq}")

    def read(self, read: _Read, shown: Shown | None) -> None:
        self._world.counts["reads"] += 1
        self._scheduler.note(self.name, "reads", read.place, shown)
        if shown is not None:
            self._workload.saw(read.place, shown.version)

    def unknown(self, call: _Call, error: ConsensusError) -> None:
        self._world.counts["unknown"] += 1
        self._scheduler.note(self.name, "is told nothing:", error)
        if self._call is call:
            self._go_elsewhere()
