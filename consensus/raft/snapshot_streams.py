"""Sending snapshots: the leader's current one, and each follower's progress.

There is at most one snapshot at a time (thesis chapter 5). It is taken when a follower needs entries that the
log no longer has, serves all followers while the log continues from its end, and is released once none needs
it.

A stream works like Progress. Probing: one question is in flight, repeated with each heartbeat, until it is
known how much the follower has. Streaming: chunks are sent within a window. A chunk that does not follow the
previous one is refused, and the stream probes again.
"""

from __future__ import annotations

import logging
import zlib
from dataclasses import dataclass

from consensus import limits, membership_history
from consensus.raft.budget import Budget
from consensus.raft.messages import InstallSnapshot, SnapshotResponse
from consensus.raft.snapshot import Snapshot, SnapshotFailed, SnapshotSource
from consensus.raft.state import State

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class SnapshotStream:
    """A follower's progress with snapshot `digest`. Bytes `acknowledged` to `next_offset` are in flight."""

    digest: bytes = b""
    acknowledged: int = 0
    next_offset: int = 0
    # The highest offset so far. A follower whose disk fails may begin again and again.
    furthest: int = 0
    probing: bool = True
    probe_out: bool = False
    is_paced: bool = True

    def restart(self) -> None:
        """Goes back to asking the follower how many bytes it has, since chunks in flight may be lost."""
        self.probing, self.probe_out = True, False

    def answered(self, message: SnapshotResponse) -> None:
        """Updates the offsets from a follower's response; returns to probing if it refused a chunk."""
        self.furthest = max(self.furthest, message.offset)
        if not message.accepted:
            if not self.probing:
                self.restart()
            self.acknowledged = self.next_offset = message.offset
            return
        self.acknowledged = max(self.acknowledged, message.offset)
        self.next_offset = max(self.next_offset, self.acknowledged)
        if message.offset == self.next_offset:
            self.probing = False


class SnapshotStreams:
    """Takes, sends and frees the snapshots of one member, as long as it leads."""

    def __init__(self, state: State, source: SnapshotSource, budget: Budget) -> None:
        self._state = state
        self._log = state.log
        self._clock = state.clock
        self._source = source
        self._budget = budget
        self._retry_at = float("-inf")
        self._pinned: int | None = None
        self.snapshot: Snapshot | None = None

    @property
    def pinned_index(self) -> int | None:
        """Lowest index that the log must keep for the snapshot; None without one."""
        return self._pinned if self.snapshot is None else self.snapshot.index

    def advance(self, applied_index: int) -> None:
        """Keeps a snapshot ready to send: if there is none, takes one at `applied_index` or later.

        The current snapshot is released once the log has been compacted past it.
        """
        if self.snapshot is not None:
            if self._log.term_at(self.snapshot.index) is None:
                self.release()
        elif self._pinned is not None:
            self._look()
        elif self._clock() >= self._retry_at and self._log.term_at(applied_index) is not None:
            self._pinned = applied_index
            self._source.begin()

    def _look(self) -> None:
        try:
            taken = self._source.taken()
        except SnapshotFailed as error:
            self._give_up(error)
            return
        if taken is None:
            return
        term = self._log.term_at(taken.index)
        if term is None:  # The log was compacted further, in spite of the snapshot.
            self.release()
            return
        entry = self._log.memberships.at(taken.index)
        membership = b"" if entry is None else membership_history.encode(entry)
        self.snapshot = Snapshot(taken.digest, taken.size_bytes, taken.index, term, membership)
        logger.info("snapshot of entry %d taken, %d bytes", taken.index, taken.size_bytes)

    def _give_up(self, error: SnapshotFailed) -> None:
        logger.error("no snapshot for a follower that needs one: %s", error)
        self._retry_at = self._clock() + limits.SNAPSHOT_RETRY_S
        self.release()

    def release(self) -> None:
        if self._pinned is not None:
            self._source.release()
        self._pinned = self.snapshot = None

    def may_send(self, stream: SnapshotStream) -> bool:
        """Whether a snapshot chunk may be sent now, without waiting for the next heartbeat."""
        snapshot = self.snapshot
        if snapshot is None or stream.probing:
            return False
        in_flight_size_bytes = stream.next_offset - stream.acknowledged
        window_size_bytes = limits.SNAPSHOT_CHUNKS_IN_FLIGHT_MAX * limits.SNAPSHOT_CHUNK_SIZE_BYTES
        if not stream.is_paced:
            window_size_bytes *= limits.SNAPSHOT_URGENT_WINDOWS
        return (
            stream.next_offset < snapshot.size_bytes
            and in_flight_size_bytes < window_size_bytes
            and (not stream.is_paced or self._budget.open())
        )

    def send(self, peer_id: str, stream: SnapshotStream, *, heartbeat: bool) -> bool:
        """Queues a follower's next probe and chunks; returns whether it queued a chunk."""
        snapshot, term, outbox = self.snapshot, self._state.term, self._state.outbox
        if snapshot is None:
            return False
        if stream.digest != snapshot.digest:
            stream.digest = snapshot.digest
            stream.acknowledged = stream.next_offset = stream.furthest = 0
            stream.restart()
        if heartbeat or (stream.probing and not stream.probe_out):
            stream.probe_out = True
            outbox.put(peer_id, InstallSnapshot(term, snapshot, stream.next_offset, 0, b""))
        first_offset = stream.next_offset
        try:
            while self.may_send(stream):
                data = self._source.read(stream.next_offset, limits.SNAPSHOT_CHUNK_SIZE_BYTES)
                chunk = InstallSnapshot(term, snapshot, stream.next_offset, zlib.crc32(data), data)
                outbox.put(peer_id, chunk)
                stream.next_offset += len(data)
                if stream.is_paced:
                    self._budget.spend_on_files(len(data))
        except SnapshotFailed as error:
            self._give_up(error)
        return stream.next_offset > first_offset
