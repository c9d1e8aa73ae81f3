"""An audit's state on disk. It is derived from the local journal copy, and has no document contents."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path

import msgspec

from stele.journal.spilled_store import SCHEMA, SavedStore, SpilledPages
from stele.verify.saved_chain import Head
from stele.verify.store import StateDamaged

_SUMMARY_PAGE, _DIGEST_PAGE = -1, -2


class Summary(msgspec.Struct, frozen=True):
    """The metadata needed to resume an audit from its saved state, which always ends at a seal block."""

    head: Head
    store: SavedStore
    digest: bytes
    """The running hash of all audited blocks, up to and including the block at which the state was saved."""
    stamp: str | None
    """The journal file's fingerprint (`JournalCopy.stamp`)."""
    copy_bytes: int
    incoming_bytes: int
    """The size of the verified blocks that still wait for their checkpoint."""


class StateFile(SpilledPages):
    """The SQLite file with the pages of an audit's state.

    Changes persist only after `commit`. Methods raise StateDamaged and other OSErrors.
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    def _connect(self) -> sqlite3.Connection:
        self._path.touch(mode=0o600)
        return sqlite3.connect(self._path, check_same_thread=False)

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

    def summary(self) -> Summary | None:
        """The audit summary that `commit` last saved in this file, or None."""
        if not self._path.exists() or (text := self.read(_SUMMARY_PAGE)) is None:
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
