"""What becomes of a snapshot once all of it has come."""

from __future__ import annotations

import asyncio
import os
import threading
import zlib
from pathlib import Path

import pytest

from consensus import limits
from consensus.config import Peer, ReplicaConfig
from consensus.raft.messages import InstallSnapshot
from consensus.raft.snapshot import Snapshot, SnapshotFailed
from consensus.replica import Replica
from node.upkeep.snapshots import Sink, Source
from storage.database import directory
from storage.errors import InvariantBroken
from storage.snapshot.outgoing import StoreSnapshots
from storage.snapshot.received.receiver import ReceivedSnapshot
from storage.store import Store
from tests.consensus.cluster import Cluster
from tests.consensus.rocks import Recorder, RocksStore
from tests.storage.driver import Driver
from tests.waiting import eventually_async

OTHER = Snapshot(b"o" * 32, 1_000, 99, 1, b"")
LOOP_WITHIN_S = 20.0


class Arrived:
    """A whole snapshot in a sink, and what the sink says of it."""

    def __init__(self, tmp_path: Path, *, said_index: int | None = None, sent: bool = True) -> None:
        driver = Driver(tmp_path / "leader")
        driver.create("cars")
        snapshots = StoreSnapshots(driver.store.engine, driver.path)
        made = snapshots.make(threading.Event())
        index = made.applied_index if said_index is None else said_index
        self.content = snapshots.read(0, made.size_bytes)
        self.snapshot = Snapshot(made.digest, made.size_bytes, index, 1, b"")
        self.received: list[Snapshot] = []
        self.fatal: list[BaseException] = []
        self.path = tmp_path / "follower"
        self.path.mkdir()
        self.sink = Sink(ReceivedSnapshot(self.path), self.received.append, self.fatal.append)
        if sent:
            self.sink.offset(self.snapshot)
            self.sink.write(self.content)

    def chunks(self) -> list[InstallSnapshot]:
        found: list[InstallSnapshot] = []
        for offset in range(0, len(self.content), limits.SNAPSHOT_CHUNK_SIZE_BYTES):
            data = self.content[offset : offset + limits.SNAPSHOT_CHUNK_SIZE_BYTES]
            found.append(InstallSnapshot(1, self.snapshot, offset, zlib.crc32(data), data))
        return found


async def test_a_sound_snapshot_is_handed_on_once(tmp_path: Path) -> None:
    arrived = Arrived(tmp_path)
    arrived.sink.finish(arrived.snapshot)
    await eventually_async(lambda: arrived.received, "it is told")
    arrived.sink.finish(arrived.snapshot)
    await arrived.sink.close()
    assert (arrived.received, arrived.fatal) == ([arrived.snapshot], [])


async def test_what_is_about_to_be_installed_does_not_change(tmp_path: Path) -> None:
    """A new leader sends a snapshot of its own meanwhile; and an entry of the log is no reason either."""
    arrived = Arrived(tmp_path)
    arrived.sink.finish(arrived.snapshot)
    with pytest.raises(SnapshotFailed, match="about to be installed"):
        arrived.sink.offset(OTHER)
    arrived.sink.discard()
    assert arrived.sink.offset(arrived.snapshot) == len(arrived.content)
    arrived.sink.forget()
    assert arrived.sink.offset(OTHER) == 0
    await arrived.sink.close()


async def test_what_is_not_as_it_was_sent_comes_again(tmp_path: Path) -> None:
    arrived = Arrived(tmp_path)
    file = next((arrived.path / directory.RECEIVED / "files").glob("*.sst"))
    file.write_bytes(b"\0" * file.stat().st_size)
    arrived.sink.finish(arrived.snapshot)
    await eventually_async(lambda: not (arrived.path / directory.RECEIVED).exists(), "it is dropped")
    assert arrived.sink.offset(arrived.snapshot) == 0
    await arrived.sink.close()
    assert (arrived.received, arrived.fatal) == ([], [])


async def test_f8_what_is_as_it_was_sent_and_unsound_stops_the_node(tmp_path: Path) -> None:
    arrived = Arrived(tmp_path, said_index=77)
    arrived.sink.finish(arrived.snapshot)
    await eventually_async(lambda: arrived.fatal, "it is told")
    await arrived.sink.close()
    assert arrived.received == []
    assert isinstance(arrived.fatal[0], InvariantBroken)


async def test_the_loop_goes_on_while_a_slow_disk_takes_a_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    arrived = Arrived(tmp_path, sent=False)
    writes = {each: getattr(os, each) for each in ("pwrite", "fsync", "fdatasync")}
    loop = asyncio.get_running_loop()
    slowed: list[str] = []

    def slow(name: str) -> None:
        def write(*arguments: object) -> object:
            if name not in slowed:
                slowed.append(name)
                goes_on = threading.Event()
                loop.call_soon_threadsafe(goes_on.set)
                assert goes_on.wait(LOOP_WITHIN_S), f"{name} holds up the loop"
            return writes[name](*arguments)

        monkeypatch.setattr(os, name, write)

    for each in writes:
        slow(each)
    store = RocksStore(tmp_path / "log")
    with Cluster._bound_socket(0) as listen_socket:
        peers = (
            Peer("n0", "127.0.0.1", listen_socket.getsockname()[1], "z0"),
            Peer("n1", "127.0.0.1", 1, "z1"),
        )
        replica = Replica(
            ReplicaConfig("test", "n0", peers),
            store,
            Recorder(),
            arrived.fatal.append,
            snapshot_sink=arrived.sink,
            listen_socket=listen_socket,
        )
        await replica.start()
        for chunk in arrived.chunks():
            replica.message_received("n1", chunk)
        await eventually_async(lambda: arrived.received or arrived.fatal, "all of it has come")
        await replica.stop()
    await arrived.sink.close()
    store.close()
    assert (arrived.received, arrived.fatal) == ([arrived.snapshot], [])
    assert "pwrite" in slowed


async def test_a_source_makes_frees_and_makes_again(tmp_path: Path) -> None:
    store = Store.open(tmp_path)
    source = Source(StoreSnapshots(store.engine, tmp_path), lambda error: pytest.fail(str(error)))
    source.begin()
    with pytest.raises(SnapshotFailed, match="empty"):  # No entry was ever applied.
        await eventually_async(source.taken, "it is made")
    source.release()
    source.begin()
    await source.close()
    assert source.taken() is None
    assert not (tmp_path / directory.CHECKPOINT).exists()
    store.close()
