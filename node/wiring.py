"""Creates the parts of a node, and connects them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial

from consensus.config import CatchUp, ReadLease, ReplicaConfig, Timing
from consensus.config import Peer as ReplicaPeer
from consensus.raft.snapshot import Snapshot
from consensus.replica import Replica
from consensus.wire.tls import MutualTls
from node import limits
from node.access.approvers import Approvers
from node.access.aws_credentials import AwsCredentials
from node.access.cluster_wide import ClusterWide
from node.access.deletions import Deletions
from node.access.erasure_switch import refuse_erasure
from node.access.http_tls import HttpTls
from node.access.node_requests import NodeRequests
from node.access.people import People
from node.access.provider import Provider
from node.access.read_log import ReadLog
from node.access.registry import Registry
from node.api.edge.bodies import Bodies
from node.api.edge.canonicalizer import Canonicalizer
from node.api.edge.denials import Denials
from node.api.edge.forward import Forwarder
from node.api.edge.gate import Gate
from node.api.edge.leader_reach import LeaderReach
from node.api.edge.route import Route
from node.api.edge.router import Router
from node.api.edge.server import Dispatcher, RequestHandler
from node.api.edge.web_pages import WebPages
from node.api.v1.backups import BackupsRunning, Completeness
from node.api.v1.bulk import Loads
from node.api.v1.change_events import SharedEvents
from node.api.v1.erasures import Progress
from node.api.v1.keys import KeyHolders
from node.api.v1.operations import Health, OpenApiDocument
from node.api.v1.qldb_imports import QldbImports
from node.api.v1.restarts import LeadersView
from node.api.v1.routes import ROUTES
from node.api.v1.sessions import OpenTransactions
from node.api.v1.streams import ChangeStreams
from node.api.v1.writes import Dispatch
from node.background import Background
from node.config import ZONE_DEFAULT, Config
from node.ledger.advisory_locks import AdvisoryLocks
from node.ledger.applied import AnnouncingMachine, News
from node.ledger.committer import Committer
from node.ledger.converting import Converting
from node.ledger.indexing import Indexing
from node.ledger.own_ledgers import cluster_id
from node.ledger.pacing import Pacing, backlog_of
from node.ledger.past import Past
from node.ledger.reads import Reads
from node.ledger.sealing import Sealing
from node.ledger.sessions import Sessions
from node.service.cosigned_answers import CosignedAnswers
from node.service.proofs import Proofs
from node.service.query_limits import QueryLimits
from node.service.query_workers import QueryWorkers
from node.service.range_proofs import RangeProofs
from node.service.schema.changes import SchemaChanges
from node.service.statements import Statements
from node.service.uploads import Uploads
from node.service.views import Views
from node.service.writer import Writer
from node.stamps import Stamps
from node.telemetry import (
    Measurement,
    Metrics,
    Readings,
    archive_reading,
    attesters_reading,
    credential_readings,
    expiry_reading,
    health_readings,
    node_readings,
    overdue_reading,
    series_reading,
    standby_reading,
    store_readings,
)
from node.tracing import Tracing
from node.trust.signing import Signing
from node.trust.timestamping import Timestamping, Timestamps
from node.trust.witnessing import Witnessing, read_witnesses
from node.upkeep.archive_segments import Segments
from node.upkeep.archiver import Archiver
from node.upkeep.attachment_cleanup import AttachmentCleanup
from node.upkeep.backdating import Backdating
from node.upkeep.certificate_expiry import CertificateExpiry
from node.upkeep.clocks import Clocks
from node.upkeep.disk_space import DiskSpace
from node.upkeep.erasing import Erasing
from node.upkeep.erasing_pause import PauseFile
from node.upkeep.erasure_permits import ErasurePermits
from node.upkeep.expiry_pause import ExpiryPause
from node.upkeep.leadership import Leadership
from node.upkeep.membership import MembershipWatch
from node.upkeep.quotas import Quotas
from node.upkeep.recovery import joiners, recovery_proof
from node.upkeep.request_expiry import RequestExpiry
from node.upkeep.resources import ResourceWatch, few_open_files
from node.upkeep.retention_expiry import RetentionExpiry, check_time
from node.upkeep.scrubbing import Scrubbing
from node.upkeep.snapshots import Sink, Source
from node.upkeep.standby_lag import StandbyLag
from node.upkeep.upgrading import Upgrading
from storage.commands import Command
from storage.database import directory
from storage.snapshot.outgoing import StoreSnapshots
from storage.snapshot.received.receiver import ReceivedSnapshot
from storage.store import Store


@dataclass(eq=False, repr=False)
class Services:
    """All parts of a node, each created once, from the lowest layer up.

    The attributes are injected into request handlers by parameter type. Raises SigningKeyInvalid.
    """

    config: Config
    store: Store
    raft_tls: MutualTls | None
    http_tls: HttpTls | None
    tracing: Tracing | None
    background: Background
    on_fatal: Callable[[BaseException], None]
    on_snapshot: Callable[[Snapshot], None]

    def __post_init__(self) -> None:
        self.stamps = Stamps()
        self.metrics = Metrics()
        if self.tracing is not None:
            self.metrics.request = self.tracing.observed(self.metrics.request)
        self._wire_replica(self.config, self.store)
        for wire in (self._wire_ledger, self._wire_trust, self._wire_upkeep, self._wire_access):
            wire(self.config, self.store, self.replica)
        self._wire_services(self.store)
        self._wire_api(self.config, self.store, self.replica)
        self.metrics.registry.register(Readings(self._readings))
        self.dispatch = Dispatch()
        self.answer = self.dispatch.answer = self._wire_dispatcher()
        self.add_routes(ROUTES)

    def add_routes(self, routes: Iterable[Route], *further_parts: object) -> None:
        """Serve these routes. Their handlers may take the node's parts and `further_parts`."""
        parts = {type(part): part for part in (*vars(self).values(), *further_parts)} | {Config: self.config}
        for route in routes:
            self.dispatcher.router.add(route)
            self.dispatcher.handlers[route.operation_id] = route.bound(parts)

    def _wire_replica(self, config: Config, store: Store) -> None:
        store.machine.check_time = partial(check_time, accepted_until_us=config.erasures_accepted_until_us)
        store.machine.earliest_at = Backdating(store, config.blocks_accepted_from_us).earliest_us
        self.machine = AnnouncingMachine(store.machine)
        self.source = Source(StoreSnapshots(store.engine, config.data_dir), self.on_fatal)
        received = ReceivedSnapshot(config.data_dir, lambda: bool(store.machine.ledgers))
        self.sink = Sink(received, self.on_snapshot, self.on_fatal)
        self.replica: Replica = Replica(
            _replica_config(config),
            store.raft_rows,
            self.machine,
            self.on_fatal,
            snapshot_source=self.source,
            snapshot_sink=self.sink,
            tls=self.raft_tls,
            cluster_id=partial(cluster_id, store),
            recovery_proof=lambda *ids: recovery_proof(self.signing.log_key(), *ids),
            on_sync=self.metrics.syncs.observe,
            backlog=partial(backlog_of, store.engine),
            joiners=partial(joiners, config, store),
        )

    def _wire_ledger(self, config: Config, store: Store, replica: Replica) -> None:
        self.clocks = Clocks(
            config.node_id,
            replica,
            lambda: replica.membership.voter_ids,
            offset_max_s=config.clock_offset_max_s,
        )
        replica.on_notice(self.clocks.take)
        replica.on_leadership(self.clocks.leadership)
        self.committer = committer = Committer(
            replica,
            clock=self.clocks,
            pacing=Pacing(lambda: replica.backlog),
            admit=self._admit,
            convert=Converting(store).converted,
            entries_in_flight_max=config.entries_in_flight_max,
            pending_commands_max=config.pending_commands_max,
            timeout_s=config.commit_timeout_s,
            delay_s=config.commit_delay_s,
            on_group=self.metrics.group,
            on_queued=None if self.tracing is None else self.tracing.committing,
        )
        self.upgrading = Upgrading(store, replica, committer.submit_ahead)
        replica.on_notice(self.upgrading.take)
        replica.on_links(self.upgrading.links_changed.set)
        replica.on_leadership(self.upgrading.leadership)
        self.machine.on_applied(lambda: self.upgrading.written() if store.machine.changed else None)
        replica.on_leadership(lambda leads: committer.unlock())
        self.reads = Reads(replica, store, self.machine)
        self.past = Past(store, replica, committer, self.clocks)
        self.sealing = Sealing(
            store,
            self.machine,
            committer,
            self.stamps,
            leads=lambda: replica.is_leader,
            interval_s=config.seal_interval_s,
            pacing=committer.pacing,
        )
        committer.seal_of = self.sealing.seal_of
        self.indexing = Indexing(store, replica, committer, committer.pacing)
        self.sessions = Sessions(replica)
        self.advisory_locks = AdvisoryLocks(store, self.reads, self.background)
        replica.on_leadership(self.advisory_locks.on_leadership)

    def _wire_trust(self, config: Config, store: Store, replica: Replica) -> None:
        committer, stamps = self.committer, self.stamps
        witnesses = {} if config.witnesses_file is None else read_witnesses(config.witnesses_file)
        signing = Signing(
            config, store, replica, self.machine, committer, self.reads, stamps, self.background
        )
        self.signing: Signing = signing
        self.witnessing = Witnessing(
            store, signing.checkpoints, witnesses, config.witness_interval_s, on_kept=signing.wake
        )
        self.machine.on_applied(self.witnessing.applied)
        self.timestamping = Timestamping(config, store, replica, committer, signing, self.witnessing, stamps)
        self.timestamps = Timestamps(store)

    def _wire_upkeep(self, config: Config, store: Store, replica: Replica) -> None:
        self.upkeep_news = News(self.machine, limits.UPKEEP_INTERVAL_S)
        replica.on_leadership(lambda leads: self.upkeep_news.tell())
        self.disk_space = DiskSpace(
            config.node_id,
            config.data_dir,
            config.disk_reserve_mib << 20,
            replica,
            on_check=replica.save_space,
            map_size_bytes=lambda: store.engine.map_size_bytes,
        )
        replica.on_notice(self.disk_space.take)
        # A new leader has not applied all proposals of the previous one yet.
        self.quotas = Quotas(store, lambda key: replica.is_new_leader or self.committer.is_pending(key))
        self.membership = MembershipWatch(replica, self.metrics.membership_changes.inc)
        self.standby_lag = StandbyLag(replica)
        replica.on_notice(self.standby_lag.take)
        replica.on_membership(lambda membership: self.standby_lag.membership_changed.set())
        self.archiver = Archiver(store, replica, self.committer, self.reads, self.stamps)
        self.machine.on_applied(self.archiver.applied)
        replica.on_leadership(self.archiver.leadership)
        self.segments = Segments(store, replica, self.signing)
        self.scrubbing = Scrubbing(
            store, self.signing.checkpoints, rows_per_s=config.scrub_rows_per_s, data_dir=config.data_dir
        )
        permits = ErasurePermits(config.node_id, replica)
        replica.on_notice(permits.take)
        pauses = PauseFile(config.data_dir, config.expired_pause_max_s)
        self.erasing = Erasing(store, replica, self.committer, self.stamps, permits, pauses)
        self.expiry_pause = ExpiryPause(store, replica, self.committer, self.stamps, config.data_dir)
        self.expiring = RetentionExpiry(store, replica, self.committer, self.stamps, self.expiry_pause)
        self.sweeping = AttachmentCleanup(store, replica, self.committer, self.stamps, self.expiry_pause)
        self.forgetting = RequestExpiry(store, replica, self.committer, self.stamps, self.expiry_pause)
        self.resources = ResourceWatch(self.disk_space)
        reasons = self.signing.publishing.why_unsigned, self.clocks.alarm, self.disk_space.shortage
        is_in_doubt = self.signing.cosigning.contradictions.is_in_doubt
        self.leadership = Leadership(replica, *reasons, few_open_files, is_in_doubt=is_in_doubt)
        uses = {"replication": self.raft_tls, "http": self.http_tls}
        self.expiry = CertificateExpiry({use: each for use, each in uses.items() if each is not None})

    def _wire_access(self, config: Config, store: Store, replica: Replica) -> None:
        # Token expiry and request times use the cluster's clock, so a node whose own clock is off can serve.
        now_us = self.clocks.steady_us
        self.read_log = ReadLog(config, store)
        self.approvers = Approvers(config.approvers_file, store)
        self.registry = Registry(
            store, self.committer, self.reads, self.stamps, now_us, is_required=config.access_control
        )
        self.provider = Provider(config)
        self.people = People(config, self.provider, self.signing.log_key, now_us)
        self.cluster_wide = ClusterWide(self.registry, replica)
        self.node_requests = NodeRequests(self.signing.log_key, now_us)
        self.aws_credentials = AwsCredentials(self.registry, self.signing.log_key, now_us)

    def _wire_services(self, store: Store) -> None:
        self.writer: Writer = Writer(
            store, self.committer, self.stamps, self.reads, self.sessions, self.upkeep_news
        )
        self.views = Views(store, self.reads, self.past, self.sealing)
        self.proofs = Proofs(store, self.views, self.signing, self.witnessing)
        self.range_proofs = RangeProofs(self.proofs)
        self.workers = QueryWorkers(
            QueryLimits(self.config.query_timeout_max_s, self.config.strict_query_limits)
        )
        self.uploads = Uploads(self.writer, self.quotas, self.disk_space)
        self.schema_changes = SchemaChanges(self.writer)
        self.statements = Statements(self.views, self.writer, self.workers, self.schema_changes)
        self.cosigned_answers = CosignedAnswers(
            self.config.node_id,
            self.views,
            self.statements,
            self.proofs,
            self.signing,
            self.clocks.steady_us,
        )

    def _wire_api(self, config: Config, store: Store, replica: Replica) -> None:
        self.forwarder = forwarder = Forwarder(
            config.node_id,
            replica,
            partial(_http_url, replica, config),
            lambda: self.stamps.transaction_id(self.stamps.now_us()),
            self.node_requests,
            self.http_tls,
            *([] if self.tracing is None else [self.tracing.inject]),
        )
        self.gate = gate = Gate(
            config, self.registry, self.node_requests, replica, self.reads, forwarder, self.people
        )
        self.denials = Denials()
        self.canonicalizer = Canonicalizer()
        self.bodies = Bodies(self.canonicalizer, gate.check_again, store.declaration)
        leaders_view = LeadersView(config, replica, self.reads, forwarder)
        self.leader_reach = LeaderReach(replica, forwarder)
        self.health = Health(
            config,
            replica,
            self.signing,
            self.timestamping,
            self.clocks,
            self.past,
            self.disk_space,
            self.expiry,
            leaders_view,
            self.sink,
            store,
            self.approvers,
            self.upgrading,
            self.read_log,
            self.provider,
            self.expiry_pause,
            self.leader_reach,
            self.archiver,
            self.erasing,
        )
        self.streams = ChangeStreams(
            config, self.machine, replica, self.health, self.views, self.metrics, SharedEvents(), gate
        )
        self.deletions = Deletions(store, self.committer, self.reads, replica.status, forwarder.get)
        self.transactions = OpenTransactions(self.sessions, self.writer, gate)
        self.loads = Loads(self.writer, self.metrics, self.bodies, gate, self.denials)
        self.qldb_imports = QldbImports()
        self.erasure_progress = Progress(config, store, replica, forwarder, self.erasing, self.archiver)
        self.key_holders = KeyHolders(config, replica, forwarder, self.signing)
        self.backups = BackupsRunning(self.metrics)
        self.completeness = Completeness(config, gate, leaders_view, replica, store)
        self.openapi_document = OpenApiDocument(ROUTES)

    def _wire_dispatcher(self) -> RequestHandler:
        self.dispatcher = dispatcher = Dispatcher(
            self.config.node_id,
            Router(()),
            {},
            self.replica,
            self.reads,
            self.store,
            self.bodies,
            self.forwarder,
            self.gate,
            self.metrics,
            WebPages(self.config, self.gate),
            self.denials,
            self.read_log,
            self.on_fatal,
            self.config.is_local,
        )
        return dispatcher if self.tracing is None else self.tracing.traced(dispatcher)

    def _admit(self, command: Command) -> None:
        if not self.config.allow_erasure:
            refuse_erasure(self.store, command)
        self.upgrading.admit(command)
        self.approvers.admit(command)
        self.quotas.admit(command)
        self.disk_space.admit(command)

    def _readings(self) -> Iterator[Measurement]:
        yield from node_readings(
            self.replica, self.committer, self.sessions, self.scrubbing, self.disk_space, self.clocks
        )
        yield standby_reading(self.standby_lag.lags_s())
        yield archive_reading(self.archiver.age_s())
        yield from store_readings(self.store, self.signing.cosigning)
        yield attesters_reading(len(self.witnessing.key_ids), has_timestamps=bool(self.config.timestamp_url))
        yield series_reading(self.store, self.clocks.now_us())
        yield expiry_reading(self.expiry_pause.waiting())
        yield overdue_reading(self.expiring.overdue_s())
        yield from credential_readings(self.registry, self.gate.certificate_ends_s, self.clocks.now_us())
        yield from health_readings(self.health.alarms(), self.expiry)


