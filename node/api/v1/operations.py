"""Health, version, metrics, and the description of the API."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from importlib.resources import files
from typing import Annotated, Any, Literal, NamedTuple

from aiohttp import web
from msgspec import Meta

import node
from consensus.replica import Replica
from node.access.approvers import Approvers
from node.access.provider import Provider
from node.access.read_log import ReadLog
from node.api.edge.answers import WholeAnswer, answer, answer_struct, encode
from node.api.edge.gate import Gate
from node.api.edge.leader_reach import LeaderReach
from node.api.edge.openapi import build_document
from node.api.edge.parameters import Query
from node.api.edge.route import JSON, TEXT, Call, Content, Route, Routes
from node.api.v1 import schemas
from node.api.v1.restarts import LeadersView, healthy_voter_ids, no_margin, not_counted
from node.config import Config
from node.ledger.past import Past
from node.problems import Problem
from node.telemetry import Metrics
from node.trust.signing import Signing
from node.trust.timestamping import Timestamping
from node.upkeep.archiver import Archiver
from node.upkeep.certificate_expiry import CertificateExpiry
from node.upkeep.clocks import Clocks
from node.upkeep.disk_space import DiskSpace
from node.upkeep.erasing import Erasing
from node.upkeep.expiry_pause import ExpiryPause
from node.upkeep.resources import few_open_files
from node.upkeep.snapshots import Sink
from node.upkeep.upgrading import Upgrading
from stele.wire.cluster import ClusterStatus, Readiness
from storage.database.directory import unused_databases
from storage.store import Store

API_VERSION = "v1"
_DOCS_PAGE = files("node.api.v1").joinpath("docs.html").read_bytes()
_DISK_STALLED = "a sync of this node's log has been running for seconds: check the disk"

ROUTES = Routes("operations", "")


@dataclass
class OpenApiDocument:
    """The description of the API, built when it is first requested."""

    routes: tuple[Route, ...]

    @cached_property
    def text(self) -> bytes:
        """As JSON."""
        return encode(build_document(self.routes, version=node.__version__))


class ReadinessQuery(Query, kw_only=True, frozen=True, rename={"purpose": "for"}):
    purpose: Annotated[
        Literal["requests", "majority", "restart"],
        Meta(
            description="requests: the node can serve requests, itself or through the leader. majority: it "
            "also counts towards the majority, and cosigns. restart: the cluster also survives the stop of "
            "any one voter, and the other voters cosign, so the next node can be restarted."
        ),
    ] = "requests"


class Alarm(NamedTuple):
    code: str
    text: str


@dataclass
class Health:
    """Whether this node can serve."""

    config: Config
    replica: Replica
    signing: Signing
    timestamping: Timestamping
    clocks: Clocks
    past: Past
    disk_space: DiskSpace
    expiry: CertificateExpiry
    leaders_view: LeadersView
    sink: Sink
    store: Store
    approvers: Approvers
    upgrading: Upgrading
    read_log: ReadLog
    provider: Provider
    expiry_pause: ExpiryPause
    leader_reach: LeaderReach
    archiver: Archiver
    erasing: Erasing
    draining = False
    """Whether the node is shutting down."""

    def check(self) -> None:
        """Raise Problem unless this node can serve requests, itself or through a leader."""
        if self.draining:
            raise Problem("shutting-down", "the node is shutting down")
        self.check_member()

    def check_member(self) -> None:
        """Raise Problem unless this node follows a leader, and its state can be trusted."""
        if self.replica.membership.get(self.config.node_id) is None:
            raise Problem(
                "not-a-member",
                "the node waits to be added to a cluster or for its first snapshot, or was removed",
            )
        if self.replica.leader_id is None:
            raise Problem("no-leader", "the node knows no leader")
        # Clients of the only voter have no better node to turn to.
        if self.replica.is_disk_stalled and self.replica.membership.voter_ids != {self.config.node_id}:
            raise Problem("not-caught-up", _DISK_STALLED)
        if self.sink.offered_index and self.replica.status().applied_index < self.sink.offered_index:
            raise Problem("not-caught-up", "the node is far behind, and needs a snapshot from the leader")
        unsigned = self.signing.publishing.why_unsigned()
        if unsigned is not None:
            raise Problem("log-key-missing", unsigned)
        outvoted = self.signing.split_view()
        if outvoted is not None:
            raise Problem("split-view", outvoted)

    async def check_majority(self) -> ClusterStatus:
        """Return the leader's cluster status. Raises Problem unless this node counts towards the majority."""
        cluster = await self.leaders_view.ask(confirmed=True)
        if cluster is None:
            raise Problem("no-leader", "no leader answers, and only it knows the progress of the members")
        why = not_counted(cluster, self.config.node_id) or await self.signing.voter_keys.why_unready()
        if why is not None:
            raise Problem("not-counted", why)
        return cluster

    async def check_restart(self) -> None:
        """Raise Problem unless a rolling restart may continue with the next node.

        This node must count towards the majority, and another voter must be able to stop.
        """
        cluster = await self.check_majority()
        why = no_margin(cluster)
        if why is not None:
            raise Problem("no-margin", why)
        missing = await self.signing.voter_keys.missing(healthy_voter_ids(cluster))
        if missing:
            raise Problem("no-margin", "; ".join(missing))

    def alarms(self) -> list[Alarm]:
        """Conditions that need an operator's attention while the node can serve (docs/operate/monitor.md)."""
        by_code: dict[str, Iterable[str | None]] = {
            **self.signing.alarms(),
            "timestamps-failing": self.timestamping.alarms(),
            "ledger-time-ahead": self.past.alarms(),
            "disk-low": [self.disk_space.alarm()],
            "disk-stalled": [_DISK_STALLED] if self.replica.is_disk_stalled else [],
            "leader-unreachable": [self.leader_reach.alarm()],
            "open-files-low": [few_open_files()],
            "certificate": self.expiry.alarms(),
            "approvers-file-invalid": self.approvers.alarms(),
            "read-log-failing": [self.read_log.alarm()],
            "provider-unreachable": self.provider.alarms(),
            "upgrade-overdue": self.upgrading.alarms(),
            "former-database": _unused_databases(self.config),
            "erasure-blocked": [self.erasing.alarm()],
            "import-unfinished": _unfinished_imports(self.store),
            "expiry-paused": self.expiry_pause.alarms(),
            "archive-behind": [self.archiver.lag_alarm()],
            "archive-gap": [self.archiver.gap_alarm()],
            "member-forgot": _forgetful_members(self.replica),
            "other-cluster": _other_clusters(self.replica),
            "clock-off": [self.clocks.alarm()],
        }
        return [Alarm(code, text) for code, texts in by_code.items() for text in texts if text]


