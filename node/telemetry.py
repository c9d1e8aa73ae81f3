"""JSON log lines on stderr, and Prometheus metrics."""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from itertools import accumulate
from typing import TYPE_CHECKING, Any, NamedTuple, get_args

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from consensus.config import ReplicaStatus, Role
from node.stderr_queue import dropped_lines, queue_stderr
from stele.format.api_token import without_secrets
from stele.format.times import parse_time
from stele.period.names import CLOSED_QUOTA_SIZE_BYTES, list_name, scheduled_end
from stele.wire.cluster import JobKind

if TYPE_CHECKING:
    from consensus.replica import Replica
    from node.access.registry import Registry
    from node.ledger.committer import Committer
    from node.ledger.sessions import Sessions
    from node.trust.cosigning import Cosigning
    from node.upkeep.certificate_expiry import CertificateExpiry
    from node.upkeep.clocks import Clocks
    from node.upkeep.disk_space import DiskSpace
    from node.upkeep.scrubbing import Scrubbing
    from storage.store import Store

SHOWN_AFTER_EXPIRY_S = 7 * 86_400
"""How long expired credentials stay in the metrics.

Otherwise the alert about a credential would clear just when its expiry causes an outage.
"""

_LATENCY_BUCKETS_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_COMMANDS_BUCKETS = (1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024)


