"""The file `synced` beside the database, which records how far the database was synced.

A database cannot notice that it went back in time: a shortened log looks like a power cut. The mark is read
from the database before a sync and written afterwards, so it may lag, but never leads.

A starting node opens the database read-only to compare it with the mark, because a writable open would delete
the table files that a shortened MANIFEST no longer lists. After a crash, the write-ahead log is thus read
twice. A snapshot, a repair and a recovery reset the mark. A missing or torn mark is ignored, and so is the
mark of another incarnation.

Release 0.4.0 installs snapshots and backups without resetting the mark, and both keep the incarnation. So the
mark counts only for a database that has the empty file `LOCK.synced`, or whose file `IDENTITY` has the time
that the mark records. A copy of the folder has the empty file; a snapshot or backup has neither.
"""

from __future__ import annotations

import os
import struct
import threading
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from stele.common.files import sync_directory
from storage.database import directory
from storage.database.failures import failure
from storage.database.system import sync_data
from storage.errors import StoreRemoved

_BODY = struct.Struct(">qQQ16sQQQI")
"""Layout of the file `synced`: the mtime of RocksDB's IDENTITY file and the write position, then a CRC."""
_CHECKSUM_SIZE_BYTES = 4

# Rows of the Raft log, and their fields (consensus/log/rows.py).
LOG_ROWS = _BOUNDS_ROW, _VOTE_ROW, _IDENTITY_ROW = b"b", b"h", b"i"
_LAST_INDEX, _LAST_TERM = slice(13, 21), slice(21, 29)
_VOTE_CHECKSUM, _TERM = slice(0, 4), slice(4, 12)
_INCARNATION = slice(4, 20)
_NO_INCARNATION = bytes(16)
_EMPTY_LOG_INDEX = 1


class LogEnd(NamedTuple):
    """The owner of a Raft log, its term, its last entry, and a checksum of its vote."""

    incarnation: bytes = _NO_INCARNATION
    term: int = 0
    last_term: int = 0
    last_index: int = 0
    vote: int = 0

    def after(self, puts: Iterable[tuple[bytes, bytes]]) -> LogEnd:
        """The end of the log once these rows are written."""
        incarnation, term, last_term, last_index, vote = self
        for key, row in puts:
            if key == _BOUNDS_ROW:
                last_term, last_index = int.from_bytes(row[_LAST_TERM]), int.from_bytes(row[_LAST_INDEX])
            elif key == _VOTE_ROW:
                term, vote = int.from_bytes(row[_TERM]), int.from_bytes(row[_VOTE_CHECKSUM])
            elif key == _IDENTITY_ROW:
                incarnation = row[_INCARNATION]
        return LogEnd(incarnation, term, last_term, last_index, vote)


class Position(NamedTuple):
    """How far a database is written.

    `sequence` is RocksDB's count of written rows. It cannot reveal every loss, because RocksDB restores it
    from the MANIFEST even if the write-ahead log or one column family's newest file is gone.
    """

    sequence: int
    applied_index: int
    log: LogEnd

    def loss_since(self, marked: Position) -> str | None:
        """Describe how this position is behind `marked`, which was synced earlier.

        None if no write was lost, or if the mark belongs to another disk's log.
        """
        log, before = self.log, marked.log
        if log.incarnation not in (before.incarnation, _NO_INCARNATION):
            return None
        # Raft may replace entries that are not applied, but that changes one of the two terms.
        is_continued = (log.term, log.last_term) == (before.term, before.last_term)
        kept_index = before.last_index if is_continued else min(before.last_index, marked.applied_index)
        for what, found, synced in (
            ("last log entry", log.last_index, kept_index),
            ("last applied entry", self.applied_index, marked.applied_index),
            ("term", log.term, before.term),
            ("sequence number", self.sequence, marked.sequence),
        ):
            if found < synced:
                return f"the database has lost synced writes: its {what} is {found}, but {synced} was synced"
        return None


