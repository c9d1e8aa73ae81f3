"""The client's side of attachments: the file that is uploaded, and the one that a download fills.

An open file is read from its present position. A failed or cancelled call restores that position, and so does
`transact` before it runs a function again. A stream that cannot seek is copied to a temporary file, which a
repeated call with the same stream object reads, until one call succeeds. After a success, the file or stream
is at the end of the stored part. A later call that finds no further bytes raises Invalid.

The client reads a file again before the commit, and refuses it if it has changed. It cannot notice a program
that pauses its writing for the whole upload.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import mimetypes
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, TypeAlias

from stele.client.documents.outside_writes import before_rerun
from stele.client.errors import Invalid
from stele.common.errors import InputError
from stele.common.files import is_special, replacing
from stele.common.local_paths import local_path
from stele.common.user_files import UserFile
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


@dataclass(frozen=True)
class Source:
    """A file opened for upload as an attachment, with its name and media type."""

    name: str
    media_type: str
    file: UserFile

    @property
    def chunks(self) -> int:
        return -(-self.file.size_bytes // CHUNK_SIZE_BYTES)

    def chunk_size_bytes(self, number: int) -> int:
        return min(CHUNK_SIZE_BYTES, self.file.size_bytes - number * CHUNK_SIZE_BYTES)


@asynccontextmanager
async def sources_of(files: Sequence[File], *, refuse_growth: bool) -> AsyncIterator[list[Source]]:
    """Context manager: open files for upload, and compute their sizes and hashes.

    After an exception, each stream is rewound to its initial position. Raises Invalid and OSError.
    """
    names = [await asyncio.to_thread(_names_of, each) for each in files]
    if len({name for name, _ in names}) < len(names):
        raise Invalid("the files of one commit must differ in name")
    opened: dict[int, UserFile] = {}  # One open file may be given under several names.
    try:
        with ExitStack() as stack:
            for each, (name, _) in zip(files, names, strict=True):
                if id(each.source) not in opened:
                    stream = await asyncio.to_thread(_stream_of, each.source, stack)
                    file = stack.enter_context(UserFile(stream, name, refuse_growth=refuse_growth))
                    opened[id(each.source)] = file
                    await asyncio.to_thread(file.measure, FILE_SIZE_BYTES_MAX)
                    if stream is each.source:
                        before_rerun(file.rewind, stream)
            yield [Source(*named, opened[id(each.source)]) for each, named in zip(files, names, strict=True)]
    except InputError as error:
        raise Invalid(str(error)) from error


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


def _stream_of(source: Content, stack: ExitStack) -> IO[bytes]:
    if isinstance(source, bytes | bytearray | memoryview):
        return io.BytesIO(source)
    if isinstance(source, str | os.PathLike):
        source = stack.enter_context(open(local_path(source, Invalid), "rb"))  # noqa: SIM115
    if not hasattr(source, "read") or not isinstance(source.read(0), bytes):
        raise Invalid(f"a source is a path, bytes or a binary file, not {type(source).__name__}")
    return source


class Staged:
    """A download that reaches its destination only with `publish`. Its methods block, and raise OSError."""

    def __init__(self, file: IO[bytes], publish: Callable[[], None]) -> None:
        self._file = file
        self.publish = publish
        self._digest = hashlib.sha256()
        self.size_bytes = 0

    @property
    def sha256(self) -> str:
        return self._digest.hexdigest()

    def write(self, piece: bytes) -> None:
        self._file.write(piece)
        self._digest.update(piece)
        self.size_bytes += len(piece)


def _copy(spool: IO[bytes], destination: Path | IO[bytes]) -> None:
    spool.seek(0)
    with ExitStack() as stack:
        out = stack.enter_context(replacing(destination)) if isinstance(destination, Path) else destination
        shutil.copyfileobj(spool, out, CHUNK_SIZE_BYTES)


@contextmanager
def staged(destination: Place) -> Iterator[Staged]:
    """Yield a temporary file for a download, in the destination's folder if that is a regular file path.

    The body of the `with` statement must call `publish()` or raise. Raises Invalid.
    """
    target = (
        Path(local_path(destination, Invalid)) if isinstance(destination, str | os.PathLike) else destination
    )
    if not isinstance(target, Path) and (not hasattr(target, "write") or hasattr(target, "encoding")):
        raise Invalid(f"a destination is a path or a binary file, not {type(target).__name__}")
    if not isinstance(target, Path) or is_special(target):
        with tempfile.TemporaryFile() as spool:
            yield Staged(spool, partial(_copy, spool, target))
        return
    target = Path(os.path.realpath(target))
    if target.is_dir() or not target.parent.is_dir():
        raise Invalid(f"cannot write {target}: give the path of a file in a directory that exists")
    mode = target.stat().st_mode & 0o777 if target.exists() else 0o666
    with ExitStack() as stack:
        yield Staged(stack.enter_context(replacing(target, mode=mode)), stack.close)
