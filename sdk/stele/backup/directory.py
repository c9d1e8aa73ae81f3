"""List, write and delete files below a directory without following links.

obstore follows symbolic links. These functions work relative to descriptors, so a folder that is replaced
by a link meanwhile is not followed either. `root` itself may be a link. All raise OSError.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, NamedTuple

from stele.common.files import replacing


class StoredFile(NamedTuple):
    """A file in a backup directory or object store. `modified_s` is seconds since the epoch."""

    path: str
    size_bytes: int
    modified_s: float


@contextmanager
def open_folder(root: Path, folder: str, *, create: bool = False) -> Iterator[int]:
    """A descriptor of a folder below `root`. `create` makes a missing folder."""
    with ExitStack() as opened:
        descriptor = os.open(root, os.O_RDONLY | os.O_DIRECTORY)
        opened.callback(os.close, descriptor)
        for name in folder.split("/"):
            root /= name
            if create:
                with suppress(FileExistsError):
                    os.mkdir(name, 0o700, dir_fd=descriptor)
            try:
                descriptor = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=descriptor)
            except OSError as error:
                if root.is_symlink():
                    why = "replace this symbolic link with a directory"
                    raise OSError(errno.ELOOP, why, str(root)) from error
                raise
            opened.callback(os.close, descriptor)
        yield descriptor


def list_files(root: Path, folder: str) -> Iterator[StoredFile]:
    """The regular files in a folder and its subfolders, if it exists."""
    with suppress(FileNotFoundError), open_folder(root, folder) as top:
        for parent, _, names, descriptor in os.fwalk(dir_fd=top):
            for name in names:
                with suppress(FileNotFoundError):  # It was renamed or pruned since it was listed.
                    found = os.lstat(name, dir_fd=descriptor)
                    if stat.S_ISREG(found.st_mode):
                        yield StoredFile(Path(folder, parent, name).as_posix(), found.st_size, found.st_mtime)


def find_files(root: Path, folder: str, paths: Iterable[str]) -> Iterator[StoredFile]:
    """The regular files among `paths`, which all lie directly in `folder`."""
    with suppress(FileNotFoundError), open_folder(root, folder) as descriptor:
        for path in paths:
            with suppress(FileNotFoundError):
                found = os.lstat(path.rpartition("/")[2], dir_fd=descriptor)
                if stat.S_ISREG(found.st_mode):
                    yield StoredFile(path, found.st_size, found.st_mtime)


def delete_file(root: Path, path: str) -> None:
    """Delete a file, if it exists."""
    folder, _, name = path.rpartition("/")
    with suppress(FileNotFoundError), open_folder(root, folder) as descriptor:
        os.unlink(name, dir_fd=descriptor)


def new_file(folder: int, name: str) -> BinaryIO:
    """Open a new, private file for writing. Fails if the name exists, also as a link."""
    return open(name, "xb", opener=partial(os.open, mode=0o600, dir_fd=folder))


@contextmanager
def replace_file(root: Path, path: str) -> Iterator[BinaryIO]:
    """Write a temporary file, and rename it to `path` unless there is an exception."""
    folder, _, name = path.rpartition("/")
    with (
        open_folder(root, folder, create=True) as descriptor,
        replacing(Path(name), mode=0o600, dir_fd=descriptor) as file,
    ):
        yield file
