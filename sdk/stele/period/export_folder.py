"""The folder with the exports of a series, on a disk or in an object store."""

from __future__ import annotations

import filecmp
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import gettempdir

from stele.common.drafts import draft_folder
from stele.common.errors import InputError
from stele.common.files import put_in_place, sync_directory
from stele.common.object_store import is_versioned, read_pieces, upload
from stele.common.observer import Observer
from stele.common.place import Place
from stele.period.records import Series

EXPORT_NAME = re.compile(r"(?P<stem>[^.]+\.\w+)\.(?P<size>\d+)(\.(?P<root>\w{32}))?\.ndjson\.gz(\.age)?")
"""Matches LEDGER.ID.BLOCKS.ROOT.ndjson.gz. ROOT is 32 hex digits of the root hash; 0.4.0 omits it."""


class ExportFolder(Place):
    """The directory or object store folder with a series' exports.

    `path` is None in an object store. Raises UsageError and InputError.
    """

    def names(self) -> list[str]:
        with self.explaining("list"):
            if self.path is None:
                return [each["path"] for each in self._patient_store.list_with_delimiter()["objects"]]
            return sorted(os.listdir(self.path)) if self.path.exists() else []

    def publish(self, draft: Path, name: str) -> None:
        """Store a file durably. An upload is read back, and compared with the file."""
        with self.explaining("export to"):
            if self.path is not None:
                put_in_place(draft, self.path / name)
                sync_directory(self.path.resolve().parent)
                return
            upload(self._patient_store, name, draft)
            with self.fetched(name) as copy:
                if not filecmp.cmp(draft, copy, shallow=False):
                    raise InputError(f"{name} in {self._place} differs from the upload: check the store")

    @contextmanager
    def fetched(self, name: str) -> Iterator[Path]:
        """Yield a local path to export `name`, using a temporary download if it is in an object store."""
        if self.path is not None:
            yield self.path / name
            return
        with self.explaining("read"), draft_folder(Path(gettempdir())) as folder:
            with Path(folder, name).open("wb") as copy:
                size_bytes = self._patient_store.head(name)["size"]
                copy.writelines(read_pieces(self._patient_store, name, size_bytes))
            yield Path(folder, name)

    def keeps_versions(self, name: str) -> bool:
        """Whether an export may stay readable after its removal."""
        with self.explaining("read"):
            return self.path is None and is_versioned(self._patient_store, name)

    def remove(self, name: str) -> None:
        with self.explaining("tidy"):
            if self.path is None:
                self._patient_store.delete(name)
            else:
                (self.path / name).unlink(missing_ok=True)

    def warn_of_unrecorded(self, series: Series, observer: Observer) -> None:
        """Warn of the series' export files that no deletion record names, as happens after a restore."""
        recorded = {period.deletion.export for period in series.periods.values() if period.deletion}
        is_own = re.compile(rf"{re.escape(series.name)}-\d{{4}}(-\d\d)*\.").match
        for name in self.names():
            if is_own(name) and EXPORT_NAME.fullmatch(name) and name not in recorded:
                observer.warn(
                    f"warning: the list does not record the export {name}. It is kept, because it may have "
                    "events that a restore has lost: move it to another folder"
                )
