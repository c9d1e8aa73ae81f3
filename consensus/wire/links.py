"""The two ends of a connection between members, as asyncio protocols.

With TLS, the other end's certificate must name a member of this cluster before anything else is read, and the
sender of its Hello must be that member.
"""

from __future__ import annotations

import asyncio
import hmac
import socket
from typing import Protocol, cast

from consensus import limits
from consensus.config import Address, ReplicaConfig
from consensus.errors import (
    ClusterDiffers,
    IdentityRefused,
    LeftBehind,
    MalformedMessage,
    MemberTooOld,
    VersionsDoNotMeet,
)
from consensus.membership import Location
from consensus.raft.messages import REVISION, Message, Notice, decode_frame, encode
from consensus.wire.framing import FrameReader, frame
from consensus.wire.handshake import (
    PROTOCOL_VERSION_MAX,
    PROTOCOL_VERSION_MIN,
    REVISION_MIN,
    GivenUp,
    Handshake,
    Hello,
    KnownMembership,
    RecoveryProof,
    Welcome,
    common_version,
)
from consensus.wire.handshake import decode as decode_handshake
from consensus.wire.tls import certified_uri, member_uri


class Owner(Protocol):
    """The interface through which an inbound connection calls the transport that accepted it."""

    recovery_proof: RecoveryProof
    known: KnownMembership

    def accepts(self, peer_id: str, known: KnownMembership) -> bool: ...
    def deliver(self, sender_id: str, message: Message | Notice) -> None: ...
    def gave_up(self, peer_id: str, known: KnownMembership) -> bool: ...
    def identified(self, link: Inbound, hello: Hello) -> None: ...
    def inbound_lost(self, link: Inbound, sender_id: str | None) -> None: ...
    def refuse(self, sender_id: str | None, error: Exception) -> None: ...


def _watch_for_silence(transport: asyncio.BaseTransport) -> None:
    """Make the kernel close a connection whose other end has vanished.

    Otherwise, TCP retransmits for a quarter of an hour, ever more rarely, and the link stays down after a
    partition has healed.
    """
    link_socket = transport.get_extra_info("socket")
    link_socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    seconds = limits.LINK_SILENCE_MS_MAX // 1000
    for option, value in (
        ("TCP_USER_TIMEOUT", limits.LINK_SILENCE_MS_MAX),
        ("TCP_KEEPIDLE", seconds),
        ("TCP_KEEPINTVL", 1),
        ("TCP_KEEPCNT", seconds),
    ):
        if hasattr(socket, option):  # Not every system has all of them.
            link_socket.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)


class Inbound(asyncio.Protocol):
    """The receiving end: an unauthenticated peer until its Hello is accepted, then one member's messages."""

    def __init__(self, owner: Owner, config: ReplicaConfig, *, secured: bool) -> None:
        self._owner = owner
        self._config = config
        self._secured = secured
        self._reader = FrameReader(limits.HANDSHAKE_SIZE_BYTES_MAX)
        self._certified_uri: str | None = None
        self._sender_id: str | None = None
        self.known = KnownMembership()
        self.location: Location | None = None
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        _watch_for_silence(transport)
        self._deadline = asyncio.get_running_loop().call_later(limits.HANDSHAKE_TIMEOUT_S, self.abort)
        if self._secured:
            try:
                self._certified_uri = self._certified_member(transport)
            except IdentityRefused as error:
                self._refuse(error)

    def _certified_member(self, transport: asyncio.BaseTransport) -> str:
        """The member URI in the peer's TLS certificate.

        Raises IdentityRefused when the certificate is not for another member of this cluster.
        """
        uri = certified_uri(transport)
        own_uri = member_uri(self._config.cluster, self._config.node_id)
        if not uri.startswith(member_uri(self._config.cluster, "")) or uri == own_uri:
            raise IdentityRefused(f"{uri} is not another member of this cluster")
        return uri

    def data_received(self, data: bytes) -> None:
        try:
            for body in self._reader.feed(data):
                if self._transport is None or self._transport.is_closing():
                    return
                if self._sender_id is None:
                    self._take_hello(body)
                else:
                    self._owner.deliver(self._sender_id, decode_frame(body))
        except (MalformedMessage, IdentityRefused) as error:
            self._refuse(error)

    def _refuse(self, error: Exception) -> None:
        self._owner.refuse(self._sender_id, error)
        self.abort()

    def _take_hello(self, body: bytes) -> None:
        """Checks sender and target of a Hello. Raises MalformedMessage or IdentityRefused."""
        hello = decode_handshake(body)
        if not isinstance(hello, Hello):
            raise MalformedMessage("it does not begin with Hello")
        version = common_version(hello)
        if (hello.cluster, hello.target) != (self._config.cluster, self._config.node_id):
            raise MalformedMessage("it expects another cluster or another node")
        if self._secured and self._certified_uri != member_uri(hello.cluster, hello.sender):
            raise IdentityRefused(f"it identifies itself as {hello.sender}, and shows {self._certified_uri}")
        known = KnownMembership(hello.membership_index, hello.recovered_at, hello.cluster_id)
        welcome = Welcome(self._config.node_id, version, self._owner.known.cluster_id, REVISION)
        accepted = self._owner.accepts(hello.sender, known)
        if not accepted and self._owner.gave_up(hello.sender, known):
            error = LeftBehind("the recovery gave it up; stop it, and keep its data for a comparison")
            proof = self._owner.recovery_proof(self._config.node_id, hello.sender)
            self._refuse_peer(hello.sender, error, GivenUp(self._config.node_id, proof))
            return
        try:
            self._owner.known.check_cluster(hello.sender, hello.cluster_id)
        except ClusterDiffers as differs:
            self._refuse_peer(hello.sender, differs, welcome)
            return
        if not accepted:
            raise IdentityRefused(f"{hello.sender!r} is not another member of this cluster")
        self._sender_id = hello.sender
        self.known = known
        self.location = hello.location
        self._reader.size_bytes_max = limits.FRAME_SIZE_BYTES_MAX
        self._stop_deadline()
        self._owner.identified(self, hello)
        if self._transport is not None:
            self._transport.write(frame(encode(welcome)))

    def _refuse_peer(self, sender_id: str, error: Exception, answer: Handshake) -> None:
        """Refuses a server, with an answer that tells it why."""
        self._owner.refuse(sender_id, error)
        if self._transport is not None:
            self._transport.write(frame(encode(answer)))
            self._transport.close()  # Sends it first.

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_deadline()
        self._transport = None
        self._owner.inbound_lost(self, self._sender_id)

    def _stop_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    @property
    def connected(self) -> bool:
        return self._transport is not None

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()


