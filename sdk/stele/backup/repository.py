"""Storage for backups: check, read and prune their files, and complete a backup."""

from __future__ import annotations

import hashlib
import logging
import os
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec
import obstore
from obstore.exceptions import BaseError, PermissionDeniedError
from obstore.store import GCSStore

from stele.backup.catalog import Catalog
from stele.backup.destination import REQUESTS_MAX
from stele.backup.directory import StoredFile, open_folder
from stele.backup.errors import (
    BackupArchived,
    BackupGone,
    BackupInvalid,
    RepositoryFailed,
    RepositoryUnreachable,
)
from stele.backup.manifests import (
    BACKUPS_FOLDER,
    ENCRYPTED_FORMAT,
    FILES_FOLDER,
    FORMAT,
    LINEAGE_FOLDER,
    NOTICE,
    Backup,
    BackupFile,
    ChainLink,
    Ciphertext,
    FileName,
    Lineage,
    Manifest,
    Origin,
    by_origin,
    file_path,
    files_of,
    generation,
    id_at,
    is_database_file,
    is_lineage,
    is_staged,
    manifest_path_of,
    mixed,
    time_of,
    with_less,
)
from stele.common.drafts import is_draft
from stele.common.object_store import (
    explain,
    is_archived,
    is_kept_deleted,
    is_versioned,
    list_objects,
    read_pieces,
)

__all__ = [
    "ENCRYPTED_FORMAT",
    "FORMAT",
    "ORPHANED_AFTER",
    "Backup",
    "BackupArchived",
    "BackupFile",
    "BackupGone",
    "BackupInvalid",
    "ChainLink",
    "Ciphertext",
    "FileName",
    "Lineage",
    "Manifest",
    "Origin",
    "Repository",
    "RepositoryFailed",
    "RepositoryUnreachable",
    "by_origin",
    "file_path",
    "files_of",
    "generation",
    "id_at",
    "is_database_file",
    "mixed",
    "time_of",
    "with_less",
]

_logger = logging.getLogger("stele.backup")

ORPHANED_AFTER = timedelta(days=1)


