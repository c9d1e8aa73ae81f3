"""Tell the diverged histories of one cluster apart, and choose the backups to keep.

A restore or recovery begins a history that may lack writes of the former one. Both have the cluster's id, so
a longer log shows that a backup contains another only within one history.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from stele.backup.repository import Backup, BackupFile, Lineage, Repository, RepositoryFailed
from stele.client import BlockingClient

History = list[Backup]
"""Backups of which each contains those before it."""

_UNKNOWN = Lineage()


def histories_of(backups: list[Backup], lineages: Mapping[str, Lineage]) -> list[History]:
    """Group a cluster's backups into histories: lists in which each backup continues the one before.

    The history with the latest backup is last.
    """
    found: list[History] = []
    for backup in sorted(backups, key=lambda each: each.id):
        continued = [each for each in found if _continues(backup, each, lineages)]
        history = continued[-1] if continued else []
        found = [each for each in found if each is not history]
        found.append(sorted([*history, backup], key=_position))
    return found


def check_one_history(
    repository: Repository, backups: list[Backup], chosen: Backup, warn: Callable[[str], None]
) -> None:
    """Raise RepositoryFailed if `chosen` is a base, or a backup has diverged from it.

    A backup from which `chosen` was recovered causes only a warning.
    """
    if chosen.link:
        raise RepositoryFailed(
            f"{repository.place} holds only the bases of an archive, without the later writes in its "
            f"segments: give the place that contains archive/. For the base alone, add --backup {chosen.id}"
        )
    try:
        lineages = repository.lineages() if len(backups) > 1 else {}
    except RepositoryFailed as error:
        raise type(error)(
            f"cannot look for diverged histories in lineage/: {error}. Choose a backup with --backup"
        ) from error
    ends = [each[-1] for each in histories_of(backups, lineages)]
    others = [each for each in ends if each.id != chosen.id]
    if any(not set(each.recoveries) < set(chosen.recoveries) for each in others):
        names = ", ".join(f"{each.id} of {each.node}" for each in ends)
        raise RepositoryFailed(
            f"{repository.place} holds histories that may have diverged, as after a restore or a rehearsal. "
            f"They end with {names}: choose one with --backup"
        )
    for each in others:
        warn(f"the backup {each.id} is from before a recovery, and may have writes that the recovery lost")


def _position(backup: Backup) -> int:
    """The last Raft log index applied in a backup; 0 if the manifest has no cluster id."""
    return backup.applied_index if backup.cluster_id else 0


def _continues(backup: Backup, history: History, lineages: Mapping[str, Lineage]) -> bool:
    """Whether a backup belongs to a history of earlier backups."""
    last = history[-1]
    if not (_position(backup) and _position(last)):
        return True
    own, former = lineages.get(backup.id, _UNKNOWN), lineages.get(last.id, _UNKNOWN)
    if backup.recoveries != last.recoveries or any(each.id in own.diverged_from for each in history):
        return False
    if any((each.applied_index, each.files) == (backup.applied_index, backup.files) for each in history):
        return True
    # A backup has all writes from before its start, so a shorter log means that the cluster went back.
    if any(_position(backup) < _position(each) for each in history if each.id not in own.concurrent):
        return False
    same_node = [each for each in history if each.node == backup.node]
    if same_node and _was_rolled_back(same_node[-1], backup):
        return False
    if own.restores is not None and former.restores is not None:
        return own.restores == former.restores
    # A backup of an earlier version has no lineage, but later backups know the restores of its time.
    later = [each.restores for backup_id, each in lineages.items() if backup_id >= backup.id]
    if any(last.id < moment <= backup.id for restores in later for moment in restores or ()):
        return False
    was_never_restored = () in later
    return was_never_restored or not (same_node and _was_replaced(same_node[-1], backup))


def _namesakes(earlier: Backup, later: Backup) -> list[tuple[BackupFile, BackupFile]]:
    """The pairs of table files with the same name. A database never changes such a file."""
    by_name = {each.name: each for each in earlier.files if each.name.endswith(".sst")}
    return [(by_name[each.name], each) for each in later.files if each.name in by_name]


def _was_replaced(earlier: Backup, later: Backup) -> bool:
    """Whether a node's database was replaced between two backups, by a restore or a Raft snapshot."""
    return earlier.database != later.database or any(
        old.modified_us != new.modified_us for old, new in _namesakes(earlier, later)
    )


def _was_rolled_back(earlier: Backup, later: Backup) -> bool:
    """Whether the disk was rolled back: of same-named SST files, some kept their mtime and some differ."""
    pairs = _namesakes(earlier, later)
    has_untouched = any(old.modified_us == new.modified_us for old, new in pairs)
    return has_untouched and any(old.sha256 != new.sha256 for old, new in pairs)


def to_keep(histories: list[History], count: int, is_complete: Callable[[Backup], bool]) -> list[History]:
    """Choose the newest backups to keep: `count` complete ones in all, and at least one per diverged branch.

    An incomplete backup does not count, but is kept while recent, because its missing files may be restored.
    """
    ids = sorted(each.id for history in histories for each in history)
    recent = set(ids[-count:])
    kept = []
    for history in histories:
        share = max(1, sum(each.id in recent for each in history))
        complete = [place for place, each in enumerate(history) if is_complete(each)]
        start = min(len(history) - share, complete[-share:][0]) if complete else 0
        kept.append(history[start:])
    return kept


def record_divergence(repository: Repository, kept: list[History], lineages: Mapping[str, Lineage]) -> None:
    """Record for each kept backup which earlier ones it has diverged from, so that pruning cannot hide it."""
    for history in kept:
        others = sorted(each.id for other in kept if other is not history for each in other)
        for backup in history:
            lineage = lineages.get(backup.id, _UNKNOWN)
            earlier = tuple(each for each in others if each < backup.id)
            if not set(earlier) <= set(lineage.diverged_from):
                repository.set_lineage(backup, msgspec.structs.replace(lineage, diverged_from=earlier))


def compared(
    lineage: Lineage,
    client: BlockingClient,
    earlier: list[Backup],
    repository: Repository,
    lineages: Mapping[str, Lineage] | None = None,
) -> Lineage:
    """Return a new backup's `lineage` metadata with the journals' ends and the diverged backups filled in.

    Earlier backups have diverged if the cluster's journals do not extend theirs, as after a restore.
    """
    if lineages is None:
        lineages = repository.lineages()
    # The newest compared backup stands for all backups before it, apart from those that it names. They are
    # not grouped again, because `earlier` may lack the backups that keep their histories apart.
    newest = max((each.id for each in earlier if lineages.get(each.id, _UNKNOWN).journals), default="")
    named = {other for each, found in lineages.items() if each >= newest for other in found.diverged_from}
    concurrent = lineages.get(newest, _UNKNOWN).concurrent
    recent = [
        each for each in earlier if each.id not in named and (each.id >= newest or each.id in concurrent)
    ]
    # The next backup reads only this lineage, so it inherits the divergences that cannot be checked now.
    diverged = sorted(named.intersection(repository.unreadable))
    for history in [*([each] for each in earlier if each.id in named), *histories_of(recent, lineages)]:
        known = [ends for each in history if (ends := lineages.get(each.id, _UNKNOWN).journals)]
        continues = client.compare_journals(known[-1]).continues if known else history[-1].id not in named
        if not continues:
            diverged.append(history[-1].id)
    journals = tuple(client.compare_journals().journals)
    return msgspec.structs.replace(lineage, diverged_from=tuple(diverged), journals=journals)
