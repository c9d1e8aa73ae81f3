"""Tell which times an archive can restore, and choose what a restore or a prune takes.

A gap, a recovery or a restore begins a new chain. Its bases name the earlier chains whose writes the cluster
still had. Any other chain may have the only copy of some writes, so only the operator can choose between
them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import combinations
from typing import NamedTuple

from stele.backup.archive import Archive, SegmentName
from stele.backup.histories import check_one_history
from stele.backup.repository import (
    Backup,
    BackupInvalid,
    ChainLink,
    Repository,
    RepositoryFailed,
    by_origin,
    time_of,
)
from stele.format.times import datetime_of, format_time


class Base(NamedTuple):
    """A base backup, and its place in a chain."""

    backup: Backup
    link: ChainLink

    def needs(self, name: SegmentName) -> bool:
        """Whether a restore from this base replays a segment of its chain."""
        return (name.last, name.at_us) >= (self.backup.applied_index, self.link.at_us)


class Chain(NamedTuple):
    """A chain with its bases, oldest first, and its newest segment. Either may be lacking."""

    id: str
    bases: list[Base]
    end: SegmentName | None

    @property
    def until_us(self) -> int:
        """The latest time that the chain is known to have reached."""
        return max([self.end.at_us if self.end else 0, *(each.link.at_us for each in self.bases)])

    def continues(self, other: Chain) -> bool:
        """Whether a base of this chain has all writes of another chain."""
        return any(each.link.continues.get(other.id, 0) >= other.until_us for each in self.bases)

    def __str__(self) -> str:
        first, last = self.bases[0], self.bases[-1]
        times = f"{format_time(first.link.at_us)} to {format_time(self.until_us)}"
        return f"{times} (newest base {last.backup.label})"


class Source(NamedTuple):
    """What a restore reads: a backup and, for a base, the archive up to `until_us` or else up to `end`."""

    repository: Repository
    backup: Backup
    archive: Archive | None = None
    end: SegmentName | None = None
    until_us: int | None = None

    @property
    def base(self) -> Base:
        if not self.backup.link:
            raise TypeError(f"{self.backup.id} is not a base")
        return Base(self.backup, self.backup.link)

    @property
    def is_rehearsed(self) -> bool:
        """Whether a rehearsal has stored the base, and not the archiver."""
        return self.archive is not None and self.repository is not self.archive.bases


def read_chains(archive: Archive) -> list[Chain]:
    """All chains, with the one that ends latest last. Raises RepositoryFailed."""
    bases = [Base(each, each.link) for each in archive.bases.outlines() if each.link]
    bases.sort(key=lambda each: (each.backup.applied_index, each.link.at_us))
    found = [
        Chain(chain, [each for each in bases if each.link.chain == chain], archive.end(chain))
        for chain in {*archive.chain_ids(), *(each.link.chain for each in bases)}
    ]
    return sorted((each for each in found if each.bases or each.end), key=lambda each: each.until_us)


def history_ends(chains: list[Chain]) -> list[Chain]:
    """The restorable chains that no other chain continues: one for each history."""
    based = [each for each in chains if each.bases]
    return [each for each in based if not any(other.continues(each) for other in based)] or based


def heirs_of(chain: Chain, chains: list[Chain]) -> list[Chain]:
    """A chain, and all that continue it, also through others."""
    found = [chain]
    for heir in found:
        found += [each for each in chains if each not in found and each.continues(heir)]
    return found


def reach_of(archive: Archive, bases: list[Base]) -> dict[str, SegmentName]:
    """By id, the newest segment that each of a chain's bases reaches without a gap.

    A base is left out unless it reaches the segment that proves it. Judges by the names of the segments only.
    Raises RepositoryFailed.
    """
    reach: dict[str, SegmentName] = {}
    waiting, unproved, running = list(bases), list[Base](), list[str]()
    newest = None
    for name in needed_by(archive, bases[0]) if bases else ():
        if newest is not None and name.after > newest.last:
            reach |= dict.fromkeys(running, newest)
            unproved, running = [], []
        while waiting and waiting[0].needs(name):
            if name.after <= (base := waiting.pop(0)).backup.applied_index:
                unproved.append(base)
        if unproved:
            running += [each.backup.id for each in unproved if each.link.at_us == name.at_us]
            unproved = [each for each in unproved if each.link.at_us != name.at_us]
        newest = max(newest or name, name, key=lambda each: (each.last, each.at_us))
    return reach | (dict.fromkeys(running, newest) if newest else {})


def needed_by(archive: Archive, base: Base) -> Iterator[SegmentName]:
    """The segments that a restore from a base replays, in order. Raises RepositoryFailed."""
    return filter(base.needs, archive.names(base.link.chain, base.backup.applied_index))


def choose(
    repository: Repository,
    archive: Archive | None,
    backup_id: str | None,
    until_us: int | None,
    warn: Callable[[str], None],
) -> Source:
    """Choose the backup `backup_id`, or else what has all writes, or those up to `until_us`.

    Raises RepositoryFailed if that needs a choice by the operator, and BackupInvalid.
    """
    backups = repository.outlines()
    if archive is None or backup_id in {*repository.unreadable, *(each.id for each in backups)}:
        if until_us is not None:
            raise RepositoryFailed(
                "--until needs an archive, which stele backup follow writes. Restore a backup from after "
                "that time, and import the ledger up to it (docs/runbooks/mistakes.md)"
            )
        found = repository.choose(backups, backup_id)
        for why in repository.unreadable.values():
            warn(why)
        if backup_id is None:
            check_one_history(repository, backups, found, warn)
        return Source(repository, found)
    chains = read_chains(archive)
    for why in [*repository.unreadable.values(), *archive.bases.unreadable.values()]:
        warn(why)
    if backup_id is not None:
        chain, base = _named(archive, chains, backup_id)
        _check_time(archive, [chain._replace(bases=[base])], until_us)
    else:
        _check_one_cluster(archive, [*backups, *(base.backup for each in chains for base in each.bases)])
        chain = _latest(archive, chains, backups) if until_us is None else _at(archive, chains, until_us)
        if until_us is None:
            _check_no_other(repository, archive, chain, backups)
        base = [each for each in chain.bases if until_us is None or each.link.at_us <= until_us][-1]
    return _source(archive, chain, base, until_us)


def newest_of(archive: Archive, warn: Callable[[str], None]) -> Source:
    """The newest data of an archive, whatever backups lie beside it. Raises as `choose`."""
    chain = _latest(archive, read_chains(archive), [])
    for why in archive.bases.unreadable.values():
        warn(why)
    return _source(archive, chain, chain.bases[-1], None)


def _source(archive: Archive, chain: Chain, base: Base, until_us: int | None) -> Source:
    return Source(archive.bases, archive.bases.get(base.backup.id), archive, chain.end, until_us)


def _named(archive: Archive, chains: list[Chain], backup_id: str) -> tuple[Chain, Base]:
    for chain in chains:
        for base in chain.bases:
            if base.backup.id == backup_id:
                return chain, base
    if backup_id in archive.bases.unreadable:
        raise BackupInvalid(f"{archive.bases.unreadable[backup_id]}; choose another base with --backup")
    raise RepositoryFailed(f"{archive.place} holds no backup {backup_id!r}: see stele backup list")


def _check_one_cluster(archive: Archive, backups: list[Backup]) -> None:
    origins = by_origin(backups)
    if any(not one.may_be(other) for one, other in combinations(origins, 2)):
        raise RepositoryFailed(
            f"{archive.place} holds backups of several clusters, {', '.join(map(str, origins))}: choose one "
            "with --backup, from stele backup list"
        )


def _latest(archive: Archive, chains: list[Chain], backups: list[Backup]) -> Chain:
    ends = history_ends(chains)
    if not ends:
        way_out = f": choose the backup {backups[-1].id} with --backup" if backups else ""
        raise RepositoryFailed(f"the archive in {archive.place} has no readable base backup{way_out}")
    if len(ends) > 1:
        raise _ambiguous(archive, ends)
    (chain,) = ends
    newest = chain.bases[-1].backup
    if not chains[-1].bases:
        raise RepositoryFailed(
            f"the archive has a gap after {format_time(chain.until_us)}. It goes on until "
            f"{format_time(chains[-1].until_us)}, but without a readable base, so those writes cannot be "
            f"restored. To restore without them, add --backup {newest.id}"
        )
    return chain


def _check_no_other(repository: Repository, archive: Archive, chain: Chain, backups: list[Backup]) -> None:
    """Raise RepositoryFailed if a backup is of a later recovery than the chain, or may have later writes."""
    base = chain.bases[-1].backup
    for each in reversed(backups):
        is_other = not set(each.recoveries) <= set(base.recoveries)
        if is_other or (is_after(each, chain) and not _ends_alike(repository, archive, chain, each)):
            raise RepositoryFailed(
                f"the archive ends at {format_time(chain.until_us)}, and the backup {each.id} is newer or of "
                f"another history: choose that backup with --backup {each.id}, or the archive with --backup "
                f"{base.id}"
            )


def is_after(backup: Backup, chain: Chain) -> bool:
    """Whether a backup was made after a chain's end."""
    return time_of(backup.id) > datetime_of(chain.until_us)


