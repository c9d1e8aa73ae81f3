"""Connects storage's snapshots to consensus, which has no files or threads."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import TypeVar

import structlog

from consensus.config import SnapshotProgress
from consensus.raft.install import replace_log
from consensus.raft.messages import Installing
from consensus.raft.snapshot import Snapshot, SnapshotFailed, Taken
from consensus.replica import Replica
from node.background import on_thread
from storage.check.findings import Progress
from storage.errors import SnapshotInvalid, StorageError, StoreDamaged
from storage.snapshot.outgoing import SnapshotCancelled, StoreSnapshot, StoreSnapshots
from storage.snapshot.received.receiver import ReceivedSnapshot
from storage.store import Store

T = TypeVar("T")

_PROGRESS_INTERVAL_S = 10
_REPORT_INTERVAL_S = 1

_log = structlog.get_logger("node.snapshots")


class Source:
    """Creates snapshots of this node's store, on a thread.

    Satisfies consensus.snapshot.SnapshotSource.
    """

    def __init__(self, snapshots: StoreSnapshots, on_fatal: Callable[[BaseException], None]) -> None:
        """Set up a worker thread for snapshots. `on_fatal` gets the error if the database is damaged."""
        self._on_fatal = on_fatal
        self._snapshots = snapshots
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="snapshot")
        self._made: Future[StoreSnapshot] | None = None
        self._cancelled = threading.Event()

    def begin(self) -> None:
        self.release()
        self._cancelled = threading.Event()
        self._made = self._thread.submit(self._snapshots.make, self._cancelled)

    def taken(self) -> Taken | None:
        if self._made is None or not self._made.done():
            return None
        try:
            made = self._made.result()
        except (StorageError, OSError) as error:
            if isinstance(error, StoreDamaged):
                self._on_fatal(error)
            raise SnapshotFailed(str(error)) from error
        return Taken(made.digest, made.size_bytes, made.applied_index)

    def read(self, offset: int, size_bytes: int, /) -> bytes:
        try:
            return self._snapshots.read(offset, size_bytes)
        except (StorageError, OSError) as error:
            raise SnapshotFailed(str(error)) from error

    def release(self) -> None:
        if self._made is not None:
            self._made = None
            self._cancelled.set()
            self._snapshots.release()
            self._thread.submit(self._remove)

    def _remove(self) -> None:
        try:
            self._snapshots.remove()
        except OSError as error:
            _log.error("cannot delete an unused snapshot", reason=str(error))

    async def close(self) -> None:
        """Cancel the snapshot, and wait until the thread has finished with the store."""
        self.release()
        await on_thread(self._thread.shutdown)


def describe(progress: SnapshotProgress) -> str:
    """What a member is doing, for example "receiving a snapshot: 12 of 80 MiB"."""
    step, done, total = progress
    if step:
        return f"installing a snapshot: step {step}" + (f", {done:,} of {total:,}" if total else "")
    return (
        f"receiving a snapshot: {done >> 20:,} of {total >> 20:,} MiB" if total else "waiting for a snapshot"
    )


class Installation:
    """Reports the progress of installing a Raft snapshot to the leader and in log messages.

    The leader gets only step numbers, because the names of the steps contain ledger names.
    """

    def __init__(self, snapshot: Snapshot) -> None:
        self._part = ""
        self._report = Installing(snapshot.index)
        self._logged_s = time.monotonic()

    def advanced(self, part: str, done: int, total: int) -> None:
        """Record the progress of a snapshot's installation. Called on the installing thread."""
        last = self._report
        self._report = Installing(last.index, last.step + (part != self._part), done, total, last.pulses + 1)
        self._part = part
        if time.monotonic() - self._logged_s >= _PROGRESS_INTERVAL_S:
            self._logged_s = time.monotonic()
            _log.info("checking the snapshot", part=part, done=done, total=total)

    async def report(self, replica: Replica) -> None:
        """Ask the leader to keep its log for this node, as a background task."""
        while True:
            replica.report_installing(self._report)
            await asyncio.sleep(_REPORT_INTERVAL_S)


class Sink:
    """Receives and verifies a snapshot, then calls `on_received` once.

    `on_fatal` gets the error if a snapshot was received correctly but is invalid (F8 in
    docs/internals/consensus.md). One thread does all work on files, in the order of the calls; both callbacks
    run on the event loop. Satisfies consensus.snapshot.SnapshotSink.
    """

    def __init__(
        self,
        received: ReceivedSnapshot,
        on_received: Callable[[Snapshot], None],
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        self._received = received
        self._on_received = on_received
        self._on_fatal = on_fatal
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="received")
        self.offered_index = 0
        """The log index of the last snapshot that a leader has begun to send."""
        self._checked: Snapshot | None = None
        self._cancelled = threading.Event()

    def submit(self, work: Callable[[], T], /) -> Future[T]:
        return self._thread.submit(work)

    # On the thread.

    def offset(self, snapshot: Snapshot, /) -> int:
        self.offered_index = snapshot.index
        if self._checked is not None and self._checked.digest != snapshot.digest:
            # A verified snapshot must not change before it is installed, so one from another leader has to
            # wait.
            raise SnapshotFailed("another snapshot was received, and is about to be installed")
        try:
            return self._received.offset(snapshot.digest, snapshot.size_bytes)
        except (StorageError, OSError) as error:
            raise SnapshotFailed(str(error)) from error

    def write(self, data: bytes, /) -> None:
        try:
            self._received.write(data)
        except (StorageError, OSError) as error:
            raise SnapshotFailed(str(error)) from error

    def sync(self) -> None:
        try:
            self._received.sync()
        except OSError as error:
            raise SnapshotFailed(str(error)) from error

    def finish(self, snapshot: Snapshot, /) -> None:
        if self._checked is not None:
            return
        self._checked = snapshot
        _log.info("snapshot received", index=snapshot.index, size_bytes=snapshot.size_bytes)
        try:
            self._received.check(snapshot.index, self._cancelled)
        except SnapshotInvalid as error:
            _log.error("invalid snapshot discarded; it will be sent again", reason=str(error))
            self._forget()
        except SnapshotCancelled:
            return
        except Exception as error:
            self._loop.call_soon_threadsafe(self._on_fatal, error)
        else:
            self._loop.call_soon_threadsafe(self._on_received, snapshot)

    def discard(self) -> None:
        if self._checked is None:
            self._received.discard()

    def _forget(self) -> None:
        self._received.discard()
        self._checked = None

    # On any other thread.

    def forget(self) -> None:
        """Discard the verified snapshot, which is no longer needed. Raises OSError."""
        self._thread.submit(self._forget).result()

    def install(self, snapshot: Snapshot, store: Store, progress: Progress) -> None:
        """Make the verified snapshot the database that the next start opens.

        The replica must have stopped. Raises ConsensusError, StorageError and OSError.
        """
        own_rows = store.raft_rows
        own = partial(replace_log, own=own_rows, snapshot=snapshot)
        self._thread.submit(self._received.complete, store, own, progress=progress).result()

    async def close(self) -> None:
        """Stop receiving. A partial snapshot is kept, and continued after the next start."""
        self._cancelled.set()
        self._thread.submit(self._received.close)
        await on_thread(self._thread.shutdown)
