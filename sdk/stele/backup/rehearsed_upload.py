"""Stores the database of a rehearsal as a base, which rehearsed.py finds and deletes.

Anybody who can write to the destination can forge its manifests. So the hashes of unchanged files come from
the rehearsal's own directory, and the recipients from its operator.
"""

from __future__ import annotations

import fcntl
import hashlib
import secrets
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec
from msgspec import UNSET
from msgspec.structs import replace
from obstore.exceptions import BaseError

from stele.backup.archive import Archive
from stele.backup.chains import Chain, Source, read_chains
from stele.backup.manifests import ENCRYPTED_FORMAT, FILES_FOLDER, FORMAT, Backup, BackupFile, Ciphertext
from stele.backup.recipients import recipients_of_chain
from stele.backup.rehearsed import LOCAL_FOLDER, locking, rehearsed_repository, remove_outdated
from stele.backup.repository import BackupInvalid, Repository, RepositoryFailed, id_at, is_database_file
from stele.common.files import replacing
from stele.common.object_store import patiently
from stele.encryption import Identities, Recipients
from stele.encryption.streams import Writable, encrypting

UPLOAD_ANEW = "upload-anew"
"""A file in a rehearsal's directory. It says that stored files may be damaged, so none is used again."""
_PIECE_SIZE_BYTES = 1 << 20


def store_rehearsed(
    database: Path,
    source: Source,
    applied_index: int,
    complete_us: int,
    *,
    keep: Path,
    recipients: Recipients,
    identities: Identities,
    warn: Callable[[str], None],
    on_stored: Callable[[Backup], None] = lambda _: None,
) -> Backup:
    """Store a closed database that has passed, in the destination or else in the directory `keep`.

    The database has the chain of `source` up to `applied_index` and `complete_us`. The caller must keep other
    rehearsals out of `keep`. Raises RepositoryFailed and OSError if `keep` cannot be written.
    `on_stored` runs before any earlier base is deleted.
    """
    if (archive := source.archive) is None:
        raise TypeError(f"{source.backup.id} is not a base")
    link = replace(source.base.link, at_us=complete_us, continues={})
    identity = (database / "IDENTITY").read_text().strip()
    draft = replace(source.backup, database=identity, applied_index=applied_index, link=link, files=[])
    draft = replace(draft, recoveries=())  # Like `continues`, nothing has proved them.
    folder = keep / LOCAL_FOLDER
    local = Repository(str(folder), create=True)  # It gets copies: a hard link would prevent an erasure.
    if (keep / UPLOAD_ANEW).exists():
        for each in [*folder.glob("*.json"), keep / UPLOAD_ANEW]:
            each.unlink()
    try:
        _check_recipients(archive, source, recipients, identities)
        repository = rehearsed_repository(archive, create=True)
        backup = _Upload(repository, recipients, folder / "uploaded.json").run(database, draft)
    except (RepositoryFailed, BackupInvalid) as error:
        warn(f"the base stays in {keep}, because it cannot be stored in the destination: {error}")
        backup = _Upload(local, Recipients(), folder / "local.json").run(database, draft)
        on_stored(backup)
        _keep_only(folder, {backup.manifest_path, *map(backup.path_of, backup.files)})
        return backup
    on_stored(backup)
    _keep_only(folder, set())
    try:
        remove_outdated(repository, read_chains(archive), link.chain)
    except RepositoryFailed as error:
        warn(f"earlier rehearsed bases stay until the next prune: {error}")
    return backup


def _check_recipients(archive: Archive, source: Source, given: Recipients, identities: Identities) -> None:
    """Raise BackupInvalid unless the chain has the given recipients. An identity implies that it has some."""
    chain = Chain(source.base.link.chain, [source.base], source.end)
    names = recipients_of_chain(archive, chain, archive.recorded_recipients())
    if names != given.names or (identities and not given):
        raise BackupInvalid(f"the rehearsal was not given the recipients of the chain {chain.id}")


