"""The memory budget of verification, and the file that takes what exceeds it."""

from __future__ import annotations

import os
import sqlite3
from contextlib import AbstractContextManager
from functools import cached_property

from stele.common.errors import InputError
from stele.common.temporary_database import file_errors, temporary_database
from stele.verify.store import Store

BUDGET_VARIABLE = "STELE_VERIFY_MEMORY_MB"
_BUDGET_MB = 200
SCHEMA = "CREATE TABLE IF NOT EXISTS pages (number INTEGER PRIMARY KEY, page)"


class SpilledPages:
    """A `stele.verify.store.PageFile` without a name, which ends with the process."""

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
        with self._errors():
            self._database.executemany("INSERT OR REPLACE INTO pages VALUES (?, ?)", pages)


def spilled_store(file: SpilledPages | None = None) -> Store:
    """A store for one replay, with the budget that the environment sets. Raises InputError."""
    text = os.environ.get(BUDGET_VARIABLE) or str(_BUDGET_MB)
    if not text.isdecimal():
        raise InputError(f"{BUDGET_VARIABLE} must be a whole number of megabytes, not {text!r}")
    budget_bytes = int(text) * 1_000_000
    scratch = Store(SpilledPages(), budget_bytes // 16)
    return Store(file or SpilledPages(), budget_bytes - scratch.budget_bytes, scratch)
