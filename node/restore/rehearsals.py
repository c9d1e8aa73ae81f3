"""The file of rehearsals, in which `steled check-backup` records the data that has passed all checks.

A digest names the data exactly. It covers a manifest, and so the hash of each file, and each replayed entry.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import msgspec

from stele.backup.rehearsed import locking
from stele.backup.repository import Backup
from stele.common.files import write_whole

SEED = b"stele rehearsal 1\n"
"""Change this with each new check of fsck or the verifier, so that earlier rehearsals no longer count."""
_LINES_MAX = 10_000
"""Only the newest lines are read."""
_LINE_SIZE_BYTES_MAX = 1_024


class Rehearsal(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of the file. `manifest` is the digest before the replay, and `digest` the one after it."""

    backup: str
    manifest: str
    digest: str
    complete_until: str
    checked_at: str
    is_base: bool = False
    """Whether the backup was made from a kept copy. No segment proves such a base, only this line."""


def digest_of(backup: Backup) -> str:
    """Raises RepositoryFailed."""
    whole = msgspec.structs.replace(backup, files=tuple(backup.files))
    return hashlib.sha256(SEED + msgspec.json.encode(whole)).hexdigest()


def extended(digest: str, entry: bytes) -> str:
    return hashlib.sha256(digest.encode() + entry).hexdigest()


def record(path: Path, rehearsal: Rehearsal) -> None:
    """Append to the file. A base also cuts it to the lines that are read. Raises OSError."""
    line = msgspec.json.encode(rehearsal) + b"\n"
    with appending(path) as file:
        if rehearsal.is_base and len(lines := _lines(file)) >= _LINES_MAX:
            _replace(path, [*lines[1 - _LINES_MAX :], line.rstrip()])
            return
        size_bytes = file.seek(0, os.SEEK_END)
        is_torn = size_bytes > 0 and os.pread(file.fileno(), 1, size_bytes - 1) != b"\n"
        file.write(b"\n" * is_torn + line)
        os.fsync(file.fileno())


def withdraw_bases(path: Path) -> None:
    """Delete the lines of all bases that were made from a kept copy. Raises OSError."""
    with appending(path) as file:
        _replace(path, [msgspec.json.encode(each) for each in _decoded(file) if not each.is_base])


@contextmanager
def appending(path: Path) -> Iterator[BinaryIO]:
    """Open or create the file. Writers lock its folder, because they may replace it. Raises OSError."""
    with (
        locking(path.resolve().parent, fcntl.LOCK_EX),
        open(os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644), "r+b", buffering=0) as file,
    ):
        yield file


def _replace(path: Path, lines: list[bytes]) -> None:
    write_whole(path.resolve(), b"".join(each + b"\n" for each in lines), mode=0o644)


def _lines(file: BinaryIO) -> list[bytes]:
    file.seek(max(0, file.seek(0, os.SEEK_END) - _LINES_MAX * _LINE_SIZE_BYTES_MAX))
    return file.read(_LINES_MAX * _LINE_SIZE_BYTES_MAX).splitlines()


def _decoded(file: BinaryIO) -> list[Rehearsal]:
    found = []
    for line in _lines(file):
        with suppress(msgspec.MsgspecError, UnicodeDecodeError):  # The report says what is used.
            found.append(msgspec.json.decode(line, type=Rehearsal))
    return found[-_LINES_MAX:]


def is_within(path: Path, place: str) -> bool:
    """Whether a file lies in a destination, where a forger could write to it too."""
    return path.resolve().is_relative_to(Path(place.removeprefix("file://")).resolve())


def read_rehearsals(path: Path, place: str, warn: Callable[[str], None]) -> list[Rehearsal]:
    """The file's rehearsals, oldest first. An unusable file or line has none."""
    if is_within(path, place):
        warn(f"--rehearsals: {path} is not trusted, because it lies in {place}")
        return []
    try:
        with path.open("rb") as file:
            return _decoded(file)
    except OSError as error:
        warn(f"--rehearsals: {path}: {error.strerror or error}")
        return []
