"""Read the manifests and lineages in a destination, and choose a backup."""

from __future__ import annotations

import hashlib
import logging
import os
from collections.abc import Callable, Iterator, Sequence, Set
from functools import partial
from itertools import combinations

import msgspec
import obstore
from obstore.exceptions import BaseError

from stele.backup.destination import Destination
from stele.backup.errors import BackupArchived, BackupGone, BackupInvalid, RepositoryFailed
from stele.backup.manifests import (
    BACKUPS_FOLDER,
    LINEAGE_FOLDER,
    NOTICE,
    Backup,
    BackupFile,
    FilesOnDemand,
    Lineage,
    Manifest,
    by_content,
    by_origin,
    decode_manifest,
    files_of,
    generation,
    is_lineage,
    is_manifest,
)
from stele.common.object_store import is_archived, list_objects

_logger = logging.getLogger("stele.backup")

_FILE_LISTS_MAX = 8
"""The number of manifests whose lists of files stay in memory."""
_HEAD_SIZE_BYTES = 4096
"""The start of a manifest, which normally has all members before `files`."""


class Catalog(Destination):
    """The manifests and lineages in a destination. All methods block for I/O, and raise RepositoryFailed."""

    def __init__(
        self, place: str, *, create: bool = False, missing_ok: bool = False, is_patient: bool = False
    ) -> None:
        super().__init__(place, create=create, missing_ok=missing_ok, is_patient=is_patient)
        self.unreadable: dict[str, str] = {}
        """The backups whose manifest could not be decoded, and why, by id."""
        self.archived: set[str] = set()
        """Ids of the backups whose manifest is unreadable only because it is in an archive storage tier."""
        self._unreadable_paths: list[str] = []
        self._file_lists: dict[str, Sequence[BackupFile]] = {}
        """By the path of the manifest, with the most recently used last."""

    def _list_manifests(self) -> list[Manifest]:
        try:
            # Other files, such as .DS_Store, come from programs that showed or copied the folder.
            return sorted(
                Manifest(name[1], bool(name[2]), name[0], each["size"], each["last_modified"].timestamp())
                for each in list_objects(self.store, BACKUPS_FOLDER)
                if (name := is_manifest(each["path"]))
            )
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def manifests(self) -> dict[str, Manifest]:
        """List the manifests by id, oldest first, without reading them."""
        return {each.id: each for each in self._list_manifests() if each.size_bytes != len(NOTICE)}

    def check_not_pruned(self, backup: Backup) -> None:
        """Raise BackupGone if a backup's manifest is gone. That explains a missing file or segment."""
        if backup.id not in self.manifests():
            raise BackupGone(
                f"{self.place}: the backup {backup.id} was pruned while this command ran: repeat the command"
            )

    def _load(self, manifest: Manifest) -> Backup | None:
        """Read a manifest. Returns None if it is gone, is a placeholder, or was added to `unreadable`."""
        try:
            content = bytes(obstore.get(self.store, manifest.path).bytes())
        except FileNotFoundError:  # It was pruned since it was listed.
            return None
        except (BaseError, OSError) as error:
            if not is_archived(error):
                raise self.failure(error) from error
            # The manifest is not damaged, so `remove_unreadable` must leave it.
            self.unreadable[manifest.id] = str(self.failure(error, manifest.path))
            self.archived.add(manifest.id)
            return None
        try:
            return None if content == NOTICE else decode_manifest(content, manifest.path)
        except (msgspec.MsgspecError, ValueError) as error:
            self.unreadable[manifest.id] = f"{self.place}: {manifest.path} is not a backup manifest: {error}"
            self._unreadable_paths.append(manifest.path)
            return None

    def head(self, manifest: Manifest) -> Backup | None:
        """The unverified start of a manifest, without files. None if only a full read can tell."""
        try:
            start = obstore.get(self.store, manifest.path, options={"range": (0, _HEAD_SIZE_BYTES)}).bytes()
            return msgspec.json.decode(bytes(start).partition(b'"files":')[0] + b'"files":[]}', type=Backup)
        except (BaseError, OSError, msgspec.MsgspecError, ValueError):
            return None

    def outline(self, manifest: Manifest) -> Backup | None:
        """Read a backup whose `files` do not stay in memory. Returns None if it is gone or unreadable."""
        backup = self._load(manifest)
        if backup is None:
            return None
        self._cache(manifest, backup.files)
        digest = hashlib.sha256(msgspec.json.encode(backup.files)).digest()
        files = FilesOnDemand(partial(self._files, manifest), digest, backup.size_bytes)
        return msgspec.structs.replace(backup, files=files)

    def _files(self, manifest: Manifest) -> Sequence[BackupFile]:
        files = self._file_lists.pop(manifest.path, None)
        if files is None:
            backup = self._load(manifest)
            if backup is None:
                if manifest.id in self.unreadable:
                    raise RepositoryFailed(self.unreadable[manifest.id])
                raise BackupGone(f"{self.place}: the backup {manifest.id} was pruned while this command ran")
            files = backup.files
        self._cache(manifest, files)
        return files

    def _cache(self, manifest: Manifest, files: Sequence[BackupFile]) -> None:
        self._file_lists[manifest.path] = files
        if len(self._file_lists) > _FILE_LISTS_MAX:
            del self._file_lists[next(iter(self._file_lists))]

    def _each(self, read: Callable[[Manifest], Backup | None]) -> Iterator[Backup]:
        """Read all manifests, one at a time, and renew `unreadable`."""
        self.unreadable, self._unreadable_paths, self.archived = {}, [], set()
        return filter(None, map(read, self._list_manifests()))

    def outlines(self) -> list[Backup]:
        """All readable backups, sorted by cluster, and then with the most complete backup last.

        Their `files` are read on demand, which raises BackupGone after a prune.
        """
        return sorted(self._each(self.outline), key=by_content)

    def backups(self) -> list[Backup]:
        """Like `outlines`, but with all lists of files in memory."""
        return sorted(self._each(self._load), key=by_content)

    def stored_hashes(self, database: str, paths: Set[str]) -> dict[str, str]:
        """The hashes that backups expect of these files. Reads manifests only if such a file is stored."""
        if not self._find(database, paths):
            return {}
        files = files_of(self._each(self._load))
        return {path: file.sha256 for backup, file in files if (path := backup.path_of(file)) in paths}

    def get(self, backup_id: str | None) -> Backup:
        """The backup with this id. None selects the most complete backup, if all are of one cluster.

        Raises BackupInvalid if its manifest is unreadable; for None, also if a newer backup's manifest is.
        """
        return self.choose(self.outlines(), backup_id)

    def choose(self, backups: list[Backup], backup_id: str | None) -> Backup:
        """Like `get`, among the result of `outlines`."""
        wanted = backup_id or max([*self.unreadable, *(each.id for each in backups[-1:])], default="")
        if wanted in self.unreadable:
            kind = BackupArchived if wanted in self.archived else BackupInvalid
            raise kind(f"{self.unreadable[wanted]}; choose another backup with --backup")
        if not backups:
            raise RepositoryFailed(f"{self.place} holds no backup")
        if backup_id is None:
            origins = by_origin(backups)
            if any(not one.may_be(other) for one, other in combinations(origins, 2)):
                raise RepositoryFailed(
                    f"{self.place} holds backups of several clusters, {', '.join(map(str, origins))}: "
                    "choose one with --backup, from stele backup list"
                )
            latest = max(backups, key=lambda each: each.id)
            if latest.cluster_id and generation(latest.recoveries) < generation(backups[-1].recoveries):
                raise RepositoryFailed(
                    f"{backups[-1].id} is of a recovered cluster, but the former cluster has made "
                    f"{latest.id} since, as after a rehearsal: choose one with --backup"
                )
            backup_id = backups[-1].id
        for each in reversed(backups):
            if each.id == backup_id:
                return msgspec.structs.replace(each, files=list(each.files))
        raise RepositoryFailed(f"{self.place} holds no backup {backup_id!r}: see stele backup list")

    def lineages(self) -> dict[str, Lineage]:
        """Map each backup's id to its ancestry: which earlier backups it continues. Skips unreadable ones."""
        return {each: found for each in self.lineage_ids() if (found := self.lineage(each))}

    def lineage_ids(self) -> list[str]:
        """The ids of the backups that have a lineage."""
        try:
            return [name[1] for each in self._list(LINEAGE_FOLDER) if (name := is_lineage(each.path))]
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def lineage(self, backup_id: str) -> Lineage | None:
        """A backup's lineage; None if it is missing or unreadable."""
        path = f"{LINEAGE_FOLDER}/{backup_id}.json"
        try:
            return msgspec.json.decode(bytes(obstore.get(self.store, path).bytes()), type=Lineage)
        except FileNotFoundError:
            return None
        except (msgspec.MsgspecError, ValueError, BaseError, OSError) as error:
            if isinstance(error, (BaseError, OSError)) and not is_archived(error):
                raise self.failure(error) from error
            _logger.warning("ignoring %s", self.failure(error, path))
            return None

    def set_lineage(self, backup: Backup, lineage: Lineage) -> None:
        path = f"{LINEAGE_FOLDER}/{backup.id}.json"

        def write() -> None:
            with self.writer(path) as file:
                file.write(msgspec.json.encode(lineage))

        try:
            self._repeating(write)
        except (BaseError, OSError) as error:
            raise self.failure(error, path) from error
        if self._is_local:
            os.sync()
