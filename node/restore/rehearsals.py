"""The file of rehearsals, in which `steled check-backup` records the data that has passed all checks.

A digest names the data exactly. It covers a manifest, and so the hash of each file, and each replayed entry.
"""

from __future__ import annotations

import hashlib
import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from stele.backup.repository import Backup

_SEED = b"stele rehearsal 1\n"
"""Change this with each new check of fsck or the verifier, so that earlier rehearsals no longer count."""
_LINES_MAX = 10_000
"""Only the newest lines are read."""
_LINE_SIZE_BYTES_MAX = 1_024


class Rehearsal(msgspec.Struct, frozen=True):
    """A line of the file. `manifest` is the digest before the replay, and `digest` the one after it."""

    backup: str
    manifest: str
    digest: str
    complete_until: str
    checked_at: str


def digest_of(backup: Backup) -> str:
    """Raises RepositoryFailed."""
    whole = msgspec.structs.replace(backup, files=tuple(backup.files))
    return hashlib.sha256(_SEED + msgspec.json.encode(whole)).hexdigest()


def extended(digest: str, entry: bytes) -> str:
    return hashlib.sha256(digest.encode() + entry).hexdigest()


@contextmanager
def recording(path: Path) -> Iterator[Callable[[Rehearsal], None]]:
    """Open or create the file, and yield a function that appends to it. Raises OSError."""
    with open(os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644), "r+b", buffering=0) as file:

        def append(rehearsal: Rehearsal) -> None:
            size_bytes = file.seek(0, os.SEEK_END)
            is_torn = size_bytes > 0 and os.pread(file.fileno(), 1, size_bytes - 1) != b"\n"
            file.write(b"\n" * is_torn + msgspec.json.encode(rehearsal) + b"\n")
            os.fsync(file.fileno())

        yield append


def is_within(path: Path, place: str) -> bool:
    """Whether a file lies in a destination, where a forger could write to it too."""
    return path.resolve().is_relative_to(Path(place.removeprefix("file://")).resolve())


def read_rehearsals(path: Path, place: str, warn: Callable[[str], None]) -> list[Rehearsal]:
    """The file's rehearsals, oldest first. An unusable file or line has none."""
    if is_within(path, place):
        warn(f"--rehearsals: {path} is not trusted, because it lies in {place}")
        return []
    found = deque[Rehearsal](maxlen=_LINES_MAX)
    try:
        with path.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - _LINES_MAX * _LINE_SIZE_BYTES_MAX))
            for line in file.read(_LINES_MAX * _LINE_SIZE_BYTES_MAX).splitlines():
                with suppress(msgspec.MsgspecError, UnicodeDecodeError):  # The report says what is used.
                    found.append(msgspec.json.decode(line, type=Rehearsal))
    except OSError as error:
        warn(f"--rehearsals: {path}: {error.strerror or error}")
    return [*found]
