"""Reading a user's file, which another program may still be writing, and which a repeated call reads again.

`open_unchanged` is for callers that act on each piece at once. `UserFile` is for callers that commit the file
as a whole, and can therefore compare its content first.

A file that grows may be an unfinished copy, so growth is an error unless the caller turns `refuse_growth`
off, as for a live log.
"""

from __future__ import annotations

import hashlib
import io
import os
import stat
import tempfile
import threading
import weakref
from typing import IO, Any

from stele.common.errors import InputError
from stele.common.observer import log_warning

_PIECE_SIZE_BYTES = 512 << 10


class FileChanged(InputError):
    """A file has grown, shrunk or been rewritten since it was opened."""

    _log_advice = "use a copy"

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name} has changed while it was read: wait until no program writes to it. "
            f"If it is a log that never ends, {self._log_advice}"
        )


class FileGrown(FileChanged):
    """A file has only gained bytes at its end. If it `may_grow`, a reader can treat this as the end."""

    _log_advice = "use a copy, or load or attach it with --no-refuse-growth (in Python, refuse_growth=False)"

    def __init__(self, name: str, first_size_bytes: int, added_bytes: int) -> None:
        super().__init__(name)
        self.was_empty = not first_size_bytes
        self.added_bytes = added_bytes


def open_unchanged(file: str | int, name: str, *, refuse_growth: bool = True) -> io.BufferedReader:
    """Open a path or a descriptor. Reads raise FileChanged once a regular file grows, is cut or is rewritten.

    Without `refuse_growth`, a growing file is read up to its present size. There, reads raise FileGrown
    instead of returning b"", so `readline` never returns half a line.
    """
    return io.BufferedReader(_Unchanged(file, name, refuse_growth))


def may_grow(file: IO[bytes]) -> bool:
    """Whether the caller may take FileGrown as the end of a file from `open_unchanged`."""
    raw = getattr(file, "raw", None)
    return isinstance(raw, _Unchanged) and not raw.refuses_growth


def check_unchanged(file: IO[bytes]) -> None:
    """Raise FileChanged or FileGrown if a file from `open_unchanged` has changed since its opening."""
    if isinstance(raw := getattr(file, "raw", None), _Unchanged) and not raw.closed:
        raw.check()


def status_of(file: IO[bytes]) -> os.stat_result | None:
    """The present status of a regular file from `open_unchanged`; None for anything else, such as a pipe."""
    if not isinstance(raw := getattr(file, "raw", None), _Unchanged) or raw.closed:
        return None
    status = os.fstat(raw.fileno())
    return status if stat.S_ISREG(status.st_mode) else None


