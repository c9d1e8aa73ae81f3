"""Convert stores of previous formats."""

from __future__ import annotations

import struct
from collections.abc import Callable, Container, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from stele.format.errors import FormatError
from storage import keys, rows
from storage.conversion import map_conversion
from storage.conversion.format_packing import UNPACKED_FORMATS, pack
from storage.database.engine import Batch, Engine
from storage.erasure.erased_ranges import under
from storage.errors import InvariantBroken
from storage.journal.erased_counts import ErasedTally
from storage.versions.command_versions import LATEST_VERSION

STORE_FORMAT = b"stele-store-16"
"""Format of all rows, including the Raft log's. It changes with any of them, so that a store of another
version is reported as such, and not as damaged."""

UNCOUNTED_FORMAT = b"stele-store-7"
"""The store format that lacks the usage counts of ledgers and tables."""

UNTALLIED_FORMATS = (
    *UNPACKED_FORMATS,
    UNCOUNTED_FORMAT,
    b"stele-store-8",
    b"stele-store-9",
    b"stele-store-10",
    b"stele-store-11",
    b"stele-store-12",
    b"stele-store-13",
)
"""The store formats that lack the counts of erased contents."""

FORMAT_15 = b"stele-store-15"
"""The last format with the state maps in the default column family."""

ONE_WAY_FORMATS = (*UNTALLIED_FORMATS, b"stele-store-14")
"""The formats before 15. No release can return a converted store to them."""

PREVIOUS_FORMATS = (*ONE_WAY_FORMATS, FORMAT_15)
"""Store formats that `upgrade` converts. Format 14 only lacks some optional fields and kinds of rows."""

Progress = Callable[[int, int], None]
"""Called with the number of rows that were read, and an estimate of how many there are at most."""


def silent(_done: int, _at_most: int) -> None:
    """Ignore progress."""


ROWS_REPORTED = 10_000
"""Rows between two calls of Progress."""

COUNTS_AT_ONCE = 100_000
"""How many counter rows (storage/journal/erased_counts.py) an upgrade writes in one batch."""


def why_unreadable(engine: Engine, formats: Container[bytes | None] = (STORE_FORMAT,)) -> str | None:
    """Why this version must not use a store, or None.

    A store also has the protocol version that its log requires. Code that lacks this version would apply
    later entries differently from the other nodes.
    """
    stored = engine.get(keys.FORMAT)
    if stored not in formats:
        found = "nothing" if stored is None else repr(stored[:64].decode(errors="replace"))
        return (
            f"its format is {found} and this version of Stele reads {STORE_FORMAT.decode()!r}; "
            "use the version that wrote it"
        )
    required = int.from_bytes(engine.get(keys.REQUIRED_VERSION) or b"", "big")
    if required > LATEST_VERSION:
        return (
            f"its log requires version {required} of the protocol and this version of Stele knows "
            f"{LATEST_VERSION}; use the version that wrote it"
        )
    return None


def upgrade(engine: Engine, progress: Progress = silent) -> None:
    """Convert a store of PREVIOUS_FORMATS; leave others as they are. A crash loses nothing.

    This may take minutes. Raises DiskSpaceShort, StorageFailed and InvariantBroken.
    """
    found = engine.get(keys.FORMAT)
    if found == STORE_FORMAT:
        map_conversion.delete_old_buckets(engine)  # A conversion or a downgrade was interrupted.
    if found not in PREVIOUS_FORMATS:
        return
    engine.drop_map_family()  # An interrupted conversion begins again.
    # A store has several rows for each document, so one pass also bounds the rows of the state maps.
    passes = 1 + (found in UNTALLIED_FORMATS) + (found in UNPACKED_FORMATS)
    tally = Tally(progress, passes * engine.rows_estimated)
    documents = map_conversion.count_old_documents(engine, tally.add)
    map_conversion.check_room(engine, documents * map_conversion.DOCUMENT_SIZE_BYTES)
    tally.rows_max = (passes - 1) * engine.rows_estimated + tally.count + documents
    with reading_rows():
        if found in ONE_WAY_FORMATS:
            _write_format_15(_Reader(engine, tally), found)
        map_conversion.write_new_maps(engine, tally.add)
    batch = Batch()
    batch.delete_range(*under(keys.SAVED_TREES))
    batch.put(keys.FORMAT, STORE_FORMAT)
    engine.write(batch, sync=True)
    map_conversion.delete_old_buckets(engine)


@contextmanager
def reading_rows() -> Iterator[None]:
    """Turn the errors of decoding a row into InvariantBroken."""
    try:
        yield
    except (msgspec.MsgspecError, struct.error, FormatError, ValueError) as error:
        raise InvariantBroken(f"cannot convert the store, because a row is damaged: {error}") from error


