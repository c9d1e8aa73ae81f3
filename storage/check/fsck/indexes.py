"""fsck, fourth pass: secondary indexes must match the documents exactly."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import msgspec

from stele.rules.errors import RuleBroken
from storage import keys, rows
from storage.apply.index_writes import entries_of
from storage.check.findings import FsckReport, Progress, with_progress
from storage.check.fsck.records import stored_uses
from storage.check.fsck.trees import NO_INDEXES, SoundIndexes, check_trees
from storage.database.engine import Engine
from storage.errors import InvariantBroken, StorageFailed
from storage.index import change_log
from storage.index.definition import Index, decode_progress
from storage.index.step import entry_row, values_size_bytes
from storage.ledger_state import CATALOGUE_NUMBER, TableState, catalogue_table


def check_indexes(
    engine: Engine,
    report: FsckReport,
    progress: Progress,
    name: str,
    ledger: rows.LedgerRow,
    sound: SoundIndexes = NO_INDEXES,
) -> None:
    """Compares every index of a ledger with its table, which earlier passes have checked."""
    known: dict[tuple[int, int], Index] = {}
    tables = list(indexed_tables(engine, ledger))
    for table in tables:
        for index in table.indexes.values():
            known[table.number, index.number] = index
            _load_progress(engine, report, name, index)
        _Table(engine, report, progress, name, table).check(sound)
    check_trees(engine, report, progress, name, ledger, tables, sound)
    _check_strays(engine, report, name, ledger.number, known)


def indexed_tables(engine: Engine, ledger: rows.LedgerRow) -> Iterator[TableState]:
    """Yields the tables with indexes, and the system tables, which may store index roots."""
    return (each for each in stored_tables(engine, ledger) if each.indexes or each.entry.system)


def stored_tables(engine: Engine, ledger: rows.LedgerRow) -> Iterator[TableState]:
    prefix = keys.current_of_table(ledger.number, CATALOGUE_NUMBER)
    for key, value in engine.walk(prefix, keys.end_of(prefix)):
        try:
            name = key[len(prefix) :].decode()
            table = catalogue_table(engine, ledger, name, rows.decode_current(value))
        except (InvariantBroken, RuleBroken, ValueError):
            continue  # Reported by the pass over revisions.
        yield table


def _load_progress(engine: Engine, report: FsckReport, name: str, index: Index) -> None:
    stored = engine.get(keys.index_progress(index.ledger, index.table, index.number))
    try:
        if stored is not None:
            index.progress = decode_progress(stored)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        report.add(_where(name, index), f"its progress is unreadable: {error}")


def _where(name: str, index: Index) -> str:
    return f"ledger {name!r} table {index.table} index {index.definition.name!r}"


class _Unreadable(Exception):
    """A document's content is damaged, which the pass over the journal has reported."""


