"""Checks whether a node can be stopped without losing the majority."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import msgspec

from consensus.errors import ConsensusError
from consensus.replica import Replica
from node.api.edge.forward import Forwarder
from node.api.v1.cluster_view import cluster_view
from node.config import Config
from node.ledger.reads import Reads
from stele.wire.cluster import ClusterStatus

LEADER_ASKED_TIMEOUT_S = 2.0
"""How long a node waits for the leader's view of the cluster."""


@dataclass
class LeadersView:
    """The cluster as its leader sees it."""

    config: Config
    replica: Replica
    reads: Reads
    forwarder: Forwarder

    async def ask(self, *, confirmed: bool) -> ClusterStatus | None:
        """Ask the leader for the cluster's status; None if it does not respond in time.

        With `confirmed`, the leader first confirms its leadership with a majority.
        """
        replica = self.replica
        if not replica.is_leader:
            leader_id = replica.leader_id
            if leader_id is None:
                return None
            path = f"/v1/cluster?consistency={'strong' if confirmed else 'snapshot'}"
            body = await self.forwarder.get(leader_id, path, LEADER_ASKED_TIMEOUT_S)
            seen = None if body is None else msgspec.json.decode(body, type=ClusterStatus)
            return seen if seen is not None and seen.node == seen.leader else None
        if confirmed:
            try:
                async with asyncio.timeout(LEADER_ASKED_TIMEOUT_S):
                    await self.reads.strong()
            except (ConsensusError, TimeoutError):
                return None
        return cluster_view(self.config.cluster, replica.status(), replica.membership, {}, [], {})


def healthy_voter_ids(cluster: ClusterStatus) -> list[str]:
    return [each.id for each in cluster.members if each.voter and each.healthy]


def not_counted(cluster: ClusterStatus, node_id: str) -> str | None:
    """Why this node does not count towards the majority; None if it does."""
    own = next((each for each in cluster.members if each.id == node_id), None)
    if own is None:
        return "the leader does not know this node as a member"
    if not own.voter:
        return f"this node is a {'standby' if own.standby else 'learner'}: it has no vote"
    if own.snapshotting is True:
        return "this node is still receiving a snapshot"
    if not own.healthy:
        return f"this node is {own.lag or 0:,} log entries behind, or the leader gets no messages from it"
    return None


def no_margin(cluster: ClusterStatus) -> str | None:
    """Why no further voter may stop now; None if one may.

    A cluster of one or two voters never has a margin, so there it is enough that no voter is missing.
    """
    voters = [each for each in cluster.members if each.voter]
    missing = [each.id for each in voters if not each.healthy]
    if not missing or len(voters) - len(missing) > cluster.quorum:
        return None
    return (
        f"{', '.join(missing)} must be up and caught up first: only {len(voters) - len(missing)} of "
        f"{len(voters)} voters are, and {cluster.quorum} are needed"
    )


def majority_lost_without(cluster: ClusterStatus, node_id: str) -> str | None:
    """Why the cluster loses its majority without this node.

    None if it keeps the majority, or has no other voter.
    """
    voters = [each for each in cluster.members if each.voter]
    if not any(each.id == node_id for each in voters) or len(voters) == 1:
        return None
    left = [each.id for each in voters if each.healthy and each.id != node_id]
    if len(left) >= cluster.quorum:
        return None
    return f"{len(left)} of {len(voters)} voters are left, and {cluster.quorum} are needed"
