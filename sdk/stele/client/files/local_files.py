"""The client's side of attachments: the file that is uploaded, and the one that a download fills."""

from __future__ import annotations

import hashlib
import io
import mimetypes
import os
import secrets
import shutil
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TypeAlias

from stele.client.errors import Invalid
from stele.common.files import is_special
from stele.common.system import retry_in_use
from stele.format.attachment import (
    CHUNK_SIZE_BYTES,
    FILE_SIZE_BYTES_MAX,
    MEDIA_TYPE_DEFAULT,
    check_file_name,
    check_media_type,
)
from stele.format.errors import InvalidName

Place: TypeAlias = str | os.PathLike[str] | IO[bytes]
"""A path, or an open binary file."""

Content: TypeAlias = Place | bytes | bytearray | memoryview


@dataclass(frozen=True)
class File:
    """A file to attach: a path, bytes, or a binary file from its present position on.

    By default, `name` is the last part of the path, and `media_type` follows from the name.
    """

    source: Content
    name: str | None = None
    media_type: str | None = None


class Source:
    """An opened `File`, whose chunks can be read in any order. Its methods block, and raise OSError."""

    def __init__(self, file: File, stack: ExitStack) -> None:
        """`stack` closes what is opened here. Raises Invalid, also for a file that is too large."""
        self.name, self.media_type = _names_of(file)
        self._file = _seekable(file.source, stack)
        self._start = self._file.tell()
        self.size_bytes = max(0, self._file.seek(0, os.SEEK_END) - self._start)
        self._lock = threading.Lock()
        if self.size_bytes > FILE_SIZE_BYTES_MAX:
            raise Invalid(f"{self.name} has more than the {FILE_SIZE_BYTES_MAX} bytes of a file: split it")
        self.chunks = -(-self.size_bytes // CHUNK_SIZE_BYTES)

    def chunk_size_bytes(self, number: int) -> int:
        return min(CHUNK_SIZE_BYTES, self.size_bytes - number * CHUNK_SIZE_BYTES)

    def chunk(self, number: int) -> bytes:
        """Read chunk `number`. Raises Invalid if the file has become shorter."""
        content, size_bytes = b"", self.chunk_size_bytes(number)
        with self._lock:
            self._file.seek(self._start + number * CHUNK_SIZE_BYTES)
            while len(content) < size_bytes:
                if not (more := self._file.read(size_bytes - len(content))):
                    raise Invalid(f"{self.name} has changed while it was read: attach it again")
                content += more
        return content

    def sha256(self) -> str:
        digest = hashlib.sha256()
        for number in range(self.chunks):
            digest.update(self.chunk(number))
        return digest.hexdigest()


def _names_of(file: File) -> tuple[str, str]:
    name, source = file.name, file.source
    if name is None:
        path = source if isinstance(source, str | os.PathLike) else getattr(source, "name", None)
        if not isinstance(path, str | os.PathLike) or os.fspath(path) == "<stdin>":
            raise Invalid("this source has no name of its own: give the file's `name`")
        name = Path(path).name
    if not isinstance(name, str) or not isinstance(file.media_type, str | None):
        raise Invalid("a file's name and media type are texts")
    # With a slash in front, no name is taken for a URL.
    guessed, encoding = mimetypes.guess_type(f"/{name}")
    default = guessed if guessed is not None and encoding is None else MEDIA_TYPE_DEFAULT
    try:
        return check_file_name(name), check_media_type(
            default if file.media_type is None else file.media_type
        )
    except InvalidName as error:
        raise Invalid(str(error)) from error


def _seekable(source: Content, stack: ExitStack) -> IO[bytes]:
    """The content as a file that can be read twice. A pipe is copied to a temporary file."""
    if isinstance(source, bytes | bytearray | memoryview):
        return io.BytesIO(source)
    if isinstance(source, str | os.PathLike):
        source = stack.enter_context(open(source, "rb"))  # noqa: SIM115
    if not hasattr(source, "read") or not isinstance(source.read(0), bytes):
        raise Invalid(f"a source is a path, bytes or a binary file, not {type(source).__name__}")
    if hasattr(source, "seekable") and source.seekable():
        return source
    copy = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
    while copy.tell() <= FILE_SIZE_BYTES_MAX and (piece := source.read(CHUNK_SIZE_BYTES)):
        copy.write(piece)
    copy.seek(0)
    return copy


class Staged:
    """A download that reaches its destination only with `publish`. Its methods block, and raise OSError."""

    def __init__(self, file: IO[bytes], destination: Path | IO[bytes], temporary: Path | None) -> None:
        self._file = file
        self._destination = destination
        self._temporary = temporary
        self._digest = hashlib.sha256()
        self.size_bytes = 0

    @property
    def sha256(self) -> str:
        return self._digest.hexdigest()

    def write(self, piece: bytes) -> None:
        self._file.write(piece)
        self._digest.update(piece)
        self.size_bytes += len(piece)

    def publish(self) -> None:
        self._file.flush()
        if self._temporary is not None and isinstance(self._destination, Path):
            os.fsync(self._file.fileno())
            self._file.close()
            retry_in_use(os.replace, self._temporary, self._destination)
            return
        self._file.seek(0)
        with ExitStack() as stack:
            out = self._destination
            out = stack.enter_context(out.open("ab")) if isinstance(out, Path) else out
            shutil.copyfileobj(self._file, out, CHUNK_SIZE_BYTES)


@contextmanager
def staged(destination: Place) -> Iterator[Staged]:
    """A temporary file for a download: beside a path, unless that is a device or pipe. Raises Invalid."""
    target = Path(destination) if isinstance(destination, str | os.PathLike) else destination
    if not isinstance(target, Path) and (not hasattr(target, "write") or hasattr(target, "encoding")):
        raise Invalid(f"a destination is a path or a binary file, not {type(target).__name__}")
    if not isinstance(target, Path) or is_special(target):
        with tempfile.TemporaryFile() as spool:
            yield Staged(spool, target, None)
        return
    target = Path(os.path.realpath(target))
    if target.is_dir() or not target.parent.is_dir():
        raise Invalid(f"cannot write {target}: give the path of a file in a directory that exists")
    mode = target.stat().st_mode & 0o777 if target.exists() else 0o666
    temporary = target.with_name(f".stele-{secrets.token_hex(8)}.part")
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            yield Staged(file, target, temporary)
    finally:
        temporary.unlink(missing_ok=True)
