"""Storage for backups: a directory, S3, Google Cloud Storage or Azure."""

from __future__ import annotations

import hashlib
import logging
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain, combinations
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, BinaryIO, NamedTuple

import msgspec
import obstore
from msgspec import UNSET, Meta, UnsetType
from obstore.exceptions import AlreadyExistsError, BaseError, PermissionDeniedError
from obstore.store import GCSStore, LocalStore, MemoryStore, ObjectStore

from stele.backup.directory import StoredFile, delete_file, find_files, list_files, open_folder, replace_file
from stele.common.drafts import is_draft
from stele.common.local_paths import BACKUP_SCHEMES, path_unless_url
from stele.common.object_store import (
    explain,
    is_archived,
    is_unsupported,
    is_versioned,
    open_store,
    open_writer,
    read_pieces,
)
from stele.wire.cluster import JournalEnd

if TYPE_CHECKING:
    from obstore import WritableFile

_logger = logging.getLogger("stele.backup")

FORMAT = "stele-backup-1"
ENCRYPTED_FORMAT = "stele-backup-age-1"
_NOTICE = b'{"this backup is encrypted, and needs Stele 0.3.0 or later": true}\n'
"""The placeholder that an encrypted backup stores in place of an unencrypted manifest.

It keeps version 0.2.0 from silently restoring an older backup.
"""
_BACKUPS = "backups"
_FILES = "files"
_LINEAGE = "lineage"
_REQUESTS_MAX = 16
"""The number of small requests that an object store gets at the same time."""
_FILE_LISTS_MAX = 8
"""The number of manifests whose lists of files stay in memory."""
_HEAD_SIZE_BYTES = 4096
"""The start of a manifest, which normally has all members before `files`."""
ORPHANED_AFTER = timedelta(days=1)

_ID = "[0-9]{8}T[0-9]{6}[.][0-9]{3}Z"
_is_manifest = re.compile(f"{_BACKUPS}/({_ID})([.]age)?[.]json").fullmatch
_is_lineage = re.compile(f"{_LINEAGE}/({_ID})[.]json").fullmatch

_UUID = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_NAME = "[0-9]{6,20}[.](sst|log|blob)|(MANIFEST|OPTIONS)-[0-9]{6,20}|CURRENT|IDENTITY|rocksdict-config[.]json"
_TAG = "[0-9a-f]{16}"
_FILE = f"{_FILES}/{_UUID}/({_NAME})--?[0-9]+([.]{_TAG}([.]age)?)?"
is_database_file = re.compile(_FILE).fullmatch
"""Matches the paths of the files that backups store. No other file may be written or deleted."""
_is_staged = re.compile(f"({_FILE}|{_BACKUPS}/{_ID}([.]age)?[.]json)#[0-9]+").fullmatch

FileName = Annotated[str, Meta(pattern="^[A-Za-z0-9-]{1,64}([.][a-z]{1,8})?$")]
"""The name of a RocksDB file. The pattern prevents path traversal."""


class RepositoryFailed(Exception):
    """The directory or object store failed, or has unexpected contents."""


class RepositoryUnreachable(RepositoryFailed):
    """The object store does not answer."""


class BackupGone(RepositoryFailed):
    """A backup was deleted after it was listed."""


class BackupInvalid(Exception):
    """A file of a backup is missing or has changed since the backup was made."""


class BackupArchived(BackupInvalid):
    """A file of a backup is in an archive tier, so it cannot be read. That is no evidence of damage."""


class Ciphertext(msgspec.Struct, frozen=True):
    """An encrypted file as it is stored. Each encryption differs, so a random `tag` gives it its own path."""

    tag: Annotated[str, Meta(pattern=f"^{_TAG}$")]
    size_bytes: int
    sha256: str


class BackupFile(msgspec.Struct, frozen=True):
    """A file of a database. `modified_us` is microseconds since the epoch.

    A plain file of a base backup has a random `tag` in its path, so that it replaces no stored file.
    """

    name: FileName
    size_bytes: int
    modified_us: int
    sha256: str
    encrypted: Ciphertext | UnsetType = UNSET
    tag: Annotated[str, Meta(pattern=f"^{_TAG}$")] | UnsetType = UNSET

    @property
    def stored(self) -> BackupFile | Ciphertext:
        """The record with the size and hash of the stored bytes: the ciphertext if encrypted, else `self`."""
        return self.encrypted or self