@dataclass(eq=False, repr=False)
class _Table:
    """One table with its indexes."""

    _engine: Engine
    _report: FsckReport
    _progress: Progress
    _name: str
    _table: TableState

    def check(self, sound: SoundIndexes) -> None:
        indexes = [each for each in self._table.indexes.values() if each.prefix not in sound]
        ready = [each for each in indexes if each.progress.state == "ready"]
        if ready and self._are_sound(ready):
            indexes, ready = [each for each in indexes if each not in ready], []
        documents = self._check_documents(ready) if ready else 0
        for index in indexes:
            if index.progress.state == "building" and index.progress.after:
                self._check_documents([index], index.progress.after.encode() + b"\0")
            stored = sum(1 for _ in self._engine.walk(index.prefix, keys.end_of(index.prefix)))
            # A ready index has one entry per document. With the right count, none can be wrong.
            if index not in ready or stored != documents:
                self._check_entries(index)

    def _reported(
        self, documents: Iterator[tuple[bytes, bytes]], indexes: Sequence[Index]
    ) -> Iterator[tuple[bytes, bytes]]:
        uses = stored_uses(self._engine, keys.table_use(indexes[0].ledger, self._table.number))
        what = f"{self._name}: indexes of {self._table.name}"
        return with_progress(documents, self._progress, what, sum(each.documents for each in uses))

    def _are_sound(self, indexes: Sequence[Index]) -> bool:
        """Whether the stored index entries match the table's documents.

        Compares sums of hashes, so that both sides are read in key order. A random secret in the hashes keeps
        faults from cancelling each other.
        """
        secret = os.urandom(32)

        def hashed(key: bytes, value: bytes) -> int:
            return int.from_bytes(hashlib.blake2b(b"%b%d %b%b" % (secret, len(key), key, value)).digest())

        balance = 0
        try:
            for document, revision in self._reported(self._newest_puts(), indexes):
                for index, values in zip(indexes, entries_of(indexes, revision), strict=True):
                    balance += hashed(index.prefix + values + document, entry_row(values))
            for index in indexes:
                balance -= sum(
                    hashed(*row) for row in self._engine.walk(index.prefix, keys.end_of(index.prefix))
                )
        except (msgspec.MsgspecError, ValueError, StorageFailed):
            return False  # The comparison of single entries meets the fault again.
        return balance == 0

    def _newest_puts(self) -> Iterator[tuple[bytes, bytes]]:
        """The key and the newest revision of each present document. Raises ValueError."""
        prefix, previous = self._table.revisions_prefix, None
        for key, revision in self._engine.walk(prefix, keys.end_of(prefix)):
            document = key[len(prefix) : -keys.REVISION_SUFFIX_SIZE_BYTES - 1]
            if document != previous and rows.decode_revision(revision).current_op == rows.OP_NUMBERS["put"]:
                yield document, revision
            previous = document

    def _check_documents(self, indexes: Sequence[Index], before: bytes = keys.BEHIND_ALL) -> int:
        """Checks the index entries of each document whose key is below `before`; counts those documents."""
        count, prefix = 0, self._table.current_prefix
        for key, value in self._reported(self._engine.walk(prefix, prefix + before), indexes):
            document = key[len(prefix) :]
            try:
                expected = self._entries(indexes, document, value)
            except _Unreadable:
                count += 1
                continue
            if expected is None:
                continue
            count += 1
            for index, values in zip(indexes, expected, strict=True):
                where = f"{_where(self._name, index)} document {document.decode(errors='replace')!r}"
                self._report.compare(
                    where, self._engine.get(index.prefix + values + document), entry_row(values)
                )
        return count

    def _entries(
        self, indexes: Sequence[Index], document: bytes, current_row: bytes | None
    ) -> tuple[bytes, ...] | None:
        """A document's expected entry in each index; None unless it is live. Raises _Unreadable."""
        if current_row is None:
            return None
        current = rows.decode_current(current_row)
        if current.op != rows.OP_NUMBERS["put"]:
            return None
        place = keys.revision_suffix(current.seq, current.leaf_index)
        revision = self._engine.get(self._table.revisions_prefix + document + b"\0" + place)
        try:
            return entries_of(indexes, revision or b"")
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise _Unreadable from error

    def _check_entries(self, index: Index) -> None:
        """Checks that no entry differs from its document."""
        for key, value in self._engine.walk(index.prefix, keys.end_of(index.prefix)):
            place = key[len(index.prefix) :]
            values, document = place[: values_size_bytes(value)], place[values_size_bytes(value) :]
            current = self._engine.get(self._table.current_prefix + document)
            try:
                is_right = self._entries([index], document, current) == (values,)
            except _Unreadable:
                continue
            if index.progress.state == "failed" or not is_right:
                shown = document.decode(errors="replace")
                self._report.add(_where(self._name, index), f"it has an entry of {shown!r} that is wrong")


def _is_dropped(progress_row: bytes) -> bool:
    try:
        return decode_progress(progress_row).state == "dropped"
    except msgspec.MsgspecError:
        return False


def _check_strays(
    engine: Engine, report: FsckReport, name: str, number: int, known: dict[tuple[int, int], Index]
) -> None:
    """Reports rows of unknown indexes, and index change logs that are unreadable or orphaned."""
    where = f"ledger {name!r} indexes"
    for kind in (b"P", b"p", b"O"):
        prefix = keys.of_ledger(kind, number)
        cursor = engine.cursor(keys.end_of(prefix))
        row = cursor.seek(prefix)
        while row is not None:
            place = keys.index_of(row[0][: keys.INDEX_PREFIX_SIZE_BYTES])[1:]
            is_known = place in known and (kind != b"p" or known[place].definition.provable)
            if not is_known and not (kind == b"O" and _is_dropped(row[1])):
                report.add(where, f"there are rows of index {place[1]}, which table {place[0]} does not have")
            row = cursor.seek(keys.end_of(row[0][: keys.INDEX_PREFIX_SIZE_BYTES]))
    tables = {table for table, _ in known}
    prefix = keys.of_ledger(b"H", number)
    for key, value in engine.walk(prefix, keys.end_of(prefix)):
        _, table, seq = keys.index_of(key)
        try:
            change_log.decode(value)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            report.add(where, f"what block {seq} changed in table {table} is unreadable: {error}")
        if table not in tables:
            report.add(where, f"table {table} has a change log but no index")
