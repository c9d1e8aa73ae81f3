"""The manifests of backups, their paths, and their order. Nothing here reads a destination."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Annotated, Any, NamedTuple

import msgspec
from msgspec import UNSET, Meta, UnsetType

from stele.backup.errors import BackupGone
from stele.format.times import format_time
from stele.wire.cluster import JournalEnd

FORMAT = "stele-backup-1"
ENCRYPTED_FORMAT = "stele-backup-age-1"
NOTICE = b'{"this backup is encrypted, and needs Stele 0.3.0 or later": true}\n'
"""The placeholder that an encrypted backup stores in place of an unencrypted manifest.

It keeps version 0.2.0 from silently restoring an older backup.
"""
BACKUPS_FOLDER = "backups"
FILES_FOLDER = "files"
LINEAGE_FOLDER = "lineage"

_ID = "[0-9]{8}T[0-9]{6}[.][0-9]{3}Z"
is_manifest = re.compile(f"{BACKUPS_FOLDER}/({_ID})([.]age)?[.]json").fullmatch
is_lineage = re.compile(f"{LINEAGE_FOLDER}/({_ID})[.]json").fullmatch
_is_recovery = re.compile("(.+)-([0-9]{1,10})").fullmatch

_UUID = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_NAME = "[0-9]{6,20}[.](sst|log|blob)|(MANIFEST|OPTIONS)-[0-9]{6,20}|CURRENT|IDENTITY|rocksdict-config[.]json"
_TAG = "[0-9a-f]{16}"
_FILE = f"{FILES_FOLDER}/{_UUID}/({_NAME})--?[0-9]+([.]{_TAG}([.]age)?)?"
is_database_file = re.compile(_FILE).fullmatch
"""Matches the paths of the files that backups store. No other file may be written or deleted."""
is_staged = re.compile(f"({_FILE}|{BACKUPS_FOLDER}/{_ID}([.]age)?[.]json)#[0-9]+").fullmatch

FileName = Annotated[str, Meta(pattern="^[A-Za-z0-9-]{1,64}([.][a-z]{1,8})?$")]
"""The name of a RocksDB file. The pattern prevents path traversal."""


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
class FilesOnDemand(Sequence[BackupFile]):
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
        return manifest_path_of(self.id, is_encrypted=bool(self.recipients))

    @property
    def label(self) -> str:
        """The id and node, and the latest recovery, which tell an operator whose history this is."""
        latest = max(self.recoveries, key=lambda each: generation([each]), default="")
        if not (found := _is_recovery(latest)):
            return f"{self.id} of {self.node}"
        at = format_time(int(found[2]) * 1_000_000)
        return f"{self.id} of {self.node} after a recovery on {found[1]} at {at}"

    def with_hash(self) -> Backup:
        unhashed = msgspec.json.encode(msgspec.structs.replace(self, sha256=""))
        return msgspec.structs.replace(self, sha256=hashlib.sha256(unhashed).hexdigest())

    @property
    def size_bytes(self) -> int:
        if isinstance(self.files, FilesOnDemand):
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
    A base has only `destination`, a copy of its archive's id.
    """

    restores: tuple[str, ...] | None = None
    concurrent: tuple[str, ...] = ()
    diverged_from: tuple[str, ...] = ()
    journals: tuple[JournalEnd, ...] = ()
    destination: str | UnsetType = UNSET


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


def by_content(backup: Backup) -> tuple[str, str, tuple[int, int], int, str]:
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


def decode_manifest(content: bytes, path: str) -> Backup:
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
    return f"{FILES_FOLDER}/{database}/{name}-{modified_us}" + (f".{tag}.age" if tag else "")


def manifest_path_of(backup_id: str, *, is_encrypted: bool) -> str:
    return f"{BACKUPS_FOLDER}/{backup_id}{'.age' if is_encrypted else ''}.json"