def _ends_alike(repository: Repository, archive: Archive, chain: Chain, backup: Backup) -> bool:
    """Whether a backup ends with the chain's newest block, as that of an idle cluster does."""
    lineage = repository.lineage(backup.id)
    if lineage is None or chain.end is None or backup.applied_index > chain.end.last:
        return False
    return set(archive.read(chain.end).head.journals) <= set(lineage.journals)


def _at(archive: Archive, chains: list[Chain], until_us: int) -> Chain:
    found = _check_time(archive, chains, until_us)
    if len(found) > 1:
        raise _ambiguous(archive, [_before(each, until_us) for each in found])
    return found[0]


def _before(chain: Chain, until_us: int) -> Chain:
    return chain._replace(bases=[each for each in chain.bases if each.link.at_us <= until_us])


def _check_time(archive: Archive, chains: list[Chain], until_us: int | None) -> list[Chain]:
    """The chains that span a time. Raises RepositoryFailed if there is none."""
    if until_us is None:
        return chains
    found = [each for each in chains if _before(each, until_us).bases and until_us <= each.until_us]
    if not found:
        spans = "; ".join(str(each) for each in chains if each.bases) or "none, because it has no base"
        raise RepositoryFailed(
            f"the archive in {archive.place} is not known to be complete at {format_time(until_us)}. The "
            f"times that it can restore: {spans}"
        )
    return found


def _ambiguous(archive: Archive, chains: Iterable[Chain]) -> RepositoryFailed:
    return RepositoryFailed(
        f"the archive in {archive.place} has histories that may have diverged, as after a restore or a "
        f"rehearsal: {'; '.join(map(str, chains))}. Choose one with --backup and the id of its base"
    )


def staying_bases(chains: list[Chain], since_us: int, incomplete: set[str]) -> dict[str, list[Base]]:
    """By chain, the bases that restore every time from `since_us` on. Chains that may go are left out.

    The newest complete base of each history always stays. A chain without a base stays while it is recent,
    or the latest, because its first base may be on the way.
    """
    sound = [each._replace(bases=[b for b in each.bases if b.backup.id not in incomplete]) for each in chains]
    staying = {}
    for chain, usable in zip(chains, sound, strict=True):
        is_replaced = any(each.continues(chain) for each in sound) if chain.bases else chain != chains[-1]
        if chain.until_us >= since_us or not is_replaced:
            old = _before(usable, since_us).bases
            staying[chain.id] = chain.bases[chain.bases.index(old[-1]) if old else 0 :]
    return staying
