"""Storage with an export: a directory, S3, Google Cloud Storage or Azure."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import obstore
from obstore.exceptions import BaseError
from obstore.store import LocalStore, ObjectStore

from stele.common.object_store import explain, open_store, read_pieces
from stele.qldb.export.errors import ExportUnreadable
from stele.qldb.export.limits import EXPORT_OBJECTS_MAX, MANIFEST_SIZE_BYTES_MAX


class ExportObject(NamedTuple):
    """A file of an export. `path` is relative to the export's directory or URL."""

    path: str
    size_bytes: int

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]


class ExportPlace:
    """A directory or bucket with an export. All methods block for I/O, and raise ExportUnreadable."""

    def __init__(self, place: str) -> None:
        """`place`: a directory, or a URL such as s3://bucket/prefix."""
        self.place = place
        with self._failures():
            if "://" not in place and not Path(place).is_dir():
                raise ExportUnreadable(f"{place} is not a directory: give the export's directory")
            self._store: ObjectStore = (
                open_store(place) if "://" in place else LocalStore(Path(place).absolute())
            )

    def objects(self) -> list[ExportObject]:
        """All files and objects, including those in subfolders."""
        found: list[ExportObject] = []
        with self._failures():
            for page in obstore.list(self._store):
                found += [ExportObject(each["path"], each["size"]) for each in page]
                if len(found) > EXPORT_OBJECTS_MAX:
                    raise ExportUnreadable(
                        f"{self.place} holds more than {EXPORT_OBJECTS_MAX} files: give the export's folder"
                    )
        return found

    def find(self, path: str) -> ExportObject | None:
        """The object with this path, if it exists."""
        with self._failures(path):
            try:
                return ExportObject(path, obstore.head(self._store, path)["size"])
            except FileNotFoundError:
                return None

    def read_whole(self, item: ExportObject) -> bytes:
        """The content of a small object, such as a manifest."""
        if item.size_bytes > MANIFEST_SIZE_BYTES_MAX:
            raise ExportUnreadable(
                f"{item.path} has {item.size_bytes} bytes, and a manifest at most {MANIFEST_SIZE_BYTES_MAX}"
            )
        return b"".join(self.read(item))

    def read(self, item: ExportObject) -> Iterator[bytes]:
        """The content of an object in chunks."""
        with self._failures(item.path):
            yield from read_pieces(self._store, item.path, item.size_bytes)

    @contextmanager
    def _failures(self, path: str = "") -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError) as error:
            where = f"{self.place}: {path}" if path else self.place
            raise ExportUnreadable(f"{where}: {explain(error).text}") from error
