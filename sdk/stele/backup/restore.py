"""Verify backups, and restore one to a data directory."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from stele.backup.directory import new_file, open_folder
from stele.backup.mark import RESTORE_MARK
from stele.backup.repository import Backup, BackupArchived, BackupFile, BackupInvalid, Repository, files_of
from stele.common.files import owned_by_other
from stele.common.local_paths import local_path
from stele.encryption import DecryptionFailed, Identities, IdentityNeeded
from stele.encryption.streams import decrypted

_STORE = "store"
_PART = "restoring"
_FILES_AT_ONCE = 4

_Content = Callable[[BackupFile], Iterator[bytes]]


class NotEmpty(Exception):
    """The target of a restore holds a database, or another restore is writing one."""


class NotWritten(Exception):
    """The target of a restore cannot be written: its disk is full, or it belongs to another user."""


class SharedFiles:
    """The files of several backups, each once."""

    def __init__(self, repository: Repository, backups: Iterable[Backup]) -> None:
        self._repository = repository
        self._backups = list(backups)
        self._users: dict[tuple[str, BackupFile], int] = {}
        """For each database and file, a bit mask of the places in `_backups` that need the file."""
        for place, backup in enumerate(self._backups):
            for _, file in files_of([backup]):
                key = backup.database, file
                self._users[key] = self._users.get(key, 0) | 1 << place
        self.size_bytes = sum(file.stored.size_bytes for _, file in self._users)
        self.damaged: set[str] = set()
        """Ids of the backups found to have a missing or changed file. Files in cold storage do not count."""

    def damage(self, progress: Callable[[int], None]) -> Iterator[tuple[str, set[str]]]:
        """Read all files and check their hashes.

        For each damaged one, yields what is wrong and the ids of the backups that need it. `progress` gets
        the size of each chunk. Raises RepositoryFailed.
        """
        for (_, file), users in self._users.items():
            try:
                for piece in self._repository.read(self._backups[users.bit_length() - 1], file):
                    progress(len(piece))
            except BackupInvalid as error:
                # Some may have been pruned since the start, with the file.
                needed_by = {each.id for place, each in enumerate(self._backups) if users >> place & 1}
                needed_by.intersection_update(self._repository.manifests())
                if not isinstance(error, BackupArchived):
                    self.damaged |= needed_by
                if needed_by:
                    yield str(error), needed_by


def restore(
    repository: Repository,
    backup: Backup,
    directory: Path,
    progress: Callable[[int], None],
    *,
    identities: Identities | Iterable[str | os.PathLike[str]] | None = None,
) -> None:
    """Write a backup's database to a new data directory. Then run `steled recover`.

    The directory gets its name only after everything was verified and synced. Raises NotEmpty, NotWritten,
    BackupInvalid, RepositoryFailed, and IdentityNeeded unless `identities` open an encrypted backup.
    """
    directory = Path(local_path(directory, NotWritten))
    keys = Identities.read(identities or ())
    if backup.recipients and not keys:
        raise IdentityNeeded(f"the backup {backup.id} is encrypted: {_identity_advice(backup)}")
    refusal = owned_by_other(directory)
    if refusal is not None:
        raise NotWritten(refusal)
    try:
        _restore(partial(_content, repository, backup, keys), backup, directory, progress)
    except BackupInvalid:
        repository.check_not_pruned(backup)
        raise
    except OSError as error:
        raise NotWritten(
            f"{error.filename or directory}: {error.strerror}; the backup has {backup.size_bytes} bytes"
        ) from error


def _identity_advice(backup: Backup) -> str:
    return f"give --identity with the secret key of {' or '.join(backup.recipients)}"


def _content(
    repository: Repository, backup: Backup, identities: Identities, file: BackupFile
) -> Iterator[bytes]:
    """The plaintext of a file in chunks. Raises BackupInvalid, IdentityNeeded and RepositoryFailed."""
    stored = repository.read(backup, file)
    if not file.encrypted:
        yield from stored
        return
    path, hashed = backup.path_of(file), hashlib.sha256()
    try:
        for piece in decrypted(stored, identities, path):
            hashed.update(piece)
            yield piece
    except IdentityNeeded as error:
        deque(stored, maxlen=0)  # Only the file's hash tells a damaged header from a wrong key.
        raise IdentityNeeded(
            f"no given identity opens the backup {backup.id}: {_identity_advice(backup)}"
        ) from error
    except DecryptionFailed as error:
        raise BackupInvalid(str(error)) from error
    if hashed.hexdigest() != file.sha256:
        raise BackupInvalid(f"{path} decrypts to another content than the backup has recorded")


def _restore(content: _Content, backup: Backup, directory: Path, progress: Callable[[int], None]) -> None:
    if (directory / _STORE).exists():
        raise NotEmpty(
            f"{directory / _STORE} is a database already. Keep it: it may have writes that the backup lacks. "
            "If a majority of its cluster is intact, run steled repair instead of a restore. Otherwise "
            "restore into another directory, and run steled recover"
        )
    part = directory / _PART
    directory.mkdir(parents=True, exist_ok=True)
    with open_folder(directory, _PART, create=True) as folder:
        _lock(folder, part)
        _empty(folder)  # A killed restore may have left files.
        try:
            _write(content, backup, folder, progress)
        except BaseException:
            _empty(folder)
            part.rmdir()
            raise
        part.rename(directory / _STORE)
    for each in (directory / _STORE, directory):
        descriptor = os.open(each, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def _lock(folder: int, part: Path) -> None:
    """Keep other restores out until `folder` is closed. Raises NotEmpty."""
    try:
        fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        raise NotEmpty(f"another restore is writing to {part}: wait for it to finish, or stop it") from error


def _empty(folder: int) -> None:
    for each in list(os.scandir(folder)):
        if each.is_dir(follow_symlinks=False):  # `steled restore` works in a subfolder.
            shutil.rmtree(each.name, dir_fd=folder)
        else:
            os.unlink(each.name, dir_fd=folder)


def _write(content: _Content, backup: Backup, folder: int, progress: Callable[[int], None]) -> None:
    """Write several files at once, so that reads, hashes and syncs overlap."""
    stopped, reporting = threading.Event(), threading.Lock()

    def write(file: BackupFile) -> None:
        with new_file(folder, file.name) as target:
            for piece in content(file):
                if stopped.is_set():
                    return
                target.write(piece)
                with reporting:
                    progress(len(piece))
            target.flush()
            os.fsync(target.fileno())

    threads = ThreadPoolExecutor(_FILES_AT_ONCE)
    try:
        deque(threads.map(write, backup.files), maxlen=0)
    finally:
        stopped.set()
        threads.shutdown(cancel_futures=True)
    with new_file(folder, RESTORE_MARK) as mark:
        os.fsync(mark.fileno())
