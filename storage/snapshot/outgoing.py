"""Snapshots of a store for other nodes: a copy of the database as a sequence of bytes."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from storage import keys, limits, rows
from storage.database import directory
from storage.database.engine import Engine, check_table_file
from storage.errors import StorageError, StorageFailed, StoreDamaged
from storage.snapshot.sequence import SequenceReader


class StoreSnapshot(NamedTuple):
    """A snapshot. `applied_index` is the Raft index of the last entry whose effects are in it."""

    digest: bytes
    size_bytes: int
    applied_index: int


class SnapshotCancelled(StorageError):
    """The snapshot was cancelled, because it is no longer needed."""


def copy_database(engine: Engine, path: Path) -> int:
    """Copy the open database to a folder, as hard links. Returns the index of the last applied entry.

    Raises DiskSpaceShort, StorageFailed and OSError.
    """
    directory.remove_copy(path)
    directory.check_room(path.parent, 2 * limits.WRITE_BUFFER_SIZE_BYTES)
    before = engine.get(keys.APPLIED_INDEX) or b""
    engine.checkpoint(path)
    copy = Engine(path, read_only=True)
    try:
        stored = copy.get(keys.APPLIED_INDEX)
    finally:
        copy.close()
    if (stored or b"") < before:
        # RocksDB takes a damaged length in its MANIFEST for a torn end, and ignores all later records.
        raise StoreDamaged("a copy of the database lacks applied entries: its MANIFEST is damaged")
    if stored is None:
        raise StorageFailed("the database is empty")
    return int(rows.U64.unpack(stored)[0])


class StoreSnapshots:
    """Makes snapshots of an open database, one at a time, in a folder of the data directory.

    Call the slow methods `make` and `remove` on one dedicated thread, and `read` and `release` on the event
    loop. A snapshot takes little room at first, but keeps files that the database would delete.
    """

    def __init__(self, engine: Engine, data_dir: Path) -> None:
        self._engine = engine
        self._path = data_dir / directory.CHECKPOINT
        self._reader: SequenceReader | None = None

    def make(self, cancelled: threading.Event) -> StoreSnapshot:
        """Makes a snapshot of the database, unless `cancelled` is set first.

        Raises SnapshotCancelled, DiskSpaceShort, StorageFailed and OSError.
        """
        _check_wanted(cancelled)
        applied_index = copy_database(self._engine, self._path)
        with closing(SequenceReader(self._path)) as reader, ThreadPoolExecutor(1) as thread:
            hashed = thread.submit(reader.digest, cancelled.is_set)
            # The receiver would otherwise get this node's damage, and no intact replica might remain.
            for file in sorted(self._path.iterdir()):
                _check_wanted(cancelled)
                check_table_file(file)
        _check_wanted(cancelled)
        return StoreSnapshot(hashed.result(), reader.table.size_bytes, applied_index)

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Reads `size_bytes` of the snapshot from `offset` on.

        Raises DiskSpaceShort when the snapshot's files leave too little room for the database, and OSError.
        """
        directory.check_room(self._path.parent, 0)
        if self._reader is None:
            self._reader = SequenceReader(self._path)
        data = self._reader.read(offset, size_bytes)
        self._reader.read_ahead(offset + len(data), limits.SNAPSHOT_READ_AHEAD_SIZE_BYTES)
        return data

    def release(self) -> None:
        """Closes the snapshot files that `read` has opened."""
        if self._reader is not None:
            self._reader.close()
            self._reader = None

    def remove(self) -> None:
        """Deletes the snapshot. Raises OSError."""
        directory.remove_copy(self._path)


def _check_wanted(cancelled: threading.Event) -> None:
    if cancelled.is_set():
        raise SnapshotCancelled("the snapshot is not needed any more")
