"""A temporary file for everything that fsck must remember, and that grows with a ledger.

It holds hashes, counts and document keys, but no contents or indexed values. The first byte of a key keeps
its users apart: the kinds of storage/keys.py for recomputed rows, and the kinds below.
"""

from __future__ import annotations

import errno
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

UNSEALED = b"1"
"""Rows of the state map that wait for a seal."""
AWAITING_ERASURE = b"2"
"""Revisions without content that wait for the block that erased them."""

_CACHE_SIZE_KIB = 24 << 10


class ScratchRows:
    """Ordered rows in SQLite. They stay in memory until its cache is full.

    Implements `Rows` and `Batch` of storage/database/disk.py. Writes take effect at once.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self.raw = database
        for setting in (
            "page_size = 8192",  # The largest bucket of a state map needs no overflow page.
            "journal_mode = OFF",
            "synchronous = OFF",
            f"cache_size = -{_CACHE_SIZE_KIB}",
        ):
            database.execute(f"PRAGMA {setting}")
        database.execute("BEGIN")
        database.execute("CREATE TABLE rows (key BLOB PRIMARY KEY, row BLOB) WITHOUT ROWID")

    def get(self, key: bytes, /) -> bytes | None:
        found = self.raw.execute("SELECT row FROM rows WHERE key = ?", (key,)).fetchone()
        return None if found is None else bytes(found[0])

    def get_many(self, wanted: list[bytes], /) -> list[bytes | None]:
        return list(map(self.get, wanted))

    def scan(self, start: bytes, end: bytes, /) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in key order. Only rows outside that range may change meanwhile."""
        return self.raw.execute("SELECT * FROM rows WHERE key >= ? AND key < ? ORDER BY key", (start, end))

    def put(self, key: bytes, row: bytes, /) -> None:
        self.put_many([(key, row)])

    def put_many(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        self.raw.executemany("REPLACE INTO rows VALUES (?, ?)", rows)

    def delete(self, key: bytes, /) -> None:
        self.raw.execute("DELETE FROM rows WHERE key = ?", (key,))

    def delete_range(self, start: bytes, end: bytes, /) -> None:
        self.raw.execute("DELETE FROM rows WHERE key >= ? AND key < ?", (start, end))


@contextmanager
def scratch_rows(parent: Path | None = None) -> Iterator[ScratchRows]:
    """Rows in a temporary folder in `parent`, or in TMPDIR.

    Raises OSError if their file fails, which says nothing about the store.
    """
    with TemporaryDirectory(prefix="stele-", dir=parent) as folder:
        try:
            with closing(sqlite3.connect(Path(folder, "rows"), isolation_level=None)) as database:
                yield ScratchRows(database)
        except sqlite3.OperationalError as error:
            number = errno.ENOSPC if error.sqlite_errorcode == sqlite3.SQLITE_FULL else errno.EIO
            raise OSError(number, f"cannot write a temporary file: {error}", folder) from error
