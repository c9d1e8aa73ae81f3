"""The objects in a destination: a directory, S3, Google Cloud Storage or Azure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Set
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, GenericError, PermissionDeniedError
from obstore.store import LocalStore, MemoryStore, ObjectStore

from stele.backup.directory import StoredFile, delete_file, find_files, list_files, replace_file
from stele.backup.errors import RepositoryFailed, RepositoryUnreachable
from stele.backup.manifests import BACKUPS_FOLDER, FILES_FOLDER
from stele.common.local_paths import path_unless_url
from stele.common.object_store import (
    PATIENT_RETRIES,
    check_reachable,
    explain,
    is_unsupported,
    list_objects,
    open_store,
    open_writer,
    patiently,
)

if TYPE_CHECKING:
    from obstore import WritableFile

REQUESTS_MAX = 16
"""The number of small requests that an object store gets at the same time."""

_SMALL_SIZE_BYTES_MAX = 1 << 20
_SMALL_LIMIT_S = 10
"""How long a request for a small object waits for a response."""

_PATIENT_LIMIT_S = 60
"""How long a patient reader waits for a response, which leaves time for retries."""


class Destination:
    """A directory or bucket, whose objects can be listed, written and deleted. All methods block for I/O."""

    def __init__(
        self, place: str, *, create: bool = False, missing_ok: bool = False, is_patient: bool = False
    ) -> None:
        """`place`: a directory, or a URL such as s3://bucket/folder.

        `create` makes a missing directory. Otherwise `missing_ok` reads it as empty, like a bucket's folder.
        `is_patient` retries failed requests for minutes, once the store has been reached.
        """
        self.place = place
        self.is_patient = is_patient
        self._has_conditional_writes = True
        if not place or place.startswith("memory:"):
            raise RepositoryFailed(
                f"{place!r} is not a valid backup location: give a directory, or s3://bucket/folder"
            )
        self._is_local = path_unless_url(place, RepositoryFailed) is not None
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
            self._probing_store = self._upload_store = self.store
            """Requests that a server may not implement need few retries, because obstore retries 501."""
            if is_patient and not self._is_local:
                check_reachable(self.store, BACKUPS_FOLDER)
                self._upload_store = open_store(place, retry_config=PATIENT_RETRIES)
                self.store = open_store(place, limit_s=_PATIENT_LIMIT_S, retry_config=PATIENT_RETRIES)
        except (BaseError, OSError, ValueError) as error:
            raise self.failure(error) from error
        # A file:// URL is a directory, too.
        self.root = Path(self.store.prefix or "/") if isinstance(self.store, LocalStore) else None

    def _repeating(self, write: Callable[[], object]) -> None:
        """Run a write, and repeat it after passing errors if this destination is patient."""
        if self.is_patient:
            patiently(write)
        else:
            write()

    @cached_property
    def quick_store(self) -> ObjectStore:
        """The store with a short time limit, for requests that upload little and list nothing."""
        if self.is_patient or isinstance(self.store, LocalStore | MemoryStore):
            return self.store
        return open_store(self.place, limit_s=_SMALL_LIMIT_S)

    def _list(self, folder: str) -> Iterator[StoredFile]:
        """The files below a folder, except links. Raises BaseError and OSError."""
        if self.root:
            return list_files(self.root, folder)
        return (
            StoredFile(each["path"], each["size"], each["last_modified"].timestamp())
            for each in list_objects(self.store, folder)
        )

    def _find(self, database: str, paths: Set[str]) -> list[StoredFile]:
        """Look up files of a database. A listing would also go through the files of all earlier backups."""

        def find(path: str) -> StoredFile | None:
            try:
                found = obstore.head(self.quick_store, path)
            except FileNotFoundError:
                return None
            return StoredFile(path, found["size"], found["last_modified"].timestamp())

        folder = f"{FILES_FOLDER}/{database}"
        try:
            if self.root:
                return list(find_files(self.root, folder, paths))
            try:
                with ThreadPoolExecutor(REQUESTS_MAX) as threads:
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
                self._repeating(lambda: obstore.delete(self.store, paths))
            except FileNotFoundError:  # Some stores stop at the first missing object.
                for path in paths:
                    with suppress(FileNotFoundError):
                        obstore.delete(self.store, path)

    def discard(self, paths: list[str]) -> None:
        """Delete files that no manifest names."""
        try:
            self._delete(paths)
        except (BaseError, OSError) as error:
            raise self.failure(error) from error

    def writer(self, path: str) -> AbstractContextManager[BinaryIO | WritableFile]:
        """A file that replaces `path` when it is closed. Raises BaseError and OSError."""
        return replace_file(self.root, path) if self.root else open_writer(self._upload_store, path)

    def failure(self, error: Exception, path: str = "") -> RepositoryFailed:
        """Convert an error of the store to RepositoryFailed or RepositoryUnreachable."""
        text, is_unreachable = explain(error)
        kind = RepositoryUnreachable if is_unreachable else RepositoryFailed
        return kind(": ".join(filter(None, (self.place, path, text))))

    def create(self, path: str, content: bytes, *, is_unique: bool = False) -> None:
        """Write an object that does not exist yet. Raises AlreadyExistsError, other BaseErrors and OSError.

        `is_unique`: no other content can have this path, which saves checks without conditional writes.
        """
        self._repeating(lambda: self._create(path, content, is_unique=is_unique))

    def _create(self, path: str, content: bytes, *, is_unique: bool) -> None:
        try:
            self._put_if_absent(path, content, is_unique=is_unique)
        except AlreadyExistsError as error:
            # If the answer to the first request was lost, the repeated one finds this object. S3 gives the
            # same error for a conflict that has stored nothing.
            try:
                stored = bytes(obstore.get(self.store, path).bytes())
            except FileNotFoundError:
                raise GenericError(str(error)) from error
            if stored != content:
                raise

    def _put_if_absent(self, path: str, content: bytes, *, is_unique: bool) -> None:
        is_quick = len(content) <= _SMALL_SIZE_BYTES_MAX and not self.is_patient
        store = self.quick_store if is_quick else self._probing_store
        if self._has_conditional_writes:
            try:
                obstore.put(store, path, content, mode="create")
            except (BaseError, NotImplementedError) as error:
                if not is_unsupported(error):
                    raise
                self._has_conditional_writes = False
            else:
                return
        # Without conditional writes, only backups with the same millisecond in their ids can collide.
        if is_unique or all(each.path != path for each in self._list(BACKUPS_FOLDER)):
            obstore.put(store, path, content)
        if not is_unique and bytes(obstore.get(self.store, path).bytes()) != content:
            raise AlreadyExistsError(f"another backup has written {path}: make this one again")
