"""TCP transport: one connection per ordered pair of members, opened by the sender.

After Hello and Welcome, messages go one way. Messages to a peer that is not connected, or whose send buffer
is full, are dropped: Raft repeats them.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import socket
import ssl
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from aiohappyeyeballs import start_connection

from consensus import limits
from consensus.config import Address, ReplicaConfig
from consensus.errors import ClusterDiffers, IdentityRefused, LeftBehind, MalformedMessage
from consensus.membership import Location
from consensus.raft.messages import Message, Notice, encode
from consensus.wire.framing import frame
from consensus.wire.handshake import Hello, KnownMembership, RecoveryProof
from consensus.wire.links import Inbound, Outbound
from consensus.wire.listening import listen
from consensus.wire.tls import MutualTls
from stele.common.sockets import outgoing_socket

logger = logging.getLogger(__name__)

_NEXT_ADDRESS_AFTER_S = 0.25
"""Delay before dialling a host's next IP address, as RFC 8305 recommends."""


class Receiver(Protocol):
    """Callbacks of the transport."""

    def message_received(self, peer_id: str, message: Message | Notice) -> None:
        """Handles a message; calls `cut` if it is malformed."""
        ...

    def peer_identified(self, peer_id: str, incarnation: bytes) -> None:
        """Reports the disk id (`incarnation`) of the server that sends `peer_id`'s messages from now on."""
        ...

    def located(self, member_id: str, location: Location | None) -> None:
        """Reports that a connection has confirmed the advertised address of a peer or of this node.

        `location` is None if the peer was reached at an address that it does not advertise.
        """
        ...

    def link_up(self, peer_id: str) -> None: ...
    def link_down(self, peer_id: str) -> None: ...

    def peer_lost(self, peer_id: str) -> None:
        """Reports that the inbound connection from `peer_id` closed, and that none has replaced it."""
        ...

    def left_behind(self, error: LeftBehind) -> None:
        """A peer belongs to a cluster that replaces this member's."""
        ...


@dataclass(slots=True)
class Counters:
    """Messages dropped and connections refused since the start."""

    messages_dropped: int = 0
    connections_refused: int = 0


