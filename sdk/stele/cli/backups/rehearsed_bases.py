"""What list, verify and prune do with the bases that rehearsals have stored."""

from __future__ import annotations

from stele.backup.archive import Archive
from stele.backup.chains import read_chains
from stele.backup.rehearsed import bases_in, rehearsed_repository, remove_outdated
from stele.backup.repository import BackupInvalid
from stele.cli.backups.places import remove_orphans, verify_files
from stele.cli.process.exits import complain
from stele.format.times import format_time
from stele.format.wording import plural


def mention_rehearsed(archive: Archive) -> None:
    if bases := bases_in(rehearsed_repository(archive)):
        backup, link = bases[-1]
        complain(
            f"the archive also has {plural(len(bases), 'rehearsed base')}; the newest is {backup.id}, with "
            f"the writes up to {format_time(link.at_us)}"
        )


def verify_rehearsed(archive: Archive) -> None:
    """Read all their files. Raises BackupInvalid."""
    repository = rehearsed_repository(archive)
    backups = repository.outlines()
    for why in repository.unreadable.values():
        complain(why)
    if (backups and verify_files(repository, backups)[0]) or repository.unreadable:
        raise BackupInvalid(
            f"a rehearsed base cannot be restored: delete {repository.place}. The archive does not need it, "
            "and the next rehearsal stores a whole base"
        )


def prune_rehearsed(archive: Archive, *, delete_unreadable: bool) -> None:
    """Call this after the archiver's bases were pruned. Raises RepositoryFailed."""
    repository = rehearsed_repository(archive)
    if delete_unreadable:
        repository.remove_unreadable()
    remove_outdated(repository, read_chains(archive))
    remove_orphans(repository)
