"""Receiving a snapshot: the core queues the chunks, and one job at a time writes them on the sink's thread.

A chunk is acknowledged once it is synced.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import partial
from typing import NamedTuple

from consensus import limits
from consensus.raft.messages import InstallSnapshot
from consensus.raft.snapshot import Snapshot, SnapshotFailed, SnapshotSink

logger = logging.getLogger(__name__)


class Kept(NamedTuple):
    """Whether a chunk was accepted, and how many bytes of the snapshot are stored."""

    accepted: bool
    offset: int


NOTHING = Kept(False, 0)


class Answered(NamedTuple):
    """A received InstallSnapshot message, its sender, and the result to send back."""

    sender_id: str
    message: InstallSnapshot
    kept: Kept


class SnapshotIntake:
    """Queues received snapshot chunks, and writes them to `sink` in the background.

    Without a `sink`, this member stores no snapshot. Use this class on the core's thread only.
    """

    def __init__(self, sink: SnapshotSink | None) -> None:
        self._sink = sink
        self._job: Future[list[Answered]] | None = None
        self._waiting: list[tuple[str, InstallSnapshot]] = []
        self._complete: Snapshot | None = None
        # A previous process may have left a partial snapshot.
        self._holds = sink is not None
        self._unneeded = False
        self._last = b"", NOTHING
        self._failure: str | None = None

    @property
    def is_busy(self) -> bool:
        """Whether `advance` has a job to submit or to wait for."""
        return bool(self._job or self._waiting or self._complete or self._unneeded)

    def take(self, sender_id: str, message: InstallSnapshot) -> Kept | None:
        """Queue a snapshot chunk, or a probe that asks how many bytes are stored.

        Returns an immediate response, (accepted, bytes stored), or None if `advance` will respond later.
        During a disk write, a probe is answered from memory, so that a slow disk does not look like a dead
        node. A chunk beyond the leader's window is dropped, and sent again.
        """
        if self._sink is None:
            return NOTHING
        if self._job is not None and not message.data:
            digest, kept = self._last
            return kept if digest == message.snapshot.digest else NOTHING
        if len(self._waiting) < limits.SNAPSHOT_URGENT_WINDOWS * limits.SNAPSHOT_CHUNKS_IN_FLIGHT_MAX:
            self._waiting.append((sender_id, message))
        return None

    def discard(self) -> None:
        """Delete what was received: the log continues without a snapshot."""
        self._waiting.clear()
        self._complete = None
        self._unneeded = self._holds

    def advance(self) -> Iterator[Answered]:
        """Yield the responses for snapshot chunks that have been handled, and start the next disk job.

        Raises what the SnapshotSink, which stores the chunks, raises, except SnapshotFailed.
        """
        if self._sink is None:
            return
        while self._job is None or self._job.done():
            if self._job is not None:
                done, self._job = self._job.result(), None
                for each in done:
                    self._note(each)
                    yield each
            work = self._next_work(self._sink)
            if work is None:
                return
            self._job = self._sink.submit(work)

    def _note(self, answered: Answered) -> None:
        snapshot, kept = answered.message.snapshot, answered.kept
        self._last = snapshot.digest, kept
        if kept == (True, snapshot.size_bytes) and not self._unneeded:
            self._complete = snapshot

    def _next_work(self, sink: SnapshotSink) -> Callable[[], list[Answered]] | None:
        if self._unneeded:
            self._unneeded = self._holds = False
            return partial(_without_answer, sink.discard)
        if self._complete is not None:
            snapshot, self._complete = self._complete, None
            return partial(_without_answer, partial(sink.finish, snapshot))
        if self._waiting:
            waiting, self._waiting = self._waiting, []
            self._holds = True
            return partial(self._keep, sink, waiting)
        return None

    def _keep(self, sink: SnapshotSink, chunks: list[tuple[str, InstallSnapshot]]) -> list[Answered]:
        """Write and sync chunks on the sink's thread, and return a result for each.

        A repeated failure is logged once, because the leader retries with each heartbeat.
        """
        try:
            answers = [Answered(sender, each, keep_chunk(sink, each)) for sender, each in chunks]
            sink.sync()
        except SnapshotFailed as error:
            if self._failure != str(error):
                self._failure = str(error)
                logger.error("cannot store the snapshot that this node needs: %s", error)
            return [Answered(sender, each, NOTHING) for sender, each in chunks]
        return answers


def _without_answer(work: Callable[[], None]) -> list[Answered]:
    work()
    return []


def keep_chunk(sink: SnapshotSink, message: InstallSnapshot) -> Kept:
    """Write the chunk if it is the next one. Raises SnapshotFailed."""
    offset = sink.offset(message.snapshot)
    if message.offset != offset:
        return Kept(False, offset)
    if message.data:
        sink.write(message.data)
    return Kept(True, offset + len(message.data))
