"""The handshake between members, Hello and its answer, and the version they agree on.

Every version must be able to read Hello and Welcome. So fields keep their positions for ever, and fields that
a later version appends are ignored.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, NamedTuple, TypeAlias

import msgspec
from msgspec import Meta, Struct

from consensus import limits
from consensus.errors import ClusterDiffers, MalformedMessage, MemberTooOld, VersionsDoNotMeet
from consensus.membership import INCARNATION_SIZE_BYTES, Location
from consensus.raft.messages import Count, NodeId

PROTOCOL_VERSION_MIN = 14
PROTOCOL_VERSION_MAX = 15
"""The versions of the protocol that this code speaks. What version N adds is sent only on links that agreed
on N or above, so a cluster can be upgraded one member at a time; the lowest version is dropped a release
later. `storage/versions/command_versions.py` lists the versions."""

REVISION_MIN = 1
"""The lowest revision of messages that a member must read (raft/messages.py)."""

RecoveryProof: TypeAlias = Callable[[str, str], bytes]
"""Computes the proof that a disaster recovery has excluded a member.

The arguments are the ids of the recovered member and of the excluded member. Only members of their cluster
can compute the proof; it is empty while this node cannot. Without it, anyone with a member's certificate
could stop the other members.
"""

ClusterId: TypeAlias = Annotated[str, Meta(max_length=limits.CLUSTER_ID_LENGTH_MAX)]


class KnownMembership(NamedTuple):
    """Identifies the newest membership that a member knows to be committed, for its peers.

    `membership_index` is that membership's log index, and `recovered_at` the log index of the last disaster
    recovery; each is 0 for none. `cluster_id` identifies the cluster whose data the member has, or is empty.
    """

    membership_index: int = 0
    recovered_at: int = 0
    cluster_id: str = ""

    def is_news_to(self, own: KnownMembership) -> bool:
        """Whether this membership supersedes `own`.

        A membership of a cluster that a disaster recovery has replaced never supersedes that of the new
        cluster.
        """
        return self.membership_index > own.membership_index and own.recovered_at in (0, self.recovered_at)

    def check_cluster(self, peer_id: str, peer_cluster_id: str) -> None:
        """Raises ClusterDiffers if the peer holds the data of another cluster.

        Raft cannot tell: both logs begin at index 1, and their terms may be the same. The log with the higher
        term would replace the other, or be continued by it.
        """
        if self.cluster_id and peer_cluster_id and self.cluster_id != peer_cluster_id:
            raise ClusterDiffers(peer_id, peer_cluster_id, self.cluster_id)


class Hello(Struct, frozen=True, tag=1, array_like=True, gc=False):
    """The first frame of a connection, sent by the member that dials.

    `incarnation` is the id of the sender's disk. The next three fields are a KnownMembership. If the target's
    membership is older, the target accepts the connection, to learn the newer one from a Contacts message.

    `location` is the address that the sender advertises. `dialled` is a checksum of the address at which it
    reached the target, because two full addresses do not fit in the frame. From these fields, members learn
    that a member has moved.
    """

    version_min: Count
    version_max: Count
    cluster: str
    sender: NodeId
    target: NodeId
    incarnation: Annotated[bytes, Meta(max_length=INCARNATION_SIZE_BYTES)] = b""
    membership_index: Count = 0
    recovered_at: Count = 0
    cluster_id: ClusterId = ""
    location: Location | None = None
    dialled: Count = 0


class Welcome(Struct, frozen=True, tag=2, array_like=True, gc=False):
    """The response to a peer's Hello, with the agreed protocol version.

    The connection is accepted unless Hello and Welcome have different, non-empty cluster ids.
    `revision` is the newest revision of messages that the sender reads (raft/messages.py).
    """

    sender: NodeId
    version: Count
    cluster_id: ClusterId = ""
    revision: Count = 0


class GivenUp(Struct, frozen=True, tag=3, array_like=True, gc=False):
    """A handshake response that tells a member to stop, because a disaster recovery has excluded it.

    `proof` authenticates the claim (see RecoveryProof).
    """

    sender: NodeId
    proof: Annotated[bytes, Meta(max_length=limits.RECOVERY_PROOF_SIZE_BYTES_MAX)] = b""


Handshake: TypeAlias = Hello | Welcome | GivenUp

_decoder: msgspec.msgpack.Decoder[Handshake] = msgspec.msgpack.Decoder(Handshake)


def decode(body: bytes | memoryview) -> Handshake:
    """Decodes the body of a handshake frame. Raises MalformedMessage."""
    try:
        return _decoder.decode(body)
    except msgspec.MsgspecError as error:
        raise MalformedMessage(f"not a handshake: {error}") from error


def common_version(hello: Hello) -> int:
    """The highest version that both ends speak. Raises VersionsDoNotMeet."""
    version = min(hello.version_max, PROTOCOL_VERSION_MAX)
    if version < PROTOCOL_VERSION_MIN:
        raise MemberTooOld(f"it speaks version {version} of the protocol")
    if version < hello.version_min:
        raise VersionsDoNotMeet(
            f"it speaks versions {hello.version_min} to {hello.version_max} of the protocol, "
            f"this node {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION_MAX}"
        )
    return version