class Outbound(asyncio.Protocol):
    """The sending end.

    `welcomed` gets the version in the peer's Welcome, or an exception if the peer does not behave like a
    member. `closed` is set when the connection is gone.
    """

    def __init__(
        self,
        config: ReplicaConfig,
        peer_id: str,
        address: Address,
        incarnation: bytes,
        *,
        known: KnownMembership,
        secured: bool,
        recovery_proof: RecoveryProof,
    ) -> None:
        loop = asyncio.get_running_loop()
        self.welcomed: asyncio.Future[int] = loop.create_future()
        self.closed: asyncio.Future[None] = loop.create_future()
        self.address = address
        self.cluster_id = ""
        self.version = 0
        """The version of the protocol that the link agreed on; 0 before it was welcomed."""
        self.revision = 0
        self._known = known
        self._recovery_proof = recovery_proof
        self._hello = Hello(
            PROTOCOL_VERSION_MIN,
            PROTOCOL_VERSION_MAX,
            config.cluster,
            config.node_id,
            peer_id,
            incarnation,
            *known,
            config.location,
            address.checksum,
        )
        self._peer_uri = member_uri(config.cluster, peer_id) if secured else None
        self._reader = FrameReader(limits.HANDSHAKE_SIZE_BYTES_MAX)
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        _watch_for_silence(transport)
        try:
            if self._peer_uri is not None and certified_uri(transport) != self._peer_uri:
                raise IdentityRefused(f"{certified_uri(transport)} answers where {self._peer_uri} should")
        except IdentityRefused as error:
            self._fail(error)
        else:
            self._transport.write(frame(encode(self._hello)))

    def data_received(self, data: bytes) -> None:
        try:
            for body in self._reader.feed(data):
                self._take_answer(decode_handshake(body))
        except (MalformedMessage, IdentityRefused, LeftBehind, ClusterDiffers) as error:
            self._fail(error)

    def _take_answer(self, answer: Handshake) -> None:
        """Checks the peer's handshake response, and completes `welcomed` with the agreed version.

        Raises MalformedMessage, IdentityRefused, LeftBehind and ClusterDiffers.
        """
        if isinstance(answer, Hello) or answer.sender != self._hello.target or self.welcomed.done():
            raise MalformedMessage("its response is not that of a cluster member")
        if isinstance(answer, GivenUp):
            raise self._left_behind(answer)
        if not self._hello.version_min <= answer.version <= self._hello.version_max:
            raise VersionsDoNotMeet(
                f"it chose version {answer.version} of the protocol, which was not offered"
            )
        self._known.check_cluster(answer.sender, answer.cluster_id)
        if answer.revision < REVISION_MIN:
            raise MemberTooOld(f"it reads revision {answer.revision} of the messages")
        self.cluster_id, self.version, self.revision = answer.cluster_id, answer.version, answer.revision
        self.welcomed.set_result(answer.version)

    def _left_behind(self, answer: GivenUp) -> LeftBehind | IdentityRefused:
        """The error for a peer's claim that a disaster recovery excluded this member.

        LeftBehind if the claim has a valid proof, and otherwise IdentityRefused.
        """
        claim = f"{answer.sender} is in a cluster that steled recover made, without {self._hello.sender}"
        proof = self._recovery_proof(answer.sender, self._hello.sender)
        if proof and hmac.compare_digest(proof, answer.proof):
            return LeftBehind(claim)
        return IdentityRefused(
            f"it does not prove that {claim}. If that is true, the log key was replaced since, or only one "
            "of the two nodes has it in hardware: stop this node, and keep its data for a comparison"
        )

    def _fail(self, error: Exception) -> None:
        if not self.welcomed.done():
            self.welcomed.set_exception(error)
        self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        if not self.welcomed.done():
            # In TLS 1.3, a client learns only here that the server refused its certificate.
            self.welcomed.set_exception(exc or ConnectionError("closed before the handshake finished"))
        if not self.welcomed.cancelled():
            self.welcomed.exception()  # Marks it as retrieved: the task that dialled may have been cancelled.
        if not self.closed.done():
            self.closed.set_result(None)

    def room_for(self, size_bytes: int, buffer_size_bytes_max: int | None = None) -> bool:
        """Whether the send buffer has room for `size_bytes` more."""
        if buffer_size_bytes_max is None:
            buffer_size_bytes_max = limits.SEND_BUFFER_SIZE_BYTES_MAX
        if self._transport is None or self._transport.is_closing():
            return False
        waiting = self._transport.get_write_buffer_size()
        return waiting + size_bytes <= buffer_size_bytes_max

    def write(self, frames: list[bytes]) -> None:
        if self._transport is not None:
            self._transport.writelines(frames)

    def close(self) -> None:
        """Closes the connection once everything written is sent."""
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()
