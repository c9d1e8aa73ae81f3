"""Buffers the index writes of one state machine step, so that the step's later commands can read them."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter

from stele.format.index_tree import Changes
from storage import keys, limits
from storage.database.disk import Batch, Cursor, Disk
from storage.index import change_log
from storage.index.change_log import BlockChanges, DocumentChange
from storage.index.definition import Index, Progress, encode_progress
from storage.index.provable import StoredTree
from storage.ledger_state import TableState

_SIZE_OF_VALUES_SIZE_BYTES = 2
_number_of = attrgetter("number")


def entry_row(values: bytes) -> bytes:
    """Encode the stored value of an index entry: the length of `values`, where its document key begins."""
    return len(values).to_bytes(_SIZE_OF_VALUES_SIZE_BYTES, "big")


def values_size_bytes(row: bytes) -> int:
    return int.from_bytes(row, "big")


class _Log:
    """A table's index change log, loaded as far back as needed, including rows not yet written to disk."""

    def __init__(self, disk: Disk, ledger: int, table: int) -> None:
        self._disk = disk
        self._ledger = ledger
        self._table = table
        self._seqs: list[int] = []
        self._rows: dict[int, BlockChanges] = {}
        self._read_from: int | None = None
        """The first block of the cached part of the index change log; None if nothing was read yet."""

    def get(self, seq: int) -> BlockChanges | None:
        row = self._rows.get(seq)
        if row is None:
            stored = self._disk.get(self.key(seq))
            row = None if stored is None else change_log.decode(stored)
        return row

    def key(self, seq: int) -> bytes:
        return keys.index_changes(self._ledger, self._table, seq)

    def append(self, seq: int, row: BlockChanges) -> None:
        if self._read_from is None:
            self._read_from = seq
        self._seqs.append(seq)
        self._rows[seq] = row

    def replace(self, seq: int, row: BlockChanges) -> None:
        self._rows[seq] = row

    def read(self, seq: int, changes_total: int, changes_max: int) -> bool:
        """Loads the rows of the table's index change log after block `seq` into memory.

        Returns False if they have more than `changes_max` changes. `changes_total` is the number of changes
        ever logged for the table.
        """
        if self._read_from is not None and self._read_from <= seq + 1:
            return True
        prefix = keys.index_changes_of_table(self._ledger, self._table)
        end = keys.end_of(prefix) if self._read_from is None else self.key(self._read_from)
        found: list[int] = []
        for key, stored in self._disk.scan(self.key(seq + 1), end):
            row = change_log.decode(stored)
            if not found and changes_total - row.bounds.changes_total + len(row.documents) > changes_max:
                return False
            found.append(keys.index_of(key)[2])
            self._rows.setdefault(found[-1], row)
        self._seqs = found + self._seqs
        self._read_from = seq + 1
        return True

    def after(self, seq: int) -> Iterator[BlockChanges]:
        """Yields the index changes of each block after `seq`, newest first. Call `read` beforehand."""
        for at in reversed(self._seqs):
            if at <= seq:
                break
            yield self._rows[at]


