"""A folder on a disk or in an object store, as a user names it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path

from obstore.exceptions import BaseError
from obstore.store import LocalStore, MemoryStore, ObjectStore

from stele.common.errors import InputError, UsageError
from stele.common.local_paths import path_unless_url
from stele.common.object_store import PATIENT_RETRIES, check_reachable, explain, open_store


class Place:
    """A local directory or a folder in an object store. Only the former has a `path`. Raises UsageError."""

    def __init__(self, place: Path | str) -> None:
        self._place = str(place)
        self.path: Path | None
        if (path := path_unless_url(place)) is not None:
            self.path = Path(path)
        else:
            try:
                self._store = open_store(self._place)
            except (BaseError, OSError, ValueError) as error:
                raise UsageError(f"cannot open {place}: {explain(error).text}") from error
            if isinstance(self._store, MemoryStore):
                raise UsageError(f"{place} does not keep files: give a folder or a bucket")
            self.path = Path(self._store.prefix or "/") if isinstance(self._store, LocalStore) else None

    @cached_property
    def _patient_store(self) -> ObjectStore:
        """The store for long work. Raises BaseError and OSError."""
        check_reachable(self._store, "probe")
        return open_store(self._place, retry_config=PATIENT_RETRIES)

    @contextmanager
    def explaining(self, verb: str) -> Iterator[None]:
        """Context manager: convert disk and object store errors to InputError("cannot VERB ...")."""
        try:
            yield
        except (BaseError, OSError) as error:
            raise InputError(f"cannot {verb} {self._place}: {explain(error).text}") from error

    def __str__(self) -> str:
        return self._place
