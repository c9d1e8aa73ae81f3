"""Atomic replacement of files, and private files that other users must not read."""

from __future__ import annotations

import contextlib
import errno
import gzip
import os
import stat
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import BinaryIO

from stele.common.drafts import draft_file
from stele.common.errors import InputError
from stele.common.system import IS_UNIX, retry_in_use
from stele.encryption import Recipients
from stele.encryption.streams import Writable as Writable
from stele.encryption.streams import encrypting
from stele.format.api_token import key_id_of

_OWNER_AND_READABLE_BY_GROUP = stat.S_IRWXU | stat.S_IRGRP


def write_private(path: Path, content: bytes, *, owner_of: Path | None = None) -> None:
    """Like `write_whole`, for a file that only its owner can read (mode 0600)."""
    write_whole(path, content, mode=0o600, owner_of=owner_of)


def write_whole(path: Path, content: bytes, *, mode: int = 0o666, owner_of: Path | None = None) -> None:
    """Create or replace a file atomically. See `replacing` for the options."""
    with replacing(path, mode=mode, owner_of=owner_of) as file:
        file.write(content)


def write_together(contents: Mapping[Path, bytes | None], *, mode: int = 0o666) -> None:
    """Write and sync all files, rename them in order, and then delete those whose content is None.

    After a failure, the former files are put back. Call within `one_writer`. Raises OSError.
    """
    written = {path: content for path, content in contents.items() if content is not None}
    with contextlib.ExitStack() as undo:
        for path in contents:
            undo.callback(_put_back, path, _content_and_mode(path))
        with contextlib.ExitStack() as stack:
            for path, content in reversed(written.items()):
                file = stack.enter_context(replacing(path, mode=mode))
                file.write(content)
                file.flush()
                if not is_special(path):
                    os.fsync(file.fileno())
        for path in contents.keys() - written.keys():
            path.unlink(missing_ok=True)
        undo.pop_all()


def _content_and_mode(path: Path) -> tuple[bytes, int] | None:
    """The content and mode of a regular file; None if there is none that this process may read."""
    if is_special(path) or not path.is_file() or not os.access(path, os.R_OK):
        return None
    return path.read_bytes(), stat.S_IMODE(path.stat().st_mode)


def _put_back(path: Path, former: tuple[bytes, int] | None) -> None:
    if _content_and_mode(path) == former:
        return
    if former is None:
        path.unlink()
    else:
        content, mode = former
        write_whole(path, content, mode=mode)


def check_writable(path: Path) -> None:
    """Raise InputError if `write_whole` would fail. Call it before an act whose result goes to that file."""
    try:
        if is_special(path):
            return
        if path.is_dir():
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
        with draft_file(path.parent, 0o600) as (_, file):
            file.write(b"\n")  # A full disk may still have room for an empty file.
            file.flush()
        if not IS_UNIX and path.exists():
            retry_in_use(os.replace, path, path)  # Windows refuses this too if the file is open elsewhere.
    except OSError as error:
        raise InputError(f"cannot write {path}: {error.strerror or error}") from error


@contextlib.contextmanager
def replacing(
    path: Path,
    *,
    mode: int = 0o666,
    owner_of: Path | None = None,
    dir_fd: int | None = None,
    syncs: bool = True,
) -> Iterator[BinaryIO]:
    """A new file that is synced and renamed to `path`, unless the block raises. Raises OSError.

    Writers may overlap: the last to finish wins. Devices such as /dev/null, and pipes, are not replaced but
    written to, unless `path` is relative to `dir_fd`. Without `syncs`, a power failure can damage the file.

    As root, it copies owner, group and the group's read permission from `owner_of`, which may be the former
    file, so that other users' programs can read the file. Do not use this for root's secrets.
    """
    if dir_fd is None and is_special(path):
        with path.open("ab") as special:
            yield special
        return
    with draft_file(path.parent, mode, dir_fd) as (draft, file):
        if owner_of is not None:
            _leave_to_readers_of(owner_of, file.fileno())
        yield file
        file.flush()
        if syncs:
            os.fsync(file.fileno())
        file.close()
        put_in_place(draft, path, dir_fd, syncs=syncs)


