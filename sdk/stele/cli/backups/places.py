"""What the commands on backups and on the archive share: opening a destination, and reading its files."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import reduce

import msgspec

from stele.backup.repository import (
    Backup,
    BackupArchived,
    BackupInvalid,
    Repository,
    RepositoryFailed,
    RepositoryUnreachable,
)
from stele.backup.restore import NotEmpty, NotWritten, SharedFiles
from stele.cli.process.exits import InputError, complain
from stele.cli.terminal.progress import progress_bar
from stele.client import Unavailable, VerificationFailed
from stele.common.object_store import versioning_warning
from stele.format.wording import plural


@contextmanager
def opened(place: str, *, create: bool = False, is_patient: bool = True) -> Iterator[Repository]:
    """Open the backup repository at `place`. On exit, print which backups are unreadable."""
    try:
        repository = Repository(place, create=create, is_patient=is_patient)
        try:
            yield repository
        finally:
            for why in repository.unreadable.values():
                complain(why)
    except RepositoryUnreachable as error:
        raise Unavailable(str(error)) from error
    except (RepositoryFailed, NotEmpty, NotWritten, BackupArchived) as error:
        raise InputError(str(error)) from error
    except BackupInvalid as error:
        raise VerificationFailed(f"{place}: {error}") from error


@contextmanager
def private_files() -> Iterator[None]:
    """Create files for their owner only. obstore has no parameter for the mode."""
    former = os.umask(0o077)
    try:
        yield
    finally:
        os.umask(former)


@contextmanager
def bytes_of(size_bytes: int, title: str) -> Iterator[Callable[[int], None]]:
    """Show a progress bar. Yields a function that takes the size of each further piece."""
    done = 0
    with progress_bar(title, "bytes", total=size_bytes) as bar:

        def progress(size_bytes: int) -> None:
            nonlocal done
            done += size_bytes
            bar.update(done, completed=done)

        yield progress


def check_successors(
    repository: Repository, staying: list[Backup], leaving: list[Backup], remake: str
) -> None:
    """Before pruning, raise BackupInvalid unless a backup in `staying` has intact files.

    To read only changed data, the check skips any file that every backup in `leaving` also uses.
    `remake` is the command that makes an intact backup.
    """
    shared = reduce(set.intersection, (set(map(each.path_of, each.files)) for each in leaving))
    for backup in staying:
        own = [each for each in backup.files if backup.path_of(each) not in shared]
        files = SharedFiles(repository, [msgspec.structs.replace(backup, files=own)])
        if not any(files.damage(lambda _: None)):
            return
    raise BackupInvalid(
        f"nothing was deleted, because the backups that would stay are damaged, up to {staying[-1].id}: run "
        f"{remake} first. stele backup verify names the files"
    )


def remove_orphans(repository: Repository) -> None:
    """Delete what interrupted backups have left, and warn of the files that are too recent for that."""
    if recent := repository.remove_orphans():
        complain(
            f"kept {plural(recent, 'file')} of an unfinished backup, which may still be running. They can "
            "contain erased contents: prune again after a day"
        )


def verify_files(repository: Repository, backups: list[Backup]) -> tuple[set[str], set[str]]:
    """Read all files of the backups, and print what is wrong. Returns the failed and the damaged ids."""
    files, failed = SharedFiles(repository, backups), set[str]()
    with bytes_of(files.size_bytes, f"Verifying {repository.place}") as progress:
        for what, needed_by in files.damage(progress):
            failed |= needed_by
            others = f" and {len(needed_by) - 1} others" if len(needed_by) > 1 else ""
            complain(f"{what}; needed by {max(needed_by)}{others}")
    return failed, files.damaged


@contextmanager
def warning_of_versions(
    repository: Repository, backups: Sequence[Backup], place: str, what: str
) -> Iterator[None]:
    """Warn if the bucket keeps those of the `backups` that the context deletes; if possible, beforehand."""
    warning = f"warning: {versioning_warning(place, what)}"
    if is_known := bool(backups) and repository.keeps_versions(*backups):
        complain(warning)
    yield
    if not is_known and repository.has_kept(backups):
        complain(warning)