def _keep_only(folder: Path, paths: set[str]) -> None:
    """Delete the rest of the local repository, which may have erased contents, unless it is being read."""
    with suppress(BlockingIOError), locking(folder, fcntl.LOCK_EX | fcntl.LOCK_NB):
        for each in [*folder.glob("backups/*"), *folder.glob(f"{FILES_FOLDER}/*/*")]:
            if each.relative_to(folder).as_posix() not in paths:
                each.unlink()


class _Hashing:
    """Hashes what it writes to a file."""

    def __init__(self, write: Callable[[bytes], object]) -> None:
        self._write = write
        self.hashed, self.size_bytes = hashlib.sha256(), 0

    def write(self, data: bytes, /) -> int:
        self.hashed.update(data)
        self.size_bytes += len(data)
        self._write(data)
        return len(data)

    def flush(self) -> None:
        """Closing the file stores it."""


class _Upload:
    """Stores a base. `memory` has the last manifest, or the finished files of a base that has failed."""

    def __init__(self, repository: Repository, recipients: Recipients, memory: Path) -> None:
        self._repository = repository
        self._recipients = recipients
        self._memory = memory

    def run(self, database: Path, draft: Backup) -> Backup:
        names = self._recipients.names
        draft = replace(draft, format=ENCRYPTED_FORMAT if names else FORMAT, encrypted_for=names or UNSET)
        last, known = self._remembered(), {}
        if last and (last.database, last.recipients) == (draft.database, names):
            kept = self._repository.kept_files(last)
            is_same = (last.link, last.applied_index) == (draft.link, draft.applied_index)
            if is_same and kept == last.files and last in self._repository.backups():
                return last
            known = {(each.name, each.size_bytes, each.modified_us): each for each in kept}
        files = {}
        for path in sorted(database.iterdir()):
            status = path.stat()
            file = BackupFile(path.name, status.st_size, status.st_mtime_ns // 1_000, "")
            if is_database_file(draft.path_of(file)):
                files[path] = known.get((file.name, file.size_bytes, file.modified_us), file)
        try:
            for path, file in files.items():
                if not file.sha256:
                    files[path] = self._stored(path, file, draft)
        finally:
            draft = replace(draft, files=[each for each in files.values() if each.sha256], sha256="")
            self._remember(draft)
        backup = self._repository.complete(replace(draft, id=id_at(datetime.now(UTC))))
        self._remember(backup)
        return backup

    def _remembered(self) -> Backup | None:
        with suppress(FileNotFoundError, msgspec.MsgspecError):  # All files are then stored again.
            return msgspec.json.decode(self._memory.read_bytes(), type=Backup)
        return None

    def _remember(self, backup: Backup) -> None:
        with replacing(self._memory, mode=0o600) as file:
            file.write(msgspec.json.encode(backup))

    def _stored(self, path: Path, file: BackupFile, draft: Backup) -> BackupFile:
        """Store a file under a new tag, so that it replaces none."""
        tag = secrets.token_hex(8)
        file = replace(file, encrypted=Ciphertext(tag, 0, "")) if self._recipients else replace(file, tag=tag)

        def write() -> None:
            nonlocal file
            with self._repository.writer(draft.path_of(file)) as target:
                stored = _Hashing(target.write)
                with encrypting(stored, self._recipients) as plain:
                    file = replace(file, sha256=_copied(path, plain))
            if file.encrypted:
                file = replace(file, encrypted=Ciphertext(tag, stored.size_bytes, stored.hashed.hexdigest()))

        try:
            patiently(write)
        except (BaseError, OSError) as error:
            raise self._repository.failure(error, draft.path_of(file)) from error
        return file


def _copied(path: Path, target: Writable) -> str:
    """Write a file to `target`, and return its hash."""
    hashing = _Hashing(target.write)
    with path.open("rb") as file:
        while piece := file.read(_PIECE_SIZE_BYTES):
            hashing.write(piece)
    return hashing.hashed.hexdigest()
