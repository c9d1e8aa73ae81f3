"""Select the few earlier backups that a new backup must read.

Each backup was compared with the last backup of every history, and its lineage names those that it does not
continue. So the newest such lineage stands for all backups before it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable
from functools import cache

from stele.backup.repository import Backup, Lineage, Repository, RepositoryFailed

_RECENT_BACKUPS = 2
"""How many of the latest manifests are read in any case."""


class EarlierBackups:
    """A destination as a new backup finds it. All methods raise RepositoryFailed."""

    def __init__(self, repository: Repository, breaks: Iterable[str]) -> None:
        """`breaks`: the times of the cluster's restores and recoveries, formatted as backup ids."""
        self._repository = repository
        self._lineage = cache(repository.lineage)
        self._head = cache(repository.head)
        self._read: dict[str, Backup | None] = {}
        self.manifests = repository.manifests()
        self._failure: RepositoryFailed | None = None
        ids = list(self.manifests)
        # A manifest that was copied here can have any id.
        by_arrival = sorted(ids, key=lambda each: self.manifests[each].modified_s)
        chosen = {*ids[:1], *ids[-_RECENT_BACKUPS:], *by_arrival[-_RECENT_BACKUPS:]}
        chosen.update(ids[place - 1] for each in breaks if (place := bisect_left(ids, each)))
        chosen.update([each for each in ids if self.manifests[each].is_encrypted][-1:])
        try:
            chosen.update(self._ends())
        except RepositoryFailed as error:  # A backup needs no lineage, so only `lineages` fails.
            self._failure = error
        self.backups = [found for each in ids if each in chosen and (found := self._backup(each))]
        """The oldest and the latest backups, and the last backup of each history."""

    def _ends(self) -> set[str]:
        """The newest backup that was compared with the others, and the backups that it does not cover."""
        ends: set[str] = set()
        for backup_id in sorted(self.manifests.keys() & self._repository.lineage_ids(), reverse=True):
            lineage = self._lineage(backup_id) or Lineage()
            ends.update(lineage.diverged_from, lineage.concurrent)
            if lineage.journals and self._backup(backup_id):
                return ends | {backup_id}
        return ends

    def _backup(self, backup_id: str) -> Backup | None:
        if backup_id not in self._read:
            self._read[backup_id] = self._repository.outline(self.manifests[backup_id])
        return self._read[backup_id]

    def lineages(self, backups: Iterable[Backup]) -> dict[str, Lineage]:
        """The readable lineages of these backups, by id."""
        if self._failure:
            raise self._failure
        return {each.id: found for each in backups if (found := self._lineage(each.id))}

    @property
    def has_encrypted(self) -> bool:
        unreadable = self._repository.unreadable
        return any(each.is_encrypted and each.id not in unreadable for each in self.manifests.values())

    def newest(self, nodes: Collection[str], recipients: tuple[str, ...]) -> Backup | None:
        """The newest backup of any of these nodes that has these recipients."""

        def fits(backup: Backup) -> bool:
            return backup.node in nodes and backup.recipients == recipients

        for each in reversed(self.manifests.values()):
            if not nodes or each.is_encrypted != bool(recipients):
                continue
            if each.id not in self._read and (head := self._head(each)) and not fits(head):
                continue
            if (found := self._backup(each.id)) and fits(found):
                return found
        return None
