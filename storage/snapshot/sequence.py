"""A directory of RocksDB's files as one sequence of bytes, and back.

    length of the table (4, big-endian) | table | the files, one after the other

The table is a MessagePack array of [name, size in bytes], in the order of the names. Only file names of
RocksDB and rocksdict are accepted, so that a received file cannot be written outside of its directory.
"""

from __future__ import annotations

import os
import re
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator
from hashlib import sha256
from itertools import accumulate
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec import Meta

from storage import limits
from storage.database.system import prefetch
from storage.errors import SnapshotInvalid

_LENGTH_SIZE_BYTES = 4
FILE_NAME = (
    r"^(\d{6,20}\.(sst|log|blob)|(MANIFEST|OPTIONS)-\d{6,20}|CURRENT|IDENTITY|rocksdict-config\.json)$"
)


class FileEntry(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The name and size of one file in a snapshot's byte stream."""

    name: Annotated[str, Meta(pattern=FILE_NAME)]
    size_bytes: Annotated[int, Meta(ge=0, le=1 << 50)]


_decode = msgspec.msgpack.Decoder(list[FileEntry]).decode


class FileTable:
    """The files in a snapshot's byte stream, with offsets. `header` is the length-prefixed, encoded list."""

    def __init__(self, header: bytes, files: list[FileEntry]) -> None:
        self.header = header
        self.files = files
        self.offsets = list(accumulate((each.size_bytes for each in files), initial=len(header)))
        self.size_bytes = self.offsets[-1]

    @classmethod
    def of(cls, directory: Path) -> FileTable:
        """The table of the files that are in `directory`."""
        names = sorted(each.name for each in directory.iterdir() if re.match(FILE_NAME, each.name))
        files = [FileEntry(name, (directory / name).stat().st_size) for name in names]
        table = msgspec.msgpack.encode(files)
        return cls(len(table).to_bytes(_LENGTH_SIZE_BYTES, "big") + table, files)

    @classmethod
    def parse(cls, start: bytes) -> FileTable | None:
        """Parse the file list from a snapshot's first bytes; None if incomplete. Raises SnapshotInvalid."""
        length = int.from_bytes(start[:_LENGTH_SIZE_BYTES], "big")
        if length > limits.SNAPSHOT_TABLE_SIZE_BYTES_MAX:
            raise SnapshotInvalid(f"a table of {length} bytes")
        end = _LENGTH_SIZE_BYTES + length
        if len(start) < max(end, _LENGTH_SIZE_BYTES + 1):
            return None
        try:
            files = _decode(start[_LENGTH_SIZE_BYTES:end])
        except msgspec.MsgspecError as error:
            raise SnapshotInvalid(f"not a table of files: {error}") from error
        if len({each.name for each in files}) != len(files):
            raise SnapshotInvalid("a file is named twice")
        return cls(start[:end], files)

    def pieces(self, offset: int, size_bytes: int) -> Iterator[tuple[FileEntry | None, int, int]]:
        """Split a byte range of the snapshot into (file, offset in file, size). File None is the header."""
        end = min(offset + size_bytes, self.size_bytes)
        while offset < end:
            place = bisect_right(self.offsets, offset) - 1
            entry = self.files[place] if place >= 0 else None
            begin = self.offsets[place] if place >= 0 else 0
            stop = self.offsets[place + 1] if place >= 0 else len(self.header)
            yield entry, offset - begin, min(end, stop) - offset
            offset = min(end, stop)


class SequenceReader:
    """Reads a directory's files, which must not change meanwhile, as one byte stream. Raises OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.table = FileTable.of(directory)
        self._open: tuple[str, int] | None = None

    def read(self, offset: int, size_bytes: int) -> bytes:
        """`size_bytes` from `offset` on, fewer at the end."""
        parts: list[bytes] = []
        for entry, start, size in self.table.pieces(offset, size_bytes):
            if entry is None:
                parts.append(self.table.header[start : start + size])
                continue
            part = os.pread(self._descriptor(entry.name), size, start)
            if len(part) != size:
                raise OSError(f"{self._directory / entry.name} has been truncated")
            parts.append(part)
        return b"".join(parts)

    def _descriptor(self, name: str) -> int:
        if self._open is None or self._open[0] != name:
            self.close()
            self._open = name, os.open(self._directory / name, os.O_RDONLY | os.O_CLOEXEC)
        descriptor = self._open[1]
        return descriptor

    def read_ahead(self, offset: int, size_bytes: int) -> None:
        """Makes the kernel prefetch what will be read next, so that `read` need not wait."""
        for entry, start, size in self.table.pieces(offset, size_bytes):
            if entry is not None and self._open is not None and self._open[0] == entry.name:
                prefetch(self._open[1], start, size)

    def digest(self, cancelled: Callable[[], bool] = lambda: False, *, pauses: bool = True) -> bytes:
        """SHA-256 of the snapshot's whole byte stream. With `pauses`, takes at most half of a processor.

        Ends early when `cancelled`, with a digest that means nothing.
        """
        hashed = sha256()
        for offset in range(0, self.table.size_bytes, limits.SNAPSHOT_READ_SIZE_BYTES):
            began_s, used_s = time.perf_counter(), time.thread_time()
            if cancelled():
                break
            hashed.update(self.read(offset, limits.SNAPSHOT_READ_SIZE_BYTES))
            # Waiting for a processor or the disk is a pause already.
            due_s = began_s + 2 * (time.thread_time() - used_s)
            if pauses:
                time.sleep(max(0.0, due_s - time.perf_counter()))
        return hashed.digest()

    def close(self) -> None:
        if self._open is not None:
            os.close(self._open[1])
            self._open = None