class _Unchanged(io.FileIO):
    """Hashes the file up to the furthest byte read, to tell a touched or grown file from a rewritten one."""

    def __init__(self, file: str | int, name: str, refuse_growth: bool) -> None:
        super().__init__(file, closefd=not isinstance(file, int))
        self.refuses_growth = refuse_growth
        self._name, self._compared = name, os.fstat(self.fileno())
        self._is_regular = stat.S_ISREG(self._compared.st_mode)
        self._first_size_bytes = self._seen_size_bytes = self._compared.st_size
        self._digest, self._hashed_bytes = hashlib.sha256(), 0
        self._last_start, self._last_content = 0, b""

    def check(self) -> None:
        if not self._is_regular:
            return
        status = self._status()
        self._compare(status)
        if status.st_size > self._first_size_bytes:
            raise FileGrown(self._name, self._first_size_bytes, status.st_size - self._first_size_bytes)

    def readinto(self, buffer: Any, /) -> int:
        size_bytes = super().readinto(buffer)
        if not self._is_regular:
            return size_bytes
        start = self.tell() - size_bytes
        # Only growth limits a read, because files such as those in /proc report the size 0.
        status = self._status()
        has_grown = status.st_size > self._first_size_bytes
        if has_grown:
            size_bytes = max(0, min(size_bytes, self._first_size_bytes - start))
            self._check_last_read()  # A full check on every read of a busy log would take quadratic time.
            self.seek(start + size_bytes)
        self._note_read(memoryview(buffer)[:size_bytes])
        if not has_grown:
            self._compare(status)
        elif self.refuses_growth or not size_bytes:
            self.check()
        return size_bytes

    def readall(self) -> bytes:
        content = super().readall()
        self._note_read(content)
        self.check()
        return content

    def _status(self) -> os.stat_result:
        """The file's present status. Raises FileChanged if the file has shrunk."""
        status = os.fstat(self.fileno())
        if status.st_size < self._seen_size_bytes:
            raise FileChanged(self._name)
        self._seen_size_bytes = status.st_size
        return status

    def _compare(self, status: os.stat_result) -> None:
        """Raise FileChanged if the file was modified within the part that has been read."""
        if (status.st_size, status.st_mtime_ns) != (self._compared.st_size, self._compared.st_mtime_ns):
            present = hashlib.sha256()
            self._hash_range(present, 0, self._hashed_bytes)
            if present.digest() != self._digest.digest():
                raise FileChanged(self._name)
            self._compared = status

    def _check_last_read(self) -> None:
        """Raise FileChanged if the previous read's bytes differ, as in a file that was replaced in place."""
        self.seek(self._last_start)
        if self.read(len(self._last_content)) != self._last_content:
            raise FileChanged(self._name)

    def _note_read(self, content: bytes | memoryview) -> None:
        if not self._is_regular or not content:
            return
        end = self.tell()
        start = end - len(content)
        self._last_start, self._last_content = start, bytes(content[:_PIECE_SIZE_BYTES])
        if end > self._hashed_bytes:
            if start > self._hashed_bytes:
                self._hash_range(self._digest, self._hashed_bytes, start)
            self._digest.update(content[max(0, self._hashed_bytes - start) :])
            self._hashed_bytes = end

    def _hash_range(self, digest: hashlib._Hash, start: int, end: int) -> None:
        position = self.tell()
        self.seek(start)
        while piece := self.read(min(_PIECE_SIZE_BYTES, end - self.tell())):
            digest.update(piece)
        self.seek(position)


class _Spool:
    """A temporary file with the content of an unseekable stream. Reads and seeks use this file instead."""

    def __init__(self, stream: IO[bytes]) -> None:
        self.file = tempfile.TemporaryFile()  # noqa: SIM115
        self._is_begun = self._is_whole = False
        self._lock = threading.Lock()
        weakref.finalize(self, self.file.close)
        try:
            weakref.finalize(stream, _spools.pop, id(stream), None)
        except TypeError:  # It has no weak references. Keep it, so that no other stream gets its id.
            self._stream = stream

    def fill(self, stream: IO[bytes], name: str, size_bytes_max: int) -> None:
        """Copy the stream to the temporary file, or wait if another thread is doing so. Raises InputError."""
        with self._lock:
            if self._is_whole:
                return
            if self._is_begun:
                raise InputError(f"a failed call has consumed a part of {name}: open the stream again")
            self._is_begun = True
            while self.file.tell() <= size_bytes_max and (piece := stream.read(_PIECE_SIZE_BYTES)) != b"":
                if not piece:
                    raise InputError(f"{name} is a non-blocking stream: give a blocking one")
                self.file.write(piece)
            self.file.seek(0)
            self._is_whole = True


_spools: dict[int, _Spool] = {}
"""Temporary copies of unseekable streams by `id(stream)`, kept for retries until success or collection."""


