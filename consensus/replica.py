"""One member of a Raft group on the running event loop.

Joins RaftCore, its driver and the TCP transport.

RaftCore handles no message during a sync, so it cannot step down while its disk hangs. Replica therefore
inspects the queued messages. If they show a newer leader, Replica fails pending requests and reports that
leader, without waiting for RaftCore.
"""

from __future__ import annotations

import asyncio
import logging
import random
import socket
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from consensus import limits
from consensus.config import Address, MemberStatus, Peer, ReplicaConfig, ReplicaStatus, Role, Timing
from consensus.driver import Driver
from consensus.errors import LeftBehind, MalformedMessage, NotLeader, OutcomeUnknown, ReplicaStopped
from consensus.log.durable_log import DurableLog
from consensus.log.store import LogStore
from consensus.membership import Location, Member, Membership, MembershipInvalid, MembershipRefused
from consensus.raft.core import RaftCore
from consensus.raft.messages import (
    Append,
    AppendResponse,
    Installing,
    InstallSnapshot,
    Message,
    Notice,
    Outgoing,
    size_of,
)
from consensus.raft.proposals import fail
from consensus.raft.snapshot import Snapshot, SnapshotSink, SnapshotSource
from consensus.raft.state import State
from consensus.state_machine import Backlog, StateMachine
from consensus.wire.handshake import KnownMembership, RecoveryProof
from consensus.wire.tls import CredentialFiles, MutualTls
from consensus.wire.transport import Counters, TcpTransport

__all__ = [
    "CredentialFiles",
    "LogStore",
    "Member",
    "MemberStatus",
    "Membership",
    "MembershipInvalid",
    "MembershipRefused",
    "MutualTls",
    "Peer",
    "Replica",
    "ReplicaConfig",
    "ReplicaStatus",
    "Role",
    "StateMachine",
    "Timing",
]

logger = logging.getLogger(__name__)


_Request = Callable[[RaftCore, asyncio.Future[object]], object]


class _Leader(NamedTuple):
    id: str
    term: int


