"""The log archive in a destination: segments, and the base backups that they continue.

    archive/id                                a random id, by which a cluster knows its destination
    archive/bases/                            a repository of the base backups, whose lineages repeat the id
    archive/rehearsed/                        a repository of the bases that rehearsals store (rehearsed.py)
    archive/log/<chain>/<folder>/<segment>    named <last>-<after>-<time>.seg
    archive/recipients/<chain>.json           the public keys for which a chain is encrypted
    archive/recipients/<chain>.mixed          says that an archiver has ignored those keys

A chain is a run of segments without a gap. Releases before 0.7.0 do not look into archive/.
"""

from __future__ import annotations

import io
import logging
import os
import re
import secrets
import time
import zlib
from collections import deque
from collections.abc import Generator, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import msgspec
import obstore
from obstore.exceptions import AlreadyExistsError, BaseError

from stele.backup.directory import open_folder
from stele.backup.repository import ORPHANED_AFTER, Backup, BackupArchived, BackupInvalid, Repository
from stele.backup.segment import (
    BODY_SIZE_BYTES_MAX,
    CHAIN_ID,
    Body,
    Head,
    SegmentInvalid,
    Served,
    SignedHead,
    check_body,
    digest,
)
from stele.common.drafts import is_draft
from stele.common.object_store import is_archived, list_names, list_objects
from stele.encryption import DecryptionFailed, Identities, IdentityNeeded, Recipients
from stele.encryption.streams import decrypted, encrypting

_logger = logging.getLogger("stele.backup")

_TOP = "archive"
_ID = f"{_TOP}/id"
_BASES = f"{_TOP}/bases"
_LOG = f"{_TOP}/log"
_RECIPIENTS = f"{_TOP}/recipients"

_MAGIC = b"stele-segment-1\n"
_FOLDER_ENTRIES = 100_000
"""A folder has the segments that end within this many entries. It bounds the size of a listing."""

_FETCHED_AHEAD_MAX = 16
_DELETED_AT_ONCE_MAX = 1_000

_is_chain = re.compile(CHAIN_ID).fullmatch
_is_record = re.compile(f"({CHAIN_ID})[.]json").fullmatch
_is_folder = re.compile("[0-9]{11}").fullmatch
_is_segment = re.compile("([0-9]{16})-([0-9]{16})-([0-9]{16})[.]seg").fullmatch


class SegmentName(NamedTuple):
    """What a listing shows of a segment. In this order, each segment follows one that ends at its `after`."""

    chain: str
    last: int
    after: int
    at_us: int

    @classmethod
    def of(cls, head: Head) -> SegmentName:
        return cls(head.chain, head.last, head.after, head.at_us)

    @property
    def path(self) -> str:
        name = f"{self.last:016}-{self.after:016}-{self.at_us:016}.seg"
        return f"{_LOG}/{self.chain}/{self.last // _FOLDER_ENTRIES:011}/{name}"


