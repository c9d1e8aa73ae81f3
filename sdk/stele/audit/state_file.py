"""An audit's state on disk. It is derived from the local journal copy.

The trees of provable indexes have values from documents. They share this file, because every version that
knows the file deletes it when it starts the copy anew or replays it from the first block.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from zlib import crc32

import msgspec

from stele.common.temporary_database import file_errors
from stele.journal.spilled_store import SCHEMA, SpilledPages
from stele.verify.index_roots import RootRevision
from stele.verify.saved_chain import Head
from stele.verify.store import StateDamaged

_SUMMARY_PAGE, _DIGEST_PAGE = -1, -2
_ROWS_SCHEMA = "CREATE TABLE IF NOT EXISTS rows (owner, key, checksum, row, PRIMARY KEY (owner, key))"
_QUEUE_SCHEMA = "CREATE TEMP TABLE IF NOT EXISTS queue (owner, key, row)"
_QUEUED = "the keys of a provable index"
_SORTED_ROWS_MAX = 4_096


class Chunks(msgspec.Struct, frozen=True, array_like=True):
    """The length of a saved list of numbers, and the concatenated digests of its chunks."""

    count: int
    digests: bytes


StoreSummary = tuple[Chunks | bytes, dict[str, tuple[Chunks | bytes, int]]]
"""A store's checksums, and the pages and entry count of each extent.

A file that version 0.6.0 or earlier has saved has each list as bytes.
"""


class SavedTree(msgspec.Struct, frozen=True):
    """Which tree of the file belongs to an index, and the revision with the index's newest root."""

    table_id: str
    created_seq: int
    number: int
    revision: RootRevision | None


class Summary(msgspec.Struct, frozen=True):
    """The metadata needed to resume an audit from its saved state, which always ends at a seal block."""

    head: Head
    store: StoreSummary
    lines_digest: bytes
    """The digest of all audited blocks, up to and including the block at which the state was saved."""
    stamp: str | None
    """The journal file's fingerprint (`JournalCopy.stamp`)."""
    copy_bytes: int
    incoming_bytes: int
    """The size of the verified blocks that still wait for their checkpoint."""
    trees: list[SavedTree] = []


class StateFile(SpilledPages):
    """The SQLite file with the pages of an audit's state, and with rows by owner and key.

    Changes persist only after `commit`. Methods raise StateDamaged and other OSErrors.
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    def _connect(self) -> sqlite3.Connection:
        self._path.touch(mode=0o600)
        database = sqlite3.connect(self._path, check_same_thread=False)
        database.execute("PRAGMA secure_delete = ON")
        return database

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.DatabaseError as error:
            if error.sqlite_errorname.startswith(("SQLITE_FULL", "SQLITE_IOERR", "SQLITE_CANTOPEN")):
                raise OSError(f"cannot use {self._path}: {error}; check its disk's free space") from error
            raise StateDamaged(f"{self._path} is damaged: {error}") from error

    def write(self, pages: list[tuple[int, bytes]]) -> None:
        with self._errors():
            self._database.execute(SCHEMA)
        super().write(pages)

    def read_row(self, owner: str, key: str) -> bytes:
        """Read a row that must exist."""
        query = "SELECT CAST(checksum AS INTEGER), CAST(row AS BLOB) FROM rows WHERE owner = ? AND key = ?"
        with self._errors():
            checksum, row = self._database.execute(query, (owner, key)).fetchone() or (0, None)
        if row is None or checksum != _checksum(key, row):
            raise StateDamaged(f"{self._path} is damaged")
        return bytes(row)

    def write_rows(self, owner: str, rows: Mapping[str, bytes | None]) -> None:
        """Write rows by key. None deletes a row."""
        upsert = (
            "INSERT INTO rows VALUES (?, ?, ?, ?) "
            "ON CONFLICT (owner, key) DO UPDATE SET checksum = excluded.checksum, row = excluded.row"
        )
        deleted = ((owner, key) for key, row in rows.items() if row is None)
        written = (
            (owner, key, _checksum(key, row), row) for key in sorted(rows) if (row := rows[key]) is not None
        )
        with self._errors():
            self._database.execute(_ROWS_SCHEMA)
            self._database.executemany("DELETE FROM rows WHERE owner = ? AND key = ?", deleted)
            self._database.executemany(upsert, written)

    def queue_rows(self, owner: str, rows: Mapping[str, bytes | None]) -> None:
        """Like `write_rows`, but the rows only wait in a temporary file for `write_queued`."""
        queued = ((owner, key, row) for key, row in rows.items())
        with file_errors(_QUEUED):
            self._database.execute(_QUEUE_SCHEMA)
            self._database.executemany("INSERT INTO queue VALUES (?, ?, ?)", queued)

    def write_queued(self, owner: str) -> None:
        """Write an owner's queued rows in the order of their keys, which writes each page only once."""
        # Beside MAX, SQLite takes the other columns from the same row.
        newest = "SELECT key, row, MAX(rowid) FROM queue WHERE owner = ? GROUP BY key ORDER BY key"
        with file_errors(_QUEUED):
            found = self._database.execute(newest, (owner,))
            while some := found.fetchmany(_SORTED_ROWS_MAX):
                self.write_rows(owner, {key: row for key, row, _ in some})
            self._database.execute("DELETE FROM queue WHERE owner = ?", (owner,))

    def delete_rows(self, owner: str) -> None:
        with self._errors():
            self._database.execute(_ROWS_SCHEMA)
            self._database.execute("DELETE FROM rows WHERE owner = ?", (owner,))
            self._database.execute(_QUEUE_SCHEMA)
            self._database.execute("DELETE FROM queue WHERE owner = ?", (owner,))

    def summary(self) -> Summary | None:
        """The audit summary that `commit` last saved in this file, or None."""
        if not self._path.exists():
            return None
        self.write([])  # A run that has ended before its first save leaves no table.
        if (text := self.read(_SUMMARY_PAGE)) is None:
            return None
        if sha256(text).digest() != self.read(_DIGEST_PAGE):
            raise StateDamaged(f"{self._path} is damaged")
        try:
            return msgspec.msgpack.decode(text, type=Summary)
        except msgspec.DecodeError as error:
            raise StateDamaged(f"{self._path} is of another version") from error

    def commit(self, summary: Summary) -> None:
        text = msgspec.msgpack.encode(summary)
        self.write([(_SUMMARY_PAGE, text), (_DIGEST_PAGE, sha256(text).digest())])
        with self._errors():
            self._database.commit()

    def close(self) -> None:
        """Drop all changes since the last commit. The next use opens the file again."""
        if (database := vars(self).pop("_database", None)) is not None:
            database.close()

    def delete(self) -> None:
        self.close()
        self._path.unlink(missing_ok=True)
        self._path.with_name(f"{self._path.name}-journal").unlink(missing_ok=True)


def _checksum(key: str, row: bytes) -> int:
    return crc32(row, crc32(key.encode()))