@dataclass(frozen=True)
class _FilesOnDemand(Sequence[BackupFile]):
    """A backup's files, which are read from its manifest when needed. Raises RepositoryFailed."""

    load: Callable[[], Sequence[BackupFile]] = field(compare=False)
    digest: bytes
    size_bytes: int

    def __len__(self) -> int:
        return len(self.load())

    def __getitem__(self, place: int | slice) -> Any:
        return self.load()[place]

    def __iter__(self) -> Iterator[BackupFile]:
        return iter(self.load())


class Manifest(NamedTuple):
    """What a listing shows of a manifest. `modified_s` is seconds since the epoch."""

    id: str
    is_encrypted: bool
    path: str
    size_bytes: int
    modified_s: float


class Origin(NamedTuple):
    """The cluster that a backup is from.

    `id` is that of its ledger $system, which a restored cluster keeps. It is empty if unknown.
    """

    cluster: str
    id: str

    def __str__(self) -> str:
        return f"{self.cluster} ({self.id or 'id unknown'})"

    def may_be(self, other: Origin) -> bool:
        """Whether both are the same cluster, as far as their ids are known."""
        return self.cluster == other.cluster and (self.id == other.id or not (self.id and other.id))


class ChainLink(msgspec.Struct, frozen=True):
    """Makes a backup a base of the archive's `chain`, which can restore the times from `at_us` on.

    `continues` has, by the id of an earlier chain, a time up to which the base has all writes of that chain.
    """

    chain: str
    at_us: Annotated[int, Meta(ge=1, lt=10**16)]
    continues: dict[str, int]


