"""fsck, second pass: every document's revisions in order, and the current row that must name the last."""

from __future__ import annotations

from functools import lru_cache, partial

from storage import keys, rows
from storage.check.findings import FsckReport, Progress, with_progress
from storage.check.fsck.journal import CheckedJournal, JournalCheck
from storage.check.fsck.scratch import ScratchRows
from storage.database.engine import Engine
from storage.errors import InvariantBroken
from storage.journal.erased_counts import ErasedTally
from storage.ledger_state import stored_block

COUNTS_IN_MEMORY_MAX = 10_000
"""The number of counts of erased contents at which a check writes them out."""
BLOCKS_KNOWN_MAX = 65_536
"""The maximum number of blocks in the cache of revision counts per block."""


def _count_leaves(engine: Engine, number: int, seq: int) -> int:
    try:
        return len(stored_block(engine, number, seq).leaf_ends)
    except InvariantBroken:
        return 0


class _Documents:
    """Takes revision rows in key order (newest first in each document) and checks each document."""

    def __init__(
        self, engine: Engine, report: FsckReport, name: str, number: int, journal: CheckedJournal
    ) -> None:
        self.engine = engine
        self.report = report
        self.name = name
        self.number = number
        self.journal = journal
        self.documents = 0
        self.erased = ErasedTally(number)
        self._stem = b""
        self._awaited: tuple[int, int | None] | None = None
        # A block of a bulk load is the newest of hundreds of documents.
        self._leaves_of = lru_cache(BLOCKS_KNOWN_MAX)(partial(_count_leaves, engine, number))
        prefix = keys.of_ledger(b"C", number)
        self._current_rows = engine.walk(prefix, keys.end_of(prefix))
        self._current_count = 0

    def _current_row(self, key: bytes) -> bytes | None:
        """Read a document's current row. In an intact store, it is the scan's next row."""
        row = next(self._current_rows, None)
        self._current_count += row is not None
        return row[1] if row is not None and row[0] == key else self.engine.get(key)

    def count_current_rows(self) -> int:
        """Count the ledger's current rows. Call once, after the last document."""
        return self._current_count + sum(1 for _ in self._current_rows)

    def where(self, stem: bytes) -> str:
        table = int.from_bytes(stem[5:13], "big")
        return f"ledger {self.name!r} table {table} document {stem[13:-1].decode(errors='replace')!r}"

    def check(self, key: bytes, value: bytes) -> None:
        stem, suffix = key[: -keys.REVISION_SUFFIX_SIZE_BYTES], key[-keys.REVISION_SUFFIX_SIZE_BYTES :]
        seq, leaf_index = keys.place_of(suffix)
        try:
            revision = rows.decode_revision(value)
        except ValueError as error:
            self.report.add(self.where(stem), f"the revision of block {seq} is unreadable: {error}")
            return
        self.erased.add_stored(key, revision)
        if stem != self._stem:
            self.finish()
            self._stem = stem
            self.documents += 1
            self._check_current(stem, seq, leaf_index, revision)
        elif self._awaited != (revision.version, seq):
            self.report.add(
                self.where(stem),
                f"version {revision.version} of block {seq} follows, where (version, block) {self._awaited}"
                " was expected",
            )
        self._awaited = None if revision.prev_seq is None else (revision.version - 1, revision.prev_seq)
        if revision.prev_seq is None and revision.version != 0:
            self.report.add(self.where(stem), f"version {revision.version} names no previous block")

    def finish(self) -> None:
        """End the check of a document, and report if its oldest revisions are missing."""
        if self._awaited is not None:
            self.report.add(self.where(self._stem), f"(version, block) {self._awaited} is missing")
        self._awaited = None

    def _check_current(self, stem: bytes, seq: int, leaf_index: int, newest: rows.RevisionRow) -> None:
        current_key = b"C" + stem[1:-1]
        table = int.from_bytes(stem[5:13], "big")
        use = self.journal.uses.get(table)
        if use is not None and newest.current_op == rows.OP_NUMBERS["put"]:
            self.journal.uses[table] = use._replace(documents=use.documents + 1)
        where = f"{self.where(stem)} current row"
        if not self.journal.covers_all_revisions and leaf_index >= self._leaves_of(seq):
            self.report.add(
                self.where(stem), f"its newest revision is in block {seq}, which has no such leaf"
            )
            return
        expected = rows.encode_current(newest.version, seq, leaf_index, newest.current_op)
        self.report.compare(where, self._current_row(current_key), expected)


def check_revisions(blocks: JournalCheck, progress: Progress) -> None:
    """Checks a ledger's revision rows against the journal, and each document's newest-revision pointer."""
    engine, report, name, number = blocks.engine, blocks.report, blocks.name, blocks.row.number
    journal, scratch = blocks.result, blocks.scratch
    documents = _Documents(engine, report, name, number, journal)
    count = 0
    prefix = keys.of_ledger(b"D", number)
    stored = engine.walk(prefix, keys.end_of(prefix))
    for key, value in with_progress(stored, progress, f"{name}: revisions", journal.revisions):
        documents.check(key, value)
        count += 1
        if len(documents.erased) >= COUNTS_IN_MEMORY_MAX:
            documents.erased.flush(scratch, scratch)
    documents.erased.flush(scratch, scratch)
    documents.finish()
    if count != journal.revisions:
        report.add(
            f"ledger {name!r} revisions", f"{count} rows are stored, but the journal has {journal.revisions}"
        )
    current_count = documents.count_current_rows()
    if current_count != documents.documents:
        report.add(
            f"ledger {name!r} current rows",
            f"{current_count} are stored, but there are {documents.documents} documents",
        )
    _check_erased_counts(engine, report, name, number, scratch)


def _check_erased_counts(
    engine: Engine, report: FsckReport, name: str, number: int, scratch: ScratchRows
) -> None:
    where, prefix = f"ledger {name!r} counts of erased contents", keys.of_ledger(b"e", number)
    expected = 0
    for key, row in scratch.scan(prefix, keys.end_of(prefix)):
        expected += 1
        report.compare(f"{where} {key[len(prefix) :].hex()}", engine.get(key), row)
    count = sum(1 for _ in engine.walk(prefix, keys.end_of(prefix)))
    if count != expected:
        report.add(where, f"{count} rows are stored, but the revisions give {expected}")
