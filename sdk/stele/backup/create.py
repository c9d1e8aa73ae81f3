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
from stele.encryption import Recipients
from stele.encryption.cipher import Cipher
from stele.wire.cluster import DatabaseFile

_logger = logging.getLogger("stele.backup")

_FAILURES_MAX = 5
"""Consecutive disconnects without a newly copied file before a backup fails."""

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
    """One backup of one node. After a disconnect, it continues with the missing files."""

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
        self.copied_size_bytes = 0

    async def run(self, earlier: Backup | None) -> Backup:
        """Run the backup.

        `earlier` is the node's newest one, whose files are reused if it has the same recipients. Raises
        SteleError, RepositoryFailed, BackupInvalid and EncryptionError.
        """
        try:
            return await self._run(earlier)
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

    async def _run(self, earlier: Backup | None) -> Backup:
        self._hashes = {
            file_path(each.database, file.name, file.modified_us): file.sha256
            for each, file in files_of(filter(None, [*self._recent, earlier]))
        }
        if earlier is not None and earlier.recipients == self._recipients.names:
            self._database = earlier.database
            kept = self._repository.kept_files(earlier, self._reuse_days)
            self._known = {(each.name, each.size_bytes, each.modified_us): each for each in kept}
        failures = 0
        while True:
            before = self._copied_files
            try:
                files = [DatabaseFile(*key) for key in self._known]
                async with self._client.copy_database(self._database, files) as copy:
                    return await self._take(copy)
            except (RetryLater, SteleError, *CONNECTION_ERRORS) as error:
                failures = 0 if self._copied_files > before else failures + 1
                if isinstance(error, SteleError) or failures == _FAILURES_MAX:
                    raise final_error(error) from error
                # The node makes one backup at a time, and may take a moment to notice the disconnect.
                await asyncio.sleep(wait_s(error, max(failures, 1)))

    async def _take(self, copy: DatabaseCopy) -> Backup:
        head = copy.head
        for each in head.files:
            path = file_path(head.database, each.name, each.modified_us)
            if not is_database_file(path):  # It could leave the place, and would never be pruned.
                raise ServerFailed(f"{head.node} sent an invalid file name: {path!r}")
        if head.database != self._database:
            self._database, self._known = head.database, {}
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
