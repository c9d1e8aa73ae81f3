"""Temporary files and locks that keep overlapping writers apart.

A process locks its draft, so a draft without a lock is abandoned. The next draft in the folder removes it.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import shutil
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

from stele.common.system import IS_UNIX, lock_file

if sys.platform != "win32" and IS_UNIX:
    import fcntl

is_draft = re.compile(r"\.stele-[0-9a-f]{16}\.tmp").fullmatch

_ATTEMPTS_MAX = 10
_LOCK_WAIT_S = 60
_LOCK_PAUSE_S = 0.05
_RENAMED_WITHIN_S = 60
_SMALL_FOLDER_FILES_MAX = 1000
_large_folders: deque[tuple[int, int]] = deque(maxlen=1024)
"""(device, inode) of folders too large to search for abandoned temporary files again on each write."""


@contextmanager
def draft_file(folder: Path, mode: int, dir_fd: int | None = None) -> Iterator[tuple[Path, BinaryIO]]:
    """A new, open file, which is deleted at the end unless it was renamed. Raises OSError."""
    remove_abandoned(folder, dir_fd)
    for _ in range(_ATTEMPTS_MAX):
        path = folder / f".stele-{os.urandom(8).hex()}.tmp"
        with ExitStack() as stack:
            file = stack.enter_context(open(path, "xb", opener=partial(os.open, mode=mode, dir_fd=dir_fd)))
            try:
                if _lock(path, file, dir_fd, stack):
                    yield path, file
                    return
            finally:
                with suppress(OSError):  # A failed flush must not hide the first error.
                    file.close()
                _remove(path, dir_fd)
    raise OSError(errno.EBUSY, "another process keeps deleting temporary files", str(folder))


@contextmanager
def draft_folder(parent: Path) -> Iterator[Path]:
    """Yield a private temporary folder. A locked, empty file beside it marks it as in use. Raises OSError."""
    with draft_file(parent, 0o600) as (path, _):
        path.with_suffix(".d").mkdir(0o700)
        yield path.with_suffix(".d")


def _lock(path: Path, file: BinaryIO, dir_fd: int | None, stack: ExitStack) -> bool:
    """Lock a new temporary file until `stack` closes. False if another process's cleanup got to it first."""
    if sys.platform != "win32" and IS_UNIX:
        descriptor = os.dup(file.fileno())  # The file is closed before it is renamed.
        stack.callback(os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.stat(path, dir_fd=dir_fd)
        except OSError as error:  # On a file system without locks, no draft counts as abandoned.
            return not isinstance(error, BlockingIOError | FileNotFoundError)
    return True


@contextmanager
def one_writer(path: Path) -> Iterator[None]:
    """Take turns with other processes that read and then replace `path`, or write several files for it.

    Raises TimeoutError. Where no lock is possible, as in a read-only folder, the block runs without one.
    """
    lock = path.parent / f".stele-{hashlib.sha256(os.fsencode(path.name)).hexdigest()[:16]}.lock"
    for _ in range(int(_LOCK_WAIT_S / _LOCK_PAUSE_S)):
        with ExitStack() as stack:
            if _try_lock(lock, stack):
                yield
                return
        time.sleep(_LOCK_PAUSE_S)
    raise TimeoutError(errno.ETIMEDOUT, "another command is writing it: wait for its end", str(path))


def _try_lock(lock: Path, stack: ExitStack) -> bool:
    """Hold a lock file, and delete it when `stack` closes. Returns False if another process has it."""
    try:
        if sys.platform != "win32" and IS_UNIX:
            descriptor = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o666)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            with suppress(FileNotFoundError):
                if os.path.samestat(lock.stat(), os.fstat(descriptor)):
                    stack.callback(_remove, lock, None)
                    return True
            return False  # The previous holder deleted it after it was opened.
        held = lock_file(lock)
        stack.callback(_remove, lock, None)
        stack.enter_context(held)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
    return True


def remove_abandoned(folder: Path, dir_fd: int | None = None) -> None:
    """Delete temporary files left by dead processes, where permitted. `dir_fd` is the opened folder."""
    place = folder if dir_fd is None else dir_fd
    try:
        found = os.stat(place)
        names = [] if (found.st_dev, found.st_ino) in _large_folders else os.listdir(place)
    except OSError:  # A drop folder can be written, but not listed.
        return
    if len(names) > _SMALL_FOLDER_FILES_MAX:
        _large_folders.append((found.st_dev, found.st_ino))
    for path in map(folder.joinpath, filter(is_draft, names)):
        with suppress(OSError), ExitStack() as stack:  # It is in use, gone, or another user's.
            if sys.platform != "win32" and IS_UNIX:
                descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=dir_fd)
                stack.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
                _remove(path, dir_fd)
            elif time.time() - path.stat().st_mtime > _RENAMED_WITHIN_S:
                _remove(path, dir_fd)


def _remove(path: Path, dir_fd: int | None) -> None:
    with suppress(OSError):  # It was renamed, or is open on Windows.
        os.unlink(path, dir_fd=dir_fd)
        shutil.rmtree(path.with_suffix(".d"), ignore_errors=True, dir_fd=dir_fd)
