"""Settings of a replica, and its status."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import NamedTuple
from zlib import crc32

from consensus import limits
from consensus.membership import Location, Member, Membership


class Role(enum.IntEnum):
    """Raft's three roles, numbered as PySyncObj numbers them (a test compares)."""

    FOLLOWER = 0
    CANDIDATE = 1
    LEADER = 2


@dataclass(frozen=True, slots=True)
class Peer:
    """A server of the cluster, as the settings list it.

    Other members connect to `host` and `port`; `http` is the address for clients.
    """

    id: str
    host: str
    port: int
    zone: str = ""
    http: str = ""


class Address(NamedTuple):
    """Where a server is dialled."""

    host: str
    port: int

    @property
    def checksum(self) -> int:
        return crc32(f"{self.host}:{self.port}".encode())


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft's timeouts, in seconds.

    An election timeout must be well above a heartbeat and the time a synced write takes (Raft thesis section
    3.9). `leader_fallback_s` is check-quorum (section 6.2): a leader that a majority has not answered for
    this long steps down. `hastened_s_min` to `hastened_s_max` is the random delay before a campaign that need
    not wait for a timeout, because the leader's process has ended or votes were split. `start_wait_s` is how
    long an election waits for all voters after a start (raft/start_wait.py). Raises ValueError when the
    values contradict each other.

    With the defaults, a cluster that is short of processor time keeps its leader; a leader that is silent,
    but not known to be dead, is replaced within about two seconds.
    """

    heartbeat_s: float = 0.1
    election_s_min: float = 1.0
    election_s_max: float = 2.0
    leader_fallback_s: float = 2.0
    hastened_s_min: float = 0.02
    hastened_s_max: float = 0.15
    tick_s: float = 0.02
    start_wait_s: float = limits.START_WAIT_S

    def __post_init__(self) -> None:
        if not 0 < self.tick_s <= self.heartbeat_s:
            raise ValueError("tick_s must be positive and at most heartbeat_s")
        if not 3 * self.heartbeat_s < self.election_s_min < self.election_s_max:
            raise ValueError("3 * heartbeat_s < election_s_min < election_s_max must hold")
        if not 0 < self.hastened_s_min < self.hastened_s_max <= self.election_s_min:
            raise ValueError("0 < hastened_s_min < hastened_s_max <= election_s_min must hold")
        if self.leader_fallback_s < self.election_s_min:
            raise ValueError("leader_fallback_s must not be below election_s_min")
        if self.start_wait_s < 0:
            raise ValueError("start_wait_s must not be negative")


@dataclass(frozen=True, slots=True)
class ReadLease:
    """Settings of read leases, which let a leader serve reads without asking a quorum.

    Leases (raft/reads.py) work only while a majority of the members has this setting. `clock_drift_max_ppm`
    bounds how much any member's monotonic clock runs fast or slow, in parts per million. Raises ValueError.
    """

    clock_drift_max_ppm: int = limits.CLOCK_DRIFT_MAX_PPM

    def __post_init__(self) -> None:
        if not 0 <= self.clock_drift_max_ppm < 1_000_000:
            raise ValueError("clock_drift_max_ppm must be at least 0 and below 1,000,000")

    def length_s(self, election_s_min: float) -> float:
        """Length of a lease: `election_s_min` less the worst drift between two clocks."""
        drift = self.clock_drift_max_ppm / 1e6
        return election_s_min * (1 - drift) / (1 + drift)


@dataclass(frozen=True, slots=True)
class CatchUp:
    """Limits for members that lag. Raises ValueError.

    `rate_bytes_s` is what a leader sends to all of them together, besides new entries.
    `log_retained_size_bytes` is the size of the log kept for them. `erasure_wait_s` is how long a
    requested compaction waits for them.
    """

    rate_bytes_s: int = limits.CATCH_UP_RATE_BYTES_S
    log_retained_size_bytes: int = limits.LOG_RETAINED_SIZE_BYTES_MAX
    erasure_wait_s: float = limits.ERASURE_WAIT_S

    def __post_init__(self) -> None:
        if self.rate_bytes_s <= 0 or self.log_retained_size_bytes <= 0:
            raise ValueError("rate_bytes_s and log_retained_size_bytes must be positive")


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """One member of one Raft group. `peers` lists the servers, this one included.

    They are the voters while the log is empty. Later, the log defines the membership (membership.py), and
    `peers` only adds addresses to dial and to accept. With `join`, a server with an empty log waits until a
    leader has added it.

    `listen_host` and `listen_port` default to this server's entry in `peers`. Raises ValueError.
    """

    cluster: str
    node_id: str
    peers: tuple[Peer, ...]
    timing: Timing = field(default_factory=Timing)
    catch_up: CatchUp = field(default_factory=CatchUp)
    read_lease: ReadLease | None = None
    listen_host: str | None = None
    listen_port: int | None = None
    join: bool = False
    listens: bool = True
    """False for a server that never has peers."""
    must_rejoin: bool = False
    """True for a server that has lost a log. It waits as with `join`, and gives no vote for an empty log."""

    def __post_init__(self) -> None:
        ids = [peer.id for peer in self.peers]
        if self.node_id not in ids:
            raise ValueError(f"node {self.node_id!r} is not one of the peers")
        if len(set(ids)) != len(ids):
            raise ValueError("two peers have the same id")
        if len(ids) > limits.MEMBERS_MAX:
            raise ValueError(f"{len(ids)} peers; at most {limits.MEMBERS_MAX} are allowed")
        if not all(0 < len(peer_id) <= limits.NODE_ID_LENGTH_MAX for peer_id in ids):
            raise ValueError(f"a peer id has 1 to {limits.NODE_ID_LENGTH_MAX} characters")

    @property
    def self_peer(self) -> Peer:
        return next(peer for peer in self.peers if peer.id == self.node_id)

    @property
    def location(self) -> Location:
        """The addresses that this server advertises to the other members."""
        own = self.self_peer
        return Location(own.host, own.port, own.http)

    @property
    def bootstrap(self) -> Membership:
        """The membership to use while the log is empty: `peers`, or no members for a server that joins."""
        if self.join or self.must_rejoin:
            return Membership()
        members = [Member(peer.id, peer.zone, peer.host, peer.port, peer.http) for peer in self.peers]
        return Membership(tuple(sorted(members, key=lambda each: each.id)))

    def addresses(self, *memberships: Membership) -> dict[str, Address]:
        """Addresses by node id of the other members of `memberships`, and of the configured `peers`.

        A configured peer that was removed from the cluster is left out. A configured address takes
        precedence: it is set on this node, and can be corrected when a server moves.
        """
        found = {each.id: Address(each.host, each.port) for known in memberships for each in known.members}
        retired = {each for known in memberships for each in known.retired}
        for peer in self.peers:
            if peer.id in found or peer.id not in retired:
                found[peer.id] = Address(peer.host, peer.port)
        found.pop(self.node_id, None)
        return found


class SnapshotProgress(NamedTuple):
    """A follower's progress in receiving and installing a snapshot.

    Step 0 receives the snapshot, and counts bytes. Later steps install it. A `total` of 0 is unknown.
    """

    step: int
    done: int
    total: int


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """One member as this node sees it.

    Known to the leader only, and otherwise None or False: `match_index`, the last entry that it is known to
    hold; `caught_up`, whether that is near enough to the end of the log for a vote; `last_heard_s`, the
    seconds since it last answered (0 for the leader itself); `snapshotting`, whether it is sent a snapshot;
    `forgotten`, whether it lacks entries that it acknowledged; `snapshot_progress`, how far it is with a
    snapshot; `failed_installations`, how often it has begun a snapshot again instead of installing it.
    """

    id: str
    zone: str
    match_index: int | None
    connected: bool
    voter: bool = True
    caught_up: bool = False
    last_heard_s: float | None = None
    snapshotting: bool = False
    standby: bool = False
    forgotten: bool = False
    snapshot_progress: SnapshotProgress | None = None
    failed_installations: int = 0


@dataclass(frozen=True, slots=True)
class ReplicaStatus:
    """The Raft state of a replica at one moment.

    `membership_index` is the log entry that lists the `members`; 0 while they come from the configuration.
    `change_pending` is true until that entry is known to be committed.
    """

    node_id: str
    role: Role
    term: int
    leader_id: str | None
    commit_index: int
    applied_index: int
    first_index: int
    last_index: int
    members: tuple[MemberStatus, ...]
    membership_index: int = 0
    change_pending: bool = False