class TcpTransport:
    """All connections of one member, in and out, on one event loop."""

    def __init__(
        self,
        config: ReplicaConfig,
        receiver: Receiver,
        *,
        rng: random.Random,
        tls: MutualTls | None,
        listen_socket: socket.socket | None,
        recovery_proof: RecoveryProof,
    ) -> None:
        self.counters = Counters()
        self.recovery_proof = recovery_proof
        self._config = config
        self._receiver = receiver
        self._rng = rng
        self._tls = tls
        self._listen_socket = listen_socket
        self._accepting: list[asyncio.Task[None]] = []
        self._incarnation = b""
        self._addresses: dict[str, Address] = {}
        self.known = KnownMembership()
        self._given_up: frozenset[str] = frozenset()
        self._dialling: dict[str, asyncio.Task[None]] = {}
        self._heard_of: dict[str, asyncio.Event] = {}
        self._outbound: dict[str, Outbound] = {}
        # Connections in their handshake, oldest first.
        self._handshakes: dict[Inbound, asyncio.Task[None]] = {}
        self._inbound: dict[str, Inbound] = {}
        self._reported: set[tuple[str | None, str]] = set()
        # By peer, the time and reason of its last refusal for another cluster's data, oldest first.
        self._foreign: dict[str | None, tuple[float, str]] = {}
        self._stopped = False

    async def start(
        self,
        incarnation: bytes,
        addresses: Mapping[str, Address],
        known: KnownMembership,
        given_up: frozenset[str] = frozenset(),
    ) -> None:
        """Starts to listen, and to connect to the peers at `addresses`. Raises OSError.

        `incarnation` is this node's disk id, `known` its newest committed membership, and `given_up` the
        members that a disaster recovery excluded.
        """
        loop = asyncio.get_running_loop()
        self._incarnation = incarnation
        for listener in await self._listen():
            accepting = loop.create_task(self._accept(listener))
            accepting.add_done_callback(partial(_close, listener))
            self._accepting.append(accepting)
        self.reach(addresses, known, given_up)

    def reach(
        self,
        addresses: Mapping[str, Address],
        known: KnownMembership,
        given_up: frozenset[str] = frozenset(),
    ) -> None:
        """Replace the peer set; close connections to removed peers.

        `known` is the newest membership that this member knows to be committed; a server with a newer
        membership may connect too (`accepts`). `given_up` has the members that a disaster recovery excluded.

        Connections to members of another cluster are closed too. They can exist because the nodes of a new
        cluster learn its id only after they have connected.
        """
        if self._stopped:
            return
        self.known, self._given_up = known, given_up
        former, self._addresses = self._addresses, dict(addresses)
        for peer_id in former:
            address, outbound = self._addresses.get(peer_id), self._outbound.get(peer_id)
            if address != former[peer_id] and (outbound is None or outbound.address != address):
                self._dialling.pop(peer_id).cancel()
                del self._heard_of[peer_id]
        for peer_id, link in list(self._inbound.items()):
            if not self.accepts(peer_id, link.known) or self._is_foreign(peer_id, link.known.cluster_id):
                link.abort()
        for peer_id, dialled in list(self._outbound.items()):
            if self._is_foreign(peer_id, dialled.cluster_id):
                dialled.abort()
        loop = asyncio.get_running_loop()
        for peer_id in self._addresses:
            if peer_id not in self._dialling:
                self._heard_of[peer_id] = asyncio.Event()
                self._dialling[peer_id] = loop.create_task(self._keep_dialling(peer_id))

    def accepts(self, peer_id: str, known: KnownMembership) -> bool:
        """Whether `peer_id` may connect: it is a known peer, or it knows a newer membership.

        All known peers may have been replaced while this node was down or lost its disk. This node can then
        learn the new membership only from unknown peers (Contacts). Their certificates prove that they belong
        to this cluster; without TLS, nothing proves it.
        """
        if peer_id in self._addresses:
            return True
        brings_news = known.is_news_to(self.known) and peer_id != self._config.node_id
        return brings_news and (peer_id in self._inbound or len(self._inbound) < limits.MEMBERS_MAX)

    def gave_up(self, peer_id: str, known: KnownMembership) -> bool:
        """Whether the peer still belongs to the old cluster that a disaster recovery replaced.

        A majority of such peers could keep the old cluster running beside the new cluster.
        """
        return peer_id in self._given_up and known.recovered_at != self.known.recovered_at

    def _is_foreign(self, peer_id: str, cluster_id: str) -> bool:
        try:
            self.known.check_cluster(peer_id, cluster_id)
        except ClusterDiffers as error:
            self.refuse(peer_id, error)
            return True
        return False

    def abort(self) -> None:
        """Closes every connection at once; nothing more is sent or received."""
        self._stopped = True
        for task in [*self._dialling.values(), *self._accepting, *self._handshakes.values()]:
            task.cancel()
        for link in [*self._handshakes, *self._inbound.values()]:
            link.abort()
        for peer_link in self._outbound.values():
            peer_link.abort()

    async def stop(self) -> None:
        """Closes every connection at once, and waits until all are closed."""
        self.abort()
        tasks = [*self._dialling.values(), *self._accepting, *self._handshakes.values()]
        await asyncio.gather(*tasks, return_exceptions=True)

    def send(self, peer_id: str, messages: Sequence[Message]) -> None:
        """Sends messages to a peer; drops the last ones if its buffer is full."""
        link = self._outbound.get(peer_id)
        frames: list[bytes] = []
        size_bytes = 0
        for message in messages:
            each = frame(encode(message))
            if link is None or not link.room_for(size_bytes + len(each)):
                break
            frames.append(each)
            size_bytes += len(each)
        self.counters.messages_dropped += len(messages) - len(frames)
        if link is not None and frames:
            link.write(frames)

    def send_notice(self, peer_id: str | None, notice: Notice) -> int:
        """Writes to one peer, or to all of them; returns how many it was written to.

        Peers that are not connected, or have much unsent data, are skipped.
        """
        written = 0
        framed = frame(encode(notice))
        links = self._outbound if peer_id is None else [peer_id]
        for each in links:
            link = self._outbound.get(each)
            if link is not None and link.room_for(len(framed), limits.NOTICE_SEND_BUFFER_SIZE_BYTES_MAX):
                link.write([framed])
                written += 1
        return written

    def versions(self) -> dict[str, int]:
        """By peer, the version of the protocol that its link agreed on; 0 while it is not connected."""
        links = {peer_id: self._outbound.get(peer_id) for peer_id in self._addresses}
        return {peer_id: 0 if link is None else link.version for peer_id, link in links.items()}

    def peers_with(self, revision: int) -> list[str]:
        """The connected peers that read this revision of messages."""
        return [peer_id for peer_id, link in self._outbound.items() if link.revision >= revision]

    # The dialling side.

    async def _keep_dialling(self, peer_id: str) -> None:
        delay_s, heard_of = limits.RECONNECT_DELAY_S_MIN, self._heard_of[peer_id]
        while not self._stopped:
            if await self._connect(peer_id, self._addresses[peer_id]) or await self._connect_moved(peer_id):
                delay_s = limits.RECONNECT_DELAY_S_MIN
                heard_of.clear()
            # Jitter, so that members that lost each other do not dial in step. A peer that connects by itself
            # is up again, or has learnt of this member: it is dialled at once.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(delay_s * self._rng.uniform(0.5, 1.0)):
                    await heard_of.wait()
            heard_of.clear()
            delay_s = min(2 * delay_s, limits.RECONNECT_DELAY_S_MAX)

    async def check_cluster(self, peer_id: str, address: Address) -> None:
        """Dials a server that may become a peer.

        Raises ClusterDiffers or LeftBehind if it has a cluster of its own.

        A server that does not answer may be started later: the handshake then checks the same.
        """
        if peer_id in self._outbound:
            return
        link = self._new_link(peer_id, address)
        try:
            await self._dial(link)
        except (OSError, RuntimeError, UnicodeError, MalformedMessage, IdentityRefused) as error:
            logger.debug("cannot check the cluster of %s: %s", peer_id, error)
        finally:
            link.abort()

    def _new_link(self, peer_id: str, address: Address) -> Outbound:
        return Outbound(
            self._config,
            peer_id,
            address,
            self._incarnation,
            known=self.known,
            secured=self._tls is not None,
            recovery_proof=self.recovery_proof,
        )

    async def _dial(self, link: Outbound) -> None:
        """Connects, and waits for the Welcome.

        Raises OSError, RuntimeError, UnicodeError, MalformedMessage, IdentityRefused, LeftBehind and
        ClusterDiffers.
        """
        async with asyncio.timeout(limits.CONNECT_TIMEOUT_S):
            loop = asyncio.get_running_loop()
            # Not by create_connection: uvloop logs the error of a lookup that was cancelled there.
            found = await loop.getaddrinfo(*link.address, type=socket.SOCK_STREAM)
            await loop.create_connection(
                lambda: link,
                sock=await start_connection(
                    found, happy_eyeballs_delay=_NEXT_ADDRESS_AFTER_S, socket_factory=outgoing_socket
                ),
                ssl=None if self._tls is None else self._tls.client_context(),
                # No host name: the certificate is checked for the member's URI.
                server_hostname=None if self._tls is None else "",
            )
            await link.welcomed

    async def _connect_moved(self, peer_id: str) -> bool:
        """Dials a peer's advertised address, if that differs from its known address.

        Returns True after the connection has closed, or False if none was opened.
        """
        inbound = self._inbound.get(peer_id)
        if inbound is None or inbound.location is None:
            return False
        address = Address(inbound.location.host, inbound.location.port)
        return address != self._addresses[peer_id] and await self._connect(peer_id, address)

    async def _connect(self, peer_id: str, address: Address) -> bool:
        """Dials once, and waits until the connection closes; False if it never opened."""
        link = self._new_link(peer_id, address)
        try:
            await self._dial(link)
        except LeftBehind as error:
            self._report(peer_id, error, f"no link to {peer_id}")
            self._receiver.left_behind(error)
            return False
        except (ssl.SSLError, MalformedMessage, IdentityRefused, ClusterDiffers) as error:
            self._report(peer_id, error, f"no link to {peer_id} at {address.host}:{address.port}")
            return False
        except (OSError, RuntimeError, UnicodeError) as error:  # Refused, timed out, closed; or no such host.
            logger.debug("cannot reach %s: %s", peer_id, error)
            return False
        else:
            self._outbound[peer_id] = link
            self._check_setting(peer_id, address)
            self._receiver.link_up(peer_id)
            self._locate(peer_id)
            await link.closed
            return True
        finally:
            if peer_id in self._addresses:
                link.abort()
            else:
                link.close()  # After the last message, which tells a member of its removal.
            if self._outbound.get(peer_id) is link:
                del self._outbound[peer_id]
                if not self._stopped:
                    self._receiver.link_down(peer_id)

    def _check_setting(self, peer_id: str, address: Address) -> None:
        """Warns if a peer was reached elsewhere than this node's settings say."""
        for peer in self._config.peers:
            if peer.id == peer_id and (peer.host, peer.port) != address:
                logger.warning(
                    "%s is at %s:%d, not at %s:%d: correct its line in peers, and restart this node",
                    peer_id,
                    *address,
                    peer.host,
                    peer.port,
                )

    def _locate(self, peer_id: str) -> None:
        """Calls `Receiver.located` with a peer's advertised address, or None if it was reached elsewhere."""
        inbound, outbound = self._inbound.get(peer_id), self._outbound.get(peer_id)
        if inbound is not None and outbound is not None:
            said = inbound.location
            is_there = said is not None and outbound.address == (said.host, said.port)
            self._receiver.located(peer_id, said if is_there else None)

    # The listening side.

    async def _listen(self) -> list[socket.socket]:
        """Sockets on every address of the host. Raises OSError."""
        if not self._config.listens:
            return []
        if self._listen_socket is not None:
            self._listen_socket.listen(limits.HANDSHAKES_MAX)
            self._listen_socket.setblocking(False)
            return [self._listen_socket]
        own = self._config.self_peer
        port = own.port if self._config.listen_port is None else self._config.listen_port
        return await listen(self._config.listen_host or own.host, port, limits.HANDSHAKES_MAX)

    async def _accept(self, listener: socket.socket) -> None:
        """Accepts connections without asyncio's server.

        asyncio's server hides unfinished TLS handshakes, but this transport must limit their number and
        count their failures.
        """
        while True:
            # Not by sock_accept: if that is cancelled, a connection that it has accepted may stay open.
            await _readable(listener)
            try:
                accepted, _ = listener.accept()
            except BlockingIOError:
                continue  # It was closed before it was accepted.
            except OSError as error:  # Too many open files.
                self._report(None, error, "cannot accept a connection")
                await asyncio.sleep(limits.ACCEPT_PAUSE_S)
            else:
                accepted.setblocking(False)
                self._admit(accepted)

    def _admit(self, accepted: socket.socket) -> None:
        if len(self._handshakes) >= limits.HANDSHAKES_MAX:
            oldest = next(iter(self._handshakes))
            self._handshakes.pop(oldest).cancel()
            oldest.abort()
        link = Inbound(self, self._config, secured=self._tls is not None)
        handshake = asyncio.get_running_loop().create_task(self._shake_hands(link, accepted))
        self._handshakes[link] = handshake
        handshake.add_done_callback(lambda _: self._handshake_ended(link, accepted))

    async def _shake_hands(self, link: Inbound, accepted: socket.socket) -> None:
        """Runs the TLS handshake; counts and reports a failure."""
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: link,
                accepted,
                ssl=None if self._tls is None else self._tls.server_context(),
                ssl_handshake_timeout=None if self._tls is None else limits.HANDSHAKE_TIMEOUT_S,
            )
        except OSError as error:  # ssl.SSLError is one.
            self.refuse(None, error)
            # The traceback holds the connection's buffers in a cycle, and a node rarely collects cycles.
            error.__traceback__ = None

    def _handshake_ended(self, link: Inbound, accepted: socket.socket) -> None:
        """Closes the socket unless the TLS handshake succeeded, even if the handshake task never started."""
        if not link.connected:
            self._handshakes.pop(link, None)
            accepted.close()

    def identified(self, link: Inbound, hello: Hello) -> None:
        """Registers a member's connection, and closes an older one that TCP still holds."""
        self._handshakes.pop(link, None)
        older = self._inbound.get(hello.sender)
        self._inbound[hello.sender] = link
        if older is not None:
            older.abort()
        if hello.sender in self._heard_of:
            self._heard_of[hello.sender].set()
        if not self._stopped:
            self._receiver.peer_identified(hello.sender, hello.incarnation)
            self._locate(hello.sender)
            own = self._config.location
            if hello.dialled == Address(own.host, own.port).checksum:
                self._receiver.located(self._config.node_id, own)

    def deliver(self, sender_id: str, message: Message | Notice) -> None:
        if not self._stopped:
            self._receiver.message_received(sender_id, message)

    def cut(self, sender_id: str, error: MalformedMessage) -> None:
        """Closes the connection on which a member sent a malformed message."""
        link = self._inbound.get(sender_id)
        if link is not None:
            self.refuse(sender_id, error)
            link.abort()

    def refuse(self, sender_id: str | None, error: Exception) -> None:
        self.counters.connections_refused += 1
        self._report(sender_id, error, f"closed a connection from {sender_id or 'an unauthenticated peer'}")

    def _report(self, peer_id: str | None, error: Exception, what: str) -> None:
        """Logs a warning once per peer and reason; unauthenticated peers count as one."""
        reason = getattr(error, "verify_message", None) or getattr(error, "reason", None)
        occurrence = (peer_id, f"{type(error).__name__} {reason}")
        known = occurrence in self._reported or len(self._reported) >= limits.REFUSALS_REPORTED_MAX
        if not known:
            self._reported.add(occurrence)
        level = logging.WARNING
        if isinstance(error, ClusterDiffers):
            level = logging.ERROR
            self._note_foreign(peer_id, error)
        logger.log(logging.DEBUG if known else level, "%s: %s", what, error)

    def _note_foreign(self, peer_id: str | None, error: ClusterDiffers) -> None:
        self._foreign.pop(peer_id, None)
        if len(self._foreign) >= limits.MEMBERS_MAX:
            del self._foreign[next(iter(self._foreign))]
        self._foreign[peer_id] = time.monotonic(), str(error)

    def other_clusters(self) -> list[str]:
        """The reason for each server that was lately refused because it has another cluster's data."""
        since_s = time.monotonic() - limits.OTHER_CLUSTER_REPORTED_S
        return sorted(reason for at_s, reason in self._foreign.values() if at_s > since_s)

    def inbound_lost(self, link: Inbound, sender_id: str | None) -> None:
        self._handshakes.pop(link, None)
        if sender_id is not None and self._inbound.get(sender_id) is link:
            del self._inbound[sender_id]
            if not self._stopped:
                self._receiver.peer_lost(sender_id)


def _close(listener: socket.socket, _: asyncio.Task[None]) -> None:
    """Closes the socket after its task has ended: its descriptor may be reused at once."""
    listener.close()


async def _readable(listener: socket.socket) -> None:
    """Waits for a connection to accept."""
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    loop.add_reader(listener, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(listener)