class UserFile:
    """Context manager: thread-safe random access to a binary file, from its current position on.

    Without `refuse_growth`, a growing file is read up to its measured size. On exit the file is at that
    position, or after an exception back at its starting position. Worker threads left over from a cancelled
    call can no longer seek in it. The methods block, and raise OSError and InputError.
    """

    def __init__(self, stream: IO[bytes], name: str, *, refuse_growth: bool = True) -> None:
        self._stream, self._name, self._refuses_growth = stream, name, refuse_growth
        self._spool: _Spool | None = None
        if not (hasattr(stream, "seekable") and stream.seekable()):
            self._spool = _spools[id(stream)] = _spools.get(id(stream)) or _Spool(stream)
        self._file: IO[bytes] = stream if self._spool is None else self._spool.file
        self._start: int | None = None
        self._lock = threading.Lock()
        self._is_released = False
        self._added_bytes = 0
        self.size_bytes, self.sha256 = 0, ""

    def __enter__(self) -> UserFile:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self._is_released = True
        with self._lock:
            if error is None:
                _spools.pop(id(self._stream), None)
            else:
                self.rewind()
        if error is None and self._added_bytes:
            log_warning(
                f"{self._name} has grown while it was read: its first {self.size_bytes} bytes are stored, "
                f"and {self._added_bytes} later bytes are left out"
            )

    def rewind(self) -> None:
        """Go back to the first position, so that a repeated call reads the same content."""
        if self._spool is not None:
            _spools[id(self._stream)] = self._spool
        if self._start is not None and not getattr(self._file, "closed", False):
            self._file.seek(self._start)

    def measure(self, size_bytes_max: int) -> None:
        """Compute `size_bytes` and `sha256`. Raises InputError if the file is too large or used up."""
        if self._spool is not None:
            self._spool.fill(self._stream, self._name, size_bytes_max)
        self.size_bytes = self._present_size_bytes()
        if self.size_bytes > size_bytes_max:
            raise InputError(f"{self._name} has more than the {size_bytes_max} bytes of a file: split it")
        if self._spool is not None and not self.size_bytes:
            raise InputError(
                f"the stream of {self._name} is empty, or was already read: open it again. To store no "
                "content, give an empty file"
            )
        if self._start and not self.size_bytes:
            raise InputError(f"the open file {self._name} is at its end: call seek(0) first")
        self.sha256 = self._present_sha256()

    def check_unchanged(self) -> None:
        """Raise FileChanged for any change but permitted growth. Seeks past the stored part."""
        # Seeking to the file's end also discards what the file object has buffered.
        if self._present_size_bytes() < self.size_bytes or self._present_sha256() != self.sha256:
            raise FileChanged(self._name)
        self._added_bytes = max(0, self._present_size_bytes() - self.size_bytes)
        if self._added_bytes and self._refuses_growth:
            raise FileGrown(self._name, self.size_bytes, self._added_bytes)
        with self._lock:
            self._file.seek(self._held_start() + self.size_bytes)

    def read(self, offset_bytes: int, size_bytes_max: int) -> bytes:
        """Read bytes at an offset. Raises FileChanged if the file has become shorter since `measure`."""
        content, size_bytes = b"", min(size_bytes_max, self.size_bytes - offset_bytes)
        with self._lock:
            self._file.seek(self._held_start() + offset_bytes)
            while len(content) < size_bytes:
                if not (more := self._file.read(size_bytes - len(content))):
                    raise FileChanged(self._name)
                content += more
        return content

    def _held_start(self) -> int:
        """Return the file offset at which reading began. Raises InputError after the `with` block."""
        if self._is_released:
            raise InputError(f"the call that read {self._name} has ended")
        if self._start is None:
            self._start = self._file.tell()
        return self._start

    def _present_size_bytes(self) -> int:
        with self._lock:
            start = self._held_start()
            return max(0, self._file.seek(0, os.SEEK_END) - start)

    def _present_sha256(self) -> str:
        digest = hashlib.sha256()
        for offset_bytes in range(0, self.size_bytes, _PIECE_SIZE_BYTES):
            digest.update(self.read(offset_bytes, _PIECE_SIZE_BYTES))
        return digest.hexdigest()
