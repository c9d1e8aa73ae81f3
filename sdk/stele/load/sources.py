"""Input from files, gzip and standard input, decoded to UTF-8."""

from __future__ import annotations

import gzip
import io
import os
import stat
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import BinaryIO, cast

from stele.errors import InputError, UsageError
from stele.load.standard_input import standard_input
from stele.text import NotText, Utf8Stream, check_encoding, restored

STANDARD_INPUT = "-"
DOCUMENT_SIZE_BYTES_MAX = 64 * 1024 * 1024
"""Maximum input read into memory at once. The server's limits are lower."""

_GZIP = b"\x1f\x8b"
_UNREADABLE = {
    b"PK\x03\x04": "a workbook or another ZIP archive, not text; save it as CSV (UTF-8)",
    b"\xd0\xcf\x11\xe0": "a workbook of an old Excel, not text; save it as CSV (UTF-8)",
    b"\x28\xb5\x2f\xfd": "compressed with zstd; decompress it, or use gzip",
    b"\xfd7zXZ": "compressed with xz; decompress it, or use gzip",
    b"BZh9": "compressed with bzip2; decompress it, or use gzip",
}
"""What files that are often given by mistake begin with."""


@dataclass(frozen=True, slots=True)
class Source:
    """An open input.

    `raw` is the file before decompression, `size_bytes` its size, if it has one.
    """

    name: str
    unpacked: io.BufferedReader
    raw: BinaryIO
    size_bytes: int | None
    encoding: str = "utf-8"

    @property
    def rewindable(self) -> bool:
        return self.size_bytes is not None

    def begin(self) -> io.BufferedReader:
        """The text as UTF-8 without a byte order mark. Rewinds the source if possible."""
        if self.rewindable:
            self.unpacked.seek(0)
        return io.BufferedReader(Utf8Stream(self.unpacked, self.encoding))

    def position_bytes(self) -> int | None:
        """The position in the file; None for a source without a size, such as a pipe."""
        return self.raw.tell() if self.rewindable else None


@contextmanager
def opened(path: str, encoding: str | None = None, *, cure: str = "save it as UTF-8") -> Iterator[Source]:
    """Open a file, or standard input for "-"; decompress gzip.

    `encoding` is that of a file without a byte order mark, by default UTF-8. `cure` is the advice that the
    error gives for text in another encoding. Raises InputError, also for errors while reading, and UsageError
    for an unknown encoding.
    """
    try:
        codec = "utf-8" if encoding is None else check_encoding(encoding)
    except NotText as error:
        raise UsageError(f"--encoding: {error}") from error
    try:
        if path == STANDARD_INPUT:
            with standard_input() as stream:
                yield _source(path, stream, None, codec)
            return
        with open(path, "rb") as raw:
            status = os.fstat(raw.fileno())
            yield _source(path, raw, status.st_size if stat.S_ISREG(status.st_mode) else None, codec)
    except ConnectionError:
        raise  # An error of standard output or the network, not of this input.
    except NotText as error:
        raise InputError(f"{path}: {error}; {cure}") from error
    except (OSError, EOFError, zlib.error) as error:
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise InputError(f"cannot read {path}: {reason}") from error


def _source(path: str, raw: BinaryIO, size_bytes: int | None, encoding: str) -> Source:
    buffered: io.BufferedReader = (
        raw if isinstance(raw, io.BufferedReader) else io.BufferedReader(cast("io.RawIOBase", raw))
    )
    start = buffered.peek(max(map(len, _UNREADABLE)))
    for magic, kind in _UNREADABLE.items():
        if start.startswith(magic):
            raise InputError(f"{path} is {kind}")
    if start.startswith(_GZIP):
        buffered = io.BufferedReader(cast("io.RawIOBase", gzip.GzipFile(fileobj=buffered)))
    return Source(path, buffered, raw, size_bytes, encoding)


def read_whole(path: str, size_bytes_max: int = DOCUMENT_SIZE_BYTES_MAX) -> bytes:
    """A whole file or standard input, as UTF-8 without a byte order mark.

    Raises InputError.
    """
    with opened(path) as source:
        data = source.begin().read(size_bytes_max + 1)
        if len(data) > size_bytes_max:
            raise InputError(f"{source.name} is larger than {size_bytes_max} bytes")
        return data


def read_exact(path: str, size_bytes_max: int) -> str:
    """Read a text file whose exact lines matter.

    Undoes changes that editors make to line ends. Raises InputError.
    """
    try:
        with open(path, "rb") as file:
            data = file.read(size_bytes_max + 1)
        if len(data) > size_bytes_max:
            raise InputError(f"{path} is larger than {size_bytes_max} bytes")
        return restored(data)
    except NotText as error:
        raise InputError(f"{path}: {error}") from error
    except OSError as error:
        raise InputError(f"cannot read {path}: {error.strerror or error}") from error
