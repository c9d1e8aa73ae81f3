"""Turn a stopped node's store into format 15, which release 0.6.0 reads."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from storage import keys
from storage.conversion.format_upgrade import (
    FORMAT_15,
    PREVIOUS_FORMATS,
    Progress,
    Tally,
    reading_rows,
    why_unreadable,
)
from storage.conversion.map_conversion import (
    DOCUMENT_SIZE_BYTES,
    check_room,
    delete_old_buckets,
    write_old_maps,
)
from storage.database import directory
from storage.database.clean_end import record_clean_end
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.errors import FormatUnknown, NotAStore, StoreDamaged
from storage.store import lost_writes


def downgrade(data_dir: Path, progress: Progress) -> bool:
    """Convert the store, and return whether it had format 16. An interrupted call can be repeated.

    This also undoes an unfinished upgrade. Raises StorageError and OSError.
    """
    if not data_dir.is_dir() or not directory.holds_database(data_dir):
        raise NotAStore(f"{data_dir} is not the data directory of a node: there is no store in it")
    with directory.DirectoryLock(data_dir):
        database = directory.prepare(data_dir)
        if (loss := lost_writes(data_dir)) is not None:
            raise StoreDamaged(f"cannot open {database}: {loss}")
        directory.remove(data_dir / directory.RECEIVED)  # It may have format 16.
        with closing(Engine(database)) as engine:
            is_newer = engine.get(keys.FORMAT) not in (*PREVIOUS_FORMATS, None)
            if is_newer:
                _write_format_15(engine, progress)
            engine.drop_map_family()
    if (data_dir / directory.CLOSED).exists():
        record_clean_end(data_dir)
    return is_newer


def _drop_learned(engine: Engine) -> None:
    batch = engine.batch()
    batch.delete_range(*under(keys.LEARNED))
    engine.write(batch)
    # A row may name a document, and release 0.6.0 would not purge it with its ledger.
    engine.compact(under(keys.LEARNED))


def _write_format_15(engine: Engine, progress: Progress) -> None:
    if (reason := why_unreadable(engine)) is not None:
        raise FormatUnknown(f"{engine.path} was written by another version: {reason}")
    delete_old_buckets(engine)
    engine.flush()
    size_bytes = engine.map_size_bytes
    check_room(engine, size_bytes)
    _drop_learned(engine)
    with reading_rows():
        written = write_old_maps(engine, Tally(progress, size_bytes * 5 // 4 // DOCUMENT_SIZE_BYTES).add)
    batch = engine.batch()
    batch.delete_range(*under(keys.SAVED_TREES))
    for key, row in written.items():
        batch.put(key, row)
    batch.put(keys.FORMAT, FORMAT_15)
    engine.write(batch, sync=True)
