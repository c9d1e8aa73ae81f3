"""Calls that differ between Linux, macOS and Windows (docs/reference/platforms.md).

The code asks whether a call exists, so that tests on Linux can take each branch. The additional comparisons
with `sys.platform` let mypy skip the branches of other platforms.
"""

from __future__ import annotations

import errno
import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

try:
    import fcntl
except ImportError:
    IS_UNIX = False
else:
    IS_UNIX = hasattr(signal, "SIGHUP") and hasattr(os, "geteuid")

_IN_USE_PAUSE_S = 0.05
_IN_USE_ATTEMPTS_MAX = 20


def needs_unix(what: str) -> str:
    """The error message that says that the feature `what` is unavailable on Windows."""
    return f"{what} does not run on Windows; use Linux, for example in WSL or a container"


def lock_file(path: Path) -> ExitStack:
    """Create and lock an empty file, until the result is closed or the process ends.

    Raises BlockingIOError if it is locked already, and other OSErrors.
    """
    with ExitStack() as stack:
        if sys.platform != "win32" and IS_UNIX:
            file = stack.enter_context(path.open("ab"))
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # Closing the file would not unlock it while a child forked meanwhile has a copy.
            stack.callback(fcntl.flock, file, fcntl.LOCK_UN)
        else:
            _lock_with_sqlite(path, stack)
        return stack.pop_all()


def _lock_with_sqlite(path: Path, stack: ExitStack) -> None:
    """Lock a file through an exclusive SQLite transaction, until `stack` closes.

    SQLite takes the kernel's lock on every system, and an empty file is a valid database.
    """
    import sqlite3

    try:
        database = sqlite3.connect(path, timeout=_IN_USE_PAUSE_S, check_same_thread=False)
        stack.enter_context(closing(database))
        database.execute("PRAGMA journal_mode = OFF")
        database.execute("BEGIN EXCLUSIVE")
    except sqlite3.DatabaseError as error:
        if error.sqlite_errorcode == sqlite3.SQLITE_BUSY:
            raise BlockingIOError(errno.EAGAIN, "another process has locked it", str(path)) from error
        raise OSError(errno.EIO, str(error), str(path)) from error


def retry_in_use(call: Callable[..., T], *arguments: object) -> T:
    """Run `call`, retrying on the PermissionError that Windows raises for a file in use elsewhere."""
    if IS_UNIX:
        return call(*arguments)
    for _ in range(_IN_USE_ATTEMPTS_MAX):
        try:
            return call(*arguments)
        except PermissionError:
            time.sleep(_IN_USE_PAUSE_S)
    try:
        return call(*arguments)
    except PermissionError as error:
        error.strerror = f"{error.strerror} (another program may have the file open)"
        raise


def limit_memory(size_bytes: int, *, data_only: bool = False) -> None:
    """Lower the limit of this process's address space, or of its data. Only Linux enforces these."""
    if sys.platform != "win32":
        with suppress(ImportError, ValueError, OSError):  # macOS refuses them.
            import resource

            kind = resource.RLIMIT_DATA if data_only else resource.RLIMIT_AS
            given = [each for each in resource.getrlimit(kind) if each != resource.RLIM_INFINITY]
            lowest_bytes = min([size_bytes, *given])
            resource.setrlimit(kind, (lowest_bytes, lowest_bytes))