def _write_format_15(reader: _Reader, found: bytes) -> None:
    engine, batch = reader.engine, Batch()
    if found in UNPACKED_FORMATS:
        pack(engine, UNCOUNTED_FORMAT, reader.tally.add)
    if found in (*UNPACKED_FORMATS, UNCOUNTED_FORMAT):
        _count(reader, batch)
    if found in UNTALLIED_FORMATS:
        for _, row in engine.scan(keys.LEDGERS, keys.end_of(keys.LEDGERS)):
            _count_erased(reader, rows.decode_ledger(row))
    batch.put(keys.FORMAT, FORMAT_15)
    engine.write(batch, sync=True)


def format_of(path: Path) -> bytes | None:
    """The format of the closed database in `path`."""
    with closing(Engine(path, read_only=True)) as engine:
        return engine.get(keys.FORMAT)


def upgrade_closed(path: Path, progress: Progress = silent) -> None:
    """Convert the closed database in `path` to the current format.

    Writes nothing unless its format is one of PREVIOUS_FORMATS.
    """
    if format_of(path) in PREVIOUS_FORMATS:
        with closing(Engine(path)) as engine:
            upgrade(engine, progress)


def _count(reader: _Reader, batch: Batch) -> None:
    """Compute the usage statistics (sizes and counts) of every ledger and table, and put them in `batch`."""
    for _, row in reader.engine.scan(keys.LEDGERS, keys.end_of(keys.LEDGERS)):
        number = rows.decode_ledger(row).number
        _count_blocks(reader, batch, number)
        _count_revisions(reader, batch, number)


class Tally:
    """Counts the rows that a conversion has read, and reports them to `progress`."""

    def __init__(self, progress: Progress, rows_max: int) -> None:
        self.rows_max = rows_max
        self._progress = progress
        self.count = self._reported = 0
        progress(0, rows_max)

    def add(self, count: int = 1) -> None:
        self.count += count
        if self.count >= self._reported + ROWS_REPORTED:
            self._reported = self.count
            self._progress(self.count, max(self.count, self.rows_max))


class _Reader(NamedTuple):
    """Scans the store during a format upgrade, and counts the rows."""

    engine: Engine
    tally: Tally

    def rows(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The rows whose keys begin with `prefix`."""
        for row in self.engine.scan(prefix, keys.end_of(prefix)):
            self.tally.add()
            yield row


def _count_blocks(reader: _Reader, batch: Batch, number: int) -> None:
    """Compute the total size of a ledger's blocks, and store it in the ledger's `JournalEnd` record."""
    size_bytes = sum(len(row) for _, row in reader.rows(keys.of_ledger(b"B", number)))
    row = rows.checked_journal_end(reader.engine.get(keys.journal_end(number)) or b"")
    fields = msgspec.msgpack.decode(row, type=list[Any])
    end = msgspec.convert([*fields, size_bytes], rows.JournalEnd)
    batch.put(keys.journal_end(number), rows.encode_journal_end(end))


def _count_revisions(reader: _Reader, batch: Batch, number: int) -> None:
    """Count each table's documents, revisions and content bytes, and store them in the table's usage row."""
    prefix = keys.of_ledger(b"U", number)
    for key, row in reader.rows(prefix):
        table = rows.U64.unpack(key[len(prefix) :])[0]
        documents = revisions = size_bytes = 0
        for _, place in reader.rows(keys.current_of_table(number, table)):
            documents += rows.decode_current(place).op == rows.OP_NUMBERS["put"]
        for _, revision in reader.rows(keys.revisions_of_table(number, table)):
            revisions += 1
            size_bytes += len(revision) - rows.REVISION_HEAD_SIZE_BYTES
        last_seq = rows.U64.unpack(row)[0]
        batch.put(key, rows.encode_table_use(last_seq, documents, revisions, size_bytes))


def _count_erased(reader: _Reader, ledger: rows.LedgerRow) -> None:
    """Rebuild a ledger's counts of erased revisions, discarding counts left by an interrupted upgrade."""
    engine, tally = reader.engine, ErasedTally(ledger.number)
    batch, counts = Batch(), keys.of_ledger(b"e", ledger.number)
    batch.delete_range(counts, keys.end_of(counts))
    engine.write(batch)

    def flush() -> None:
        added = Batch()
        tally.flush(engine, added)
        engine.write(added)

    for prefix in _erased_prefixes(reader, ledger):
        for key, row in reader.rows(prefix):
            tally.add_stored(key, rows.decode_revision(row))
            if len(tally) >= COUNTS_AT_ONCE:
                flush()
    flush()


def _erased_prefixes(reader: _Reader, ledger: rows.LedgerRow) -> list[bytes]:
    """Prefixes that cover all revisions of the documents with erased contents."""
    if ledger.importing:  # Contents may be missing whose erasures are not imported yet.
        return [keys.of_ledger(b"D", ledger.number)]
    erasures = (rows.decode_erasure(row) for _, row in reader.rows(keys.of_ledger(b"E", ledger.number)))
    return sorted(
        {keys.revisions_of_table(ledger.number, each.table) + each.key.encode() + b"\0" for each in erasures}
    )
