"""Input from files, gzip, age and standard input, decoded to UTF-8."""

from __future__ import annotations

import gzip
import io
import os
import re
import stat
import sys
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from typing import BinaryIO, Literal, cast

from stele.common.errors import InputError, UsageError
from stele.common.local_paths import local_path
from stele.common.system import IS_UNIX
from stele.common.text import NotText, Utf8Stream, check_encoding
from stele.common.text import read_exact as read_exact
from stele.common.user_files import may_grow, open_unchanged, status_of
from stele.encryption import Identities, IdentityNeeded
from stele.encryption.streams import AGE_STARTS, decrypting

STANDARD_INPUT = "-"
DOCUMENT_SIZE_BYTES_MAX = 64 * 1024 * 1024
"""Maximum input read into memory at once. The server's limits are lower."""

SPOOLED_SIZE_BYTES_MAX = 16 * 1024**3
"""The largest input of a load from a pipe, and the largest gzipped workbook or Parquet file.

Such input is copied to a temporary file.
"""

Container = Literal["xlsx", "parquet"]

_PIECE_SIZE_BYTES = 1024 * 1024
_GZIP = b"\x1f\x8b"
_CONTAINERS: dict[Container, re.Pattern[bytes]] = {
    "xlsx": re.compile(rb"PK\x03\x04"),
    "parquet": re.compile(rb"PAR1[^\t\n\r -\xff]"),  # A CSV header may begin with PAR1, too.
}
_UNREADABLE = {
    b"\xd0\xcf\x11\xe0": "an old Excel workbook, or one with a password; save it as plain xlsx or CSV",
    b"\x28\xb5\x2f\xfd": "compressed with zstd; decompress it, or use gzip",
    b"\xfd7zXZ": "compressed with xz; decompress it, or use gzip",
    b"BZh9": "compressed with bzip2; decompress it, or use gzip",
}
"""The magic bytes of unsupported formats that users often try to load."""


@dataclass(slots=True)
class Ending:
    """How the latest pass over a CSV file has ended."""

    is_cut: bool = False
    """The file has grown, so the pass stopped at the last whole line."""
    lacks_line_end: bool = False
    """The last line was taken without a line end, so it is whole only if its writer has finished."""


@dataclass(frozen=True, slots=True)
class Source:
    """An open input.

    `raw` is the file before decryption and decompression, `size_bytes` its size, if it has one.
    """

    name: str
    unpacked: io.BufferedReader
    raw: BinaryIO
    size_bytes: int | None
    encoding: str = "utf-8"
    container: Container | None = None
    """The format of a file that is not text."""
    ending: Ending = field(default_factory=Ending, compare=False)

    @property
    def may_grow(self) -> bool:
        """Whether the start of a growing file may be read without its end."""
        return may_grow(self.raw)

    @property
    def rewindable(self) -> bool:
        return self.size_bytes is not None

    def begin(self) -> io.BufferedReader:
        """The text as UTF-8 without a byte order mark. Rewinds the source if possible."""
        if self.container is not None:
            kind = "a Parquet file" if self.container == "parquet" else "a workbook or another ZIP archive"
            raise InputError(f"{self.name} is {kind}, not text")
        if self.rewindable:
            self.unpacked.seek(0)
        return io.BufferedReader(Utf8Stream(self.unpacked, self.encoding))

    def position_bytes(self) -> int | None:
        """The position in the file; None for a source without a size, such as a pipe."""
        return self.raw.tell() if self.rewindable else None


@contextmanager
def opened(
    path: str,
    encoding: str | None = None,
    *,
    cure: str = "save it as UTF-8",
    identities: Identities | None = None,
    refuse_growth: bool = True,
) -> Iterator[Source]:
    """Open a file, or standard input for "-"; decompress gzip. Only callers with `identities` can decrypt.

    `encoding` is that of a file without a byte order mark, by default UTF-8. `cure` is the advice that the
    error gives for text in another encoding. Raises InputError, also for errors while reading and for a file
    that changes meanwhile, and UsageError for an unknown encoding.
    """
    try:
        codec = "utf-8" if encoding is None else check_encoding(encoding)
    except NotText as error:
        raise UsageError(f"--encoding: {error}") from error
    try:
        with ExitStack() as stack:
            if path == STANDARD_INPUT:
                raw, size_bytes = stack.enter_context(_standard_input(refuse_growth)), None
            else:
                file = local_path(path, InputError)
                raw = stack.enter_context(open_unchanged(file, path, refuse_growth=refuse_growth))
                status = status_of(raw)
                size_bytes = None if status is None else status.st_size
            plain = stack.enter_context(_plain(path, raw, identities))
            yield _source(path, raw, plain, size_bytes, codec)
    except ConnectionError:
        raise  # An error of standard output or the network, not of this input.
    except NotText as error:
        raise InputError(f"{path}: {error}; {cure}") from error
    except (OSError, EOFError, zlib.error) as error:
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise InputError(f"cannot read {path}: {reason}") from error


