"""Finds and deletes the bases that rehearsals have stored. rehearsed_upload.py stores them.

They have the format of the archiver's bases, but a repository of their own: archive/rehearsed/, or a folder
on the rehearsal's host. No segment with all roots follows them, so only the file of rehearsals proves them.
They are a shortcut: the archiver's bases alone decide which times can be restored, and what a prune keeps.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator, Set
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

from stele.backup.archive import Archive
from stele.backup.chains import Base, Chain, Source, needed_by
from stele.backup.repository import Backup, Repository, RepositoryFailed

LOCAL_FOLDER = "base"
"""The repository in a rehearsal's own directory."""

SUPERSEDED_AFTER_US = 3_600_000_000
"""How long a base outlasts its successor, for restores that are downloading it.

This is the time of the chain, not of a clock. It stops when the cluster is lost, and so does the deletion.
"""


def rehearsed_repository(archive: Archive, *, create: bool = False) -> Repository:
    """Raises RepositoryFailed."""
    place = f"{archive.place.rstrip('/')}/archive/rehearsed"
    return Repository(place, create=create, missing_ok=True, is_patient=archive.bases.is_patient)


@contextmanager
def locking(folder: Path, operation: int) -> Iterator[None]:
    """Raises OSError."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, operation)
        yield
    finally:
        os.close(descriptor)


def reading_local(keep: Path | None) -> AbstractContextManager[None]:
    """Keep rehearsals from deleting the bases in their directory `keep`."""
    if keep is None or not os.access(keep / LOCAL_FOLDER, os.R_OK):
        return nullcontext()
    return locking(keep / LOCAL_FOLDER, fcntl.LOCK_SH)


def bases_in(repository: Repository) -> list[Base]:
    """The readable bases, oldest first. Raises RepositoryFailed."""
    bases = [Base(each, each.link) for each in repository.outlines() if each.link]
    return sorted(bases, key=_position)


def _position(base: Base) -> tuple[int, int, str]:
    return base.link.at_us, base.backup.applied_index, base.backup.id


def rehearsed_sources(
    source: Source, keep: Path | None, ids: Set[str] | None, warn: Callable[[str], None]
) -> list[Source]:
    """The same restore from each complete rehearsed base among `ids`, if given, newest first.

    `keep` is a rehearsal's directory. Nothing is verified: the caller must compare each manifest's digest.
    """
    if (archive := source.archive) is None or source.end is None:
        return []
    found: list[Source] = []
    for folder in [keep / LOCAL_FOLDER, None] if keep else [None]:
        try:
            repository = Repository(str(folder), missing_ok=True) if folder else rehearsed_repository(archive)
            manifests = repository.manifests().values()
            named = [repository.outline(each) for each in manifests if ids is None or each.id in ids]
            found += [
                source._replace(repository=repository, backup=each)
                for each in reversed(named)
                if each and each.link and _leads_to(archive, Base(each, each.link), source)
                if repository.lists_files(each)
            ]
        except RepositoryFailed as error:
            warn(f"cannot read the rehearsed bases: {error}")
    return sorted(found, key=lambda each: _position(each.base)[:2], reverse=True)


def _leads_to(archive: Archive, base: Base, source: Source) -> bool:
    """Whether the segments lead from a base to the time that `source` restores, judged by their names."""
    if base.link.chain != source.base.link.chain or source.end is None:
        return False
    if source.until_us is not None and base.link.at_us > source.until_us:
        return False
    index, at_us = base.backup.applied_index, base.link.at_us
    for name in needed_by(archive, base):
        if name.after > index:
            break
        index, at_us = name.last, max(at_us, name.at_us)
    return at_us >= (source.until_us or source.end.at_us)


def _outdated(chain: Chain | None, rehearsed: list[Base], sound: list[Base]) -> list[Backup]:
    """Those of a chain's `rehearsed` bases that may go. `chain` is None if it was pruned.

    A base that is older than all of the archiver's may have contents that a prune has just deleted there.
    Any other goes only in favour of a `sound` base, which has all its writes.
    """
    if chain is None:
        return [each.backup for each in rehearsed]
    first_index = chain.bases[0].backup.applied_index if chain.bases else 0
    settled = [_position(each) for each in sound if each.link.at_us <= chain.until_us - SUPERSEDED_AFTER_US]
    return [
        each.backup
        for each in rehearsed
        if each.backup.applied_index < first_index or any(_position(each) < other for other in settled)
    ]


def remove_outdated(repository: Repository, chains: list[Chain], only: str | None = None) -> None:
    """Delete the outdated bases of all chains, or `only` of one. Raises RepositoryFailed.

    A prune calls this after it has deleted the archiver's bases, and a rehearsal reads `chains` after it has
    stored its base. So if they run together, one of them sees what the other has done.
    """
    bases = [each for each in bases_in(repository) if only in (None, each.link.chain)]
    incomplete, leaving = repository.incomplete([each.backup for each in bases]), []
    for chain_id in {each.link.chain for each in bases}:
        own = [each for each in bases if each.link.chain == chain_id]
        chain = next((each for each in chains if each.id == chain_id), None)
        leaving += _outdated(chain, own, [each for each in own if each.backup.id not in incomplete])
    if leaving or repository.unreadable:
        repository.remove(leaving)
