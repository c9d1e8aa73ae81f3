"""The files, locks and socket of a local ledger's folder."""

from __future__ import annotations

import fcntl
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import msgspec

from stele.wire.errors import FolderUnusable

KEYS = Path("keys")
"""The subfolder with the keys and the identity file. A restore needs only this and the database backup."""
IDENTITY = KEYS / "identity.json"
USERS = "users"
LOG = "node.log"

START_TIMEOUT_S = 60.0
"""How long a client waits for the folder's server process to start up or shut down, unless it converts."""
POLL_S = 0.01

READY = b"ready"
"""Sent by launcher.py when the server accepts connections. Any other message describes a failure."""


class Identity(msgspec.Struct, frozen=True):
    """A local folder's permanent settings: cluster name, default ledger, and public keys (`policy`)."""

    cluster: str
    ledger: str
    policy: str = ""


def read_identity(folder: int, file: Path = IDENTITY) -> Identity | None:
    """Read a folder's cluster name, default ledger and public keys; None if the file is missing.

    `folder` is a directory descriptor. Raises OSError and FolderUnusable.
    """
    try:
        with open(file, "rb", opener=partial(os.open, dir_fd=folder)) as opened:
            return msgspec.json.decode(opened.read(), type=Identity)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except ValueError as error:
        raise FolderUnusable(f"{file} is damaged ({error}); restore it from your copy of {KEYS}/") from error


def open_folder(path: Path) -> int:
    """A descriptor of the folder. Raises OSError, and FolderUnusable if another user owns it."""
    if (owner := path.stat().st_uid) != os.geteuid():
        raise FolderUnusable(f"it belongs to the user with id {owner}; open it as that user")
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY)


def locked(folder: int, name: str, *, shared: bool) -> int | None:
    """A descriptor that holds the lock of `name` in the folder; None if the lock is taken. Raises OSError.

    Closing it releases the lock. Never unlock it: a forked child shares the lock.
    """
    descriptor = os.open(name, os.O_CREAT if shared else os.O_RDONLY, 0o600, dir_fd=folder)
    try:
        fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return None
    return descriptor


@contextmanager
def _keys_locked(folder: int, mode: int) -> Iterator[None]:
    descriptor = os.open(KEYS, os.O_RDONLY, dir_fd=folder)
    try:
        fcntl.flock(descriptor, mode)
        yield
    finally:
        fcntl.flock(descriptor, fcntl.LOCK_UN)  # A forked child must not keep the lock.
        os.close(descriptor)


@contextmanager
def converting(folder: int) -> Iterator[None]:
    """Tell clients that the node converts its store, so that they wait longer. Raises OSError.

    The sign is a lock on the keys' subfolder, which a killed node cannot leave behind.
    """
    with _keys_locked(folder, fcntl.LOCK_EX):
        yield


def is_converting(folder: int) -> bool:
    """Whether a node converts the folder's store. Raises OSError."""
    try:
        with _keys_locked(folder, fcntl.LOCK_SH | fcntl.LOCK_NB):
            return False
    except BlockingIOError:
        return True
    except FileNotFoundError:
        return False


def socket_path(folder: int) -> Path:
    """Where the folder's node listens. Raises OSError and FolderUnusable.

    TMPDIR and XDG_RUNTIME_DIR would not do: they differ between a user's shell, services and cron jobs.
    """
    place = Path(os.environ.get("STELE_SOCKET_DIR") or f"/tmp/stele-{os.geteuid()}")  # noqa: S108
    if not place.is_absolute():
        raise FolderUnusable(f"STELE_SOCKET_DIR must be an absolute path, not {place}")
    place.mkdir(mode=0o700, exist_ok=True)
    found = place.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid() or found.st_mode & 0o077:
        raise FolderUnusable(
            f"{place}, the directory for its socket, is not private; it must be yours, with mode 700. "
            "STELE_SOCKET_DIR can name another directory"
        )
    own = os.fstat(folder)
    return place / f"{own.st_dev:x}-{own.st_ino:x}"