def _forgetful_members(replica: Replica) -> list[str]:
    """On the leader, an alarm for each member that has lost entries which it acknowledged."""
    if not replica.is_leader:
        return []
    return [
        f"{each.id} lacks entries that it acknowledged, so its disk may be an old copy. Writes and strong "
        "reads need a majority without it: start the other voters. Keep this node running and keep its "
        "data, which may be the only copy"
        for each in replica.status().members
        if each.forgotten
    ]


def _other_clusters(replica: Replica) -> list[str]:
    """An alarm for each server that has this cluster's name, but another cluster's data."""
    return [
        "clients may reach two clusters of one name, as after a node has started without its disk "
        f'(docs/runbooks/damage.md, "Two clusters have one name"). {each}'
        for each in replica.other_clusters()
    ]


def _unfinished_imports(store: Store) -> list[str]:
    """An alarm for each unfinished import, whose retention and holds do not apply yet.

    Imports from QLDB get no alarm, because they have no such rules.
    """
    return [
        f"the import of ledger {each.name!r} is unfinished, so no retention, hold or approval rule prevents "
        "its deletion, and erasure and expiry wait for the end of the import: if `stele import` is not "
        "running, repeat it"
        for each in store.ledgers()
        if each.importing and each.replayed is None
    ]


def _unused_databases(config: Config) -> list[str]:
    """An alarm for each old database left in the data directory, because erasures do not reach it."""
    return [
        f"{each} is a former database or a part of one, and keeps contents that are erased: compare it with "
        "the cluster before you delete it, because it may be the only copy of some writes "
        '(docs/runbooks/damage.md, "Compare journals")'
        for each in unused_databases(config.data_dir)
    ]


@ROUTES("GET", "/livez", "The process runs.", permission="public")
async def get_liveness(call: Call) -> WholeAnswer[schemas.Liveness]:
    """Check whether the process is alive."""
    return answer_struct(schemas.Liveness())


@ROUTES(
    "GET",
    "/readyz",
    "It can. `alarms` lists conditions that still need attention.",
    permission="public",
    problems=("not-caught-up", "log-key-missing", "split-view", "not-counted", "no-margin"),
)
async def get_readiness(
    call: Call, query: ReadinessQuery, health: Health, gate: Gate
) -> WholeAnswer[Readiness]:
    """Check whether the node can serve requests, or whether a rolling restart may continue."""
    health.check()
    gate.check_first_token()
    if query.purpose == "majority":
        await health.check_majority()
    elif query.purpose == "restart":
        await health.check_restart()
    alarms = health.alarms()
    if not alarms or not await gate.may_name_ledgers(call):
        return answer_struct(Readiness())
    texts, codes = [each.text for each in alarms], [each.code for each in alarms]
    return answer_struct(Readiness(alarms=texts, alarm_codes=codes))


@ROUTES("GET", "/version", "The versions.", permission="public")
async def get_version(call: Call) -> WholeAnswer[schemas.VersionAnswer]:
    """Get the versions of the server and of the API."""
    return answer_struct(schemas.VersionAnswer(version=node.__version__, api=API_VERSION))


@ROUTES("GET", "/metrics", "The metrics.", permission="monitor", content=Content(TEXT))
async def get_metrics(call: Call, metrics: Metrics, gate: Gate) -> web.Response:
    """Get the metrics in the text format of Prometheus."""
    headers = {"Content-Type": "text/plain; version=0.0.4; charset=utf-8"}
    body = metrics.exposition(with_ledgers=await gate.may_name_ledgers(call))
    return web.Response(body=body, headers=headers)


@ROUTES(
    "GET",
    "/openapi.json",
    "An OpenAPI 3.1 document.",
    permission="public",
    content=Content(JSON, {"type": "object"}),
)
async def get_openapi(call: Call, document: OpenApiDocument) -> WholeAnswer[Any]:
    """Get this description of the API."""
    return answer(document.text)


@ROUTES("GET", "/docs", "A self-contained page.", permission="public", content=Content("text/html"))
async def get_docs(call: Call) -> web.Response:
    """Browse this description of the API."""
    # The page is self-contained; it only fetches the OpenAPI document.
    policy = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'"
    headers = {"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": policy}
    return web.Response(body=_DOCS_PAGE, headers=headers)
