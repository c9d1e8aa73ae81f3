"""Receive a snapshot of another node's store, check it, and adapt it to this node."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from stele.common.files import replacing, sync_directory
from storage.check.findings import Progress, no_progress
from storage.database import directory
from storage.database.directory import Step, nothing
from storage.database.engine import RaftRows
from storage.database.system import sync_data
from storage.errors import SnapshotInvalid
from storage.snapshot.outgoing import SnapshotCancelled
from storage.snapshot.received.changes import write_changes
from storage.snapshot.received.check import carry_own_rows, check_received
from storage.snapshot.received.progress import RepeatedProgress, ReportingEngine
from storage.snapshot.sequence import FileTable, SequenceReader
from storage.store import Store

_FILES = "files"
_HEADER = "header"
_NAME = "name"


class _Name(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Which snapshot is being received."""

    digest: bytes
    size_bytes: int


class ReceivedSnapshot:
    """The received part of a snapshot, in received/ of the data directory.

    Receiving continues after a restart. A power cut may damage what was written since the last `sync`;
    `check` finds that out. All methods wait for the disk. Call them on one thread at a time.
    """

    def __init__(self, data_dir: Path, has_data: Callable[[], bool] = lambda: False) -> None:
        """Prepare to receive a snapshot in `data_dir`, or to resume a partial download.

        `has_data` tells whether this node has ledgers, and so needs extra space to copy in the rows it lacks.
        """
        self._has_data = has_data
        self._data_dir = data_dir
        self._path = data_dir / directory.RECEIVED
        self._name: _Name | None = None
        self._header = b""
        self._table: FileTable | None = None
        self._offset = 0
        self._descriptor: tuple[str, int] | None = None
        self._created = False
        self._load()

    def _load(self) -> None:
        """Loads what a previous process received."""
        if not self._path.exists():
            return
        try:
            self._name = msgspec.msgpack.decode((self._path / _NAME).read_bytes(), type=_Name)
            table = self._take_header((self._path / _HEADER).read_bytes())
        except (OSError, msgspec.MsgspecError, SnapshotInvalid):
            directory.remove(self._path)
            self._name, self._header, self._table, self._offset = None, b"", None, 0
            return
        for entry in table.files if table else ():
            file = self._path / _FILES / entry.name
            size_bytes = min(file.stat().st_size, entry.size_bytes) if file.exists() else 0
            self._offset += size_bytes
            if size_bytes < entry.size_bytes:
                break

    def offset(self, digest: bytes, size_bytes: int) -> int:
        """How many bytes of this snapshot are stored. A new one replaces any other.

        Raises DiskSpaceShort and OSError.
        """
        name = _Name(digest, size_bytes)
        if self._name != name:
            self.discard()
            directory.check_room(self._data_dir, size_bytes + self._missed_size_bytes(size_bytes))
            (self._path / _FILES).mkdir(parents=True)
            (self._path / _NAME).write_bytes(msgspec.msgpack.encode(name))
            self._name, self._created = name, True
        return self._offset

    def _missed_size_bytes(self, size_bytes: int) -> int:
        """Estimate how much this node's database grows when it installs a snapshot of this size."""
        if not self._has_data():
            return 0
        own_size_bytes = 0
        for file in (self._data_dir / directory.STORE).glob("*.sst"):
            with suppress(FileNotFoundError):  # A compaction has just deleted it.
                own_size_bytes += file.stat().st_size
        return max(0, size_bytes - own_size_bytes)

    def write(self, data: bytes) -> None:
        """Appends data. Raises SnapshotInvalid, DiskSpaceShort, OSError, and then deletes everything."""
        try:
            self._write(data)
        except BaseException:
            self.discard()
            raise

    def _write(self, data: bytes) -> None:
        directory.check_room(self._data_dir, len(data))
        table = self._table
        if table is None:
            known = len(self._header)
            table = self._take_header(self._header + data)
            if table is None:
                return
            (self._path / _HEADER).write_bytes(self._header)
            self._created = True
            data = data[self._offset - known :]
        written = 0
        for entry, start, size in table.pieces(self._offset, len(data)):
            if entry is not None:
                self._write_piece(entry.name, start, data[written : written + size])
            written += size
        self._offset += written

    def _take_header(self, start: bytes) -> FileTable | None:
        """Parses the table of files, once all of it was received. Raises SnapshotInvalid."""
        self._table = FileTable.parse(start)
        self._header = start if self._table is None else self._table.header
        self._offset = len(self._header)
        if self._table is not None and self._name and self._table.size_bytes != self._name.size_bytes:
            raise SnapshotInvalid("the files of a snapshot do not add up to its size")
        return self._table

    def _write_piece(self, name: str, start: int, data: bytes) -> None:
        if self._descriptor is None or self._descriptor[0] != name:
            self._sync_file()
            self._close()
            flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC
            self._descriptor = name, os.open(self._path / _FILES / name, flags, 0o644)
            self._created = True
        written = os.pwrite(self._descriptor[1], data, start)
        if written != len(data):
            raise OSError(f"{written} of {len(data)} bytes were written to {name}")

    def sync(self) -> None:
        """Syncs the received data to disk. On failure, deletes the partial snapshot and raises OSError."""
        try:
            self._sync_file()
            if self._created:
                directory.sync_tree(self._path)
                sync_directory(self._data_dir)
                self._created = False
        except BaseException:
            self.discard()
            raise

    def _sync_file(self) -> None:
        if self._descriptor is not None:
            sync_data(self._descriptor[1])

    def _close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor[1])
            self._descriptor = None

    def discard(self) -> None:
        """Deletes what was received, if anything was. Raises OSError."""
        self._close()
        directory.remove(self._path)
        self._name, self._table, self._header, self._offset = None, None, b"", 0
        self._created = False

    def close(self) -> None:
        """Closes the received snapshot's files without deleting them."""
        self._close()

    def check(self, applied_index: int, cancelled: threading.Event) -> None:
        """Verifies the received snapshot. May take long.

        Raises SnapshotCancelled, SnapshotInvalid if the files are unreadable or do not match the sender's
        digest, and the errors of `check_received` if they are not a valid store.
        """
        files = self._path / _FILES
        name = self._name
        try:
            for entry in self._table.files if self._table else ():
                (files / entry.name).touch()  # Empty files were not created yet.
            directory.sync_tree(files)
            reader = SequenceReader(files)
            try:
                digest = reader.digest(cancelled.is_set, pauses=self._has_data())
            finally:
                reader.close()
        except OSError as error:
            raise SnapshotInvalid(f"a snapshot that was received cannot be read: {error}") from error
        if cancelled.is_set():
            raise SnapshotCancelled("the node stops")
        if name is None or digest != name.digest:
            raise SnapshotInvalid("a snapshot that was received is not the one that was sent")
        check_received(files, applied_index)

    def complete(
        self,
        store: Store,
        own: Callable[[RaftRows, RaftRows], None],
        step: Step = nothing,
        progress: Progress = no_progress,
    ) -> None:
        """Makes the checked snapshot the database that the next start opens.

        The callback `own(snapshot_rows, new_rows)` must write this node's Raft state to `new_rows`. `store`
        is this node's current store, which must not contradict the snapshot or be written to any more. The
        new database keeps the keys, signed checkpoints and cosignatures of `store`. Raises StorageError,
        OSError, and any error of `own`.
        """
        step("take")
        self._close()
        files, completing = self._path / _FILES, self._data_dir / directory.COMPLETING
        directory.remove(completing)
        has_data = bool(store.machine.ledgers)
        if has_data:
            store.engine.checkpoint(completing)
        else:
            files.rename(completing)
        progress, continued = RepeatedProgress(progress), {}
        with closing(ReportingEngine(completing, progress)) as engine:
            try:
                if has_data:
                    with closing(ReportingEngine(files, progress, read_only=True)) as sent:
                        continued = write_changes(store, sent, engine, progress)
                        own(sent.raft_rows, engine.raft_rows)
                else:
                    own(engine.raft_rows, engine.raft_rows)
            finally:
                self.discard()
            step("own")
            carry_own_rows(store, engine, continued, progress)
            engine.flush()
        if not has_data:
            # Before the swap, so that no crash leaves the sender's trees without the mark.
            with replacing(self._data_dir / directory.UNCHECKED):
                pass
        directory.complete(self._data_dir, step)
