"""Responses about members, their keys and their backups."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from stele.wire.members import Always, Count, Hash, Omitted, Response, Time, one_of


class MemberInfo(Response, frozen=True):
    """A member of the cluster.

    A non-voting member is a learner: it receives the log but does not vote. A standby is a learner that is
    never promoted.
    """

    id: str
    zone: str
    http: str
    raft: str
    voter: bool
    standby: Omitted[bool] = False


class MemberStatus(Response, frozen=True, kw_only=True):
    """A member as seen by one node.

    Only the leader knows the others' `lag`, in log entries. A standby also has `lag_s`, in seconds.
    """

    id: str
    zone: str
    http: str
    raft: Always[str] = ""
    role: Always[
        Annotated[str, one_of("leader", "follower", "candidate", "learner", "standby", "unknown")]
    ] = ""
    voter: Always[bool] = True
    standby: Omitted[bool] = False
    connected: Always[bool | None] = None
    healthy: Always[bool | None] = None
    match_index: Omitted[Count | None] = None
    lag: Omitted[Annotated[Count | None, Meta(description="Log entries it is behind the leader.")]] = None
    lag_s: Omitted[
        Annotated[float | None, Meta(description="Seconds since a standby was known to hold every write.")]
    ] = None
    caught_up: Omitted[bool | None] = None
    last_heard_s: Omitted[Annotated[float | None, Meta(description="Seconds since its last message.")]] = None
    snapshotting: Omitted[Annotated[bool | None, Meta(description="Whether it is receiving a snapshot.")]] = (
        None
    )
    snapshot_progress: Omitted[
        Annotated[str | None, Meta(description="How far it is with a snapshot, for people to read.")]
    ] = None


class ZoneStatus(Response, frozen=True):
    """Whether the cluster would survive the loss of this zone now, and if not, `why`."""

    voters: list[str]
    can_lose: bool
    why: Omitted[str | None] = None


class ClusterWarning(Response, frozen=True):
    kind: str
    detail: str


class ClusterStatus(Response, frozen=True):
    """The cluster as seen by the node `node`. `leader` is None while there is none."""

    cluster: str
    node: str
    members: list[MemberStatus]
    leader: Always[str | None] = None
    term: Always[Count] = 0
    quorum: Always[Annotated[Count, Meta(description="Voters that must acknowledge a write.")]] = 0
    zones: Always[dict[str, ZoneStatus]] = {}
    warnings: Always[list[ClusterWarning]] = []
    commit_index: Always[Count] = 0
    applied_index: Always[Count] = 0
    membership_index: Always[
        Annotated[Count, Meta(description="Index of the log entry with the membership.")]
    ] = 0
    change_pending: Always[
        Annotated[bool, Meta(description="Whether a membership change is not committed yet.")]
    ] = False
    missing: Omitted[list[str] | None] = None
    """What the cluster lacks for full redundancy, such as a lagging voter. Only the leader knows."""
    last_block_at: Omitted[Time | None] = None
    """On a standby, the time of the newest block that it has applied, in any ledger."""

    def member(self, member_id: str) -> MemberStatus | None:
        """The member with this id, or None."""
        return next((member for member in self.members if member.id == member_id), None)


class Transferred(Response, frozen=True):
    leader: str


class Readiness(Response, frozen=True):
    alarms: Omitted[list[str]] = []
    alarm_codes: Omitted[Annotated[list[str], Meta(description="The code of each alarm.")]] = []
    status: Annotated[str, one_of("ok")] = "ok"


class ServerVersion(Response, frozen=True):
    version: str


class ReplicaKeys(Response, frozen=True):
    """The keys with which a replica cosigns, its Ed25519 key first."""

    node: str
    verifier_keys: list[str]
    state: Annotated[str, one_of("active", "former", "retired")]


class ClusterKeys(Response, frozen=True):
    """The keys of a cluster as it states them, unverified."""

    cluster: str
    replicas: list[ReplicaKeys]
    log: Always[str | None] = None


class DatabaseFile(Response, frozen=True):
    """An immutable file. `modified_us` is microseconds since the epoch.

    `sent` is False for a file that the request listed as known.
    """

    name: str
    size_bytes: Count
    modified_us: Count
    sent: Always[bool] = True


class DatabaseHead(Response, frozen=True):
    """A database backup's files, with the cluster, node, database and Raft index that they come from."""

    cluster: str
    node: str
    database: str
    applied_index: Count
    files: list[DatabaseFile]


class JournalEnd(Response, frozen=True):
    """The size and Merkle root of a ledger's journal.

    `number` identifies the ledger: a cluster numbers its ledgers in order of creation.
    """

    number: Count
    size: Count
    root: Hash


class JournalComparison(Response, frozen=True):
    """The current size and root of every journal.

    `continues` says whether the journals extend the sizes and roots that the request gave.
    """

    journals: list[JournalEnd]
    continues: bool


class ArchiverInfo(Response, frozen=True):
    """The registration of a cluster's archiver: the id of its destination, and its chain of segments."""

    destination: str
    chain: str


class ArchivePosition(Response, frozen=True):
    """What an archiver has stored: the log of `chain` up to the entry `after`, whose hash is `previous`.

    `after` is None in a new chain. `at_us` is the time of the last segment, and `cursor` came with it.
    `base_at_us` is the time of the chain's newest base backup: 0 without one, and None if that is not known.
    """

    chain: str
    after: Count | None = None
    previous: str = ""
    at_us: Count = 0
    cursor: str = ""
    base_at_us: Count | None = None


JobKind = Literal["backup", "checkpoints"]
"""The jobs that report their success to a node."""
