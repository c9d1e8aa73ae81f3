"""Exceptions of the consensus package."""

from __future__ import annotations


class ConsensusError(Exception):
    """Base of the errors below."""


class NotLeader(ConsensusError):
    """Only the leader can do this. `leader_id` is the leader this node knows of, or None."""

    def __init__(self, leader_id: str | None) -> None:
        super().__init__(f"this node is not the leader; the leader is {leader_id or 'unknown'}")
        self.leader_id = leader_id


class ProposalTooLarge(ConsensusError):
    """The payload is larger than one log entry may be."""

    def __init__(self, size_bytes: int, size_bytes_max: int) -> None:
        super().__init__(f"a proposal of {size_bytes} bytes; at most {size_bytes_max} are allowed")
        self.size_bytes = size_bytes
        self.size_bytes_max = size_bytes_max


class TooManyProposals(ConsensusError):
    """Too many proposals, or too many bytes of them, wait to be committed. Try again later."""


class OutcomeUnknown(ConsensusError):
    """Leadership was lost before the proposal committed. It may still commit, or never."""


class ReadFailed(ConsensusError):
    """Leadership was lost, or could not be confirmed, before a read barrier was passed."""


class TransferFailed(ConsensusError):
    """The leadership could not be transferred; the leader continues, if it still can."""


class LeftBehind(ConsensusError):
    """A disaster recovery rebuilt the cluster from another member, and excluded this member."""


class MalformedMessage(ConsensusError):
    """A peer sent an invalid message, which had no effect."""


class VersionsDoNotMeet(MalformedMessage):
    """The peer speaks no version of the protocol that this node speaks."""


class MemberTooOld(VersionsDoNotMeet):
    """The peer's release cannot share a cluster with this one."""

    def __init__(self, reason: str) -> None:
        super().__init__(
            f"{reason}, so its release is too old to share a cluster with this node. Stop all nodes, upgrade "
            "them, and start them (docs/releases/older.md)"
        )


class IdentityRefused(ConsensusError):
    """A peer's certificate is of the cluster's authority, but not for the expected member."""


class ClusterDiffers(ConsensusError):
    """A peer holds the data of another cluster with the same name. Neither changes the other."""

    def __init__(self, peer_id: str, peer_cluster_id: str, own_cluster_id: str) -> None:
        super().__init__(
            f"{peer_id} has the data of another cluster: the id of its cluster is {peer_cluster_id}, and "
            f"that of this node's is {own_cluster_id}. Nothing was changed, because two clusters cannot be "
            "merged. To move one of the nodes to the other's cluster, stop it, and start it with an empty "
            "data_dir, join = true, and that cluster's members in peers. To keep its ledgers, export them "
            "first (stele export), and import them afterwards (stele import)"
        )


class CredentialsInvalid(ConsensusError):
    """Certificate, key or authority cannot be used. The message never has their contents."""


class CredentialsOutOfDate(CredentialsInvalid):
    """The certificate is expired or not yet valid. A renewal or a corrected clock can fix that."""


class LogCorrupt(ConsensusError):
    """The log on disk is corrupt. `index` is that of the first bad entry, if there is one."""

    def __init__(self, message: str, index: int | None = None) -> None:
        super().__init__(message)
        self.index = index


class InvariantBroken(ConsensusError):
    """A state that Raft rules out was found. The node stops before it can answer wrongly."""


class HistoryDiverged(InvariantBroken):
    """A leader contradicts a committed entry. This node may have the only copy of that entry."""


class EntryNotApplied(ConsensusError):
    """The state machine failed on a committed entry; the exception's cause says why.

    The node stops, because the state machine's memory may be ahead of its disk.
    """


class ReplicaStopped(ConsensusError):
    """The replica was stopped. If an error stopped it, the `on_fatal` callback received that error."""
