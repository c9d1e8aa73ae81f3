"""Cluster memberships as values, and the changes between them (thesis chapter 4).

A membership is the payload of a log entry of its own kind. A server uses the latest one in its log, committed
or not (section 4.1). Each change moves at most one vote, so that every majority before it overlaps every
majority after it. raft/membership_changes.py makes one change at a time.

A server is an id and an incarnation: 16 random bytes, drawn when its data directory is created. A server that
lost its disk therefore returns as a different one. It must not use the vote of the lost one, whose votes and
acknowledged entries it has forgotten. The leader replaces the lost server by two ordinary changes: the voter
becomes an empty learner, and gets its vote back when it has caught up.
docs/internals/consensus.md says why that is safe.

A standby is a learner with a permanent mark that forbids its promotion. The mark is a field that only the
standby's row in the membership has. A membership without a standby therefore keeps the encoding that older
members can read.

Each member announces its own address. The leader records the address only after it has reached the member
there, so a wrong setting disconnects no member.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Annotated, Any, Literal, TypeAlias, TypeVar

import msgspec
from msgspec import Meta, Struct

from consensus import limits
from consensus.errors import ConsensusError

Reason: TypeAlias = Literal[
    "member-exists",
    "member-unknown",
    "member-retired",
    "member-is-standby",
    "address-in-use",
    "change-in-progress",
    "not-caught-up",
    "last-voter",
    "quorum-at-risk",
    "too-many-members",
    "not-ready",
]

INCARNATION_SIZE_BYTES = 16

MemberId: TypeAlias = Annotated[str, Meta(min_length=1, max_length=limits.NODE_ID_LENGTH_MAX)]
_Text: TypeAlias = Annotated[str, Meta(max_length=limits.ADDRESS_LENGTH_MAX)]
_Value = TypeVar("_Value", int, float)

_HTTP_URL = r"^(https?://[A-Za-z0-9_.:\[\]-]+)?\Z"
"""The pattern of a member's HTTP address: scheme, host and port only, or empty.

Nodes send requests to this address, so a member must not advertise anything else.
"""


class MembershipRefused(ConsensusError):
    """The change is not possible, or not now. `reason` is a fixed code, for programs."""

    def __init__(self, reason: Reason, text: str) -> None:
        super().__init__(text)
        self.reason = reason


class MembershipInvalid(ValueError):
    """The bytes are not a membership."""


class Member(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One server. `host` and `port` are where the other members dial it.

    `http` ("host:port") is not used here. Without `voter` it is a learner: it gets the log, and has no vote
    (thesis section 4.2.1). `incarnation` is that of its data directory, empty while not known. `returning`
    marks a learner that the leader promotes automatically: it was a voter until it lost its disk, or a
    disaster recovery expects it. `standby` marks a learner that is never promoted; the mark is permanent.
    """

    id: MemberId
    zone: _Text
    host: _Text
    port: Annotated[int, Meta(ge=0, le=65_535)]
    http: _Text = ""
    voter: bool = True
    incarnation: Annotated[bytes, Meta(max_length=INCARNATION_SIZE_BYTES)] = b""
    returning: bool = False
    standby: bool = False


class Location(Struct, frozen=True, array_like=True, gc=False):
    """Where a server says that it is: `host` and `port` for the other members, `http` for clients.

    `http` is empty if its settings do not name it. Part of the handshake (wire/handshake.py).
    """

    host: _Text
    port: Annotated[int, Meta(ge=0, le=65_535)]
    http: Annotated[str, Meta(max_length=limits.ADDRESS_LENGTH_MAX, pattern=_HTTP_URL)] = ""


