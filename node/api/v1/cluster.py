"""The state of the cluster, and transfer of the leadership."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from consensus.membership import Membership
from consensus.replica import Replica
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import Consistency, Query
from node.api.edge.route import Call, Routes
from node.api.v1 import cluster_schemas
from node.api.v1.cluster_view import cluster_view
from node.api.v1.restarts import healthy_voter_ids
from node.config import Config
from node.ledger.reads import Reads
from node.problems import Problem
from node.trust.signing import Signing
from node.upkeep.clocks import Clocks
from node.upkeep.disk_space import DiskSpace
from node.upkeep.membership import with_addresses
from node.upkeep.standby_lag import StandbyLag
from stele.format.times import datetime_of
from stele.wire.cluster import ClusterStatus, Transferred
from storage.store import Store

ROUTES = Routes("cluster", "/v1/cluster")


class ClusterQuery(Query, kw_only=True, frozen=True):
    consistency: Consistency = "snapshot"


@ROUTES("GET", "", "Members, zones and warnings.", permission="connect", shows_cluster_only=True)
async def get_cluster(
    call: Call,
    query: ClusterQuery,
    config: Config,
    replica: Replica,
    reads: Reads,
    clocks: Clocks,
    disk_space: DiskSpace,
    standby_lag: StandbyLag,
    store: Store,
    signing: Signing,
) -> WholeAnswer[ClusterStatus]:
    """Get the state of the cluster.

    By default as the answering node sees it. Only the leader knows the progress of each member, and so which
    zone could fail without stopping the cluster: use consistency=strong to get its view.
    """
    if query.consistency == "strong":
        await reads.strong()  # Raises NotLeader on a follower, and the request is forwarded.
    membership = with_addresses(replica.membership, config.peers)
    view = cluster_view(
        config.cluster,
        replica.status(),
        membership,
        clocks.off_s(),
        disk_space.warnings(),
        standby_lag.lags_s(),
    )
    if query.consistency == "strong" and view.missing == []:
        view = replace(view, missing=await signing.voter_keys.missing(healthy_voter_ids(view)))
    if config.node_id in membership.standby_ids:
        last_us = max((each.last_at for each in store.machine.ledgers.values()), default=0)
        view = replace(view, last_block_at=datetime_of(last_us) if last_us else None)
    return answer_struct(view)


@ROUTES(
    "POST",
    "/transfer",
    "The new leader.",
    permission="operate",
    body=cluster_schemas.Transfer,
    body_required=False,
    problems=("transfer-failed", "member-is-standby"),
)
async def transfer_leadership(
    call: Call, bodies: Bodies, config: Config, replica: Replica
) -> WholeAnswer[Transferred]:
    """Transfer the leadership to another node.

    Without a target, the node with the most complete log takes over. Writes wait for it, for about a
    round trip; after half a second, they are answered 503 no-leader.
    """
    asked, _ = await bodies.parse(call, cluster_schemas.Transfer)
    target_id = None if asked.target is UNSET else asked.target
    if target_id is not None:
        _check_target(replica.membership, target_id)
    leads = target_id == config.node_id
    leader_id = config.node_id if leads else await replica.transfer_leadership(target_id)
    return answer_struct(Transferred(leader=leader_id))


def _check_target(membership: Membership, target_id: str) -> None:
    """Raise Problem (invalid-field) or MembershipRefused unless the target is a voter."""
    membership.check_not_standby(target_id)
    target = membership.get(target_id)
    if target is None:
        raise Problem("invalid-field", f"there is no node {target_id!r}", field="target")
    if not target.voter:
        raise Problem("invalid-field", f"{target_id!r} is a learner, and only voters lead", field="target")