def read_mark(data_dir: Path) -> Position | None:
    """Read from the file `synced` how far the database was synced to disk.

    Returns None if the file is missing, torn, or belongs to another database. Raises OSError.
    """
    if (found := _read(data_dir)) is None:
        return None
    (created_ns, marked), database = found, data_dir / directory.STORE
    # A copy from before the first mark has no tag, but most tools keep the times of its files.
    is_same = (database / directory.TAG).exists() or 0 != created_ns == _created_ns(database)
    return marked if is_same and marked.log.incarnation != _NO_INCARNATION else None


def drop_unused_mark(data_dir: Path) -> None:
    """Delete the mark of a missing database whose node never took part in a term.

    That node has lost nothing, so it may still bootstrap a cluster. A new term is always synced to the mark.
    Raises OSError and RestoreUnfinished.
    """
    if directory.holds_database(data_dir) or directory.misplaced_databases(data_dir):
        return
    if (found := _read(data_dir)) is not None:
        _, marked = found
        if marked.log.term == 0 and max(marked.log.last_index, marked.applied_index) <= _EMPTY_LOG_INDEX:
            (data_dir / directory.SYNCED).unlink()


def _read(data_dir: Path) -> tuple[int, Position] | None:
    """The database's time of creation and the position in the mark; None if it is missing or torn."""
    try:
        with (data_dir / directory.SYNCED).open("rb") as file:
            body, checksum = file.read(_BODY.size), file.read(_CHECKSUM_SIZE_BYTES)
    except FileNotFoundError:
        return None
    if checksum != _checksum(body):
        return None
    created_ns, sequence, applied_index, *log = _BODY.unpack(body)
    return created_ns, Position(sequence, applied_index, LogEnd(*log))


def _created_ns(database: Path) -> int:
    """When a new database, a snapshot or a backup was first opened; 0 if it was not."""
    try:
        return (database / "IDENTITY").stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(_CHECKSUM_SIZE_BYTES)


class SyncMark:
    """Maintains the file `synced`, which records how far a database is durable. Raises StorageFailed."""

    def __init__(self, data_dir: Path, synced: Position) -> None:
        """Durably overwrites the file `synced` with the given position. Raises StorageFailed and OSError."""
        self.log = synced.log
        """The end of the Raft log, synced or not. The code that writes the log must update this attribute."""
        self._path = data_dir / directory.SYNCED
        self._database = data_dir / directory.STORE
        self._created_ns = _created_ns(self._database)
        self._recorded = synced
        self._recording = threading.Lock()
        self._is_dirty = False
        self._descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o666)
        try:
            self.record(synced)
            self.sync()
            sync_directory(data_dir)
            # The tag comes last, so that it never makes the mark of a former database valid.
            if not (self._database / directory.TAG).exists():
                (self._database / directory.TAG).touch()
                sync_directory(self._database)
        except BaseException:
            self.close()
            raise

    def record(self, synced: Position) -> None:
        """Records in the file how far the database is durable. Fsyncs only after a Raft vote or new term."""
        body = _BODY.pack(self._created_ns, synced.sequence, synced.applied_index, *synced.log)
        with self._recording:
            before = self._recorded
            if synced.sequence < before.sequence:
                return  # A later sync on another thread has ended first.
            try:
                os.pwrite(self._descriptor, body + _checksum(body), 0)
            except OSError as error:
                raise failure(f"cannot write {self._path}", error) from error
            self._recorded, self._is_dirty = synced, True
        if synced.log.vote != before.log.vote:
            self._sync()

    def sync(self) -> None:
        """Fsyncs the file `synced` if it has changed. May run on a thread of its own."""
        if self._is_dirty:
            self._sync()

    def _sync(self) -> None:
        self._is_dirty = False
        try:
            sync_data(self._descriptor)
        except OSError as error:
            raise failure(f"cannot sync {self._path}", error) from error

    def check_database(self) -> None:
        """Raises StoreRemoved if the database is gone: RocksDB would go on writing to deleted files."""
        try:
            (self._database / "CURRENT").stat()
        except FileNotFoundError as error:
            raise StoreRemoved(f"{self._database} was deleted or moved while the node ran") from error
        except OSError as error:
            raise failure(f"cannot read {self._database}", error) from error

    def close(self) -> None:
        os.close(self._descriptor)
