"""Create incremental backups: copy only files that no earlier backup has."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import secrets
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from datetime import UTC, datetime

from msgspec import UNSET
from obstore.exceptions import BaseError

from stele.backup.repository import (
    ENCRYPTED_FORMAT,
    FORMAT,
    ORPHANED_AFTER,
    Backup,
    BackupFile,
    BackupInvalid,
    Ciphertext,
    Repository,
    RepositoryFailed,
    file_path,
    files_of,
    id_at,
    is_database_file,
)
from stele.client import Client, ServerFailed, SteleError
from stele.client.admin.database_copy import DatabaseCopy
from stele.client.transport.retry import CONNECTION_ERRORS, RetryLater, final_error, wait_s
from stele.common.object_store import is_passing, pauses_s
from stele.encryption import Recipients
from stele.encryption.cipher import Cipher
from stele.wire.cluster import DatabaseFile, DatabaseHead

_logger = logging.getLogger("stele.backup")

_FAILURES_MAX = 5
"""Consecutive disconnects without a newly copied file before a backup fails."""

_UNFINISHED_DAYS_MAX = ORPHANED_AFTER.total_seconds() / 86_400 / 2
"""Older files of a failed attempt are not reused, because a prune may soon delete them as orphans."""

Key = tuple[str, int, int]
Progress = Callable[[int, int], None]
"""Called with the number of bytes copied, and the total."""


class _EncryptedFile:
    """Encrypts into a file, and hashes the ciphertext."""

    def __init__(self, write: Callable[[bytes], object], cipher: Cipher) -> None:
        self._write, self._cipher = write, cipher
        self.hashed, self.size_bytes = hashlib.sha256(), 0

    def write(self, piece: bytes) -> None:
        self._put(self._cipher.update(piece))

    def finish(self) -> None:
        self._put(self._cipher.finish())

    def _put(self, data: bytes) -> None:
        self.hashed.update(data)
        self.size_bytes += len(data)
        self._write(data)


class Copying:
    """One backup of one node. After a disconnect or a passing error, it continues with the missing files."""

    def __init__(
        self,
        client: Client,
        repository: Repository,
        progress: Progress,
        *,
        recipients: Recipients | None = None,
        reuse_days: float | None = None,
        recent: Sequence[Backup] = (),
        only_adds: bool = False,
    ) -> None:
        """Prepare to copy a node's database files into a backup repository.

        `client` must use one node only, because each node has its own database. Files that were stored more
        than `reuse_days` ago are copied again. A file that differs from its copy in a `recent` backup is
        refused. With `only_adds`, no stored file is replaced or deleted.
        """
        self._only_adds = only_adds
        self._recent = recent
        self._reuse_days = reuse_days
        self._client = client
        self._repository = repository
        self._progress = progress
        self._recipients = recipients or Recipients()
        self._encrypted_paths: list[str] = []
        self._database = ""
        self._known: dict[Key, BackupFile] = {}
        self._hashes: dict[str, str] = {}
        """The plaintext hashes of earlier backups' files, by the path that an unencrypted file has."""
        self._looked_up: set[str] = set()
        self._copied_files = 0
        self._head: DatabaseHead | None = None
        self.copied_size_bytes = 0

    @property
    def finished(self) -> Backup | None:
        """The files that are stored so far, for another attempt. It is not a whole backup."""
        return self._manifest(self._head, list(self._known.values())) if self._head else None

    async def run(self, earlier: Backup | None, unfinished: Backup | None = None) -> Backup:
        """Run the backup.

        `earlier` is the node's newest one, whose files are reused if it has the same recipients. So are those
        of `unfinished`, the `finished` of the last attempt. Raises SteleError, RepositoryFailed,
        BackupInvalid and EncryptionError.
        """
        try:
            return await self._run(earlier, unfinished)
        except BaseException:
            if not self._only_adds:
                self._discard()
            raise

    def _discard(self) -> None:
        """Delete the encrypted files of a failed backup. The next one would not overwrite them."""
        try:
            self._repository.discard(self._encrypted_paths)
        except RepositoryFailed as error:
            _logger.warning("stele backup prune will delete the files of the failed backup: %s", error)

    async def _run(self, earlier: Backup | None, unfinished: Backup | None) -> Backup:
        self._hashes = {
            file_path(each.database, file.name, file.modified_us): file.sha256
            for each, file in files_of(filter(None, [*self._recent, earlier]))
        }
        days = _UNFINISHED_DAYS_MAX
        self._reuse(unfinished, days if self._reuse_days is None else min(days, self._reuse_days))
        self._reuse(earlier, self._reuse_days)
        failures, files_max, pauses = 0, 0, pauses_s()
        while True:
            before = self._copied_files
            try:
                files = [DatabaseFile(*key) for key in self._known]
                async with self._client.copy_database(self._database, files) as copy:
                    return await self._take(copy)
            except RepositoryFailed as error:
                # Each copy has some new small files, so only a higher number of files shows progress.
                if len(self._known) > files_max:
                    files_max, pauses = len(self._known), pauses_s()
                if not is_passing(error.__cause__) or (pause_s := next(pauses, None)) is None:
                    raise
                _logger.warning("continuing after %s", error)
                failures = 0
                await asyncio.sleep(pause_s)
            except (RetryLater, SteleError, *CONNECTION_ERRORS) as error:
                failures = 0 if self._copied_files > before else failures + 1
                if isinstance(error, SteleError) or failures == _FAILURES_MAX:
                    raise final_error(error) from error
                # The node makes one backup at a time, and may take a moment to notice the disconnect.
                await asyncio.sleep(wait_s(error, max(failures, 1)))

    def _reuse(self, backup: Backup | None, age_days_max: float | None) -> None:
        if backup and backup.recipients == self._recipients.names and self._database in ("", backup.database):
            self._database = backup.database
            kept = self._repository.kept_files(backup, age_days_max)
            self._known |= {(each.name, each.size_bytes, each.modified_us): each for each in kept}

    async def _take(self, copy: DatabaseCopy) -> Backup:
        head = copy.head
        for each in head.files:
            path = file_path(head.database, each.name, each.modified_us)
            if not is_database_file(path):  # It could leave the place, and would never be pruned.
                raise ServerFailed(f"{head.node} sent an invalid file name: {path!r}")
        # Forget the files that the node no longer has: they may hold erased contents.
        unsent = [(each.name, each.size_bytes, each.modified_us) for each in head.files if not each.sent]
        self._head, self._database, self._known = (
            head,
            head.database,
            {key: self._known[key] for key in unsent},
        )
        if not (self._recipients or self._only_adds):  # A file with a tag has a new path, and replaces none.
            sent = {file_path(head.database, each.name, each.modified_us) for each in head.files if each.sent}
            unknown = sent - self._hashes.keys() - self._looked_up
            self._hashes |= await asyncio.to_thread(self._repository.stored_hashes, head.database, unknown)
            self._looked_up |= unknown
        total = self.copied_size_bytes + sum(each.size_bytes for each in head.files if each.sent)
        files = []
        for each in head.files:
            key = each.name, each.size_bytes, each.modified_us
            if each.sent:
                self._known[key] = await self._keep(copy, each, total)
                self._copied_files += 1
            files.append(self._known[key])
        return self._manifest(head, files)

    def _manifest(self, head: DatabaseHead, files: list[BackupFile]) -> Backup:
        return Backup(
            format=ENCRYPTED_FORMAT if self._recipients else FORMAT,
            id=id_at(datetime.now(UTC)),
            cluster=head.cluster,
            node=head.node,
            database=head.database,
            applied_index=head.applied_index,
            encrypted_for=self._recipients.names or UNSET,
            files=files,
        )

    async def _keep(self, copy: DatabaseCopy, file: DatabaseFile, total: int) -> BackupFile:
        tag, hashed = secrets.token_hex(8) if self._recipients else "", hashlib.sha256()
        path = file_path(self._database, file.name, file.modified_us, tag)
        plain_tag = secrets.token_hex(8) if self._only_adds and not tag else UNSET
        path += f".{plain_tag}" if plain_tag else ""
        earlier_hash = self._hashes.get(file_path(self._database, file.name, file.modified_us))
        # Not open_writer_async: after a failure, its threads can abort the process while it exits.
        with ExitStack() as opened:
            try:
                target = opened.enter_context(self._repository.writer(path))
            except (BaseError, OSError) as error:
                raise self._repository.failure(error, path) from error
            encrypted = None
            if self._recipients:
                cipher = opened.enter_context(closing(Cipher.encrypting(self._recipients)))
                encrypted = _EncryptedFile(target.write, cipher)
            async for piece in copy.read(file):
                hashed.update(piece)
                await self._store(path, (encrypted or target).write, piece)
                self.copied_size_bytes += len(piece)
                self._progress(self.copied_size_bytes, total)
            # Until it is closed, the writer has not replaced the file that earlier backups need.
            if earlier_hash not in (None, hashed.hexdigest()):
                raise BackupInvalid(
                    f"{file.name} of {copy.head.node} has changed since an earlier backup, so the node's "
                    "disk is damaged. That backup is untouched; back up another node with --node"
                )
            if encrypted:
                await self._store(path, encrypted.finish)
                self._encrypted_paths.append(path)
            await self._store(path, opened.pop_all().close)
        stored = Ciphertext(tag, encrypted.size_bytes, encrypted.hashed.hexdigest()) if encrypted else UNSET
        return BackupFile(file.name, file.size_bytes, file.modified_us, hashed.hexdigest(), stored, plain_tag)

    async def _store(self, path: str, write: Callable[..., object], *arguments: bytes) -> None:
        """Run a blocking write. Raises RepositoryFailed, so that it is not taken for a disconnect."""
        try:
            await asyncio.to_thread(write, *arguments)
        except (BaseError, OSError) as error:
            raise self._repository.failure(error, path) from error