class Membership(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, dict=True):
    """Members sorted by id, and the ids of removed members, which are never used again.

    `recovered_at` is the index of the membership with which disaster recovery made a new cluster
    (raft/recovery.py), 0 without one.

    Voters are looked up in every turn of the event loop, so they are computed once (hence `dict`).
    """

    members: Annotated[tuple[Member, ...], Meta(max_length=limits.MEMBERS_MAX)] = ()
    retired: Annotated[tuple[MemberId, ...], Meta(max_length=limits.RETIRED_IDS_MAX)] = ()
    recovered_at: Annotated[int, Meta(ge=0)] = 0

    # Members.

    def get(self, member_id: str) -> Member | None:
        return self._by_id.get(member_id)

    @cached_property
    def _by_id(self) -> dict[str, Member]:
        return {each.id: each for each in self.members}

    def __getitem__(self, member_id: str) -> Member:
        """The member with this id. Raises MembershipRefused (member-unknown)."""
        found = self.get(member_id)
        if found is None:
            raise MembershipRefused("member-unknown", f"{member_id!r} is not a member of this cluster")
        return found

    @cached_property
    def ids(self) -> frozenset[str]:
        return frozenset(each.id for each in self.members)

    @cached_property
    def voters(self) -> tuple[Member, ...]:
        return tuple(each for each in self.members if each.voter)

    @cached_property
    def learners(self) -> tuple[Member, ...]:
        return tuple(each for each in self.members if not each.voter)

    @cached_property
    def standby_ids(self) -> frozenset[str]:
        return frozenset(each.id for each in self.members if each.standby)

    @cached_property
    def voter_ids(self) -> frozenset[str]:
        return frozenset(each.id for each in self.voters)

    # Quorums.

    @cached_property
    def quorum(self) -> int:
        """How many voters are a majority of them."""
        return len(self.voters) // 2 + 1

    def has_quorum(self, ids: frozenset[str] | set[str]) -> bool:
        """Whether a majority of the voters is among `ids`; never when there are no voters."""
        return len(self.voter_ids & ids) >= self.quorum

    def reached_by_quorum(self, value_of: Callable[[str], _Value]) -> _Value:
        """The highest value that a majority of the voters has reached, given each voter's.

        There must be a voter.
        """
        return sorted(map(value_of, self.voter_ids))[-self.quorum]

    # Changes. Each returns a new membership, or raises MembershipRefused.

    def with_learner(self, member: Member, *, returning: bool = False) -> Membership:
        """Adds a server without a vote (section 4.2.1). Ids of removed servers are refused."""
        if self.get(member.id) is not None:
            raise MembershipRefused("member-exists", f"{member.id} is a member already")
        if member.id in self.retired:
            raise MembershipRefused("member-retired", f"{member.id} was removed; its id is not used again")
        for each in self.members:
            if (each.host, each.port) == (member.host, member.port) or (
                each.http and each.http == member.http
            ):
                raise MembershipRefused("address-in-use", f"{each.id} has that address")
        if len(self.members) >= limits.MEMBERS_MAX:
            raise MembershipRefused("too-many-members", f"a cluster has at most {limits.MEMBERS_MAX} members")
        learner = msgspec.structs.replace(member, voter=False, returning=returning)
        return self._with([*self.members, learner])

    def with_standby(self, member_id: str) -> Membership:
        """Makes a learner a standby."""
        member = self[member_id]
        if member.standby:
            raise MembershipRefused("member-exists", f"{member_id} is a standby already")
        if member.voter or member.returning:
            raise MembershipRefused(
                "member-exists", f"{member_id} is a voter; remove it, and add a standby with a new id"
            )
        return self._replacing(msgspec.structs.replace(member, standby=True))

    def check_not_standby(self, member_id: str) -> None:
        """Raises MembershipRefused (member-is-standby) if the member is a standby."""
        if member_id in self.standby_ids:
            raise MembershipRefused(
                "member-is-standby",
                f"{member_id} is a standby, which never votes or leads. For another voter, add a node with a "
                "new id; if the voters are lost, see docs/runbooks/region.md",
            )

    def promoted(self, member_id: str) -> Membership:
        """Makes a learner a voter."""
        member = self[member_id]
        if member.voter:
            raise MembershipRefused("member-exists", f"{member_id} is a voter already")
        self.check_not_standby(member_id)
        return self._replacing(msgspec.structs.replace(member, voter=True, returning=False))

    def removed(self, member_id: str) -> Membership:
        """Removes a server and retires its id."""
        member = self[member_id]
        self._check_not_last_voter(member)
        if len(self.retired) >= limits.RETIRED_IDS_MAX:
            raise MembershipRefused(
                "too-many-members", f"{limits.RETIRED_IDS_MAX} ids are retired; no more can be remembered"
            )
        rest = [each for each in self.members if each.id != member_id]
        return self._with(rest, (*self.retired, member_id))

    def with_incarnation(self, member_id: str, incarnation: bytes) -> Membership:
        """Records the incarnation of a server's new disk.

        A server that lost its disk loses its vote; one whose incarnation was not known keeps it.
        """
        member = self[member_id]
        if member.incarnation == incarnation:
            raise MembershipRefused("member-exists", f"{member_id} has that incarnation already")
        lost = bool(member.incarnation)
        if lost:
            self._check_not_last_voter(member)
        return self._replacing(
            msgspec.structs.replace(
                member,
                incarnation=incarnation,
                voter=member.voter and not lost,
                returning=member.returning or (member.voter and lost),
            )
        )

    def without_vote(self, member_id: str) -> Membership:
        """Demotes a voter that has lost acknowledged state to a learner, until it has caught up."""
        member = self[member_id]
        self._check_not_last_voter(member)
        return self._replacing(msgspec.structs.replace(member, voter=False, returning=True))

    def with_location(self, member_id: str, location: Location) -> Membership:
        """Records a server's addresses. Two servers that swap addresses briefly share one."""
        member = self[member_id]
        return self._replacing(
            msgspec.structs.replace(
                member, host=location.host, port=location.port, http=location.http or member.http
            )
        )

    def with_incarnations(self, known: Mapping[str, bytes]) -> Membership:
        """The same servers with their known incarnations, for the first membership entry."""
        return self._with(
            [
                msgspec.structs.replace(each, incarnation=known.get(each.id, each.incarnation))
                for each in self.members
            ]
        )

    def _check_not_last_voter(self, member: Member) -> None:
        if self.voters == (member,):
            raise MembershipRefused("last-voter", f"{member.id} is the only voter")

    def _replacing(self, member: Member) -> Membership:
        return self._with([member if each.id == member.id else each for each in self.members])

    def _with(self, members: list[Member], retired: tuple[str, ...] | None = None) -> Membership:
        in_order = tuple(sorted(members, key=lambda each: each.id))
        return Membership(in_order, self.retired if retired is None else retired, self.recovered_at)