def configure_logging(level: str, node_id: str) -> None:
    """structlog and the standard library's loggers, as JSON lines on stderr."""
    shared: list[structlog.typing.Processor] = [
        structlog.stdlib.add_log_level,
        structlog.stdlib.add_logger_name,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
    ]
    structlog.configure(
        processors=[*shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        wrapper_class=structlog.stdlib.BoundLogger,
        logger_factory=structlog.stdlib.LoggerFactory(),
        cache_logger_on_first_use=True,
    )
    formatter = structlog.stdlib.ProcessorFormatter(
        foreign_pre_chain=shared,
        processors=[
            _with_node(node_id),
            structlog.stdlib.ProcessorFormatter.remove_processors_meta,
            structlog.processors.JSONRenderer(_log_line),
        ],
    )

    def report_dropped(lines: int) -> str:
        event = f"dropped {lines} log lines because stderr was not read; check the log collector"
        return formatter.format(logging.LogRecord("node", logging.ERROR, "", 0, event, None, None)) + "\n"

    queue_stderr(report_dropped)
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(formatter)
    logging.basicConfig(handlers=[handler], level=level.upper(), force=True)


def _log_line(event: object, **options: Any) -> str:
    """Encode a log event as JSON, with secrets redacted: a client may put a token in a path by mistake."""
    return without_secrets(json.dumps(event, **options))


def _with_node(node_id: str) -> structlog.typing.Processor:
    def add(
        _logger: structlog.typing.WrappedLogger, _name: str, event: structlog.typing.EventDict
    ) -> structlog.typing.EventDict:
        event["node"] = node_id
        return event

    return add


class Latencies(Collector):
    """Request latencies as a histogram for each method, route and status.

    The time runs from a request's headers to the end of its answer. prometheus_client's Histogram is not
    used, because its locks cost 3.5 us a request and all calls come from one thread.
    """

    def __init__(self) -> None:
        self._by_label: dict[tuple[str, str, int], tuple[list[int], list[float]]] = {}

    def observe(self, method: str, route: str, status: int, seconds: float) -> None:
        """Record one request's latency. Like `collect`, this must run on the event loop's thread."""
        label = (method, route, status)
        known = self._by_label.get(label)
        if known is None:
            # Bounded: methods and templates come from the route table, statuses from the catalogue.
            known = self._by_label[label] = [0] * (len(_LATENCY_BUCKETS_S) + 1), [0.0]
        counts, sum_s = known
        counts[bisect_left(_LATENCY_BUCKETS_S, seconds)] += 1
        sum_s[0] += seconds

    def collect(self) -> Iterator[Metric]:
        family = HistogramMetricFamily(
            "stele_http_request_seconds",
            "Time from a request's headers to the end of its answer.",
            labels=("method", "route", "status"),
        )
        bounds = [*map(str, _LATENCY_BUCKETS_S), "+Inf"]
        for (method, route, status), (counts, sum_s) in self._by_label.items():
            buckets = list(zip(bounds, accumulate(counts), strict=True))
            family.add_metric((method, route, str(status)), buckets, sum_s[0])
        yield family
        # A series of the histogram appears with its first requests, which `rate` therefore misses.
        for name, text, statuses in (
            ("stele_http_errors", "Requests that failed with status 500.", (500,)),
            ("stele_http_denials", "Requests that were refused with status 401 or 403.", (401, 403)),
        ):
            found = (counts for label, (counts, _) in self._by_label.items() if label[2] in statuses)
            yield CounterMetricFamily(name, text, value=sum(map(sum, found)))


Observe = Callable[[str, str, int, float], None]
"""Counts a request by method, route, status and seconds."""


class Metrics:
    """Counters and histograms, updated as events happen.

    Gauges are computed when /metrics is requested (Readings).
    """

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        self._latencies = Latencies()
        self.registry.register(self._latencies)
        self.request: Observe = self._latencies.observe
        self._group_commands = Histogram(
            "stele_commit_group_commands",
            "Commands in one Raft entry.",
            buckets=_COMMANDS_BUCKETS,
            registry=self.registry,
        )
        self.syncs = Histogram(
            "stele_raft_sync_seconds",
            "Time of a sync of the Raft log to disk.",
            buckets=_LATENCY_BUCKETS_S,
            registry=self.registry,
        )
        self._group_bytes = Counter(
            "stele_commit_bytes", "Bytes of commands proposed.", registry=self.registry
        )
        lines = Counter(
            "stele_bulk_lines", "Lines of bulk loads answered.", ("result",), registry=self.registry
        )
        self.bulk_accepted = lines.labels("accepted")
        self.bulk_refused = lines.labels("refused")
        self.membership_changes = Counter(
            "stele_raft_membership_changes",
            "Membership changes that this node has seen since it started.",
            registry=self.registry,
        )
        self.qldb_reruns = Counter(
            "stele_qldb_suspected_reruns",
            "Commits of QLDB's drivers that were refused as possible reruns after a lost response.",
            registry=self.registry,
        )
        self.requests_in_flight = Gauge(
            "stele_http_requests_in_flight", "Requests being handled.", registry=self.registry
        )
        self.unread_answers = Gauge(
            "stele_http_unread_bytes",
            "Bytes of answers buffered for clients that read slowly.",
            registry=self.registry,
        )
        self.change_streams = Gauge(
            "stele_change_streams", "Change streams being served.", registry=self.registry
        )
        self.backup_sent = Gauge(
            "stele_backup_sent_timestamp_seconds",
            "When this node last sent a complete backup; 0 if it has sent none since it started.",
            registry=self.registry,
        )
        self.job_success = Gauge(
            "stele_job_success_timestamp_seconds",
            "When a job last told this node that its result is stored; 0 if none has since the node started.",
            ["kind"],
            registry=self.registry,
        )
        for kind in get_args(JobKind):
            self.job_success.labels(kind)
        self._base_s = 0.0
        self.slow_readers = Counter(
            "stele_http_slow_readers",
            "Connections ended because the client did not read its answers.",
            registry=self.registry,
        )

    def base_stored(self, at_s: float) -> None:
        """Count the archive's newest base as a stored backup. `at_s` is seconds since the epoch."""
        if at_s > self._base_s:
            self._base_s = at_s
            self.job_success.labels("backup").set(at_s)

    def group(self, commands: int, size_bytes: int) -> None:
        self._group_commands.observe(commands)
        self._group_bytes.inc(size_bytes)

    def exposition(self, *, with_ledgers: bool) -> bytes:
        """The text format of Prometheus, optionally without the series that name a ledger or principal."""
        return generate_latest(self.registry if with_ledgers else _WithoutLedgers(self.registry))


class _WithoutLedgers(Collector):
    def __init__(self, collector: Collector) -> None:
        self._collector = collector

    def collect(self) -> Iterator[Metric]:
        for family in self._collector.collect():
            if not any(sample.labels.keys() & {"ledger", "principal"} for sample in family.samples):
                yield family


class Measurement(NamedTuple):
    """A gauge with its current values, one for each set of label values."""

    name: str
    help_text: str
    labels: tuple[str, ...]
    values: Sequence[tuple[tuple[str, ...], float]]


class Readings(Collector):
    """Gauges that are computed only when /metrics is requested."""

    def __init__(self, read: Callable[[], Iterable[Measurement]]) -> None:
        self._read = read

    def collect(self) -> Iterator[Metric]:
        for name, help_text, labels, values in self._read():
            family = GaugeMetricFamily(name, help_text, labels=labels)
            for value_labels, value in values:
                family.add_metric(value_labels, value)
            yield family


def node_readings(
    replica: Replica,
    committer: Committer,
    sessions: Sessions,
    scrubbing: Scrubbing,
    disk_space: DiskSpace,
    clocks: Clocks,
) -> list[Measurement]:
    """Gauges of replication, group commit, scrub, disk and clock."""
    status = replica.status()
    role, own_id = status.role.name.lower(), status.node_id
    return [
        _single(
            "stele_commit_pending_commands", "Commands waiting for group commit.", committer.pending_commands
        ),
        _single(
            "stele_commit_entries_in_flight",
            "Entries proposed and not applied yet.",
            committer.entries_in_flight,
        ),
        _single("stele_transactions_open", "Interactive transactions, on the leader.", len(sessions)),
        _single("stele_asyncio_tasks", "Tasks of the event loop.", len(asyncio.all_tasks())),
        _single("stele_scrub_enabled", "0 if the scrub is turned off, else 1.", scrubbing.is_enabled),
        _single("stele_scrub_blocks", "Blocks that the scrub has checked since the start.", scrubbing.blocks),
        _single("stele_scrub_rounds", "Rounds of the scrub over all blocks.", scrubbing.rounds),
        _single("stele_scrub_age_seconds", "Time since the scrub last finished a round.", scrubbing.age_s),
        _single(
            "stele_snapshot_unchecked",
            "1 until a new node has compared its snapshot's provable indexes with their documents, else 0.",
            scrubbing.has_unchecked_trees,
        ),
        _single("stele_disk_free_bytes", "Free space for data.", disk_space.free_size_bytes),
        _single(
            "stele_disk_reserve_bytes",
            "Free space below which this node accepts no writes as leader.",
            disk_space.reserve_size_bytes,
        ),
        Measurement(
            "stele_clock_offset_seconds",
            "How far this node's clock is ahead of the median of the voters' clocks.",
            (),
            [((), offset_s) for node_id, offset_s in clocks.offsets_s().items() if node_id == own_id],
        ),
        _single("stele_raft_term", "Raft term.", status.term),
        _single("stele_raft_commit_index", "Newest committed entry.", status.commit_index),
        _single("stele_raft_applied_index", "Newest applied entry.", status.applied_index),
        _single("stele_raft_first_index", "Oldest entry of the log.", status.first_index),
        _single("stele_raft_last_index", "Newest entry of the log.", status.last_index),
        Measurement(
            "stele_raft_role",
            "1 for the role this node has.",
            ("role",),
            [((each.name.lower(),), float(each.name.lower() == role)) for each in Role],
        ),
        *membership_readings(status),
    ]


def store_readings(store: Store, cosigning: Cosigning) -> list[Measurement]:
    """Gauges of the database, and of each ledger and its checkpoints."""
    ledgers = store.ledgers()
    return [
        _single(
            "stele_store_tables_unmerged",
            "RocksDB files in level 0, which wait for a compaction.",
            store.engine.level_zero_files,
        ),
        Measurement(
            "stele_ledger_blocks",
            "Blocks of a ledger's journal.",
            ("ledger",),
            [((ledger.name,), float(ledger.size)) for ledger in ledgers],
        ),
        Measurement(
            "stele_ledger_content_bytes",
            "Contents of all revisions of a ledger.",
            ("ledger",),
            [((ledger.name,), float(store.usage(ledger.name).content_size_bytes)) for ledger in ledgers],
        ),
        Measurement(
            "stele_ledger_blocks_bytes",
            "Blocks of a ledger's journal, without contents.",
            ("ledger",),
            [((ledger.name,), float(store.usage(ledger.name).blocks_size_bytes)) for ledger in ledgers],
        ),
        Measurement(
            "stele_ledger_quota_bytes",
            "Most bytes of contents and blocks, for ledgers with a quota.",
            ("ledger",),
            [((each.name,), float(each.quota_size_bytes)) for each in ledgers if each.quota_size_bytes],
        ),
        Measurement(
            "stele_checkpoint_contradictions",
            "Valid cosignatures that contradict this node's root. Must be 0.",
            ("ledger",),
            [((ledger.name,), float(cosigning.contradictions.count(ledger.id))) for ledger in ledgers],
        ),
        Measurement(
            "stele_checkpoint_cosignatures",
            "Cosignatures of a ledger's newest checkpoint that this node has.",
            ("ledger",),
            [((ledger.name,), float(cosigning.gathered(ledger))) for ledger in ledgers],
        ),
        _single(
            "stele_notices_dropped", "Notices of other nodes that were dropped.", cosigning.notices_dropped
        ),
        Measurement(
            "stele_ledger_unsealed_blocks",
            "Blocks of a ledger's journal after its newest seal.",
            ("ledger",),
            [
                ((ledger.name,), float(ledger.size - (0 if sealed is None else sealed.size)))
                for ledger, sealed in ((each, store.sealed(each.name)) for each in ledgers)
            ],
        ),
    ]


def series_reading(store: Store, now_us: int) -> Measurement:
    """The gauge of how overdue each series of daily, monthly or yearly ledgers is for rotation.

    It is computed from ledger names and quotas alone, so it works whichever tool runs the rotations.
    """
    overdue_s: dict[str, float] = {}
    for ledger in store.ledgers():
        is_open = ledger.quota_size_bytes != CLOSED_QUOTA_SIZE_BYTES and ledger.move is None
        if is_open and (scheduled := scheduled_end(ledger.name)):
            series, end = scheduled
            if store.ledger(list_name(series)) is not None:
                overdue_s[series] = max(overdue_s.get(series, 0.0), now_us / 1e6 - end.timestamp())
    return Measurement(
        "stele_series_overdue_seconds",
        "Time since the oldest open period of a series should have ended.",
        ("series",),
        [((series,), age_s) for series, age_s in overdue_s.items()],
    )


def expiry_reading(waiting: Sized) -> Measurement:
    """A gauge that counts the ledgers in which automatic erasure of old documents is paused."""
    return _single(
        "stele_expiry_paused_ledgers",
        "Ledgers with contents that can expire, in which expiry waits for stele retention resume.",
        len(waiting),
    )


def overdue_reading(overdue_s: dict[str, float]) -> Measurement:
    """The gauge of how far expiry is behind in each ledger."""
    return Measurement(
        "stele_expiry_overdue_seconds",
        "Time since the oldest document that is not erased yet has expired. Held documents do not count.",
        ("ledger",),
        [((ledger,), age_s) for ledger, age_s in overdue_s.items()],
    )


def attesters_reading(witnesses: int, *, has_timestamps: bool) -> Measurement:
    """The gauge of how many witnesses and timestamp authorities this node is configured to use."""
    return Measurement(
        "stele_checkpoint_attesters",
        "Witnesses and timestamp authorities that this node is configured to ask.",
        ("kind",),
        [(("witness",), float(witnesses)), (("timestamp",), float(has_timestamps))],
    )


def health_readings(alarms: Sized, expiry: CertificateExpiry) -> list[Measurement]:
    """Gauges of alarms, dropped log lines and certificate expiry."""
    return [
        _single("stele_alarms", "Alarms that /readyz lists.", len(alarms)),
        _single("stele_log_lines_dropped", "Log lines dropped because stderr was not read.", dropped_lines()),
        Measurement(
            "stele_certificate_expiry_timestamp_seconds",
            "When a certificate of this node expires, in seconds since 1970.",
            ("use",),
            [((use,), end_s) for use, end_s in expiry.ends_s().items()],
        ),
    ]


def credential_readings(
    registry: Registry, certificate_ends_s: dict[str, float], now_us: int
) -> list[Measurement]:
    """Gauges of API tokens, and of client certificates by principal."""
    oldest_s = now_us / 1e6 - SHOWN_AFTER_EXPIRY_S
    return [
        Measurement(
            "stele_token_expiry_timestamp_seconds",
            "When an API token that is not revoked expires, in seconds since 1970.",
            ("principal", "token"),
            [
                ((token.principal, key_id), end_s)
                for key_id, token in registry.tokens().items()
                if not token.revoked and (end_s := parse_time(token.expires_at) / 1e6) > oldest_s
            ],
        ),
        Measurement(
            "stele_client_certificate_expiry_timestamp_seconds",
            "When the certificate that a principal last sent to this node expires, in seconds since 1970.",
            ("principal",),
            [((name,), end_s) for name, end_s in certificate_ends_s.items() if end_s > oldest_s],
        ),
    ]


def membership_readings(status: ReplicaStatus) -> list[Measurement]:
    """Gauges of the membership, and of each member's progress, as this node sees them."""
    others = [member for member in status.members if member.id != status.node_id]
    own = [member.voter for member in status.members if member.id == status.node_id]
    kinds = ["voter" if each.voter else "standby" if each.standby else "learner" for each in status.members]
    return [
        Measurement(
            "stele_raft_members",
            "Members of the cluster. Learners and standbys receive the log and have no vote.",
            ("kind",),
            [((kind,), float(kinds.count(kind))) for kind in ("voter", "learner", "standby")],
        ),
        _single("stele_raft_is_voter", "1 if this node has a vote.", any(own)),
        _single("stele_raft_is_member", "1 if this node is a member, as far as it knows.", bool(own)),
        _single(
            "stele_raft_membership_index",
            "Index of the log entry with the membership.",
            status.membership_index,
        ),
        _single(
            "stele_raft_membership_pending",
            "1 while a membership change is not committed.",
            status.change_pending,
        ),
        Measurement(
            "stele_raft_member_connected",
            "1 if this node is connected to the member.",
            ("peer",),
            [((member.id,), float(member.connected)) for member in others],
        ),
        Measurement(
            "stele_raft_member_snapshotting",
            "1 while a snapshot is being sent to the member (leader only).",
            ("peer",),
            [((member.id,), float(member.snapshotting)) for member in others],
        ),
        _lags(
            "stele_raft_follower_lag_entries", "Log entries a voter is behind (leader only).", True, status
        ),
        _lags(
            "stele_raft_learner_lag_entries", "Log entries a learner is behind (leader only).", False, status
        ),
    ]


def standby_reading(lags_s: dict[str, float]) -> Measurement:
    """The gauge of the seconds since each standby node was last known to have every committed write."""
    return Measurement(
        "stele_standby_lag_seconds",
        "Time since the standby was last known to hold every committed write.",
        ("peer",),
        [((member_id,), lag_s) for member_id, lag_s in lags_s.items()],
    )


def archive_reading(age_s: float | None) -> Measurement:
    """The gauge of the archive's age. Only the leader of a cluster with an archiver has a value."""
    return Measurement(
        "stele_archive_age_seconds",
        "Time since the archive was last known to hold every write. Only the leader reports it.",
        (),
        [] if age_s is None else [((), age_s)],
    )


def _lags(name: str, help_text: str, voters: bool, status: ReplicaStatus) -> Measurement:
    lags = [
        ((member.id,), float(max(0, status.last_index - member.match_index)))
        for member in status.members
        if member.match_index is not None and member.voter == voters and member.id != status.node_id
    ]
    return Measurement(name, help_text, ("peer",), lags)


def _single(name: str, help_text: str, value: float) -> Measurement:
    return Measurement(name, help_text, (), [((), float(value))])