def _standard_input(refuse_growth: bool) -> AbstractContextManager[BinaryIO]:
    try:
        descriptor = sys.stdin.fileno()
    except OSError:  # Replaced by an object in memory.
        return nullcontext(sys.stdin.buffer)
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return open_unchanged(descriptor, "standard input", refuse_growth=refuse_growth)
    if sys.platform != "win32" and IS_UNIX:
        os.set_blocking(descriptor, True)  # Otherwise a pause of the writer would look like the end.
    return nullcontext(sys.stdin.buffer)


@contextmanager
def _plain(path: str, raw: BinaryIO, identities: Identities | None) -> Iterator[io.BufferedReader]:
    buffered: io.BufferedReader = (
        raw if isinstance(raw, io.BufferedReader) else io.BufferedReader(cast("io.RawIOBase", raw))
    )
    if not buffered.peek(max(map(len, AGE_STARTS))).startswith(AGE_STARTS):
        yield buffered
    elif identities:
        with decrypting(buffered, identities, path) as plain:
            yield plain
    elif identities is None:
        raise InputError(f"{path} is encrypted with age; decrypt it first")
    else:
        raise IdentityNeeded(f"{path} is encrypted: give --identity with the secret key of a recipient")


def _source(
    path: str, raw: BinaryIO, buffered: io.BufferedReader, size_bytes: int | None, encoding: str
) -> Source:
    start = buffered.peek(max(map(len, _UNREADABLE)))
    for magic, kind in _UNREADABLE.items():
        if start.startswith(magic):
            raise InputError(f"{path} is {kind}")
    if start.startswith(_GZIP):
        buffered = io.BufferedReader(cast("io.RawIOBase", gzip.GzipFile(fileobj=buffered)))
        start = buffered.peek(max(map(len, _UNREADABLE)))
    container = next((kind for kind, magic in _CONTAINERS.items() if magic.match(start)), None)
    return Source(path, buffered, raw, size_bytes, encoding, container)


@contextmanager
def seekable(source: Source) -> Iterator[Source]:
    """A source that allows random access: itself, or a temporary copy. Raises InputError."""
    status = status_of(source.unpacked)
    if status is not None and (source.rewindable or source.unpacked.tell() == 0):
        yield replace(source, size_bytes=status.st_size)  # Standard input may be a redirected file.
        return
    with tempfile.TemporaryFile() as copy:
        # `read` would wait for a whole piece without handling a signal that came between its system calls.
        while piece := source.unpacked.read1(_PIECE_SIZE_BYTES):
            if copy.tell() + len(piece) > SPOOLED_SIZE_BYTES_MAX:
                raise InputError(
                    f"{source.name} is larger than {SPOOLED_SIZE_BYTES_MAX} bytes; give a plain file"
                )
            try:
                copy.write(piece)
            except OSError as error:
                raise InputError(
                    f"cannot copy {source.name} to {tempfile.gettempdir()}: {error.strerror}; give a plain "
                    "file, or set TMPDIR"
                ) from error
        size_bytes = copy.tell()
        copy.seek(0)
        reader = cast("io.BufferedReader", copy)
        yield replace(source, unpacked=reader, raw=reader, size_bytes=size_bytes)


def read_whole(path: str, size_bytes_max: int = DOCUMENT_SIZE_BYTES_MAX) -> bytes:
    """A whole file or standard input, as UTF-8 without a byte order mark.

    Raises InputError.
    """
    with opened(path) as source:
        data = source.begin().read(size_bytes_max + 1)
        if len(data) > size_bytes_max:
            raise InputError(f"{source.name} is larger than {size_bytes_max} bytes")
        return data
