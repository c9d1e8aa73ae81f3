"""One node: the real consensus core, log and ledger machine on a simulated disk, clock and network."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from typing import Protocol

from msgspec.structs import replace

from chaos.simulation.disk import DiskCopy, DiskFailed, Fate, OrderedRows, PowerLost, SimulatedDisk
from chaos.simulation.faults import Weather
from chaos.simulation.promises import Promises
from chaos.simulation.scheduler import Scheduler
from chaos.simulation.snapshots import SimulatedSink, SimulatedSource
from chaos.simulation.violation import Violation
from consensus.config import ReadLease, Role
from consensus.log.durable_log import DurableLog
from consensus.membership import Membership
from consensus.raft.core import RaftCore
from consensus.raft.messages import Installing, Message
from consensus.raft.snapshot import Snapshot
from node.stamps import Stamps
from storage import keys, rows
from storage.apply.machine import LedgerMachine
from storage.commands import Seal
from storage.outcomes import Outcome

_START_US = 1_790_000_000_000_000
_SYNC_S_MAX = 0.003
_TURN_S = 0.0001
_REPORT_INTERVAL_S = 0.1


class Surroundings(Protocol):
    """The parts of the world that a node uses."""

    scheduler: Scheduler
    promises: Promises
    weather: Weather
    counts: Counter[str]
    healed: bool
    ids: list[str]

    def send(self, source: SimulatedNode, target: str, message: Message, after_s: float) -> None: ...
    def went_down(self, node: SimulatedNode) -> None: ...
    def came_up(self, node: SimulatedNode) -> None: ...
    def elected(self, node: SimulatedNode) -> None: ...


class _CheckedMachine:
    """The ledger machine, with every entry compared between the nodes."""

    def __init__(self, node_id: str, disk: SimulatedDisk, promises: Promises) -> None:
        self.ledgers = LedgerMachine(disk)
        self._node_id = node_id
        self._disk = disk
        self._promises = promises

    @property
    def applied_index(self) -> int:
        return self.ledgers.applied_index

    def apply(self, index: int, payload: bytes) -> list[Outcome]:
        outcomes = self.ledgers.apply(index, payload)
        if self.ledgers.disputes:
            raise Violation(f"{self._node_id} has another journal: {self.ledgers.disputes[0]}")
        # Prepare seals at other times on each node: that must not change anything.
        if (index + ord(self._node_id[-1])) % 3 == 0:
            self.ledgers.work_ahead(list(self.ledgers.ledgers), 1)
        record = self._disk.last_record
        self._promises.check_applied(self._node_id, index, payload, outcomes, record, self.ledgers)
        return outcomes


class SimulatedNode:
    """What survives crashes (the disk, the clock's error), and the core while it runs."""

    def __init__(self, node_id: str, world: Surroundings, clock_rate: float, bootstrap: Membership) -> None:
        rng = world.scheduler.rng
        self.id = node_id
        self.bootstrap = bootstrap
        # Incarnations of its disks so far; the last one is in use.
        self.incarnations: list[bytes] = []
        self.life = 0
        self.core: RaftCore | None = None
        self.disk = SimulatedDisk(rng, self._fate)
        self.machine = LedgerMachine(self.disk)
        self.sync_s_max = _SYNC_S_MAX
        self.next_sync_hangs_s = 0.0
        self.kept_down = False
        self.writes_until_fate = 0
        self.next_fate = Fate.DONE
        self.fate_after_deletion = False
        self.crashes = 0
        self.installations = 0
        self.is_installing = False
        self.required_in = 0
        """The last term in which it led and put RequireVersion into the log."""
        self.stamps = Stamps(self._wall_clock_ns, rng.randbytes)
        self._world = world
        self._scheduler = world.scheduler
        self._timing = world.weather.timing
        self._sink = SimulatedSink(world.scheduler, self._faults, self._received)
        self._lives_heard: dict[str, int] = {}
        self._clock_rate = clock_rate
        self._clock_error_s = rng.uniform(-2.0, 2.0)
        # Within a call, how long its syncs have taken; between calls, until when the node is busy.
        self._lag_s = 0.0
        self._busy_until = 0.0
        # Pending calls, and whether each is a client's.
        self._inbox: deque[tuple[Callable[[], None], bool]] = deque()
        self._waking = False
        self._wake_at: float | None = None
        self._went_back = False

    @property
    def incarnation(self) -> bytes:
        """Incarnation of the current disk; empty while it has none."""
        return self.incarnations[self.life] if self.life < len(self.incarnations) else b""

    @property
    def leads(self) -> bool:
        return self.core is not None and self.core.state.leads

    def _clock(self) -> float:
        """Monotonic seconds, at this node's own pace."""
        return 100.0 + (self._scheduler.now + self._lag_s) * self._clock_rate

    def _wall_clock_ns(self) -> int:
        return int(_START_US + (self._clock() + self._clock_error_s) * 1e6) * 1000

    def _faults(self) -> bool:
        return not self._world.healed

    def _fate(self, synced: bool, deletes: bool) -> Fate:
        if synced:
            self._lag_s += self._scheduler.rng.uniform(0.0001, self.sync_s_max)
            if self.next_sync_hangs_s and self.core is not None:
                self._scheduler.note(self.id, "hangs in a sync for", self.next_sync_hangs_s)
                self._world.counts["hung syncs"] += 1
                self._lag_s += self.next_sync_hangs_s
                self.next_sync_hangs_s = 0.0
        self.fate_after_deletion &= not deletes
        if self.writes_until_fate and not self.fate_after_deletion:
            self.writes_until_fate -= 1
            if not self.writes_until_fate:
                return self.next_fate
        return Fate.DONE

    def seal(self, ledger: str) -> list[Seal]:
        """The seal that this node would propose as a leader; none for a ledger that it does not have."""
        state = self.machine.ledgers.get(ledger)
        if state is None:
            return []
        at = self.stamps.now_us()
        size, root = (0, bytes(32)) if state.sealed is None else (state.sealed.size, state.sealed.root)
        tx = self.stamps.transaction_id(at)
        return [Seal(ledger, state.row.id, tx, at, "simulation", size, root)]

    # Life.

    def start(self) -> None:
        """Starts from what is on the disk. Any failure but one of the disk breaks a promise."""
        if self.core is not None or self.kept_down or self.is_installing:
            return
        if (loss := self.disk.loss()) is not None:
            if not self._went_back:
                raise Violation(f"{self.id} has lost nothing, but refuses to start: {loss}")
            self._scheduler.note(self.id, "refuses to start:", loss)
            self._world.counts["starts refused"] += 1
            return
        promises = self._world.promises
        try:
            machine = _CheckedMachine(self.id, self.disk, promises)
            self.machine = machine.ledgers
            self.core = RaftCore(
                self.id,
                self.bootstrap,
                log=DurableLog(self.disk.raft_rows),
                state_machine=machine,
                timing=self._timing,
                clock=self._clock,
                rng=self._scheduler.rng,
                catch_up=self._world.weather.catch_up,
                read_lease=self._lease(),
                snapshot_source=SimulatedSource(self.disk, self._scheduler, self._faults),
                snapshot_sink=self._sink,
            )
        except (DiskFailed, PowerLost):
            self._go_down(power_lost=True)
            return
        except Exception as error:
            raise Violation(f"{self.id} does not start: {error}") from error
        if len(self.incarnations) == self.life:
            self.incarnations.append(self.core.state.incarnation)
        if self.core.state.incarnation != self.incarnations[self.life]:
            raise Violation(f"{self.id} is another server after a restart")
        self._lives_heard = {}
        promises.restarted(self.core.state, self.disk, self.machine)
        core, state = self.core, self.core.state
        self.disk.on_raft_rows = lambda rows: promises.check_entries(state, rows)
        self._busy_until = self._scheduler.now
        self._inbox.clear()
        self._waking = False
        self._scheduler.note(
            self.id, "starts", f"term={state.term} log={state.log.first_index}..{state.log.last_index}"
        )
        self._world.came_up(self)
        self._wake_at = None
        self._set_timer(core, core.wake_at)

    def _lease(self) -> ReadLease | None:
        """The lease setting of this start: the same on every node, or random."""
        weather = self._world.weather
        return weather.read_lease if weather.leases_alike or self._scheduler.rng.random() < 0.7 else None

    def crash(self, *, power_lost: bool) -> None:
        """Everything in memory is gone, and after a power cut what was not synced."""
        if self.core is not None:
            self._go_down(power_lost=power_lost)

    def _go_down(self, *, power_lost: bool) -> None:
        self.core = None
        self.crashes += 1
        self.writes_until_fate = 0
        self._sink.crashed(power_lost=power_lost)
        self.disk.on_raft_rows = lambda rows: None
        lost = self.disk.recover(power_lost=power_lost)
        self._scheduler.note(self.id, "crashes", f"power_lost={power_lost} lost={lost}B")
        self._world.went_down(self)

    def lose_disk(self) -> None:
        """Replaces the disk by an empty one: the node returns as another server with this id."""
        self.crash(power_lost=True)
        self.life += 1
        self.disk.replace((OrderedRows(), OrderedRows()))
        self._sink = SimulatedSink(self._scheduler, self._faults, self._received)
        self._world.promises.lost_disk(self.id)
        self._scheduler.note(self.id, "has lost its disk")

    def go_back(self, copy: DiskCopy, *, keeps_mark: bool) -> None:
        """Puts an old copy under this stopped node, which keeps its incarnation."""
        self.disk.put_back(copy, keeps_mark=keeps_mark)
        self._went_back = True
        self._world.promises.went_back(self.id)
        self._scheduler.note(self.id, "goes back to an old copy", f"keeps_mark={keeps_mark}")

    def _received(self, snapshot: Snapshot) -> None:
        """Like node/app.py: stops the node, replaces its state in one step, and starts it again."""
        if self.core is None:
            return
        if not self.core.needs(snapshot):
            self._sink.forget()
            return
        self.core.stop()
        if (
            self._world.healed or self._scheduler.rng.random() < 0.8
        ):  # Otherwise it goes down right before the rename.
            try:
                rows = self._sink.completed(self.disk, snapshot)
            except Exception as error:
                raise Violation(f"{self.id} cannot install a snapshot: {error}") from error
            self._world.promises.check_installed(self.core.state, snapshot)
            self.disk.replace(rows)
            self._sink.forget()
            self._world.counts["installed"] += 1
            self._scheduler.note(self.id, "installs a snapshot of entry", snapshot.index)
            self.installations += 1
            if steps := round(self._world.weather.install_s / _REPORT_INTERVAL_S):
                self._report(Installing(snapshot.index, total=steps), self.life)
        self._go_down(power_lost=self._scheduler.rng.random() < 0.5)

    def _report(self, report: Installing, life: int) -> None:
        """Stays down during a slow installation, and reports its progress to the other nodes."""
        self.is_installing = report.done < report.total and life == self.life
        if not self.is_installing:
            self.start()
            return
        for target in self._world.ids:
            if target != self.id:
                self._world.send(self, target, report, 0.0)
        later = replace(report, done=report.done + 1)
        self._scheduler.after(_REPORT_INTERVAL_S, lambda: self._report(later, life))

    def pause(self, seconds: float) -> None:
        """Like SIGSTOP: messages and timers wait."""
        self._busy_until = max(self._busy_until, self._scheduler.now + seconds)

    # What comes in.

    def _set_timer(self, core: RaftCore, wake_at: float) -> None:
        """Like consensus/driver.py: replaces the timer when the core has a new deadline. It fires late."""
        if wake_at == self._wake_at:
            return
        self._wake_at = wake_at
        late_s = self._timing.tick_s * self._scheduler.rng.uniform(0.01, 0.3)
        delay_s = max(0.0, wake_at - self._clock()) / self._clock_rate + self._lag_s + late_s

        def fire() -> None:
            if self.core is core and self._wake_at == wake_at:
                self._wake_at = None
                self._put(core, lambda: None)

        self._scheduler.after(delay_s, fire)

    def _request_compaction(self, core: RaftCore) -> None:
        # Like node/upkeep/erasing.py: compact the log past erasures and deleted ledgers.
        erased = [
            row.raft_index for state in self.machine.ledgers.values() for row in state.erasures.values()
        ]
        deletions = self.disk.scan(keys.DELETIONS, keys.end_of(keys.DELETIONS))
        unwanted = erased + [rows.decode_deletion(value).raft_index for _, value in deletions]
        if unwanted:
            core.compaction.request(max(unwanted))

    def receive(self, sender: SimulatedNode, life: int, message: Message) -> None:
        core = self.core
        if core is not None:
            self._put(core, lambda: self._take(core, sender, life, message))

    def _take(self, core: RaftCore, sender: SimulatedNode, life: int, message: Message) -> None:
        if self._heard(core, sender, life):
            self._scheduler.note(self.id, f"<- {sender.id}", message)
            core.receive(sender.id, message)

    def greet(self, sender: SimulatedNode) -> None:
        """`sender` opens a connection and says which server it is."""
        core, life = self.core, sender.life
        if core is None or sender.core is None:
            return

        def hear() -> None:
            self._heard(core, sender, life)

        self._put(core, hear)

    def _heard(self, core: RaftCore, sender: SimulatedNode, life: int) -> bool:
        """Whether messages of this life of `sender` still count: a new connection replaces older ones."""
        known = self._lives_heard.get(sender.id, -1)
        if life > known:
            self._lives_heard[sender.id] = life
            core.peer_identified(sender.id, sender.incarnations[life])
        return life >= known

    def ask(self, request: Callable[[RaftCore], None]) -> None:
        """Passes a client's request to the core, once the node has time for it."""
        core = self.core
        if core is not None:
            self._put(core, lambda: request(core), asked=True)

    def _put(self, core: RaftCore, act: Callable[[], None], *, asked: bool = False) -> None:
        """Has `core` run `act`, at once or after a sync or pause; never after a crash."""
        if self.core is core:
            self._inbox.append((act, asked))
            if not self._waking:
                self._work(core)

    def _work(self, core: RaftCore) -> None:
        """Runs pending calls and a pass of the ready loop, like one turn of the real event loop."""
        if self.core is not core:
            return
        self._waking = False
        if not self._has_work(core):
            return
        wait_s = self._busy_until - self._scheduler.now
        if wait_s > 0:
            self._wake(core, wait_s)
            return
        self._lag_s = 0.0
        try:
            waiting = len(self._inbox)
            for _ in range(
                waiting if waiting > 1 and self._scheduler.rng.random() < 0.5 else min(waiting, 1)
            ):
                act, _ = self._inbox.popleft()
                act()
            if self._scheduler.rng.random() < 0.8:
                self._drive(core)
                self._set_timer(core, core.wake_at)
            else:
                # What came stays staged until the next message, or for a tick.
                self._set_timer(core, min(core.wake_at, self._clock() + self._timing.tick_s))
        except Exception as error:
            self._failed(error)
        self._busy_until = max(self._busy_until, self._scheduler.now + self._lag_s)
        self._lag_s = 0.0
        if self.core is core and self._has_work(core):
            turn_s = 0.0 if self._inbox else _TURN_S
            self._wake(core, max(turn_s, self._busy_until - self._scheduler.now))

    def _has_work(self, core: RaftCore) -> bool:
        """Whether another pass has something to do.

        While the cluster recovers, committed entries are applied even without a message, as by the real
        driver. Before that, a node may wait with them, which finds more.
        """
        return bool(self._inbox) or (self._world.healed and core.has_ready)

    def _wake(self, core: RaftCore, after_s: float) -> None:
        self._waking = True
        self._scheduler.after(after_s, lambda: self._work(core))

    def _drive(self, core: RaftCore) -> None:
        state = core.state
        role, commit_index = state.role, state.commit_index
        if self._clock() >= state.tick_at:
            self._request_compaction(core)
        # What is sent in one step is on the wire even if the disk fails in the next.
        for outgoing in core.ready():
            if outgoing:
                self._world.promises.check(core)
            for target, messages in outgoing:
                for message in messages:
                    self._world.send(self, target, message, self._lag_s)
            if core.written_size_bytes and self._scheduler.rng.random() < 0.3:
                self._sync_apart(core)
        self._world.promises.check(core)
        if state.role is not role:
            self._scheduler.note(self.id, f"is {Role(state.role).name.lower()}", f"term={state.term}")
            if state.leads:
                self._world.elected(self)
        if state.commit_index != commit_index:
            self._scheduler.note(self.id, "commits", state.commit_index)

    def _sync_apart(self, core: RaftCore) -> None:
        """Like consensus/driver.py with a thread: clients are served while the disk syncs."""
        try:
            asked = [act for act, by_client in self._inbox if by_client]
            self._inbox = deque(each for each in self._inbox if not each[1])
            for act in asked:
                act()
            self.disk.sync()
        except Exception:
            core.stop()
            raise
        core.synced()

    def _failed(self, error: Exception) -> None:
        """Stops the node if its disk failed. Any other error is a violation."""
        for cause in _causes(error):
            if isinstance(cause, Violation):
                raise cause
            if isinstance(cause, DiskFailed | PowerLost):
                self._scheduler.note(self.id, "stops:", cause)
                # After a failed sync the kernel may have dropped the pages it could not write.
                self.crash(power_lost=True)
                return
        raise Violation(f"{self.id} stopped itself: {type(error).__name__}: {error}") from error


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__
