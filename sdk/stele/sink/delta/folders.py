"""The data files of a Delta table, in a directory or in S3."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import unquote

import obstore
import pyarrow as pa
from deltalake.exceptions import DeltaError
from obstore.exceptions import BaseError
from obstore.store import ObjectStore

from stele.client import Invalid
from stele.common.local_paths import path_unless_url
from stele.common.object_store import explain, is_versioned, open_store
from stele.sink.delta.versions import Versions
from stele.sink.errors import DestinationDown, DestinationRefused


class Directory:
    """A folder on a local disk.

    It does not use obstore, because obstore neither fsyncs nor lists the partial files of a killed process.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.url = path.as_uri()

    def child(self, name: str) -> Directory:
        return Directory(self._path / name)

    def make_private(self) -> None:
        """Give a new or empty folder mode 700. A folder in use keeps the mode that its owner has chosen."""
        self._path.mkdir(0o700, parents=True, exist_ok=True)
        if not any(self._path.iterdir()):
            with suppress(PermissionError):  # Another user owns the folder, and has shared it.
                self._path.chmod(0o700)

    def read(self, name: str) -> bytes:
        return (self._path / name).read_bytes()

    def write(self, name: str, content: bytes) -> None:
        # The name is unique, and unused until a commit. A temporary file would escape erasures after a kill.
        (self._path / name).write_bytes(content)
        self.sync(name)

    def sync(self, name: str) -> None:
        for path in (self._path / name, (self._path / name).parent):
            descriptor = os.open(path, os.O_RDONLY)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)

    def data_files(self) -> dict[str, float]:
        """The names of Parquet files, with the times when they were written."""
        return {each.name: each.stat().st_mtime for each in self._path.glob("*.parquet")}

    def has_log(self) -> bool:
        return any(self._path.glob("_delta_log/*.json"))

    def keeps_versions(self, name: str) -> bool:
        """Whether a file may stay readable after its deletion."""
        return False

    def deleted_files(self) -> set[str]:
        """The names of the Parquet files that stay readable after their deletion."""
        return set()

    def delete(self, names: Collection[str], *, has_versions: bool) -> None:
        for name in names:
            (self._path / name).unlink(missing_ok=True)
        self.sync(".")


class S3Folder:
    """A folder in S3, with the interface of Directory."""

    def __init__(self, store: ObjectStore, versions: Versions, url: str, prefix: str = "") -> None:
        self._store = store
        self._versions = versions
        self._prefix = prefix
        self.url = url

    def child(self, name: str) -> S3Folder:
        return S3Folder(self._store, self._versions, f"{self.url}/{name}", f"{self._prefix}{name}/")

    def make_private(self) -> None:
        """Do nothing: the bucket's policy decides who may read."""

    def read(self, name: str) -> bytes:
        return bytes(obstore.get(self._store, self._prefix + name).bytes())

    def write(self, name: str, content: bytes) -> None:
        # The parts of an interrupted multipart upload would outlive an erasure.
        obstore.put(self._store, self._prefix + name, content, use_multipart=False)

    def sync(self, name: str) -> None:
        """Do nothing: an S3 object is durable once it is written."""

    def data_files(self) -> dict[str, float]:
        return {
            each["path"].rpartition("/")[2]: each["last_modified"].timestamp()
            for each in obstore.list_with_delimiter(self._store, self._prefix)["objects"]
            if each["path"].endswith(".parquet")
        }

    def has_log(self) -> bool:
        return any(obstore.list(self._store, self._prefix + "_delta_log", chunk_size=1))

    def keeps_versions(self, name: str) -> bool:
        return is_versioned(self._store, self._prefix + name)

    def deleted_files(self) -> set[str]:
        return self._versions.deleted_files(self._prefix)

    def delete(self, names: Collection[str], *, has_versions: bool) -> None:
        if has_versions:
            self._versions.delete(self._prefix, names)
        else:
            obstore.delete(self._store, [self._prefix + name for name in names])


Folder = Directory | S3Folder


def folder_at(location: str) -> Folder:
    """A directory, or s3://bucket/folder. Raises Invalid."""
    folder = _folder_at(location)
    if re.search(r"%[0-9A-Fa-f]{2}|[\\\x00-\x1f]", unquote(folder.url)):
        raise Invalid("deltalake cannot use a folder with a backslash, control character or %XX in its name")
    return folder


def _folder_at(location: str) -> Folder:
    if location.startswith("s3://"):
        try:
            return S3Folder(open_store(location), Versions(location), location.rstrip("/"))
        except (BaseError, ValueError) as error:
            raise Invalid(explain(error).text) from error
    if not location or path_unless_url(location, Invalid) is None:
        raise Invalid("the place of Delta tables is the path of a directory, or s3://bucket/folder")
    path = Path(location).resolve()
    if path.is_file():
        raise Invalid(f"{location} is a file, not a directory")
    return Directory(path)


@contextmanager
def storage_errors() -> Iterator[None]:
    """Translate storage, Delta and Arrow errors in the block to DestinationDown or DestinationRefused."""
    try:
        yield
    except (OSError, BaseError, DeltaError) as error:
        raise DestinationDown(explain(error).text) from error
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        raise DestinationRefused(f"the copy is damaged; begin again in a new folder: {error}") from error