class IndexStep:
    """Writes one Raft entry's index changes to its batch, and lets its commands read them back."""

    def __init__(self, disk: Disk, batch: Batch) -> None:
        self._disk = disk
        self._batch = batch
        self._cursors: dict[bytes, Cursor] = {}
        self._holders: dict[bytes, str] = {}
        """For unique indexes: maps prefix + values to the key of their document; "" if free."""
        self._emptied: set[bytes] = set()
        """Prefixes of the indexes whose stored entries this step has deleted."""
        self._logs: dict[tuple[int, int], _Log] = {}
        self._changes_left = limits.INDEX_CONDITION_CHANGES_MAX
        self._changed: dict[tuple[bytes, int, int], list[bytes]] = {}
        """The sorted values that have changed, by an index's prefix and the blocks that bound the changes."""
        self._trees: set[StoredTree] = set()
        self.seals_due: set[int] = set()
        """The ledgers, by number, that need a seal block (new Merkle roots) after the current Raft entry."""

    def tree(self, index: Index) -> StoredTree:
        """Get a provable index's Merkle tree, and register it as changed by the current Raft entry."""
        if index.tree is None:
            index.tree = StoredTree(self._disk, index.tree_prefix)
        self._trees.add(index.tree)
        return index.tree

    def change_tree(self, index: Index, seq: int, changes: Changes, erased: int) -> None:
        """Applies changes to a provable index's tree, and requests a seal if too many are staged.

        `erased` is the change in the number of erased documents.
        """
        tree = self.tree(index)
        tree.change(self._batch, seq, changes, erased)
        if tree.staged_changes > limits.INDEX_STAGED_CHANGES_MAX:
            self.seals_due.add(index.ledger)

    def written(self) -> None:
        """Updates the node caches of the changed index trees. Call once, after the batch is written."""
        for tree in self._trees:
            tree.written()

    def holder(self, index: Index, values: bytes) -> str:
        """The document that has these values in a unique index, empty when none has."""
        start = index.prefix + values
        known = self._holders.get(start)
        if known is not None:
            return known
        if index.prefix in self._emptied:
            return ""
        if index.prefix not in self._cursors:
            self._cursors[index.prefix] = self._disk.cursor(keys.end_of(index.prefix))
        # No encoded values are a prefix of others, so the first row decides.
        found = self._cursors[index.prefix].seek(start)
        return found[0][len(start) :].decode() if found is not None and found[0].startswith(start) else ""

    def add(self, index: Index, values: bytes, key: str) -> None:
        """Adds an entry for a document with these values."""
        start = index.prefix + values
        self._batch.put(start + key.encode(), entry_row(values))
        if index.definition.unique:
            self._holders[start] = key

    def add_all(self, index: Index, entries: Iterable[tuple[bytes, str]]) -> None:
        """Adds many (encoded values, document key) entries. Only for entries that need not be unique."""
        prefix, put = index.prefix, self._batch.put
        rows = {prefix + values + key.encode(): values for values, key in entries}
        # RocksDB's memtable inserts a row faster near the one before it.
        for place in sorted(rows):
            put(place, entry_row(rows[place]))

    def _remove(self, index: Index, values: bytes, key: str) -> None:
        start = index.prefix + values
        self._batch.delete(start + key.encode())
        # While the index is built, another document may have the values, and this one no entry yet.
        if index.definition.unique and (index.progress.state == "ready" or self.holder(index, values) == key):
            self._holders[start] = ""

    def change(self, indexes: Sequence[Index], documents: Sequence[DocumentChange]) -> None:
        """Updates the entries of changed documents."""
        for place, index in enumerate(indexes):
            # Delete the old entries first: two documents may exchange their values.
            for each in documents:
                if (values := each.before[place]) and values != each.after[place]:
                    self._remove(index, values, each.key)
            for each in documents:
                if (values := each.after[place]) and values != each.before[place]:
                    self.add(index, values, each.key)

    def begin_log(self, table: TableState, seq: int) -> None:
        """Starts the table's index change log at block `seq`, for past reads and conflict checks."""
        table.index_log = change_log.Bounds(0, seq, seq)
        self.log(table, (), (), seq)

    def log(
        self, table: TableState, indexes: Sequence[Index], documents: Sequence[DocumentChange], seq: int
    ) -> None:
        """Appends block `seq` to the table's index change log, and trims the log's oldest rows as needed."""
        log, first_seq = self._log(table), table.index_log.first_seq
        bounds = table.index_log = table.index_log.after(seq, len(documents))
        row = BlockChanges(bounds, tuple(map(_number_of, indexes)), tuple(documents))
        log.append(seq, row)
        self._batch.put(log.key(seq), change_log.encode(row))
        if bounds.first_seq > first_seq:
            self._batch.delete_range(log.key(first_seq), log.key(bounds.first_seq))

    def logged(self, table: TableState, seq: int) -> BlockChanges | None:
        """The changes of block `seq` to the table's indexes; None if they are not in the change log."""
        return None if seq < table.index_log.first_seq else self._log(table).get(seq)

    def log_again(self, table: TableState, seq: int, row: BlockChanges) -> None:
        """Overwrites the row of block `seq` in the table's index change log."""
        log = self._log(table)
        log.replace(seq, row)
        self._batch.put(log.key(seq), change_log.encode(row))

    def forget(self, index: Index, progress: Progress) -> None:
        """Deletes all entries of an index that is given up or to be rebuilt, and stores `progress`."""
        self._emptied.add(index.prefix)
        self._holders = {at: key for at, key in self._holders.items() if not at.startswith(index.prefix)}
        self._batch.delete_range(index.prefix, keys.end_of(index.prefix))
        if index.provable:
            self._batch.delete_range(index.tree_prefix, keys.end_of(index.tree_prefix))
            index.tree = None
        self.set_progress(index, progress)

    def forget_log(self, table: TableState) -> None:
        """Deletes the index change log of a table that has no index any more."""
        prefix = keys.index_changes_of_table(table.ledger.number, table.number)
        self._batch.delete_range(prefix, keys.end_of(prefix))
        self._logs.pop((table.ledger.number, table.number), None)
        table.index_log = change_log.NO_LOG

    def set_progress(self, index: Index, progress: Progress) -> None:
        index.progress = progress
        key = keys.index_progress(index.ledger, index.table, index.number)
        self._batch.put(key, encode_progress(progress))

    def has_changed(
        self, table: TableState, index: Index, low: bytes, high: bytes, seq: int, *, remembers: bool
    ) -> bool | None:
        """Whether a document in a range of an index changed after block `seq`.

        A document counts if its old or new values are at least `low` and below `high` (empty: no bound).
        Returns None if unknown: the change log does not reach back to `seq`, or the current Raft entry has
        used up its budget for reading that log. If it `remembers`, further ranges cost none of it.
        """
        if table.last_seq <= seq:
            return False
        if seq + 1 < table.index_log.first_seq or seq < index.progress.ready_seq:
            return None
        if (changed := self._changed.get((index.prefix, seq, table.last_seq))) is not None:
            at = bisect_left(changed, low)
            return at < len(changed) and (not high or changed[at] < high)
        log, changed = self._log(table), []
        if not log.read(seq, table.index_log.changes_total, self._changes_left):
            return None
        for row in log.after(seq):
            self._changes_left -= len(row.documents)
            if self._changes_left < 0:
                return None
            place = row.indexes.index(index.number)
            for each in row.documents:
                for values in (each.before[place], each.after[place]):
                    if values is None or (values and low <= values and (not high or values < high)):
                        return True
                    if values:
                        changed.append(values)
        if remembers:
            self._changed[index.prefix, seq, table.last_seq] = sorted(changed)
        return False

    def _log(self, table: TableState) -> _Log:
        place = table.ledger.number, table.number
        log = self._logs.get(place)
        if log is None:
            log = self._logs[place] = _Log(self._disk, *place)
        return log
