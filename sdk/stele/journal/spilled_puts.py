"""A verifier's times of replaced puts, in a temporary file."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator

from stele.common.temporary_database import file_errors, temporary_database
from stele.verify.limits import SAVED_ROWS_PER_FRAME_MAX
from stele.verify.replaced_puts import ReplacedPut, ReplacedPuts

_WHAT = "the times of old revisions"
_SCHEMA = "CREATE TABLE puts (tbl, key, version, at_us, PRIMARY KEY (tbl, key, version)) WITHOUT ROWID"


class SpilledPuts(ReplacedPuts):
    """Keeps the times in a temporary file, so that memory does not grow with the number of revisions.

    All methods raise OSError if the file cannot be written or read.
    """

    def __init__(self) -> None:
        super().__init__()
        self._pending: list[ReplacedPut] = []
        self._database: sqlite3.Connection | None = None

    def add(self, put: ReplacedPut) -> None:
        self._pending.append(put)
        if len(self._pending) >= SAVED_ROWS_PER_FRAME_MAX:
            with file_errors(_WHAT):
                self._flushed()

    def latest_at_us(self, table: str, key: str, first: int, last: int) -> int | None:
        """The latest time of the versions `first` to `last`; None if none of them is here."""
        query = "SELECT max(at_us) FROM puts WHERE tbl = ? AND key = ? AND version BETWEEN ? AND ?"
        with file_errors(_WHAT):
            found: int | None = self._flushed().execute(query, (table, key, first, last)).fetchone()[0]
        return found

    def __iter__(self) -> Iterator[ReplacedPut]:
        with file_errors(_WHAT):
            yield from self._flushed().execute("SELECT * FROM puts")

    def _flushed(self) -> sqlite3.Connection:
        if self._database is None:
            self._database = temporary_database(self, _SCHEMA)
        self._database.executemany("INSERT OR REPLACE INTO puts VALUES (?, ?, ?, ?)", self._pending)
        self._pending.clear()
        return self._database