class Backup(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The manifest of a backup.

    `applied_index` is the last Raft log entry applied to it. `recoveries` are the keys of the documents that
    `steled recover` has written. `sha256` covers all other members. Earlier versions wrote neither
    these nor `cluster_id`. Only an encrypted backup has `encrypted_for`, the public keys of its recipients.
    Only a base of an archive has `link`, which makes releases before 0.7.0 refuse it.
    """

    format: str = FORMAT
    id: Annotated[str, Meta(pattern=f"^{_ID}$")]
    cluster: str
    cluster_id: str = ""
    recoveries: tuple[str, ...] = ()
    node: str
    database: Annotated[str, Meta(pattern="^[A-Za-z0-9-]{1,64}$")]
    applied_index: int
    encrypted_for: tuple[str, ...] | UnsetType = UNSET
    link: ChainLink | UnsetType = UNSET
    files: Sequence[BackupFile]
    sha256: str = ""

    @property
    def recipients(self) -> tuple[str, ...]:
        return self.encrypted_for or ()

    @property
    def manifest_path(self) -> str:
        return _manifest_path(self.id, is_encrypted=bool(self.recipients))

    def with_hash(self) -> Backup:
        unhashed = msgspec.json.encode(msgspec.structs.replace(self, sha256=""))
        return msgspec.structs.replace(self, sha256=hashlib.sha256(unhashed).hexdigest())

    @property
    def size_bytes(self) -> int:
        if isinstance(self.files, _FilesOnDemand):
            return self.files.size_bytes
        return sum(each.size_bytes for each in self.files)

    def path_of(self, file: BackupFile) -> str:
        tag = file.encrypted.tag if file.encrypted else ""
        return file_path(self.database, file.name, file.modified_us, tag) + (
            f".{file.tag}" if file.tag else ""
        )


class Lineage(msgspec.Struct, frozen=True):
    """Metadata that shows which earlier backups a backup continues, and which it has diverged from.

    It is stored apart from the manifest, because earlier versions refuse new fields there.
    `restores`: the times at which the cluster started from a backup, formatted as backup ids, or None if
    unknown. `concurrent`: the backups that ended while this one was made. `diverged_from`: earlier backups
    that this one does not continue. `journals`: where the cluster's journals ended just after the backup.
    """

    restores: tuple[str, ...] | None = None
    concurrent: tuple[str, ...] = ()
    diverged_from: tuple[str, ...] = ()
    journals: tuple[JournalEnd, ...] = ()


def files_of(backups: Iterable[Backup]) -> Iterator[tuple[Backup, BackupFile]]:
    """Yield each file with its backup. Skips backups that were pruned since they were listed."""
    for backup in backups:
        with suppress(BackupGone):
            yield from ((backup, file) for file in backup.files)


def generation(recoveries: Sequence[str]) -> tuple[int, int]:
    """Return (time of the latest recovery, number of recoveries), to sort backups across recoveries.

    `recoveries` are of the form "<node>-<seconds since the epoch>".
    """
    times = [each.rpartition("-")[2] for each in recoveries]
    return max((int(each) for each in times if each.isdecimal()), default=0), len(recoveries)


def _by_content(backup: Backup) -> tuple[str, str, tuple[int, int], int, str]:
    """Sort key for backups: (cluster name, cluster id, recovery order, applied Raft index, backup id).

    A backup made after a recovery sorts after the old cluster's backups, even if its Raft index is lower.
    Older Stele releases did not record recoveries, so their backups are sorted by date.
    """
    index = backup.applied_index if backup.cluster_id else 0
    return backup.cluster, backup.cluster_id, generation(backup.recoveries), index, backup.id


def with_less(backups: Iterable[Backup]) -> Iterator[tuple[Backup, Backup]]:
    """Yield (backup, older) for each backup with a shorter log than an older backup of its cluster."""
    fullest: dict[tuple[str, tuple[str, ...]], Backup] = {}
    for backup in sorted(backups, key=lambda each: each.id):
        if backup.cluster_id:
            found = fullest.setdefault((backup.cluster_id, backup.recoveries), backup)
            if backup.applied_index < found.applied_index:
                yield backup, found
            else:
                fullest[backup.cluster_id, backup.recoveries] = backup


def by_origin(backups: list[Backup]) -> dict[Origin, list[Backup]]:
    """Group backups by their cluster.

    A backup without a cluster id joins other backups with the same `database` id, if they name one cluster.
    """
    known: dict[str, set[Origin]] = {}
    for each in backups:
        if each.cluster_id:
            known.setdefault(each.database, set()).add(Origin(each.cluster, each.cluster_id))
    found: dict[Origin, list[Backup]] = {}
    for each in backups:
        same = known.get(each.database, set())
        certain = not each.cluster_id and len(same) == 1
        found.setdefault(next(iter(same)) if certain else Origin(each.cluster, each.cluster_id), []).append(
            each
        )
    return found


def mixed(origins: dict[Origin, list[Backup]]) -> list[Origin]:
    """Return the groups of backups that may mix several clusters of the same name.

    Only groups without a cluster id are affected.
    """
    names = [each.cluster for each in origins]
    return [
        origin
        for origin, backups in origins.items()
        if not origin.id and (names.count(origin.cluster) > 1 or len({each.database for each in backups}) > 1)
    ]


def _decode(content: bytes, path: str) -> Backup:
    """Decode and check a backup's manifest.

    Raises ValueError for another format or a changed manifest, and MsgspecError for any other file.
    """
    found = msgspec.json.decode(content, type=Backup)
    is_encrypted = bool(found.recipients)
    expected = ENCRYPTED_FORMAT if is_encrypted else FORMAT
    if found.format != expected:
        raise ValueError(f"it has the format {found.format!r}, not {expected!r}")
    if found.manifest_path != path or ((found.sha256 or is_encrypted) and found != found.with_hash()):
        raise ValueError("it has changed since the backup was made")
    if any(bool(each.encrypted) != is_encrypted for each in found.files):
        raise ValueError("it mixes plain and encrypted files")
    return found


def id_at(moment: datetime) -> str:
    """The id of a backup made at `moment`."""
    return f"{moment:%Y%m%dT%H%M%S.%f}"[:-3] + "Z"


def time_of(backup_id: str) -> datetime:
    """When the backup with this id was made."""
    return datetime.strptime(backup_id, "%Y%m%dT%H%M%S.%fZ").replace(tzinfo=UTC)


def file_path(database: str, name: str, modified_us: int, tag: str = "") -> str:
    """The path of a database file in the repository. Only an encrypted file has a `tag`."""
    return f"{_FILES}/{database}/{name}-{modified_us}" + (f".{tag}.age" if tag else "")


def _manifest_path(backup_id: str, *, is_encrypted: bool) -> str:
    return f"{_BACKUPS}/{backup_id}{'.age' if is_encrypted else ''}.json"


class Repository:
    """A directory or bucket of backups. All methods block for I/O, and raise RepositoryFailed."""

    def __init__(self, place: str, *, create: bool = False, missing_ok: bool = False) -> None:
        """`place`: a directory, or a URL such as s3://bucket/folder.

        `create` makes a missing directory. Otherwise `missing_ok` reads it as empty, like a bucket's folder.
        """
        self.place = place
        self.unreadable: dict[str, str] = {}
        """The backups whose manifest could not be decoded, and why, by id."""
        self.archived: set[str] = set()
        """Ids of the backups whose manifest is unreadable only because it is in an archive storage tier."""
        self._unreadable_paths: list[str] = []
        self._has_conditional_writes = True
        self._file_lists: dict[str, Sequence[BackupFile]] = {}
        """By the path of the manifest, with the most recently used last."""
        if not place or place.startswith("memory:"):
            raise RepositoryFailed(
                f"{place!r} is not a valid backup location: give a directory, or s3://bucket/folder"
            )
        self._is_local = path_unless_url(place, RepositoryFailed, BACKUP_SCHEMES) is not None
        try:
            self.store: ObjectStore
            if not self._is_local:
                self.store = open_store(place)
            elif create or Path(place).exists():
                # Backups hold all contents, so other users must not read them.
                Path(place).mkdir(mode=0o700, parents=True, exist_ok=True)
                self.store = LocalStore(Path(place).absolute(), mkdir=True)
            elif missing_ok:
                self.store = MemoryStore()
            else:
                raise RepositoryFailed(f"there is no directory {place}")
        except (BaseError, OSError, ValueError) as error:
            raise self.failure(error) from error
        # A file:// URL is a directory, too.
        self.root = Path(self.store.prefix or "/") if isinstance(self.store, LocalStore) else None

    def _list(self, folder: str) -> Iterator[StoredFile]:
        """The files below a folder, except links. Raises BaseError and OSError."""
        if self.root:
            return list_files(self.root, folder)
        return (
            StoredFile(each["path"], each["size"], each["last_modified"].timestamp())
            for page in obstore.list(self.store, folder)
            for each in page
        )

    def _find(self, database: str, paths: Set[str]) -> list[StoredFile]:
        """Look up files of a database. A listing would also go through the files of all earlier backups."""

        def find(path: str) -> StoredFile | None:
            try:
                found = obstore.head(self.store, path)
            except FileNotFoundError:
                return None
            return StoredFile(path, found["size"], found["last_modified"].timestamp())

        folder = f"{_FILES}/{database}"
        try:
            if self.root:
                return list(find_files(self.root, folder, paths))
            try:
                with ThreadPoolExecutor(_REQUESTS_MAX) as threads:
                    return list(filter(None, threads.map(find, paths)))
            except PermissionDeniedError:  # A backup job may be allowed to read only manifests.
                return [each for each in self._list(folder) if each.path in paths]
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def _delete(self, paths: list[str]) -> None:
        """Delete files without following links. Raises BaseError and OSError."""
        if self.root:
            for path in paths:
                delete_file(self.root, path)
        elif paths:
            try:
                obstore.delete(self.store, paths)
            except FileNotFoundError:  # Some stores stop at the first missing object.
                for path in paths:
                    with suppress(FileNotFoundError):
                        obstore.delete(self.store, path)

    def _delete_manifests(self, ids: Iterable[str]) -> None:
        """Delete backups' manifests, and any unencrypted placeholders. Raises BaseError and OSError."""
        wanted = {_manifest_path(each, is_encrypted=kind) for each in ids for kind in (False, True)}
        listed = {each["path"] for page in obstore.list(self.store, _BACKUPS) for each in page}
        self._delete(sorted(wanted & listed, reverse=True))

    def discard(self, paths: list[str]) -> None:
        """Delete files that no manifest names."""
        try:
            self._delete(paths)
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def writer(self, path: str) -> AbstractContextManager[BinaryIO | WritableFile]:
        """A file that replaces `path` when it is closed. Raises BaseError and OSError."""
        return replace_file(self.root, path) if self.root else open_writer(self.store, path)

    def failure(self, error: Exception, path: str = "") -> RepositoryFailed:
        """Convert an error of the store to RepositoryFailed or RepositoryUnreachable."""
        text, is_unreachable = explain(error)
        kind = RepositoryUnreachable if is_unreachable else RepositoryFailed
        return kind(": ".join(filter(None, (self.place, path, text))))

    def _list_manifests(self) -> list[Manifest]:
        try:
            # Other files, such as .DS_Store, come from programs that showed or copied the folder.
            return sorted(
                Manifest(name[1], bool(name[2]), name[0], each["size"], each["last_modified"].timestamp())
                for page in obstore.list(self.store, _BACKUPS)
                for each in page
                if (name := _is_manifest(each["path"]))
            )
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def manifests(self) -> dict[str, Manifest]:
        """List the manifests by id, oldest first, without reading them."""
        return {each.id: each for each in self._list_manifests() if each.size_bytes != len(_NOTICE)}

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
            return None if content == _NOTICE else _decode(content, manifest.path)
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
        files = _FilesOnDemand(partial(self._files, manifest), digest, backup.size_bytes)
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
        return sorted(self._each(self.outline), key=_by_content)

    def backups(self) -> list[Backup]:
        """Like `outlines`, but with all lists of files in memory."""
        return sorted(self._each(self._load), key=_by_content)

    def stored_hashes(self, database: str, paths: Set[str]) -> dict[str, str]:
        """The hashes that backups expect of these files. Reads manifests only if such a file is stored."""
        if not self._find(database, paths):
            return {}
        files = files_of(self._each(self._load))
        return {path: file.sha256 for backup, file in files if (path := backup.path_of(file)) in paths}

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
            return [name[1] for each in self._list(_LINEAGE) if (name := _is_lineage(each.path))]
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def lineage(self, backup_id: str) -> Lineage | None:
        """A backup's lineage; None if it is missing or unreadable."""
        path = f"{_LINEAGE}/{backup_id}.json"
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
        path = f"{_LINEAGE}/{backup.id}.json"
        try:
            with self.writer(path) as file:
                file.write(msgspec.json.encode(lineage))
        except (BaseError, OSError) as error:
            raise self.failure(error, path) from error
        if self._is_local:
            os.sync()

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
            with ThreadPoolExecutor(_REQUESTS_MAX) as threads:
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
        folders = {f"{_FILES}/{each.database}" for each in backups}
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
                with suppress(FileNotFoundError), open_folder(self.root, _BACKUPS):
                    pass  # This refuses a link, which obstore would follow.
            if backup.recipients and not all(each.is_encrypted for each in others.values()):
                self.create(_manifest_path(backup.id, is_encrypted=False), _NOTICE)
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

    def create(self, path: str, content: bytes, *, is_unique: bool = False) -> None:
        """Write an object that does not exist yet. Raises AlreadyExistsError, other BaseErrors and OSError.

        `is_unique`: no other content can have this path, which saves checks without conditional writes.
        """
        try:
            self._put_if_absent(path, content, is_unique=is_unique)
        except AlreadyExistsError:
            # If the answer to the first request was lost, the repeated one finds this object. S3 gives the
            # same error for a conflict that has stored nothing.
            if bytes(obstore.get(self.store, path).bytes()) != content:
                raise

    def _put_if_absent(self, path: str, content: bytes, *, is_unique: bool) -> None:
        if self._has_conditional_writes:
            try:
                obstore.put(self.store, path, content, mode="create")
            except (BaseError, NotImplementedError) as error:
                if not is_unsupported(error):
                    raise
                self._has_conditional_writes = False
            else:
                return
        # Without conditional writes, only backups with the same millisecond in their ids can collide.
        if is_unique or all(each.path != path for each in self._list(_BACKUPS)):
            obstore.put(self.store, path, content)
        if not is_unique and bytes(obstore.get(self.store, path).bytes()) != content:
            raise AlreadyExistsError(f"another backup has written {path}: make this one again")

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
            with ThreadPoolExecutor(_REQUESTS_MAX) as threads:
                return any(threads.map(partial(is_versioned, self.store), paths))
        except PermissionDeniedError as error:  # A backup job may be allowed to read only manifests.
            _logger.warning("cannot tell whether the bucket keeps deleted files: %s", self.failure(error))
            return False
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
            lineages = [_is_lineage(each.path) for each in self._list(_LINEAGE)]
            ids: set[str] = set()
            named: set[str] = set()
            for backup in self._all_backups():
                ids.add(backup.id)
                named.update(map(backup.path_of, backup.files))
            self._delete([name[0] for name in lineages if name and name[1] not in ids])
            found = [
                each
                for each in chain(self._list(_FILES), self._list(_BACKUPS))
                if each.path not in named
                and (is_database_file(each.path) or _is_staged(each.path) or is_draft(Path(each.path).name))
            ]
            old = [each.path for each in found if each.modified_s < before_s]
            self._delete(old)
        except (BaseError, OSError) as error:
            raise self.failure(error) from error
        return len(found) - len(old)