def _replica_config(config: Config) -> ReplicaConfig:
    peers = [
        ReplicaPeer(id=peer.id, host=peer.raft_host, port=peer.raft_port, zone=peer.zone, http=peer.http_url)
        for peer in config.peers
    ]
    if all(peer.id != config.node_id for peer in peers):
        # A node that joins: the cluster learns its address when it is added (stele cluster add).
        peers.append(
            ReplicaPeer(config.node_id, config.raft_host, config.raft_port, config.zone or ZONE_DEFAULT)
        )
    return ReplicaConfig(
        cluster=config.cluster,
        node_id=config.node_id,
        peers=tuple(peers),
        join=config.join,
        must_rejoin=directory.must_rejoin(config.data_dir),
        listen_host=config.raft_host,
        listen_port=config.raft_port,
        listens=not config.is_local,
        catch_up=CatchUp(
            config.catch_up_rate_mib_s << 20, config.log_retained_mib << 20, config.erasure_wait_s
        ),
        timing=Timing(start_wait_s=config.start_wait_s),
        read_lease=ReadLease(config.clock_drift_max_ppm) if config.read_lease else None,
    )


def _http_url(replica: Replica, config: Config, node_id: str) -> str | None:
    """The URL of a node's HTTP API, or None if it is not known.

    As for replication, the settings override the membership in the log.
    """
    peer = next((each for each in config.peers if each.id == node_id), None)
    if peer is not None:
        return peer.http_url
    member = replica.membership.get(node_id)
    return None if member is None else member.http or None
