"""Convert the state maps of store format 15 to format 16.

Format 15 and earlier have only buckets, in the default column family. A bucket's key is the first 20-bit
prefix of the key hashes that it covers, and buckets do not split below depth 20. The buckets may be as of
different seals. A further row has the size of the journal that all of them have reached.

A start converts to format 16. It stages the old buckets and the sealed blocks that they may lack, compares
each root, sets the format, and deletes the old buckets. After an interruption, the next start begins again.
It also cleans up after an interrupted `steled downgrade` of release 0.7.0 or 0.8.0, which leaves old buckets
in a store of format 16, or the new column family in one of format 15.

Release 0.6.0 cannot open a database that has the family. So a store gets the family only at the first write
to it, after the check of the free space. `steled fsck` checks a store of format 15 without converting it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice

from stele.format.state_map import BUCKET_HEAD_SIZE_BYTES, ROW_SIZE_BYTES
from storage import keys, limits, rows
from storage.apply.seal import map_rows_between
from storage.database import directory
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.errors import DiskSpaceShort, InvariantBroken
from storage.statemap.nodes import NodeCache
from storage.statemap.state_map import SealedRows, StateMap, StoredNodes
from storage.statemap.stored import (
    check_root,
)

BATCH_ROWS = 16_384
"""The documents that a conversion writes in one batch."""
DOCUMENT_SIZE_BYTES = 100
"""The space that a document takes in a map, at most."""

_REPLAYED_BLOCKS_MAX = 128

Counter = Callable[[int], None]
"""Called with the number of further documents that are done."""


def count_old_documents(engine: Engine, on_bucket: Callable[[], None]) -> int:
    """The number of documents in the buckets of format 15."""
    count = 0
    for _, bucket in engine.walk(*under(keys.OLD_BUCKETS)):
        count += len(bucket) // ROW_SIZE_BYTES
        on_bucket()
    return count


def check_room(engine: Engine, size_bytes: int) -> None:
    """Raise DiskSpaceShort unless the disk has room to write maps of this size beside the present ones."""
    work_size_bytes = min(size_bytes, limits.MAP_WORK_SIZE_BYTES_MAX)
    needed = size_bytes + work_size_bytes + limits.START_DISK_FREE_SIZE_BYTES_MIN
    if (free := directory.free_size_bytes(engine.path)) < needed:
        # An open database allocates its write-ahead log ahead, by an amount that varies.
        lacking = needed - free + 2 * limits.WRITE_BUFFER_SIZE_BYTES
        raise DiskSpaceShort(
            f"the conversion of the format of {engine.path} needs {lacking >> 20:,} MiB more than are free"
        )


def write_new_maps(engine: Engine, count: Counter) -> None:
    """Write the maps of format 16 beside those of format 15. Raises InvariantBroken and StorageFailed.

    Without maps of format 15, all rows come from the journals.
    """

    def write(sealed: SealedRows) -> None:
        sealed.add_to(batch := engine.batch())
        engine.write(batch)

    for name, ledger in _ledgers(engine):
        build_from_old(engine, name, ledger, engine, write, count)


def build_from_old(
    old: Engine,
    name: str,
    ledger: rows.LedgerRow,
    new: StoredNodes,
    write: Callable[[SealedRows], None],
    count: Counter,
) -> None:
    """Build a ledger's map in `new` from its rows of format 15, and compare the root with the newest seal.

    `write` must store rows in `new`. Raises InvariantBroken and StorageFailed.
    """
    sealed, cache = _newest_seal(old, name, ledger), NodeCache(0)
    built = StateMap(new, ledger.number, cache)
    found = _old_rows(old, name, ledger, 0 if sealed is None else sealed.size)
    while part := list(islice(found, BATCH_ROWS)):
        built.stage(part)
        write(built.seal())
        cache.evict()
        count(len(part))
    check_root(name, built.root, sealed)


def _old_rows(engine: Engine, name: str, ledger: rows.LedgerRow, sealed_size: int) -> Iterator[bytes]:
    """The rows of the stored buckets, and then those of the sealed blocks that the buckets may lack."""
    for _, bucket in engine.walk(*under(keys.of_ledger(keys.OLD_BUCKETS, ledger.number))):
        if len(bucket) % ROW_SIZE_BYTES != BUCKET_HEAD_SIZE_BYTES:
            raise InvariantBroken(f"ledger {name!r}: a bucket of the state map has {len(bucket)} bytes")
        for at in range(BUCKET_HEAD_SIZE_BYTES, len(bucket), ROW_SIZE_BYTES):
            yield bucket[at : at + ROW_SIZE_BYTES]
    # A young ledger may have no stored bucket, and lacks this row then.
    written_size = int.from_bytes(engine.get(_written_key(ledger.number)) or b"")
    for start in range(written_size, sealed_size, _REPLAYED_BLOCKS_MAX):
        yield from map_rows_between(engine, ledger, start, min(start + _REPLAYED_BLOCKS_MAX, sealed_size))


def delete_old_buckets(engine: Engine) -> None:
    """Delete the buckets of format 15, if there are any, and free their space. Raises StorageFailed."""
    old = under(keys.OLD_BUCKETS)
    if engine.last(*old) is not None:
        batch = engine.batch()
        batch.delete_range(*old)
        engine.write(batch)
        engine.compact(old)


def _written_key(number: int) -> bytes:
    return keys.of_ledger(keys.SAVED_TREES, number)


def _ledgers(engine: Engine) -> list[tuple[str, rows.LedgerRow]]:
    stored = engine.scan(*under(keys.LEDGERS))
    return [(key.removeprefix(keys.LEDGERS).decode(), rows.decode_ledger(row)) for key, row in stored]


def _newest_seal(engine: Engine, name: str, ledger: rows.LedgerRow) -> rows.Sealed | None:
    stored = engine.get(keys.journal_end(ledger.number))
    if stored is None:
        raise InvariantBroken(f"ledger {name!r}: the row of its journal's end is missing")
    return rows.decode_journal_end(stored).sealed