class Replica:
    """A member that proposes, replicates and applies. Use it on one event loop only.

    `on_fatal` is called once, with the reason, when this member stops itself: its log or state machine
    failed, or an invariant broke. The process should then exit. `clock` (monotonic seconds, default: the
    loop's) and `rng` exist for simulation. `tls` secures every connection; without it they are plain TCP.
    With `snapshot_source`, the log is bounded, and members that need deleted entries are sent a snapshot.
    `snapshot_sink` stores the snapshots that this member receives.
    `listen_socket` is a bound socket to listen on instead of the address in `config`.
    `cluster_id` returns the id of the cluster whose data the state machine has, "" for none. Servers whose
    ids differ never exchange messages.
    `recovery_proof` (wire/handshake.py): without it, members that a disaster recovery gave up do not stop.
    `on_sync` gets the seconds of each sync of the log. `backlog` is asked before each entry is applied.
    `joiners` returns the peers that a disaster recovery expects. The leader adds each when it connects, and
    promotes it. It adds none while a peer has another cluster's data: two leaders would compete for them.
    """

    def __init__(
        self,
        config: ReplicaConfig,
        log_store: LogStore,
        state_machine: StateMachine,
        on_fatal: Callable[[BaseException], None],
        *,
        clock: Callable[[], float] | None = None,
        rng: random.Random | None = None,
        snapshot_source: SnapshotSource | None = None,
        snapshot_sink: SnapshotSink | None = None,
        tls: MutualTls | None = None,
        listen_socket: socket.socket | None = None,
        cluster_id: Callable[[], str] = lambda: "",
        recovery_proof: RecoveryProof = lambda *_: b"",
        on_sync: Callable[[float], None] = lambda took_s: None,
        backlog: Callable[[], Backlog] = lambda: Backlog.NONE,
        joiners: Callable[[], Sequence[Member]] = tuple,
    ) -> None:
        self._config = config
        self._log_store = log_store
        self._on_fatal = on_fatal
        self._on_sync = on_sync
        self._cluster_id_of_data = cluster_id
        self._cluster_id = ""
        self._clock = clock
        rng = rng or random.Random()
        self._new_core = partial(
            RaftCore,
            config.node_id,
            config.bootstrap,
            state_machine=state_machine,
            timing=config.timing,
            rng=rng,
            catch_up=config.catch_up,
            read_lease=config.read_lease,
            snapshot_source=snapshot_source,
            snapshot_sink=snapshot_sink,
            backlog=backlog,
            must_rejoin=config.must_rejoin,
            joiners=lambda: () if self._transport.other_clusters() else joiners(),
        )
        self._transport: TcpTransport = TcpTransport(
            config, self, rng=rng, tls=tls, listen_socket=listen_socket, recovery_proof=recovery_proof
        )
        self._leadership_callbacks: list[Callable[[bool], None]] = []
        self._membership_callbacks: list[Callable[[Membership], None]] = []
        self._memberships: tuple[Membership, ...] = ()
        self._told_of: tuple[object, str] | None = None
        self._link_callbacks: list[Callable[[], None]] = []
        self._notice_callbacks: list[Callable[[str, bytes], None]] = []
        self._driver: Driver | None = None
        self._proposed: set[asyncio.Future[object]] = set()
        self._later_leader: _Leader | None = None
        """A newer leader that RaftCore has not seen, because its messages are queued behind a slow sync."""
        self._was_leader = False
        self._had_leader = False
        self._archived_index: int | None = None
        self._stopped = False

    async def start(self) -> None:
        """Joins the group. Raises LogCorrupt, OSError, and errors of the log store."""
        if self._driver is not None:
            raise RuntimeError("a replica can be started only once")
        clock = self._clock or asyncio.get_running_loop().time
        core = self._new_core(log=DurableLog(self._log_store), clock=clock)
        core.replication.archived(self._archived_index)
        self._driver = Driver(
            core,
            self._log_store,
            send=self._send,
            on_done=self._announce,
            on_failed=self._die,
            on_sync=self._on_sync,
        )
        self._memberships = core.state.known_memberships
        self._cluster_id = self._cluster_id_of(core.state)
        addresses = {} if core.state.is_recovering else self._config.addresses(*self._memberships)
        await self._transport.start(
            core.state.incarnation, addresses, self._known_membership(core.state), _given_up(core.state)
        )
        self._driver.schedule()

    async def stop(self) -> None:
        """Stops this member. Pending proposals fail with OutcomeUnknown. Idempotent."""
        self._halt()
        self._tell_leadership()
        await self._transport.stop()
        if self._driver is not None:
            await self._driver.close()

    async def suspend(self) -> None:
        """Stops taking part in Raft, but keeps the connections to the other members open.

        `report_installing` uses them while a snapshot is installed. Call `stop` afterwards.
        """
        self._stop_core()
        self._tell_leadership()
        if self._driver is not None:
            await self._driver.close()

    def report_installing(self, report: Installing) -> None:
        """Tells peers that a snapshot is being installed here, so that the leader keeps the later entries.

        Call it periodically, because the leader may change.
        """
        for peer_id in self.peers_with(revision=1):
            self._transport.send(peer_id, [report])

    # Called by the node.

    @property
    def is_leader(self) -> bool:
        """Whether this member leads, as far as it knows. Another one may already have been elected."""
        if self._stopped or self._driver is None:
            return False
        return self._later_leader is None and self._driver.core.state.leads

    @property
    def is_new_leader(self) -> bool:
        """Whether this member leads, but may not have applied all that its predecessors committed."""
        if not self.is_leader:
            return False
        state = self._started().state
        return state.log.term_at(state.last_applied) != state.term

    @property
    def leader_id(self) -> str | None:
        if self._stopped or self._driver is None:
            return None
        return self._driver.core.state.leader_id if self._later_leader is None else self._later_leader.id

    @property
    def is_disk_stalled(self) -> bool:
        """Whether a sync has been running for seconds."""
        return self._driver is not None and self._driver.syncs.is_stalled

    @property
    def backlog(self) -> Backlog:
        """How far this member's store lags with its flushes and compactions.

        At least RAISED if every majority includes a follower with a backlog.
        """
        core = self._started()
        return core.state.backlog or (Backlog.RAISED if core.replication.has_backlog() else Backlog.NONE)

    @property
    def faster_voter_ids(self) -> list[str]:
        """The voters that should lead instead, if this leader's disk is much slower than theirs."""
        return self._running().syncs.faster_ids if self.is_leader else []

    @property
    def must_rejoin(self) -> bool:
        """Whether this member has ever lost its log."""
        return self._config.must_rejoin

    @property
    def counters(self) -> Counters:
        return self._transport.counters

    def other_clusters(self) -> list[str]:
        """A description of each server that was lately refused because it has another cluster's data."""
        return self._transport.other_clusters()

    def on_leadership(self, callback: Callable[[bool], None]) -> None:
        """Calls `callback(leads)` each time this member gains or loses the leadership."""
        self._leadership_callbacks.append(callback)

    def notify(self, peer_id: str | None, body: bytes) -> int:
        """Sends `body` to one member, or to all; returns how many it was written to.

        Not part of Raft: a notice may be lost, and the call never blocks. Raises ValueError when `body` is
        too long.
        """
        if len(body) > limits.NOTICE_SIZE_BYTES_MAX:
            raise ValueError(f"a notice is at most {limits.NOTICE_SIZE_BYTES_MAX} bytes, not {len(body)}")
        return 0 if self._stopped else self._transport.send_notice(peer_id, Notice(body))

    def versions(self) -> dict[str, int]:
        """By id of the other members, the version of the protocol agreed on; 0 while not connected."""
        return self._transport.versions()

    def on_links(self, callback: Callable[[], None]) -> None:
        """Calls `callback()` when a peer's connection or its protocol version may have changed.

        The callback must be quick and must not raise.
        """
        self._link_callbacks.append(callback)

    def peers_with(self, revision: int) -> list[str]:
        """Ids of the connected peers that understand the given revision of the message format."""
        return self._transport.peers_with(revision)

    def on_notice(self, callback: Callable[[str, bytes], None]) -> None:
        """Calls `callback(peer_id, body)` for each notice received.

        It must be quick and must not raise: it runs where Raft's messages are handled.
        """
        self._notice_callbacks.append(callback)

    def propose(self, payload: bytes) -> asyncio.Future[object]:
        """Replicates `payload`; the future gets the result of applying it here.

        Raises NotLeader, ProposalTooLarge, TooManyProposals, ReplicaStopped. The future fails with
        OutcomeUnknown when leadership is lost first: the payload may still be committed later, or never.
        """
        return self._commit(lambda core, future: core.propose(payload, future))

    @property
    def is_confirmed(self) -> bool:
        """Whether a read of the local state machine is linearizable now, without `read_barrier`."""
        return self.is_leader and self._started().reads.is_confirmed()

    async def read_barrier(self) -> None:
        """Waits until a read of the local state machine is linearizable.

        By ReadIndex (Raft thesis section 6.4): a quorum answers a round begun after the call, and everything
        committed by then is applied. A read lease saves the round, and relies on clocks (raft/reads.py).
        Raises NotLeader, ReadFailed, ReplicaStopped.
        """
        await self._ask(lambda core, future: core.reads.add(future))

    def compact_to(self, index: int) -> None:
        """Compacts the log up to `index`, however few entries that deletes.

        It happens once a later payload is applied here and held by all members, or after `erasure_wait_s`.
        `status().first_index` is then above `index`. A restart forgets the request; repeating it is harmless.
        Raises ReplicaStopped.
        """
        driver = self._running()
        driver.core.compaction.request(index)
        driver.schedule()

    def archived(self, index: int | None) -> None:
        """Sets up to which entry an archiver has stored the log; None if there is no archiver.

        While this member leads, all members keep the later entries, within the limits for an absent member.
        Each call counts as progress of the archiver. It may precede `start`.
        """
        self._archived_index = index
        if self._driver is not None:
            self._driver.core.replication.archived(index)

    def records(self, first: int, last: int, size_bytes_max: int) -> list[bytes]:
        """Records of the log from `first` on, up to `last` and within the size, but at least one.

        `first` must not be below `status().first_index`. Raises LogCorrupt and ReplicaStopped.
        """
        log = self._running().core.state.log
        return log.records(first, last=last, count_max=last - first + 1, size_bytes_max=size_bytes_max)

    def save_space(self, is_short: bool) -> None:
        """Sets whether the disk is too full to keep more of the log for members that lag."""
        self._started().compaction.is_space_short = is_short

    async def transfer_leadership(self, target_id: str | None = None) -> str:
        """Transfers the leadership to `target_id`, or to the most up-to-date follower.

        Returns the id of the new leader. Takes at most an election timeout, during which `propose` raises
        NotLeader. Raises NotLeader, TransferFailed, ReplicaStopped.
        """
        return str(await self._ask(lambda core, future: core.transfer.begin(target_id, future)))

    def prepare_to_stop(self) -> None:
        """From now on, this member neither campaigns nor takes over the leadership.

        It still votes, and continues to lead if it leads.
        """
        if self._driver is not None:
            self._driver.core.state.stopping = True

    def decline_leadership(self, declines: bool) -> None:
        """Sets whether leaders should transfer the leadership to other members only.

        This member still votes, and campaigns when there is no leader.
        """
        self._started().state.declines = declines

    def lead_as_last_resort(self, is_last_resort: bool) -> None:
        """Sets whether this member declines the leadership, and lets other voters campaign first.

        It must still campaign in the end: if all voters abstained, no repair could be committed.
        """
        self._started().state.is_last_resort = is_last_resort

    def needs(self, snapshot: Snapshot) -> bool:
        """Whether this member must still install a snapshot that it has received. Also works after `stop`.

        Only the result after `stop` is final: until then, the log may catch up without the snapshot.
        """
        return self._driver is not None and self._driver.core.needs(snapshot)

    # Membership, one change at a time (Raft thesis chapter 4).

    @property
    def membership(self) -> Membership:
        """The latest membership, committed or not. Raises ReplicaStopped before `start`."""
        return self._started().state.membership

    @property
    def membership_committed(self) -> bool:
        """Whether `membership` is known to be committed."""
        return self._started().state.membership_committed

    def on_membership(self, callback: Callable[[Membership], None]) -> None:
        """Calls `callback` with the latest membership when it changes or is committed."""
        self._membership_callbacks.append(callback)

    async def add_learner(self, member: Member) -> None:
        """Adds a server without a vote; returns when the change is committed.

        `voter` and `returning` of `member` are ignored. Raises NotLeader, MembershipRefused, OutcomeUnknown,
        TooManyProposals, ReplicaStopped, and MembershipInvalid when a field of `member` is too long.
        """
        await self._commit(lambda core, future: core.changes.add_learner(member, future))

    async def make_standby(self, member_id: str) -> None:
        """Makes a learner a standby; returns when committed. Raises like `add_learner`."""
        await self._commit(lambda core, future: core.changes.make_standby(member_id, future))

    async def check_cluster(self, member: Member) -> None:
        """Raises ClusterDiffers or LeftBehind if a server has the data of another cluster."""
        await self._transport.check_cluster(member.id, Address(member.host, member.port))

    async def promote(self, member_id: str) -> None:
        """Makes a learner a voter; returns when committed. Raises like `add_learner`."""
        await self._commit(lambda core, future: core.changes.promote(member_id, future))

    async def remove(self, member_id: str) -> None:
        """Removes a member and retires its id; returns when the change is committed.

        A leader may remove itself: it then transfers the leadership and steps down. Raises like
        `add_learner`.
        """
        await self._commit(lambda core, future: core.changes.remove(member_id, future))

    def status(self) -> ReplicaStatus:
        """This member's role, term, leader and membership. Raises ReplicaStopped before `start`."""
        status, leader = self._started().status(), self._later_leader
        if leader is None:
            return status
        return replace(status, role=Role.FOLLOWER, leader_id=leader.id, term=leader.term)

    # Called by the transport.

    def message_received(self, peer_id: str, message: Message | Notice) -> None:
        driver = self._driver
        if self._stopped or driver is None:
            return
        if isinstance(message, Notice):
            for callback in self._notice_callbacks:
                callback(peer_id, message.body)
            return
        if not driver.submit(partial(self._take, peer_id, message), size_of(message)):
            self._transport.counters.messages_dropped += 1
        if driver.is_syncing:
            self._preview(driver, peer_id, message)

    def _preview(self, driver: Driver, peer_id: str, message: Message) -> None:
        """Inspects a message that is queued behind a log sync, without changing Raft's state.

        Times the acknowledgements of followers, and detects a newly elected leader.
        """
        state = driver.core.state
        if isinstance(message, AppendResponse):
            driver.syncs.answered(peer_id, message)
        elif isinstance(message, Append | InstallSnapshot):
            known_term = state.term if self._later_leader is None else self._later_leader.term
            if message.term > known_term and driver.syncs.running_s >= state.timing.heartbeat_s:
                self._give_way(driver, _Leader(peer_id, message.term))

    def _give_way(self, driver: Driver, leader: _Leader) -> None:
        """Fails pending requests because a new leader was elected during a slow sync.

        The replica reports `leader` as the leader until the core has handled that leader's message.
        """

        def forget(_: RaftCore) -> None:
            if self._later_leader is leader:
                self._later_leader = None

        reason = f"{leader.id} became the leader while {self._config.node_id} waited for its disk"
        logger.warning("%s", reason)
        self._later_leader = leader
        driver.submit(forget)
        for future in self._proposed:
            fail(future, OutcomeUnknown(reason))
        driver.core.reads.fail(reason)
        driver.core.transfer.fail(reason)
        self._tell_leadership()

    def _take(self, peer_id: str, message: Message, core: RaftCore) -> None:
        try:
            core.receive(peer_id, message)
        except MalformedMessage as error:
            self._transport.cut(peer_id, error)
        except BaseException as error:
            self._die(error)

    def peer_identified(self, peer_id: str, incarnation: bytes) -> None:
        self._submit(lambda core: core.peer_identified(peer_id, incarnation))

    def located(self, member_id: str, location: Location | None) -> None:
        self._submit(lambda core: core.located(member_id, location))

    def link_up(self, peer_id: str) -> None:
        self._submit(lambda core: core.peer_connected(peer_id))
        self._tell_links()

    def link_down(self, peer_id: str) -> None:
        self._submit(lambda core: core.peer_disconnected(peer_id))
        self._tell_links()

    def _tell_links(self) -> None:
        for callback in self._link_callbacks:
            callback()

    def peer_lost(self, peer_id: str) -> None:
        self._submit(lambda core: core.peer_lost(peer_id))

    def left_behind(self, error: LeftBehind) -> None:
        """Stops this member because a disaster recovery has formed a new cluster without it.

        Does nothing if this member's own cluster is running: then the recovery was a mistake.
        """
        if not self._had_leader:
            self._die(error)

    def _submit(self, act: Callable[[RaftCore], None]) -> None:
        """Runs `act` on the core as soon as no sync is in progress."""
        if self._driver is not None and not self._stopped:
            self._driver.submit(act)

    # The driver.

    def _started(self) -> RaftCore:
        if self._driver is None:
            raise ReplicaStopped("this replica has not started")
        return self._driver.core

    def _running(self) -> Driver:
        if self._driver is None or self._stopped:
            raise ReplicaStopped("this replica is not running")
        return self._driver

    def _commit(self, request: _Request) -> asyncio.Future[object]:
        """Submits a request that appends a log entry, and tracks its future as a pending proposal."""
        future = self._ask(request)
        self._proposed.add(future)
        future.add_done_callback(self._proposed.discard)
        return future

    def _ask(self, request: _Request) -> asyncio.Future[object]:
        """Makes a request to the core; the returned future is its completion."""
        driver = self._running()
        if self._later_leader is not None:
            raise NotLeader(self._later_leader.id)
        future: asyncio.Future[object] = driver.loop.create_future()
        request(driver.core, future)
        driver.schedule()
        return future

    def _send(self, outgoing: Outgoing) -> None:
        for peer_id, messages in outgoing:
            self._transport.send(peer_id, messages)

    def _announce(self) -> None:
        if self._driver is not None and not self._stopped:
            self._had_leader = self._had_leader or self.leader_id is not None
            self._tell_membership(self._driver.core)
            self._tell_leadership()

    def _tell_membership(self, core: RaftCore) -> None:
        """Passes a changed membership to the transport, the core and the callbacks.

        Runs after sending, so that a removed member still learns of its removal.
        """
        state = core.state
        told_of = (state.membership_basis, state.is_recovering), self._cluster_id_of_data()
        if told_of == self._told_of:
            return
        self._told_of = told_of
        known = () if state.departed else state.known_memberships
        cluster_id = self._cluster_id_of(state)
        if (known, cluster_id) == (self._memberships, self._cluster_id):
            return
        self._cluster_id = cluster_id
        addresses = self._config.addresses(*known) if known and not state.is_recovering else {}
        self._transport.reach(addresses, self._known_membership(state), _given_up(state))
        if known != self._memberships:
            self._memberships = known
            core.membership_changed()
            self._running().schedule()
            self._tell_links()
            for callback in self._membership_callbacks:
                callback(state.membership)

    def _cluster_id_of(self, state: State) -> str:
        if state.is_recovering:
            # Without an id, it would pass for an empty node, and another recovered node would admit it.
            return state.incarnation.hex()
        return self._cluster_id_of_data() if state.has_joined else ""

    def _known_membership(self, state: State) -> KnownMembership:
        contacts = state.contacts
        return KnownMembership(contacts.index, contacts.membership.recovered_at, self._cluster_id)

    def _tell_leadership(self) -> None:
        leads = self.is_leader
        if leads != self._was_leader:
            self._was_leader = leads
            for callback in self._leadership_callbacks:
                callback(leads)

    def _halt(self) -> None:
        """Stops the Raft core and closes all connections at once."""
        self._stop_core()
        self._transport.abort()

    def _stop_core(self) -> None:
        self._stopped = True
        if self._driver is not None:
            self._driver.stop()
            self._driver.core.stop()

    def _die(self, error: BaseException) -> None:
        """Fail-stop: this member's state may no longer be correct or durable."""
        if self._stopped:
            return
        logger.critical("replica %s stops: %s", self._config.node_id, error, exc_info=error)
        self._halt()
        self._on_fatal(error)
        self._tell_leadership()
        if not isinstance(error, Exception):
            raise error


def _given_up(state: State) -> frozenset[str]:
    """The removed members, if a disaster recovery made this cluster."""
    membership = state.contacts.membership
    return frozenset(membership.retired if membership.recovered_at else ())
