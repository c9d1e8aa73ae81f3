"""Snapshots with one rule broken (consensus/raft/follower.py, snapshot_streams.py, install.py)."""

from __future__ import annotations

import pytest

from chaos.simulation import snapshots
from consensus.log.durable_log import DurableLog
from consensus.raft import follower, install
from consensus.raft.follower import Follower
from consensus.raft.messages import AppendResponse, SnapshotResponse
from consensus.raft.snapshot import Snapshot
from consensus.raft.snapshot_intake import SnapshotIntake


def older_than_the_commit(patch: pytest.MonkeyPatch) -> None:
    """F5: a snapshot at or below the commit index is installed."""

    def held_of(log: DurableLog, commit_index: int, snapshot: Snapshot) -> int | None:
        return snapshot.index if log.term_at(snapshot.index) == snapshot.term else None

    patch.setattr(follower, "held_of", held_of)


def tail_thrown_away(patch: pytest.MonkeyPatch) -> None:
    """F4: a snapshot is installed although the log holds its last entry, and more behind it."""
    held_of = follower.held_of

    def needs(log: DurableLog, commit_index: int, snapshot: Snapshot) -> int | None:
        held = held_of(log, commit_index, snapshot)
        return held if held is None or snapshot.index <= commit_index else None

    patch.setattr(follower, "held_of", needs)


def chunk_acknowledges_the_log(patch: pytest.MonkeyPatch) -> None:
    """F1: what was received of a snapshot counts as if it were installed."""
    advance = SnapshotIntake.advance

    def answer(self: Follower) -> None:
        term, outbox = self._state.term, self._state.outbox
        for sender_id, message, kept in advance(self._intake):
            if message.term == term:
                snapshot = message.snapshot
                outbox.put(sender_id, SnapshotResponse(term, snapshot.digest, *kept))
                if kept.accepted:
                    outbox.put(sender_id, AppendResponse(term, True, snapshot.index, 0, 0, 0))

    patch.setattr(Follower, "answer_chunks", answer)


def digest_not_checked(patch: pytest.MonkeyPatch) -> None:
    """What is installed is not what was sent."""
    patch.setattr(snapshots, "is_as_sent", lambda content, snapshot: True)


def vote_of_the_leader_taken_over(patch: pytest.MonkeyPatch) -> None:
    """The received log's term and vote come with it, in the place of what this node promised."""
    patch.setattr(install, "OWN_ROWS", (b"i",))


def incarnation_of_the_leader_taken_over(patch: pytest.MonkeyPatch) -> None:
    """Two servers with one incarnation."""
    patch.setattr(install, "OWN_ROWS", (b"h",))


def membership_left_out(patch: pytest.MonkeyPatch) -> None:
    """The membership as of the snapshot's end is forgotten."""
    patch.setattr(install, "_membership_of", lambda snapshot: [])


def installation_forgotten(patch: pytest.MonkeyPatch) -> None:
    """The leader gives up a member that is silent because it installs a snapshot."""
    patch.setattr("consensus.raft.replication.Replication.on_installing", lambda *_: None)