_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Any] = msgspec.msgpack.Decoder(Membership)


def encode(membership: Membership) -> bytes:
    """Encodes the payload of a membership entry: MessagePack arrays, in the order of the fields.

    Omits `standby` when it is false, and `recovered_at` when it is 0, as stored entries do.
    """
    members = [each if each.standby else msgspec.structs.astuple(each)[:-1] for each in membership.members]
    fields = members, membership.retired, membership.recovered_at
    return _encoder.encode(fields if membership.recovered_at else fields[:-1])


def decode(payload: bytes) -> Membership:
    """Decodes and validates the payload of an entry. Raises MembershipInvalid."""
    try:
        membership: Membership = _decoder.decode(payload)
    except msgspec.MsgspecError as error:
        raise MembershipInvalid(f"not a membership: {error}") from error
    ids = [each.id for each in membership.members]
    if ids != sorted(set(ids)) or set(ids) & set(membership.retired) or not membership.voters:
        raise MembershipInvalid(
            "a membership with ids out of order, used twice or retired, or without voters"
        )
    if any(len(each.incarnation) not in (0, INCARNATION_SIZE_BYTES) for each in membership.members):
        raise MembershipInvalid("a membership with an incarnation of a wrong size")
    if any(each.standby and (each.voter or each.returning) for each in membership.members):
        raise MembershipInvalid("a membership with a standby that votes")
    return membership
