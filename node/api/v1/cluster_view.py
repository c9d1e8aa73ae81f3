"""Builds the answer of GET /v1/cluster from a replica's status."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Literal

from consensus.config import MemberStatus, ReplicaStatus, Role
from consensus.membership import Member, Membership
from consensus.zones import zone_loss, zone_majorities
from node.config import address
from node.upkeep.snapshots import describe
from stele.wire import cluster as wire

MEMBER_SILENCE_S_MAX = 3.0
"""A member that the leader has not heard from for this long is unhealthy. Heartbeats are sent ten times a
second."""

STANDBY_LAG_S_MAX = 10.0
"""A standby that lags more gets a warning."""

_ASK_THE_LEADER = "only the leader knows how far the others are; ask with ?consistency=strong"


def cluster_view(
    cluster: str,
    status: ReplicaStatus,
    membership: Membership,
    clocks_off: Mapping[str, float],
    disks_low: Sequence[str],
    standby_lags_s: Mapping[str, float],
) -> wire.ClusterStatus:
    """The cluster as the node with this status sees it.

    `clocks_off` maps members with a wrong clock to its offset in seconds. `disks_low` has a text for each
    member with little free disk space. `standby_lags_s` has the known lags of standbys.
    """
    return wire.ClusterStatus(
        cluster=cluster,
        node=status.node_id,
        leader=status.leader_id,
        term=status.term,
        quorum=membership.quorum if membership.voters else 0,
        members=[
            _member(status, each, member, standby_lags_s.get(each.id))
            for each, member in zip(status.members, membership.members, strict=True)
        ],
        zones=_zones(status),
        warnings=[
            wire.ClusterWarning(kind=kind, detail=detail)
            for kind, detail in (
                *_warnings(status),
                *_of_standbys(standby_lags_s),
                *_of_clocks(clocks_off),
                *(("disk-low", detail) for detail in disks_low),
            )
        ],
        commit_index=status.commit_index,
        applied_index=status.applied_index,
        membership_index=status.membership_index,
        change_pending=status.change_pending,
        missing=list(_missing(status, membership)) if status.role is Role.LEADER else None,
    )


def _missing(status: ReplicaStatus, membership: Membership) -> Iterator[str]:
    """Why the cluster is not fully healthy, as the leader knows."""
    if status.change_pending:
        yield "a change of the membership is not committed yet"
    for seen, member in zip(status.members, membership.members, strict=True):
        if member.returning:
            yield f"{member.id} gets its vote back once it has caught up"
        elif member.voter and not is_healthy(status, seen):
            fault = _describe_fault(status, seen) if seen.connected else "is not connected"
            yield f"{member.id} {fault}{_describe_failures(seen)}"


def is_healthy(status: ReplicaStatus, member: MemberStatus) -> bool:
    """Whether a member is healthy, as far as this node can know.

    The leader checks that it has heard from the member recently and, if it is a voter, that it has nearly all
    of the log. Other nodes check that they know a leader, and are connected to the member.
    """
    if member.id == status.node_id:
        return status.leader_id is not None
    if not member.connected:
        return False
    if status.role is not Role.LEADER:
        return True
    return _is_responsive(member) and (member.caught_up or not member.voter)


def _is_responsive(member: MemberStatus) -> bool:
    return member.last_heard_s is not None and member.last_heard_s <= MEMBER_SILENCE_S_MAX


def healthy_voters(status: ReplicaStatus) -> set[str]:
    return {member.id for member in status.members if member.voter and is_healthy(status, member)}


def _member(
    status: ReplicaStatus, seen: MemberStatus, member: Member, lag_s: float | None
) -> wire.MemberStatus:
    leads = status.role is Role.LEADER
    own = seen.id == status.node_id
    return wire.MemberStatus(
        id=member.id,
        zone=member.zone,
        http=member.http,
        raft=address(member.host, member.port),
        role=_role(status, seen),
        voter=member.voter,
        standby=member.standby,
        connected=seen.connected or own,
        healthy=is_healthy(status, seen),
        match_index=seen.match_index,
        lag=None if seen.match_index is None else max(0, status.last_index - seen.match_index),
        lag_s=lag_s,
        caught_up=(own or seen.caught_up) if leads else None,
        last_heard_s=None if own or seen.last_heard_s is None else round(seen.last_heard_s, 3),
        snapshotting=seen.snapshotting if leads else None,
        snapshot_progress=_describe_snapshot(seen),
    )


def _describe_snapshot(member: MemberStatus) -> str | None:
    """How far a member is with a snapshot. A member that is away may have died, or may open its new store."""
    if member.snapshot_progress is None:
        return None
    doing = describe(member.snapshot_progress)
    return (doing if member.connected else f"not connected, and was last {doing}") + _describe_failures(
        member
    )


def _describe_failures(member: MemberStatus) -> str:
    if not member.failed_installations:
        return ""
    times = "once" if member.failed_installations == 1 else f"{member.failed_installations:,} times"
    return f"; it has failed {times} to install a snapshot: read its log, and check its memory and disk space"


def _role(
    status: ReplicaStatus, member: MemberStatus
) -> Literal["leader", "follower", "candidate", "learner", "standby", "unknown"]:
    if member.id == status.leader_id:
        return "leader"
    if not member.voter:
        return "standby" if member.standby else "learner"
    if member.id == status.node_id:
        return "candidate" if status.role is Role.CANDIDATE else "follower"
    # Other nodes cannot tell which member is a candidate.
    return "follower" if status.leader_id is not None else "unknown"


def _zones(status: ReplicaStatus) -> dict[str, wire.ZoneStatus]:
    zones: dict[str, wire.ZoneStatus] = {}
    # A connected member that is silent, because it hangs or its machine has failed, does not count.
    members = [
        replace(
            member, connected=member.connected and (member.id == status.node_id or _is_responsive(member))
        )
        for member in status.members
    ]
    for zone in sorted({member.zone for member in members}):
        why = zone_loss(members, zone) if status.role is Role.LEADER else _ASK_THE_LEADER
        voters = [member.id for member in status.members if member.zone == zone and member.voter]
        zones[zone] = wire.ZoneStatus(voters=voters, can_lose=why is None, why=why)
    return zones


def _warnings(status: ReplicaStatus) -> Iterator[tuple[str, str]]:
    """Warnings for the operator, as (kind, text)."""
    voters = [member for member in status.members if member.voter]
    if status.leader_id is None:
        yield "no-leader", "no leader is known: writes are refused"
    for zone in zone_majorities(status.members):
        held = sum(member.zone == zone for member in voters)
        yield (
            "zone-majority",
            f"{zone} holds {held} of {len(voters)} voters: if it fails, the cluster stops",
        )
    if voters and len(voters) % 2 == 0:
        yield "even-voters", f"{len(voters)} voters survive no more failures than {len(voters) - 1} would"
    yield from _of_members(status)
    quorum = len(voters) // 2 + 1
    if status.role is Role.LEADER and len(voters) > 1 and len(healthy_voters(status)) <= quorum:
        yield (
            "no-margin",
            f"only {quorum} of {len(voters)} voters are healthy: one more failure stops the cluster",
        )


def _describe_fault(status: ReplicaStatus, member: MemberStatus) -> str:
    if member.forgotten:
        return "lacks entries that it acknowledged: its disk may be an old copy"
    if (progress := member.snapshot_progress) is not None and (progress.step or _is_responsive(member)):
        return f"is {describe(progress)}"
    if _is_responsive(member):
        return f"is {status.last_index - (member.match_index or 0)} entries behind"
    if member.last_heard_s is None:
        return "has not sent anything yet"
    return f"has been silent for {member.last_heard_s:.0f} s"


def _of_standbys(lags_s: Mapping[str, float]) -> Iterator[tuple[str, str]]:
    for member_id, lag_s in lags_s.items():
        if lag_s > STANDBY_LAG_S_MAX:
            yield "standby-behind", f"the standby {member_id} may lack the writes of the last {lag_s:,.0f} s"


def _of_clocks(clocks_off: Mapping[str, float]) -> Iterator[tuple[str, str]]:
    for member_id, offset_s in clocks_off.items():
        where = "ahead of" if offset_s > 0 else "behind"
        yield (
            "clock-off",
            f"the clock of {member_id} is {abs(offset_s):,.1f} s {where} the median of the voters' clocks",
        )


def _of_members(status: ReplicaStatus) -> Iterator[tuple[str, str]]:
    leads = status.role is Role.LEADER
    for member in status.members:
        if member.id == status.node_id:
            continue
        name, failures = f"{member.id} in {member.zone}", _describe_failures(member)
        if not member.connected:
            yield "member-down", f"{name} is not connected to {status.node_id}{failures}"
        elif not leads:
            continue
        elif not is_healthy(status, member):
            yield "member-behind", f"{name} {_describe_fault(status, member)}{failures}"
        elif failures:  # A learner or standby is healthy while it answers.
            yield "member-behind", f"{name} is {_describe_snapshot(member)}"
        elif not member.voter and not member.standby and member.caught_up:
            yield "learner-ready", f"{member.id} is a learner and has caught up: it can be promoted"
