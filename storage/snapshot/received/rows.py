"""Compare a received snapshot's rows with this node's rows, and write rows while installing it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from storage.check.findings import FsckReport
from storage.check.fsck.trees import DAMAGE
from storage.database import directory
from storage.database.disk import differences
from storage.database.engine import Engine
from storage.errors import DiskSpaceShort, RulesViolated, SnapshotFault

_BATCH_SIZE_BYTES = 4 << 20


class Refusal(FsckReport):
    """An fsck report that rejects the received snapshot at the first finding, by raising."""

    def __init__(self, code: SnapshotFault = "rows") -> None:
        super().__init__()
        self._code = code

    def add(self, where: str, what: str) -> None:
        raise unfounded(where, what, self._code)


def unfounded(where: str, what: str, code: SnapshotFault = "rows") -> RulesViolated:
    return RulesViolated(code, f"the leader's snapshot does not follow from the journal: {where}: {what}")


@contextmanager
def refusing_damage(where: str) -> Iterator[None]:
    """A context manager that turns errors from corrupt rows into RulesViolated, without quoting content."""
    try:
        yield
    except RulesViolated:
        raise
    except DAMAGE as error:
        raise unfounded(where, f"a row is missing or damaged ({type(error).__name__})") from error


class RowWriter:
    """Writes rows in batches of bounded size. Raises DiskSpaceShort, StorageFailed and OSError."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._rows: dict[bytes, bytes | None] = {}
        self._size_bytes = 0

    def get(self, key: bytes) -> bytes | None:
        """A row, even if it is not flushed yet."""
        return self._rows[key] if key in self._rows else self._engine.get(key)

    def set(self, key: bytes, row: bytes | None) -> None:
        """Buffer a write of the row, or its deletion if `row` is None. Flushes a full batch."""
        self._rows[key] = row
        self._size_bytes += len(key) + len(row or b"")
        if self._size_bytes >= _BATCH_SIZE_BYTES:
            self._check_room()
            self._size_bytes = 0
            self.flush()

    def flush(self) -> None:
        batch = self._engine.batch()
        for key, row in sorted(self._rows.items()):
            if row is None:
                batch.delete(key)
            else:
                batch.put(key, row)
        self._engine.write(batch)
        self._rows = {}

    def _check_room(self) -> None:
        data_dir = self._engine.path.parent
        try:
            directory.check_room(data_dir, self._size_bytes)
        except DiskSpaceShort as error:
            raise DiskSpaceShort(
                f"{data_dir} has no room for the missed rows beside the snapshot: enlarge the "
                "disk, or run `steled repair --force` and move the old database to another disk, after which "
                "the node trusts the leader's files"
            ) from error


def differing_rows(
    own: Engine, sent: Engine, start: bytes, end: bytes
) -> Iterator[tuple[bytes, bytes | None]]:
    """Yield (key, value in `sent`) for each key in [start, end) at which two databases differ.

    `sent` is the received snapshot. The value is None if only `own` has the key. Raises RulesViolated.
    """
    for key, _, row in differences(own.walk(start, end), sent.walk(start, end)):
        if key < start:  # Crafted files could otherwise replace a row that is not checked again.
            raise unfounded("its files", "the rows are not in order")
        yield key, row
