"""Snapshots of a simulated disk, with the interfaces of consensus/raft/snapshot.py.

Making and storing a snapshot takes time, and may fail. A power cut may truncate or alter even what was
synced, which the digest must show.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from typing import TypeVar

import msgspec

from chaos.simulation.disk import DELETE_RANGE, PUT, OrderedRows, Row, SimulatedDisk
from chaos.simulation.scheduler import Scheduler
from consensus.raft.install import replace_log
from consensus.raft.snapshot import Snapshot, SnapshotFailed, Taken
from storage import keys, rows

T = TypeVar("T")

_MAKING_S_MAX = 0.1
_KEEPING_S = 0.01
_MAKING_FAILS = 0.05
_KEEPING_FAILS = 0.01

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[list[Row], list[Row]]).decode


def is_as_sent(content: bytes, snapshot: Snapshot) -> bool:
    """Whether what was received is the snapshot that was announced."""
    return hashlib.sha256(content).digest() == snapshot.digest


class SimulatedSource:
    """Snapshots of one node's disk."""

    def __init__(self, disk: SimulatedDisk, scheduler: Scheduler, faults: Callable[[], bool]) -> None:
        self._disk = disk
        self._faults = faults
        self._scheduler = scheduler
        self._ready_at: float | None = None
        self._content = b""
        self._taken: Taken | None = None

    def begin(self) -> None:
        self.release()
        self._ready_at = self._scheduler.now + self._scheduler.rng.uniform(0.0, _MAKING_S_MAX)

    def taken(self) -> Taken | None:
        if self._ready_at is None or self._scheduler.now < self._ready_at:
            return None
        if self._taken is None:
            self._taken = self._take()
        return self._taken

    def _take(self) -> Taken:
        stored = self._disk.get(keys.APPLIED_INDEX)
        if stored is None or (self._faults() and self._scheduler.rng.random() < _MAKING_FAILS):
            raise SnapshotFailed("simulated")
        state, raft = (family.between(b"", b"\xff" * 9) for family in self._disk.families)
        self._content = _encode((state, raft))
        digest = hashlib.sha256(self._content).digest()
        return Taken(digest, len(self._content), rows.U64.unpack(stored)[0])

    def read(self, offset: int, size_bytes: int, /) -> bytes:
        if self._taken is None:
            raise SnapshotFailed("there is none")
        return self._content[offset : offset + size_bytes]

    def release(self) -> None:
        self._ready_at, self._taken, self._content = None, None, b""


class SimulatedSink:
    """The snapshot that a node receives. `on_received` is called once it is complete and checked."""

    def __init__(
        self, scheduler: Scheduler, faults: Callable[[], bool], on_received: Callable[[Snapshot], None]
    ) -> None:
        self._scheduler = scheduler
        self._faults = faults
        self._on_received = on_received
        self._name: tuple[bytes, int] | None = None
        self._kept = b""
        self._checking = False
        self._crashes = 0

    def submit(self, work: Callable[[], T], /) -> Future[T]:
        """Runs `work` later, like a thread, unless the node has crashed by then."""
        future: Future[T] = Future()
        crashes = self._crashes

        def done() -> None:
            if self._crashes == crashes:
                future.set_result(work())

        self._scheduler.after(_KEEPING_S, done)
        return future

    def offset(self, snapshot: Snapshot, /) -> int:
        name = snapshot.digest, snapshot.size_bytes
        if self._name != name:
            if self._checking:  # As node/upkeep/snapshots.py: what is being checked must not change.
                raise SnapshotFailed("another snapshot has come, and is about to be installed")
            self._name, self._kept = name, b""
        return len(self._kept)

    def write(self, data: bytes, /) -> None:
        if self._faults() and self._scheduler.rng.random() < _KEEPING_FAILS:
            self._kept = b""
            raise SnapshotFailed("simulated")
        self._kept += data

    def sync(self) -> None:
        """Nothing to do: `write` has stored the data."""

    def finish(self, snapshot: Snapshot, /) -> None:
        if self._checking:
            return
        self._checking = True
        kept = self._kept

        def checked() -> None:
            if not self._checking or self._kept is not kept:
                return
            if is_as_sent(kept, snapshot):
                self._on_received(snapshot)
            else:
                self.forget()

        self._scheduler.after(self._scheduler.rng.uniform(0.0, _MAKING_S_MAX), checked)

    def discard(self) -> None:
        if not self._checking:
            self._name, self._kept = None, b""

    def forget(self) -> None:
        """Discards a snapshot that is damaged, or no longer needed."""
        self._checking = False
        self.discard()

    def crashed(self, *, power_lost: bool) -> None:
        """What a restart finds: all of the snapshot, a part of it, or altered data."""
        self._crashes += 1
        self._checking = False
        rng = self._scheduler.rng
        if power_lost and self._kept and rng.random() < 0.5:
            self._kept = self._kept[: rng.randrange(len(self._kept) + 1)]
        elif power_lost and self._kept and rng.random() < 0.5:
            place = rng.randrange(len(self._kept))
            self._kept = self._kept[:place] + b"\0" + self._kept[place + 1 :]

    def completed(self, own: SimulatedDisk, snapshot: Snapshot) -> tuple[OrderedRows, OrderedRows]:
        """The rows of the received database once its log is this node's own."""
        state, raft = (OrderedRows(), OrderedRows())
        received_state, received_raft = _decode(self._kept)
        for family, received in ((state, received_state), (raft, received_raft)):
            for key, value in received:
                family.change(PUT, key, value)
        log = _Received(raft)
        replace_log(log, log, own.raft_rows, snapshot)
        return state, raft


class _Received:
    """The log's rows of a received database, as a `LogStore`."""

    def __init__(self, family: OrderedRows) -> None:
        self._family = family
        self.get = family.get

    def write(self, puts: Sequence[Row], delete_ranges: Sequence[Row], /) -> None:
        for start, end in delete_ranges:
            self._family.change(DELETE_RANGE, start, end)
        for key, value in puts:
            self._family.change(PUT, key, value)

    def sync(self) -> None:
        """Nothing to do: the rows reach the disk when the database replaces the node's own."""

    def scan(self, start: bytes, end: bytes, /) -> Iterator[Row]:
        return iter(self._family.between(start, end))