def put_in_place(source: Path, path: Path, dir_fd: int | None = None, *, syncs: bool = True) -> None:
    """Give a synced file its final name, and sync the folder. Raises OSError."""
    if dir_fd is None:
        retry_in_use(os.replace, source, path)
    else:
        os.replace(source, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
    try:
        if syncs:
            sync_directory(path.parent, dir_fd)
    except OSError as error:
        # A drop folder cannot be opened, and some network file systems cannot sync a folder.
        if error.errno not in (errno.EACCES, errno.EPERM, errno.EINVAL, errno.ENOTSUP):
            raise


def has_content(path: Path) -> bool:
    """Whether writing to the path would replace a file that is not empty. Raises OSError."""
    return path.is_file() and not is_special(path) and path.stat().st_size > 0


def token_in(path: Path) -> str | None:
    """The key id of the API token in a file that a new token is to replace; None if there is no content.

    Raises FileExistsError for other content, which would be lost, and OSError.
    """
    if not has_content(path):
        return None
    with path.open("rb") as file:
        key_id = key_id_of(file.read(1024).decode(errors="replace").strip())
    if key_id is None:
        raise FileExistsError(f"{path} exists and has no API token: give another file")
    return key_id


def owned_by_other(directory: Path) -> str | None:
    """Why root must not write to a data directory, and the remedy; None if this process may.

    New files would belong to root, and the user whose program uses the directory could not open them.
    """
    if sys.platform == "win32" or not IS_UNIX or os.geteuid() != 0 or not directory.exists():
        return None
    found = directory.stat()
    if found.st_uid == 0:
        return None
    import pwd

    try:
        who = pwd.getpwuid(found.st_uid).pw_name
        prefix = f"runuser -u {who} --"
    except KeyError:
        who = f"uid {found.st_uid}"
        prefix = f"setpriv --reuid {found.st_uid} --regid {found.st_gid} --clear-groups --"
    return f"{directory} belongs to {who}, who cannot open root's files: put `{prefix}` before the command"


def is_special(path: Path) -> bool:
    """Whether the path is a device, a pipe, or an open descriptor."""
    if path.as_posix() in ("/dev/stdout", "/dev/stderr") or path.parent.as_posix() == "/dev/fd":
        return True  # Also if it is redirected to a file.
    return path.exists() and not path.is_file() and not path.is_dir()


def _leave_to_readers_of(model: Path, descriptor: int) -> None:
    """As root, copy owner, group and the group's read permission from another file."""
    if sys.platform == "win32" or not IS_UNIX or os.geteuid() != 0 or not model.exists():
        return
    found, own = model.stat(), os.fstat(descriptor)
    if (found.st_uid, found.st_gid) != (own.st_uid, own.st_gid):
        os.fchown(descriptor, found.st_uid, found.st_gid)
        os.fchmod(descriptor, stat.S_IMODE(own.st_mode) | found.st_mode & stat.S_IRGRP)


class NotPrivate(Exception):
    """The file of a private key is unreadable, or readable by others.

    The message has the remedy.
    """


def read_private(path: Path, size_bytes_max: int) -> bytes:
    """Read a private key's file, which must not be readable by others.

    Its group may read it, as in a Kubernetes Secret (root-owned, mode 0440), if this process is in the group.
    The group root may read it too, as for systemd's credentials, because its members can do so anyway. Raises
    NotPrivate.
    """
    try:
        with path.open("rb") as file:
            refusal = _exposure(path, os.fstat(file.fileno()))
            if refusal is not None:
                raise NotPrivate(refusal)
            return file.read(size_bytes_max)
    except PermissionError as error:
        raise NotPrivate(_unreadable(path, error)) from error
    except OSError as error:
        raise NotPrivate(f"{path} cannot be read: {error.strerror or error}") from error


def _exposure(path: Path, found: os.stat_result) -> str | None:
    """Why the file is too accessible, and the remedy; None if it is private."""
    if not IS_UNIX:  # Windows has access lists, and reports mode 0666 whatever they say.
        return None
    mode = stat.S_IMODE(found.st_mode)
    excess = mode & ~_OWNER_AND_READABLE_BY_GROUP
    if not excess and (not mode & stat.S_IRGRP or found.st_gid in {0, *_own_groups()}):
        return None
    if excess & stat.S_IRWXO:
        reason = "every user of this machine can open it"
    elif excess:
        reason = f"its group (gid {found.st_gid}) can change it"
    else:
        reason = f"its group (gid {found.st_gid}), which this process is not in, can read it"
    return f"{path} is open to others (mode {mode:04o}): {reason}; {_cure(path, found)}"


def _unreadable(path: Path, error: PermissionError) -> str:
    if sys.platform == "win32" or not IS_UNIX:
        return f"{path} cannot be read: {error.strerror}"
    try:
        found = path.stat()
    except OSError:  # A parent directory is not accessible.
        return f"{path} cannot be read by uid {os.geteuid()}: {error.strerror}"
    owner = (
        f"it belongs to uid {found.st_uid}, gid {found.st_gid} and has mode {stat.S_IMODE(found.st_mode):04o}"
    )
    return f"{path} cannot be read by uid {os.geteuid()}: {owner}; {_cure(path, found)}"


def _cure(path: Path, found: os.stat_result) -> str:
    """Return advice, such as a chmod command, that makes the file private but readable by this process."""
    if path.resolve().parent.name.startswith(".."):  # Kubernetes mounts Secrets like this.
        return "set defaultMode: 0440 on the Secret's volume, and fsGroup in the pod's securityContext"
    if sys.platform == "win32" or os.geteuid() in (0, found.st_uid):
        return f"chmod 600 {path}"
    if found.st_gid in _own_groups():
        return f"chmod 440 {path}"
    return f"chown {os.geteuid()} {path} && chmod 600 {path}"


def _own_groups() -> set[int]:
    if sys.platform == "win32":
        return set()
    return {os.getegid(), *os.getgroups()}


def sync_directory(path: Path, dir_fd: int | None = None) -> None:
    """Sync a directory, so that a new file name survives a power failure."""
    if IS_UNIX:  # Windows cannot open a directory.
        descriptor = os.open(path, os.O_RDONLY, dir_fd=dir_fd)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


@contextlib.contextmanager
def destination(
    path: str | None, *, mode: int = 0o666, recipients: Recipients | None = None
) -> Iterator[Writable]:
    """Standard output, or a file.

    The file appears under its name only when it is complete and synced. Devices and pipes are written to.
    A symbolic link stays, and its target is replaced. A file named .gz is compressed, and then encrypted for
    any `recipients`; with these, it may also be named .gz.age.
    """
    if path is None or path == "-":
        with encrypting(sys.stdout.buffer, recipients) as out:
            yield out
        sys.stdout.buffer.flush()
        return
    try:
        is_file = not is_special(Path(path))
        target = Path(os.path.realpath(path) if is_file else path)
        with replacing(target, mode=mode) as file, encrypting(file, recipients) as out:
            if is_file and path.endswith((".gz", ".gz.age") if recipients else ".gz"):
                with gzip.GzipFile("", fileobj=out, mode="wb") as packed:
                    yield packed
            else:
                yield out
    except OSError as error:
        raise InputError(f"cannot write {path}: {error.strerror or error}") from error
