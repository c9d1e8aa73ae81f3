"""A node's data directory, and how a snapshot replaces the database in it.

    store/        the database
    synced        how far it was synced (sync_mark.py)
    closed        shows that a local ledger's node has ended cleanly (clean_end.py)
    rejoin        shows that a database was lost or set aside here (`must_rejoin`); never deleted
    unchecked     shows that index trees from a snapshot await their check (node/upkeep/scrub_adopted.py)
    checkpoint/   a copy of it that followers fetch (hard links)
    backup/       a copy of it that a client fetches (hard links)
    received/     the part of another node's copy that was received
    completing/   a copy of store/ that gets the received rows; on a node without data, the received copy
    ….tmp/        RocksDB's name for checkpoint/, backup/ or completing/ until it has made all links
    next/         the completed copy, which replaces store/ when the store is opened
    former/       a database that was replaced, being deleted
    restoring/    the part of a backup that `steled restore` or `stele backup restore` has written
    damaged-…/    a database that was set aside (`set_aside`), with the time; never deleted automatically
    kept-…/       the same for a database that may have writes which the cluster lacks
    found-…/      an operator's files that were in backup/ or checkpoint/; they are never deleted
    lock          held by the process that uses the directory

Each step from received/ on is one rename, synced before the next. After a power cut at any moment, the next
start finds either the former database whole, or next/, which is whole because it was synced before it got
that name.

A database that an operator has given the name of a temporary folder is renamed to kept-…, and not deleted.
"""

from __future__ import annotations

import fcntl
import logging
import os
import re
import shutil
import tempfile
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from stele.common.files import owned_by_other, sync_directory
from storage import limits
from storage.errors import (
    DiskSpaceShort,
    FormatUnknown,
    NotAStore,
    OwnedByOther,
    RestoreUnfinished,
    RewriteDeferred,
    StoreDamaged,
    StoreInUse,
)
from storage.versions.earlier_checks import found_checks, is_earlier_check, remove_found_checks

STORE = "store"
SYNCED = "synced"
CLOSED = "closed"
REJOIN = "rejoin"
UNCHECKED = "unchecked"
CHECKPOINT = "checkpoint"
BACKUP = "backup"
RECEIVED = "received"
COMPLETING = "completing"
NEXT = "next"
FORMER = "former"
RESTORING = "restoring"
LOCK = "lock"
ASIDE = "damaged-"
KEPT = "kept-"
FOUND = "found-"
_TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_FILE_OF_ROCKSDB = re.compile(
    r"\d{6,}\.(sst|log|blob|dbtmp)|(MANIFEST|OPTIONS)-\d+(\.dbtmp)?|CURRENT|IDENTITY|LOCK(\.\w+)?"
    r"|LOG(\.old\.\d+)?|rocksdict-config\.json"
)

TAG = "LOCK.synced"
"""An empty file in a database's folder that shows that its syncs were tracked (sync_mark.py).

Plain copies of the folder include this file, but backups and snapshots do not. Earlier releases leave a stale
`synced` file behind when they install a backup or snapshot. Without this tag, that stale file is ignored.
"""

CHECK_PREFIX = "LOCK."
"""Begins the name of a folder in which a copy's table is checked (`engine.check_table_file`).

Every release takes such a name for a file of RocksDB, and so deletes the folder with the copy.
"""

_STAGED = tuple(f"{name}.tmp" for name in (CHECKPOINT, BACKUP, COMPLETING))

COPIES = (CHECKPOINT, BACKUP, RECEIVED, COMPLETING, NEXT, FORMER, *_STAGED)

Step = Callable[[str], None]


def nothing(_step: str) -> None:
    """The default hook before each step of a database swap. Tests pass one that stops the process."""


