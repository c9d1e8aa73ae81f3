"""A verifier's trees of provable indexes, in temporary files."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping

from stele.common.temporary_database import file_errors, temporary_database

_WHAT = "the tree of a provable index"
_UPSERT = "INSERT INTO rows VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET row = excluded.row"


class SpilledRows:
    """A key-value map in a temporary file, for recomputing an index in bounded memory.

    Implements `stele.verify.index_replay.Rows`. All methods raise OSError.
    """

    def __init__(self) -> None:
        with file_errors(_WHAT):
            self._database = temporary_database(self, "CREATE TABLE rows (key PRIMARY KEY, row)")

    def get(self, key: str) -> bytes | None:
        try:
            found = self._database.execute("SELECT row FROM rows WHERE key = ?", (key,)).fetchone()
        except sqlite3.DatabaseError:
            with file_errors(_WHAT):  # Entering it for every row would be slow.
                raise
        return None if found is None else bytes(found[0])

    def update(self, rows: Mapping[str, bytes | None]) -> None:
        deleted = [(key,) for key, row in rows.items() if row is None]
        written = sorted(each for each in rows.items() if each[1] is not None)
        with file_errors(_WHAT):
            self._database.executemany("DELETE FROM rows WHERE key = ?", deleted)
            self._database.executemany(_UPSERT, written)