class _File(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A stored segment. `packed` is the compressed body, and `sha256` its hash as stored."""

    head: SignedHead
    is_encrypted: bool
    sha256: bytes
    packed: bytes


class _Record(msgspec.Struct, frozen=True, order=True):
    """The recipients of a chain. `number` orders the records: ids of chains have only whole seconds."""

    number: int
    recipients: tuple[str, ...]
    former: tuple[tuple[str, ...], ...] = ()
    """The recipients of earlier chains without a record, which a prune would otherwise make unknown."""


class Segment(NamedTuple):
    """A stored segment whose head matches its signature and its name."""

    head: Head
    is_encrypted: bool
    packed: bytes

    @property
    def path(self) -> str:
        return SegmentName.of(self.head).path

    def body(self, identities: Identities) -> Body:
        """Raises BackupInvalid and IdentityNeeded."""
        if self.is_encrypted and not identities:
            raise IdentityNeeded(f"{self.path} is encrypted: give --identity with the secret key")
        try:
            packed = self.packed
            if self.is_encrypted:
                packed = b"".join(decrypted([packed], identities, self.path))
            body = zlib.decompressobj().decompress(packed, self.head.body_size_bytes + 1)
            check_body(self.head, body)
            return Body.decode(body)
        except (SegmentInvalid, DecryptionFailed, zlib.error) as error:
            raise BackupInvalid(f"{self.path} is damaged or forged: {error}") from error


class Archive:
    """The archive in a repository. All methods block for I/O, and raise RepositoryFailed."""

    def __init__(self, repository: Repository, *, create: bool = False) -> None:
        self.place = repository.place
        self._repository = repository
        root = repository.root
        self.bases = Repository(
            str(root / _BASES) if root else f"{self.place.rstrip('/')}/{_BASES}",
            create=create,
            missing_ok=True,
            is_patient=repository.is_patient,
        )

    @classmethod
    def find(cls, repository: Repository) -> Archive | None:
        """The archive in a repository; None if it has neither a segment nor a base."""
        found = _listing(repository, _TOP)
        has_chains = "log" in found and any(map(_is_chain, _listing(repository, _LOG)))
        if not (has_chains or "bases" in found):
            return None
        archive = cls(repository)
        return archive if archive.bases.manifests() or any(map(archive.end, archive.chain_ids())) else None

    def destination_id(self, known: str = "") -> str:
        """The id of this destination. If it has none, it gets `known`, a base's copy, or a random id."""
        store = self._repository.quick_store
        with _failing(self._repository, _ID):
            with suppress(FileNotFoundError):
                return bytes(obstore.get(store, _ID).bytes()).decode(errors="replace").strip()
            known = known or self._copied_id()
            with suppress(AlreadyExistsError):  # Another archiver was faster.
                self._repository.create(_ID, f"{known or secrets.token_hex(16)}\n".encode())
            if self._repository.root:
                os.sync()
            return bytes(obstore.get(store, _ID).bytes()).decode().strip()

    def _copied_id(self) -> str:
        """The newest copy of the id, or "". A lifecycle rule expires the original before all else."""
        lineages = map(self.bases.lineage, sorted(self.bases.lineage_ids(), reverse=True))
        return next((each.destination for each in lineages if each and each.destination), "")

    def recorded_recipients(self) -> dict[str, tuple[str, ...]]:
        """The recipients by chain, oldest first. Pruned chains stay, to show which ones are outdated."""
        return {chain: record.recipients for record, chain in self._records()}

    def former_recipients(self) -> list[tuple[str, ...]]:
        """The recipients that the archive has had before its records."""
        return [each for record, _ in self._records() for each in record.former]

    def record_recipients(
        self, chain: str, recipients: Recipients, former: Iterable[tuple[str, ...]] = ()
    ) -> None:
        """Record the recipients of a chain durably, unless it has a record."""
        records, path = self._records(), f"{_RECIPIENTS}/{chain}.json"
        if any(each == chain for _, each in records):
            return
        record = _Record(
            records[-1][0].number + 1 if records else 0, recipients.names, (*dict.fromkeys(former),)
        )
        self._create_once(path, msgspec.json.encode(record))

    def is_mixed(self, chain: str) -> bool:
        return f"{chain}.mixed" in _listing(self._repository, _RECIPIENTS)

    def mark_mixed(self, chain: str) -> None:
        """Record durably that a chain may have segments for other recipients than its own."""
        if not self.is_mixed(chain):
            self._create_once(f"{_RECIPIENTS}/{chain}.mixed", b"\n")

    def _create_once(self, path: str, content: bytes) -> None:
        with _failing(self._repository, path), suppress(AlreadyExistsError):  # Another archiver was faster.
            self._repository.create(path, content)
        if self._repository.root:
            os.sync()

    def _records(self) -> list[tuple[_Record, str]]:
        """The readable records of recipients with their chains, oldest first."""
        found = []
        for name in filter(None, map(_is_record, _listing(self._repository, _RECIPIENTS))):
            path = f"{_RECIPIENTS}/{name[0]}"
            try:
                content = bytes(obstore.get(self._repository.store, path).bytes())
                found.append((msgspec.json.decode(content, type=_Record), name[1]))
            except (msgspec.MsgspecError, ValueError, BaseError, OSError) as error:
                if isinstance(error, BaseError | OSError) and not is_archived(error):
                    raise self._repository.failure(error, path) from error
                _logger.warning("ignoring %s", self._repository.failure(error, path))
        return sorted(found)

    def create_folders(self) -> None:
        """Create the directory of bases again, if it was deleted."""
        if root := self._repository.root:
            with _failing(self._repository, _BASES), open_folder(root, _BASES, create=True):
                pass

    def store(self, served: Served, head: Head, recipients: Recipients) -> None:
        """Store a segment durably. Raises EncryptionError too."""
        buffer, is_encrypted = io.BytesIO(), bool(recipients)
        with encrypting(buffer, recipients) as target:
            target.write(zlib.compress(served.body, 1))
        packed, path = buffer.getvalue(), SegmentName.of(head).path
        content = _MAGIC + msgspec.msgpack.encode(_File(served.head, is_encrypted, digest(packed), packed))
        with _failing(self._repository, path):
            if self._repository.root:  # obstore does not sync files.
                with self._repository.writer(path) as file:
                    file.write(content)
            else:
                self._repository.create(path, content, is_unique=True)

    def has_base(self, backup: Backup) -> bool:
        """Whether a base's manifest is still there. Takes one request."""
        return _exists(self.bases, backup.manifest_path)

    def has_segment(self, name: SegmentName) -> bool:
        """Whether a segment is still there. Takes one request."""
        return _exists(self._repository, name.path)

    def ends_encrypted(self) -> bool:
        """Whether the newest chain ends with an intact, encrypted segment."""
        with suppress(BackupInvalid):
            return any(
                self.read(end).is_encrypted for end in filter(None, map(self.end, self.chain_ids()[-1:]))
            )
        return False

    def chain_ids(self) -> list[str]:
        return list(filter(_is_chain, _listing(self._repository, _LOG)))

    def names(self, chain: str, from_index: int = 0) -> Iterator[SegmentName]:
        """The segments of a chain that end at `from_index` or later, in order."""
        for folder in self._folders(chain):
            if int(folder) >= from_index // _FOLDER_ENTRIES:
                yield from (each for each in self._names_in(chain, folder) if each.last >= from_index)

    def sizes(self, chain: str, from_index: int) -> Iterator[tuple[SegmentName, int]]:
        """Like `names`, with the stored size of each segment in bytes."""
        for folder in self._folders(chain):
            if int(folder) >= from_index // _FOLDER_ENTRIES:
                with _failing(self._repository, path := f"{_LOG}/{chain}/{folder}"):
                    sizes = {
                        each["path"]: each["size"] for each in list_objects(self._repository.store, path)
                    }
                names = (each for each in self._names_in(chain, folder) if each.last >= from_index)
                yield from ((each, sizes.get(each.path, 0)) for each in names)

    def end(self, chain: str) -> SegmentName | None:
        """The newest segment of a chain."""
        for folder in reversed(self._folders(chain)):
            if names := self._names_in(chain, folder):
                return max(names, key=lambda each: (each.last, each.at_us))
        return None

    def _folders(self, chain: str) -> list[str]:
        return list(filter(_is_folder, _listing(self._repository, f"{_LOG}/{chain}")))

    def _names_in(self, chain: str, folder: str) -> list[SegmentName]:
        found = map(_is_segment, _listing(self._repository, f"{_LOG}/{chain}/{folder}"))
        return [SegmentName(chain, *map(int, each.groups())) for each in found if each]

    def read(self, name: SegmentName) -> Segment:
        """Raises BackupInvalid if the segment is missing, or has changed."""
        try:
            result = obstore.get(self._repository.quick_store, name.path)
            if result.meta["size"] > 2 * BODY_SIZE_BYTES_MAX:
                raise SegmentInvalid("it is too large")
            content = bytes(result.bytes())
            if not content.startswith(_MAGIC):
                raise SegmentInvalid("it is not a segment of a known format")
            file = msgspec.msgpack.decode(memoryview(content)[len(_MAGIC) :], type=_File)
            head = file.head.opened()
            if digest(file.packed) != file.sha256:
                raise SegmentInvalid("its body has changed")
            if SegmentName.of(head) != name:
                raise SegmentInvalid(f"it was signed as {SegmentName.of(head).path}")
        except FileNotFoundError as error:
            raise BackupInvalid(f"{name.path} is missing") from error
        except (SegmentInvalid, msgspec.MsgspecError) as error:
            raise BackupInvalid(f"{name.path} is damaged or forged: {error}") from error
        except (BaseError, OSError) as error:
            failure = self._repository.failure(error, name.path)
            raise (BackupArchived(str(failure)) if is_archived(error) else failure) from error
        return Segment(head, file.is_encrypted, file.packed)

    def fetched(self, names: Iterable[SegmentName]) -> Generator[tuple[SegmentName, Future[Segment]]]:
        """Read segments in parallel. Yields them in order; each future raises as `read`."""
        ahead: deque[tuple[SegmentName, Future[Segment]]] = deque()
        threads = ThreadPoolExecutor(_FETCHED_AHEAD_MAX)
        try:
            for name in names:
                ahead.append((name, threads.submit(self.read, name)))
                if len(ahead) == _FETCHED_AHEAD_MAX:
                    yield ahead.popleft()
            yield from ahead
        finally:
            threads.shutdown(wait=False, cancel_futures=True)

    def delete(self, chain: str, names: Iterable[SegmentName]) -> None:
        """Delete segments of a chain. In a directory, also delete old drafts and empty folders."""
        paths = (each.path for each in names)
        while batch := list(islice(paths, _DELETED_AT_ONCE_MAX)):
            self._repository.discard(batch)
        if root := self._repository.root:
            with _failing(self._repository, f"{_LOG}/{chain}"):
                for folder in self._folders(chain):
                    _tidy(root / _LOG / chain / folder)


def _exists(repository: Repository, path: str) -> bool:
    with _failing(repository, path), suppress(FileNotFoundError):
        obstore.head(repository.quick_store, path)
        return True
    return False


def _tidy(folder: Path) -> None:
    """Delete what killed archivers have left in a folder, and the folder if it is empty. Raises OSError."""
    before_s = time.time() - ORPHANED_AFTER.total_seconds()
    for each in folder.iterdir():
        with suppress(FileNotFoundError):  # A running archiver has renamed it.
            if is_draft(each.name) and each.lstat().st_mtime < before_s:
                each.unlink()
    if not any(folder.iterdir()):
        folder.rmdir()


@contextmanager
def _failing(repository: Repository, path: str) -> Iterator[None]:
    try:
        yield
    except (BaseError, OSError) as error:
        raise repository.failure(error, path) from error


def _listing(repository: Repository, folder: str) -> list[str]:
    """The sorted names of the files and folders directly in `folder`. Raises RepositoryFailed.

    Unlike a walk, this never skips an unreadable folder, which would make the archive look shorter.
    """
    with _failing(repository, folder):
        if repository.root:
            if folder == _TOP and (repository.root / _TOP).is_file():
                return []
            with suppress(FileNotFoundError), open_folder(repository.root, folder) as descriptor:
                return sorted(os.listdir(descriptor))
            return []
        return sorted(list_names(repository.store, folder))