def sync_tree(path: Path) -> None:
    """Syncs every file in `path`, and the directory itself. Raises OSError."""
    for each in path.iterdir():
        descriptor = os.open(each, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    sync_directory(path)


def remove(path: Path) -> None:
    """Deletes a directory with all that is in it, if it is there."""
    if path.exists():
        shutil.rmtree(path)


def remove_copy(folder: Path) -> None:
    """Deletes a copy such as backup/, but saves any files that an operator has put there. Raises OSError."""
    foreign = [
        each
        for each in folder.glob("*")
        if not _FILE_OF_ROCKSDB.fullmatch(each.name) and not is_earlier_check(each)
    ]
    if foreign and not folder.is_symlink():  # `remove` refuses a link, and leaves its target alone.
        saved = Path(tempfile.mkdtemp(prefix=f"{FOUND}{folder.name}-", dir=folder.parent))
        for each in foreign:
            each.rename(saved / each.name)
        sync_directory(saved)
        logging.getLogger(__name__).warning(
            "%s is a temporary folder of the node, so your files there were moved to %s", folder, saved
        )
    remove(folder)


def free_size_bytes(path: Path) -> int:
    """Free space on the disk of `path` for a process like this one. Raises OSError."""
    status = os.statvfs(path)
    return status.f_bavail * status.f_frsize


def check_room_to_start(path: Path) -> None:
    """Raises DiskSpaceShort when a node would soon fail for want of space, and OSError."""
    free = free_size_bytes(path)
    if free < limits.START_DISK_FREE_SIZE_BYTES_MIN:
        raise DiskSpaceShort(
            f"{free >> 20} MiB are free in {path}; a node starts with "
            f"{limits.START_DISK_FREE_SIZE_BYTES_MIN >> 20} MiB or more"
        )


def check_room(path: Path, size_bytes: int) -> None:
    """Raises DiskSpaceShort when the disk of `path` would be short of space with `size_bytes` more."""
    free = free_size_bytes(path)
    if free - size_bytes < limits.SNAPSHOT_DISK_FREE_SIZE_BYTES_MIN:
        raise DiskSpaceShort(
            f"{free >> 20} MiB are free in {path}; a snapshot needs {size_bytes >> 20} MiB and "
            f"{limits.SNAPSHOT_DISK_FREE_SIZE_BYTES_MIN >> 20} MiB must stay free"
        )


def check_owner(path: Path) -> None:
    """Raises OwnedByOther if this process runs as root and another user owns the data directory.

    The node, which runs as that user, could not open the files that root creates.
    """
    database = path / STORE
    refusal = owned_by_other(database if database.exists() else path)
    if refusal is not None:
        raise OwnedByOther(refusal)


class DirectoryLock:
    """Keeps other processes out of a data directory, which is made when it is missing, until `release`.

    Raises OwnedByOther, StoreInUse and OSError.
    """

    def __init__(self, path: Path) -> None:
        check_owner(path)
        path.mkdir(parents=True, exist_ok=True)
        self._path = path
        self._file = (path / LOCK).open("ab")
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            self._file.close()
            raise StoreInUse(f"{path} is in use by another process") from error

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        self.release()

    def check_no_copies(self) -> None:
        """Raises RewriteDeferred while there is another database than the one in use, or a part of one."""
        found = [name for name in COPIES if (self._path / name).exists()]
        if found:
            raise RewriteDeferred(f"there is a copy of a database in {', '.join(found)}")

    def release(self) -> None:
        self._file.close()


def holds_database(path: Path) -> bool:
    """Whether there is a database, or a complete copy that the next start opens.

    Raises RestoreUnfinished, so that no empty database takes the place of the one being restored.
    """
    if (path / STORE / "CURRENT").exists() or _has_contents(path / STORE):
        return True
    if (path / NEXT).exists() and not _was_in_use(path / NEXT):
        return True
    if (path / RESTORING).exists():
        raise RestoreUnfinished(
            f"{path / RESTORING} remains from an unfinished restore: repeat stele backup restore or steled "
            "restore, or delete this folder if the node needs no backup"
        )
    return False


def misplaced_databases(path: Path) -> list[Path]:
    """The temporary database folders in a data directory that are unsafe to delete.

    A folder may have the only copy of some writes if a node has run on it, or if the main database is lost.
    Raises RestoreUnfinished.
    """
    is_store_lost = not holds_database(path) and not was_set_aside(path)
    # Only a swap moves a database that was in use, and it removes the mark first.
    replaced = None if (path / SYNCED).exists() else FORMER
    return [
        path / name
        for name in COPIES
        if (name != replaced and _was_in_use(path / name)) or (is_store_lost and _has_contents(path / name))
    ]


def _was_in_use(folder: Path) -> bool:
    # If its target exists, `mv` moves the database into it.
    return (folder / TAG).exists() or (folder / STORE / TAG).exists()


def prepare(path: Path, step: Step = nothing) -> Path:
    """Prepares a locked data directory, and returns the path of its database.

    Completes an interrupted database swap and deletes temporary directories. Raises OSError,
    RestoreUnfinished, StoreDamaged, and FormatUnknown for the directory of a version that kept its database
    in `path` itself.
    """
    if (path / "CURRENT").exists():
        raise FormatUnknown(
            f"{path} was written by an earlier version; move what is in it into {path / STORE}"
        )
    for folder in misplaced_databases(path):
        folder.rename(kept_path(path, datetime.now(UTC), folder.name))
        sync_directory(path)
    if was_set_aside(path) or ((path / SYNCED).exists() and not holds_database(path)):
        _note_loss(path)  # A new database overwrites the mark, and an operator may move the old one away.
    if (path / NEXT).exists():
        _exchange(path, step)
    if any((path / STORE).glob("*.sst")) and not (path / STORE / "CURRENT").exists():
        # RocksDB would create a database, and delete the tables.
        raise StoreDamaged(f"cannot open {path / STORE}: CURRENT is missing beside tables", file="CURRENT")
    for leftover in (FORMER, COMPLETING):
        remove(path / leftover)
    for leftover in (CHECKPOINT, BACKUP, *_STAGED):
        remove_copy(path / leftover)
    remove_found_checks(path)
    return path / STORE


def set_aside(path: Path, prefix: str) -> Path:
    """Renames the database in a locked data directory to `<prefix><timestamp>`; returns the new path.

    The directory's other contents, in particular the key files, stay in place. Raises NotAStore and OSError.
    """
    if not (path / STORE).is_dir():
        raise NotAStore(f"{path} holds no store")
    # A second call within the same second fails, without harm.
    aside = path / f"{prefix}{datetime.now(UTC):{_TIME_FORMAT}}"
    _note_loss(path)
    (path / STORE).rename(aside)
    sync_directory(path)
    _remove_mark(path)
    return aside


def kept_path(path: Path, at: datetime, label: str) -> Path:
    """The path in the data directory `path` at which to set a database aside until an operator deletes it."""
    return path / f"{KEPT}{at:{_TIME_FORMAT}}-{label}"


def keep_copy(path: Path, kept: Path) -> None:
    """Copies the closed database to `kept`, unless that exists. Raises OSError."""
    part = path / CHECKPOINT
    if not kept.exists():
        remove_copy(part)
        # Without the tag, the next start deletes an unfinished copy.
        copy_store(path / STORE, part, TAG)
        sync_tree(part)
        part.rename(kept)
        sync_directory(path)


def copy_store(source: Path, destination: Path, *omitted: str) -> None:
    """Copy a closed store. Its tables never change and may take gigabytes, so they get hard links."""
    shutil.copytree(source, destination, copy_function=_link_or_copy, ignore=shutil.ignore_patterns(*omitted))


def _link_or_copy(source: str, destination: str) -> None:
    if source.endswith(".sst"):
        os.link(source, destination)
    else:
        shutil.copy2(source, destination)


def _remove_mark(path: Path) -> None:
    (path / SYNCED).unlink(missing_ok=True)
    sync_directory(path)


def _note_loss(path: Path) -> None:
    (path / REJOIN).touch()
    sync_directory(path)


def must_rejoin(path: Path) -> bool:
    """Whether a database was lost or set aside here, so that the node must not bootstrap a cluster."""
    return (path / REJOIN).exists() or was_set_aside(path)


def is_aside(folder: Path) -> bool:
    """Whether a folder has the name of a database that was set aside."""
    return folder.name.startswith((ASIDE, KEPT))


def was_set_aside(path: Path) -> bool:
    """Whether a database was set aside here, and is still there."""
    return path.is_dir() and any(is_aside(each) for each in path.iterdir())


def unused_databases(path: Path) -> list[Path]:
    """Databases in a data directory, or parts of them, that only an operator deletes.

    These are databases that were set aside, unfinished restores, an operator's copies, and checks of tables
    that the start could not tell from an operator's files. Raises OSError.
    """
    folders = [each for each in path.iterdir() if each.name not in (STORE, *COPIES)]
    own = [each for each in folders if is_aside(each) or each.name.startswith((FOUND, RESTORING))]
    found = {each for each in (*folders, *found_checks(path)) if each.is_dir() and _has_contents(each)}
    # Only the node's own folders are searched in depth, because others may belong to another ledger.
    for folder in own:
        nested = [Path(each) for each, _, files in os.walk(folder) if _is_database(Path(each), files)]
        found.update([folder] if nested and is_aside(folder) else nested)
    return sorted(found)


def _is_database(folder: Path, files: list[str]) -> bool:
    """Unlike a database, a folder of a backup's destination has neither this name nor this file."""
    return (folder.name == STORE or "CURRENT" in files) and _has_contents(folder)


def _has_contents(path: Path) -> bool:
    """Whether a directory has tables or write-ahead logs of RocksDB, such as 000017.sst."""
    try:
        return any(each.suffix in {".sst", ".log"} and each.stem.isdecimal() for each in path.iterdir())
    except (PermissionError, FileNotFoundError):
        return False  # lost+found, which is root's, or a directory that was just deleted.


def complete(path: Path, step: Step = nothing, database: Path | None = None) -> None:
    """Syncs a replacement database and renames its folder to next/, which the next start opens.

    `database` defaults to the folder completing/. It must be closed, and already have this node's local rows,
    such as its Raft state. Raises OSError.
    """
    database = database or path / COMPLETING
    (database / TAG).unlink(missing_ok=True)  # The next start would take it for an operator's copy.
    step("sync")
    sync_tree(database)
    step("complete")
    database.rename(path / NEXT)
    sync_directory(path)


def _exchange(path: Path, step: Step) -> None:
    """Replaces store/ by next/. A process may have died after any of the steps."""
    _remove_mark(path)
    if (path / STORE).exists():
        step("put the former away")
        remove(path / FORMER)
        (path / STORE).rename(path / FORMER)
        sync_directory(path)
    step("put the next in its place")
    (path / NEXT).rename(path / STORE)
    sync_directory(path)
    step("delete the former")
    remove(path / FORMER)
