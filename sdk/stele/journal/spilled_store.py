"""The memory budget of verification, and the file that takes what exceeds it."""

from __future__ import annotations

import os
import sqlite3
from array import array
from collections import OrderedDict
from contextlib import AbstractContextManager
from functools import cached_property
from zlib import crc32

from stele.common.errors import InputError
from stele.common.temporary_database import file_errors, temporary_database
from stele.verify.store import Extent, Numbers, StateDamaged, Store

BUDGET_VARIABLE = "STELE_VERIFY_MEMORY_MB"
_BUDGET_MB = 200
_OVERHEAD_BYTES = 200
"""Python's memory overhead for each page."""

SCHEMA = "CREATE TABLE IF NOT EXISTS pages (number INTEGER PRIMARY KEY, page)"


class SpilledPages:
    """An unnamed temporary file for verifier pages. It does not outlive the process."""

    @cached_property
    def _database(self) -> sqlite3.Connection:
        return self._connect()

    def _connect(self) -> sqlite3.Connection:
        return temporary_database(self, SCHEMA)

    def _errors(self) -> AbstractContextManager[None]:
        return file_errors("the state of the verification")

    def read(self, number: int) -> bytes | None:
        query = "SELECT CAST(page AS BLOB) FROM pages WHERE number = ?"
        try:
            found = self._database.execute(query, (number,)).fetchone()
        except sqlite3.DatabaseError:
            with self._errors():  # Entering it for every page would be slow.
                raise
        return None if found is None else found[0]

    def write(self, pages: list[tuple[int, bytes]]) -> None:
        query = "INSERT INTO pages VALUES (?, ?) ON CONFLICT (number) DO UPDATE SET page = excluded.page"
        with self._errors():
            self._database.executemany(query, pages)


SavedStore = tuple[bytes, dict[str, tuple[bytes, int]]]


class SpilledStore(Store):
    """Keeps the pages that exceed its budget in a file. Its methods raise OSError.

    The checksums are kept apart from the pages, so that a missing or outdated page is noticed too.
    """

    def __init__(self, file: SpilledPages, budget_bytes: int, scratch: Store | None = None) -> None:
        super().__init__(budget_bytes, scratch)
        self._file = file
        # An eighth is left for the changes that wait for a descent of the state map.
        self._free_bytes = budget_bytes - self.unpaged_bytes - budget_bytes // 8
        self._cached: OrderedDict[int, bytes] = OrderedDict()
        self._dirty: set[int] = set()
        self.checksums: Numbers = array("I")

    def add(self, page: bytes) -> int:
        """Add a page, and return its number."""
        number = len(self.checksums)
        self.checksums.append(0)
        self.write(number, page)
        return number

    def read(self, number: int) -> bytes:
        page = self._cached.get(number)
        if page is None:
            page = self._file.read(number)
            if page is None or crc32(page) != self.checksums[number]:
                raise StateDamaged("the verifier's working file is damaged: check this machine's disk")
            self._cache(number, page)
        return page

    def write(self, number: int, page: bytes) -> None:
        if (before := self._cached.pop(number, None)) is not None:
            self._free_bytes += len(before) + _OVERHEAD_BYTES
        self._dirty.add(number)
        self._cache(number, page)

    def flush(self) -> None:
        """Write all changed pages, and update `checksums`."""
        self._flush([(number, self._cached[number]) for number in self._dirty])

    def saved(self) -> SavedStore:
        """Flush all pages, and return the state that `restore` needs.

        Only pages are saved, so the budget for data outside pages, `unpaged_bytes`, must be 0 from the start.
        """
        self.flush()
        extents = {name: (bytes(array("I", at.pages)), at.count) for name, at in self.extents.items()}
        return bytes(array("I", self.checksums)), extents

    def restore(self, saved: SavedStore) -> None:
        checksums, extents = saved
        self.checksums = array("I", checksums)
        for name, (pages, count) in extents.items():
            self.extents[name] = Extent(array("I", pages), count)

    def _cache(self, number: int, page: bytes) -> None:
        self._cached[number] = page
        self._free_bytes -= len(page) + _OVERHEAD_BYTES
        if self._free_bytes >= 0:
            return
        evicted = []
        while self._cached and self._free_bytes < self.budget_bytes // 16:
            evicted.append(self._cached.popitem(last=False))
            self._free_bytes += len(evicted[-1][1]) + _OVERHEAD_BYTES
        self._flush([each for each in evicted if each[0] in self._dirty])

    def _flush(self, pages: list[tuple[int, bytes]]) -> None:
        for number, page in pages:
            self.checksums[number] = crc32(page)
            self._dirty.remove(number)
        self._file.write(sorted(pages))


def spilled_store(file: SpilledPages | None = None) -> SpilledStore:
    """Create a store for verifying a journal, which spills to disk above a memory limit.

    The environment variable named by BUDGET_VARIABLE sets the limit. Raises InputError.
    """
    text = os.environ.get(BUDGET_VARIABLE) or str(_BUDGET_MB)
    if not text.isdecimal():
        raise InputError(f"{BUDGET_VARIABLE} must be a whole number of megabytes, not {text!r}")
    budget_bytes = int(text) * 1_000_000
    scratch = SpilledStore(SpilledPages(), budget_bytes // 16)
    return SpilledStore(file or SpilledPages(), budget_bytes - scratch.budget_bytes, scratch)
