"""Write the rows of a snapshot into a copy of this node's own database.

A compromised leader could craft RocksDB files whose rows pass all checks and vanish later, for example by
deletions with future sequence numbers. So a node with data takes rows from a snapshot, and no files.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from storage import directory, keys, rows
from storage.check.findings import Progress
from storage.engine import Engine
from storage.errors import DiskSpaceShort, RulesViolated
from storage.index.definition import Progress as IndexProgress
from storage.index.definition import encode_progress

_BATCH_SIZE_BYTES = 4 << 20
_DROPPED_INDEX = encode_progress(IndexProgress("dropped"))


def write_changes(own: Engine, sent: Engine, copy: Engine, data_dir: Path, progress: Progress) -> None:
    """Give `copy`, which has the rows of `own`, those of `sent`.

    The files of `copy` keep the bytes of ledgers and indexes that were deleted meanwhile. It gets the rows
    that make this node clear them (storage/clearing.py), even if the sender has finished that. Raises
    RulesViolated, DiskSpaceShort, StorageFailed and OSError.
    """
    living = set(_ledger_names(sent))
    batch, size_bytes, total = copy.batch(), 0, sent.rows_estimated
    for done, key, row in _changes(own, sent):
        if row is not None:
            batch.put(key, row)
        elif key.startswith(keys.INDEX_PROGRESS) and keys.ledger_of(key) in living:
            batch.put(key, _DROPPED_INDEX)
        elif not key.startswith(keys.DELETIONS):
            batch.delete(key)
        size_bytes += len(key) + len(row or b"")
        if size_bytes >= _BATCH_SIZE_BYTES:
            _check_room(data_dir, size_bytes)
            copy.write(batch)
            batch, size_bytes = copy.batch(), 0
            progress("rows", done, max(done, total))
    applied_index = int.from_bytes(sent.get(keys.APPLIED_INDEX) or b"", "big")
    for number, name in _ledger_names(own).items():
        if number not in living:
            batch.put(keys.deletion(number), rows.encode(rows.DeletionRow(applied_index, name)))
    copy.write(batch)
    for key in (keys.FORMAT, keys.APPLIED_INDEX):  # `check_received` has read them from `sent`.
        if copy.get(key) != sent.get(key):
            raise RulesViolated("rows", f"the leader's snapshot has two values of the row {key.decode()}")


def _check_room(data_dir: Path, size_bytes: int) -> None:
    try:
        directory.check_room(data_dir, size_bytes)
    except DiskSpaceShort as error:
        raise DiskSpaceShort(
            f"{data_dir} has no room for the missed rows beside the snapshot: enlarge the "
            "disk, or run `steled repair --force` and move the old database to another disk, after which "
            "the node trusts the leader's files"
        ) from error


def _ledger_names(engine: Engine) -> dict[int, str]:
    """The names of the ledgers, by their numbers."""
    return {
        rows.decode_ledger(row).number: key.removeprefix(keys.LEDGERS).decode()
        for key, row in engine.scan(keys.LEDGERS, keys.end_of(keys.LEDGERS))
    }


def _changes(own: Engine, sent: Engine) -> Iterator[tuple[int, bytes, bytes | None]]:
    """Each key whose rows differ: the count of sent rows before it, the key, and the sent row or None."""
    own_rows = own.scan(*keys.EVERYTHING)
    mine = next(own_rows, None)
    done = 0
    for done, (key, row) in enumerate(sent.scan(*keys.EVERYTHING)):
        while mine is not None and mine[0] < key:
            yield done, mine[0], None
            mine = next(own_rows, None)
        if mine != (key, row):
            yield done, key, row
        if mine is not None and mine[0] == key:
            mine = next(own_rows, None)
    while mine is not None:
        yield done, mine[0], None
        mine = next(own_rows, None)
