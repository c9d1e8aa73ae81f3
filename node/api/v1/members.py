"""Membership changes: one member at a time, answered when committed."""

from __future__ import annotations

from aiohttp import web
from msgspec.structs import replace

from consensus.membership import Member, Membership
from consensus.replica import Replica
from node import limits
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.route import Call, Routes
from node.api.v1.cluster_schemas import NewMember
from node.config import AddressInvalid, Config, address, check_http_url, is_loopback, parse_address
from node.problems import Problem
from node.trust.signing import Signing
from node.upkeep.membership import MembershipWatch
from stele.client import Invalid
from stele.client.transport.route import is_downgrade, parse_endpoint
from stele.wire.cluster import MemberInfo

_CHANGES = ("change-in-progress", "leader-not-ready")
_KNOWN = ("member-unknown", "member-removed")

ROUTES = Routes("cluster", "/v1/cluster/members")


@ROUTES(
    "POST",
    "",
    {200: "The node was a member already.", 201: "The node is a learner or a standby."},
    permission="operate",
    body=NewMember,
    answer_headers={"Location": "Path of the member, if it was added."},
    problems=(
        *_CHANGES,
        "member-exists",
        "member-retired",
        "member-is-standby",
        "address-in-use",
        "other-cluster",
        "too-many-members",
    ),
)
async def add_member(
    call: Call, bodies: Bodies, config: Config, replica: Replica, watch: MembershipWatch
) -> WholeAnswer[MemberInfo]:
    """Add a node to the cluster as a learner or a standby.

    The node must be started with join = true. It receives the log, and has no vote until it is promoted. A
    node that runs with the data of another cluster is refused.

    A standby is never promoted. Adding a learner again with `standby` makes it a standby, permanently.

    Clients send their tokens to the address `http`, so only an administrator may set it. If an operator sends
    the request, the address stays empty until the new node, authenticated by its certificate, reports the
    address from its own line in `peers`.
    """
    asked, _ = await bodies.parse(call, NewMember)
    member = _member_of(asked, config)
    if not call.principal.may("grant"):
        member = replace(member, http="")
    await replica.check_cluster(member)
    existing = (await watch.settled()).get(member.id)
    if existing is not None and _same_place(existing, member):
        if not member.standby:
            replica.membership.check_not_standby(member.id)
        elif not existing.standby:
            await replica.make_standby(member.id)
        return answer_struct(_changed(replace(existing, standby=member.standby)))
    await replica.add_learner(member)
    return answer_struct(_changed(member), status=201, location=f"/v1/cluster/members/{member.id}")


@ROUTES(
    "POST",
    "/{member}/promote",
    "The member is a voter.",
    permission="operate",
    problems=(
        *_CHANGES,
        *_KNOWN,
        "member-is-standby",
        "member-not-caught-up",
        "quorum-at-risk",
        "too-many-members",
    ),
)
async def promote_member(call: Call, replica: Replica, watch: MembershipWatch) -> WholeAnswer[MemberInfo]:
    """Promote a learner that has caught up to a voter."""
    (member_id,) = call.names
    membership = await watch.settled()
    member = _member_named(membership, member_id)
    membership.check_not_standby(member_id)
    if not member.voter:
        check_voters(membership)
        if not member.http:
            detail = (
                f"{member_id} has not stated its HTTP address yet: its own line in its setting peers must "
                f"have it, with the replication address {address(member.host, member.port)}"
            )
            raise Problem("member-not-caught-up", detail)
        await replica.promote(member_id)
        member = _member_named(replica.membership, member_id)
    return answer_struct(_changed(member))


@ROUTES(
    "DELETE",
    "/{member}",
    {204: "The member is removed."},
    permission="operate",
    problems=(*_CHANGES, *_KNOWN, "last-voter", "quorum-at-risk"),
)
async def remove_member(
    call: Call, replica: Replica, watch: MembershipWatch, signing: Signing
) -> web.Response:
    """Remove a member from the cluster permanently.

    Its id cannot be used again. A leader that is removed transfers the leadership first.
    """
    (member_id,) = call.names
    membership = await watch.settled()
    _member_named(membership, member_id)
    if len(membership.voters) > 1 and any(
        each.id == member_id and each.connected for each in replica.status().members
    ):
        await signing.keys_cosigned([member_id], membership.voter_ids)
    await replica.remove(member_id)
    return web.Response(status=204)


def _member_named(membership: Membership, member_id: str) -> Member:
    """Find a member. Raises Problem (member-unknown, member-removed)."""
    member = membership.get(member_id)
    if member is None and member_id in membership.retired:
        raise Problem("member-removed", f"{member_id!r} was removed from the cluster")
    if member is None:
        raise Problem("member-unknown", f"there is no member {member_id!r}")
    return member


def check_voters(membership: Membership) -> None:
    """Raise Problem (too-many-members) if there cannot be another voter."""
    if len(membership.voters) >= limits.VOTERS_MAX:
        raise Problem(
            "too-many-members",
            f"a cluster has at most {limits.VOTERS_MAX} voters; this one stays a learner",
            limit=limits.VOTERS_MAX,
        )


def _member_of(asked: NewMember, config: Config) -> Member:
    """Build a member from the request. Raises Problem (invalid-field)."""
    if config.is_local:
        raise Problem("invalid-field", "a local ledger has one node; see stele ledger move", field="id")
    url = asked.http if "://" in asked.http else f"{config.own_http_url.partition(':')[0]}://{asked.http}"
    try:
        host, port = parse_address("raft", asked.raft)
        check_http_url("http", url)
    except AddressInvalid as error:
        raise Problem("invalid-field", error.fault, field=error.field) from error
    try:
        parse_endpoint(url)
    except Invalid as error:
        raise Problem("invalid-field", str(error), field="http") from error
    if is_downgrade([config.own_http_url], url):
        detail = f"{url!r} lacks TLS, and clients and nodes would send credentials there; give an https URL"
        raise Problem("invalid-field", detail, field="http")
    if not 1 <= port <= 65_535:
        raise Problem("invalid-field", f"{port} is not a valid port", field="raft")
    if config.replicates_in_plain and not is_loopback(host):
        raise Problem(
            "invalid-field",
            f"{host!r} is not on loopback, and this cluster replicates over plain TCP",
            field="raft",
        )
    return Member(
        id=asked.id, zone=asked.zone, host=host, port=port, http=url, voter=False, standby=asked.standby
    )


def _same_place(one: Member, other: Member) -> bool:
    return (one.zone, one.host, one.port, one.http) == (
        other.zone,
        other.host,
        other.port,
        other.http or one.http,
    )


def _changed(member: Member) -> MemberInfo:
    return MemberInfo(
        id=member.id,
        zone=member.zone,
        raft=address(member.host, member.port),
        http=member.http,
        voter=member.voter,
        standby=member.standby,
    )