class Repository(Catalog):
    """A directory or bucket of backups. All methods block for I/O, and raise RepositoryFailed."""

    def _present(self, backup: Backup) -> dict[str, StoredFile]:
        """The files of a backup that exist with the right size, by path."""
        sizes = {backup.path_of(each): each.stored.size_bytes for each in backup.files}
        found = self._find(backup.database, sizes.keys())
        return {each.path: each for each in found if each.size_bytes == sizes[each.path]}

    def _available(self, present: dict[str, StoredFile]) -> dict[str, StoredFile]:
        """The files among `present` that can be read now, by path.

        Each object is probed, because its metadata does not show whether it is in archive storage.
        """
        if self.root:
            return present
        try:
            with ThreadPoolExecutor(REQUESTS_MAX) as threads:
                readable = dict(zip(present, threads.map(self._is_readable, present.values()), strict=True))
        except PermissionDeniedError as error:  # A backup job may be allowed to read only manifests.
            _logger.warning("cannot check whether files are archived: %s", self.failure(error))
            return present
        except (BaseError, OSError) as error:
            raise self.failure(error) from error
        return {path: file for path, file in present.items() if readable[path]}

    def _is_readable(self, file: StoredFile) -> bool:
        """Probe a stored file; return False if it is missing or archived. Raises BaseError and OSError."""
        try:
            obstore.get(self.store, file.path, options={"range": (0, 1)} if file.size_bytes else {}).bytes()
        except (BaseError, OSError) as error:
            if isinstance(error, FileNotFoundError) or is_archived(error):
                return False
            raise
        return True

    def kept_files(self, backup: Backup, age_days_max: float | None = None) -> list[BackupFile]:
        """The backup's files that a new backup can reuse. Their hashes are not checked."""
        now_s = datetime.now(UTC).timestamp()
        paths = {
            path
            for path, file in self._available(self._present(backup)).items()
            if age_days_max is None or (now_s - file.modified_s) / 86_400 < age_days_max
        }
        return [each for each in backup.files if backup.path_of(each) in paths]

    def incomplete(self, backups: Sequence[Backup]) -> set[str]:
        """The ids of the backups with a file that is missing, archived or of the wrong size."""
        folders = {f"{FILES_FOLDER}/{each.database}" for each in backups}
        try:
            listed = {file.path: file for folder in folders for file in self._list(folder)}
        except (BaseError, OSError) as error:
            raise self.failure(error) from error
        sizes = {path: file.size_bytes for path, file in self._available(listed).items()}

        def is_complete(backup: Backup) -> bool:
            try:
                return all(sizes.get(backup.path_of(each)) == each.stored.size_bytes for each in backup.files)
            except BackupGone:
                return False

        return {each.id for each in backups if not is_complete(each)}

    def has_files(self, backup: Backup) -> bool:
        """Whether all files of the backup exist with the right size."""
        return len(self._present(backup)) == len(backup.files)

    def lists_files(self, backup: Backup) -> bool:
        """Like `has_files`, but with one listing instead of a request for each file."""
        try:
            sizes = {each.path: each.size_bytes for each in self._list(f"{FILES_FOLDER}/{backup.database}")}
        except (BaseError, OSError) as error:
            raise self.failure(error) from error
        return all(sizes.get(backup.path_of(each)) == each.stored.size_bytes for each in backup.files)

    def complete(self, backup: Backup) -> Backup:
        """Write the backup's manifest, after all its files.

        Its id is made later than all others, even if the clock is wrong.
        """
        others = self.manifests()
        newest = max(others, default="")
        if backup.id <= newest:
            backup = msgspec.structs.replace(backup, id=id_at(time_of(newest) + timedelta(milliseconds=1)))
        backup = backup.with_hash()
        self._check_kept(backup)
        path = backup.manifest_path
        try:
            if self._is_local:
                os.sync()  # After a power failure, no manifest may name files that were not written.
            manifest = msgspec.json.format(msgspec.json.encode(backup), indent=1)
            if self.root:
                with suppress(FileNotFoundError), open_folder(self.root, BACKUPS_FOLDER):
                    pass  # This refuses a link, which obstore would follow.
            if backup.recipients and not all(each.is_encrypted for each in others.values()):
                self.create(manifest_path_of(backup.id, is_encrypted=False), NOTICE)
            self.create(path, manifest)
            if self._is_local:
                os.sync()
            try:
                self._check_kept(backup)  # Again: a renamed directory is created anew for the manifest.
            except RepositoryFailed:
                self._delete_manifests([backup.id])
                raise
        except (BaseError, OSError) as error:
            raise self.failure(error) from error
        return backup

    def _check_kept(self, backup: Backup) -> None:
        """Raise RepositoryFailed unless all files of the backup exist with the right size."""
        if not self.has_files(backup):
            raise RepositoryFailed(
                f"{self.place}: files were deleted or moved while the backup was made, as by stele backup "
                "prune: make it again"
            )

    def read(self, backup: Backup, file: BackupFile) -> Iterator[bytes]:
        """The stored content of a file in chunks.

        Raises BackupInvalid if it is missing or, at the end, damaged.
        """
        path, hashed, size_bytes = backup.path_of(file), hashlib.sha256(), 0
        stored = file.stored
        try:
            for piece in read_pieces(self.store, path, stored.size_bytes):
                hashed.update(piece)
                size_bytes += len(piece)
                yield piece
        except FileNotFoundError as error:
            raise BackupInvalid(f"{path} is missing") from error
        except (BaseError, OSError) as error:
            if is_archived(error):
                raise BackupArchived(f"{path}: {explain(error).text}") from error
            raise self.failure(error, path) from error
        if size_bytes != stored.size_bytes or hashed.hexdigest() != stored.sha256:
            raise BackupInvalid(
                f"{path} has changed since the backup was made: {size_bytes} bytes with the SHA-256 "
                f"{hashed.hexdigest()}, expected {stored.size_bytes} bytes with {stored.sha256}"
            )

    def has_kept(self, backups: Iterable[Backup]) -> bool:
        """Whether versioning that began after the backups keeps one that was deleted."""
        try:
            return any(is_kept_deleted(self._probing_store, each.manifest_path) for each in backups)
        except (BaseError, OSError) as error:  # Reading a version needs a permission of its own.
            _logger.warning("cannot tell whether the bucket keeps deleted files: %s", self.failure(error))
            return False

    def keeps_versions(self, backup: Backup, *others: Backup) -> bool:
        """Whether object versioning may keep a backup readable after deletion. Raises RepositoryFailed."""
        if isinstance(self.store, GCSStore):  # Each object has a generation, with or without versioning.
            _logger.warning("cannot tell whether %s keeps deleted objects: check its settings", self.place)
            return False
        backups = (backup, *others)
        # A file can be older than every manifest that names it.
        files = {each.path_of(file) for each, file in files_of(backups)}
        paths = [*(each.manifest_path for each in backups), *files]
        try:
            with ThreadPoolExecutor(REQUESTS_MAX) as threads:
                return any(threads.map(partial(is_versioned, self.store), paths))
        except PermissionDeniedError as error:  # A backup job may be allowed to read only manifests.
            _logger.warning("cannot tell whether the bucket keeps deleted files: %s", self.failure(error))
            return False
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def _delete_manifests(self, ids: Iterable[str]) -> None:
        """Delete backups' manifests, and any unencrypted placeholders. Raises BaseError and OSError."""
        wanted = {manifest_path_of(each, is_encrypted=kind) for each in ids for kind in (False, True)}
        listed = {each["path"] for each in list_objects(self.store, BACKUPS_FOLDER)}
        self._delete(sorted(wanted & listed, reverse=True))

    def _all_backups(self) -> Iterator[Backup]:
        """Yield all backups, then raise RepositoryFailed if one is unreadable: it may need any file."""
        yield from self._each(self._load)
        if self.unreadable:
            raise RepositoryFailed(
                f"nothing was deleted, because the files of {', '.join(self.unreadable)} are unknown: "
                "retrieve its manifest, or copy it from elsewhere. If it is damaged, and a later backup has "
                "its writes, delete it: stele backup prune --delete-unreadable"
            )

    def remove_unreadable(self) -> None:
        """Delete the manifests that cannot be decoded. Their files are then orphans."""
        self.outlines()
        try:
            self._delete(self._unreadable_paths)
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def remove(self, removed: list[Backup]) -> None:
        """Delete backups, and files used only by them.

        Raises RepositoryFailed also if a backup that was made at the same time needed one of the files.
        """
        ids = {each.id for each in removed}
        kept = {
            backup.path_of(file)
            for backup in self._all_backups()
            if backup.id not in ids
            for file in backup.files
        }
        files = {backup.path_of(file) for backup, file in files_of(removed)} - kept
        try:
            # Manifests first, so that every listed backup is complete.
            self._delete_manifests(ids)
            self._delete(sorted(filter(is_database_file, files)))  # A forged manifest may name others.
            # Its last check of the files may have been just before.
            for backup in self._each(self._load):
                if any(backup.path_of(each) in files for each in backup.files):
                    self._delete_manifests([backup.id])
                    raise RepositoryFailed(
                        f"the backup {backup.id} was made at the same time, and needed files that were "
                        "deleted: make it again"
                    )
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def remove_orphans(self) -> int:
        """Delete the files that interrupted backups have left, and the metadata of deleted backups.

        Keeps files under a day old, which a running backup may need. Returns how many such files it kept.
        """
        before_s = (datetime.now(UTC) - ORPHANED_AFTER).timestamp()
        try:
            # Listed before the manifests, because a lineage is written after its manifest.
            lineages = [is_lineage(each.path) for each in self._list(LINEAGE_FOLDER)]
            ids: set[str] = set()
            named: set[str] = set()
            for backup in self._all_backups():
                ids.add(backup.id)
                named.update(map(backup.path_of, backup.files))
            self._delete([name[0] for name in lineages if name and name[1] not in ids])
            found = [
                each
                for each in chain(self._list(FILES_FOLDER), self._list(BACKUPS_FOLDER))
                if each.path not in named
                and (is_database_file(each.path) or is_staged(each.path) or is_draft(Path(each.path).name))
            ]
            old = [each.path for each in found if each.modified_s < before_s]
            self._delete(old)
        except (BaseError, OSError) as error:
            raise self.failure(error) from error
        return len(found) - len(old)
