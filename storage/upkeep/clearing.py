"""Purge erased contents, deleted ledgers and dropped indexes from the Raft log and the files.

Readers no longer see them once the command is applied, but their bytes remain. A database row marks each
purge as pending until the node has done it (node/upkeep/erasing.py). An erasure's marker is stored with its
ledger. Deleting the ledger replaces those markers by one global marker for everything that the ledger ever
held. For a dropped index, the row with its build state serves as the marker.

A flushed file spans all kinds of rows, so each pass rewrites level 0 and the level below it. The lower of
these levels is therefore limited to 96 MiB. Under writes, RocksDB would do that again for each range of keys,
so a pass requests up to eight ranges together. Index keys can reach RocksDB's MANIFEST and info log, so the
node replaces the MANIFEST and overwrites the info log.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple

import msgspec

from storage import keys, rows
from storage.apply.machine import LedgerMachine
from storage.database import directory
from storage.database.engine import Batch, Engine
from storage.erasure import erased_ranges
from storage.erasure.erased_ranges import IndexPlaces, Range, stem_of, under
from storage.errors import FilesRemain
from storage.index.tombstones import Tombstones
from storage.ledger_state import LedgerState, declarations_of
from storage.uncleared import Summary


class PendingErasure(NamedTuple):
    """An erasure not yet purged from this node's files. `number` is the ledger's never-reused number."""

    ledger: str
    number: int
    seq: int
    row: rows.ErasureRow

    @property
    def raft_index(self) -> int:
        return self.row.raft_index


class PendingSummary(NamedTuple):
    """Many erasures not yet purged from this node's files, summarized as ranges of blocks and keys."""

    ledger: str
    number: int
    summary: Summary

    @property
    def raft_index(self) -> int:
        return self.summary.raft_index


class PendingDeletion(NamedTuple):
    """A deleted ledger whose content this node has not cleared."""

    ledger: str
    number: int
    row: rows.DeletionRow

    @property
    def raft_index(self) -> int:
        return self.row.raft_index


class PendingIndex(NamedTuple):
    """An index that was dropped, alone or with its table, and is not yet purged from this node's files.

    `number` identifies the ledger, `table` the table, and `created_seq` the index.
    """

    number: int
    table: int
    created_seq: int

    @property
    def raft_index(self) -> int:
        """Always 0: the Raft log has no index data, so it need not be compacted for a dropped index."""
        return 0


Pending = PendingErasure | PendingSummary | PendingDeletion | PendingIndex


@dataclass(slots=True)
class _Pass:
    """The key ranges that one round of compactions rewrites to purge erased data.

    The compacting thread adds ranges for the erased documents (`stems`) and their index entries (`entries`).
    """

    ranges: set[Range] = field(default_factory=set)
    stems: defaultdict[int, set[bytes]] = field(default_factory=lambda: defaultdict(set))
    """By ledger number: the storage key prefix under which each erased document's revisions lie."""
    entries: list[tuple[IndexPlaces, str, list[Any]]] = field(default_factory=list)
    """The index entries to purge, as (the index's key prefixes, document key, indexed values)."""


class Clearing:
    """Purges erased contents, deleted ledgers and dropped indexes from a node's files.

    Use it on the store's event loop. Only the function that `rewriting` returns may run on another thread.
    """

    def __init__(self, engine: Engine, machine: LedgerMachine, lock: directory.DirectoryLock) -> None:
        self._engine = engine
        self._machine = machine
        self._lock = lock
        self._tombstones = Tombstones(engine)
        self.expiries_wait = False
        """Whether the node pauses between two passes for expired contents."""

    def pending(self) -> list[Pending]:
        """The erasures, deletions and indexes to clear. A ledger's older erasures come first."""
        found: list[Pending] = [
            PendingSummary(state.name, state.number, each)
            for state in self._machine.ledgers.values()
            for each in state.erasures.summaries
        ]
        found += [
            PendingErasure(state.name, state.number, seq, row)
            for state in self._machine.ledgers.values()
            for seq, row in state.erasures.items()
        ]
        for key, value in self._engine.scan(keys.DELETIONS, keys.end_of(keys.DELETIONS)):
            row = rows.decode_deletion(value)
            found.append(PendingDeletion(row.ledger, keys.ledger_of(key), row))
        found += [
            PendingIndex(state.number, *each)
            for state in self._machine.ledgers.values()
            for each in state.dropped_indexes
        ]
        return found

    @property
    def is_awaited(self) -> bool:
        """Whether a client, or a ledger's transfer to another cluster, may be waiting for a purge.

        All pending purges count, except those of expired contents in a ledger that has no transfer.
        """
        for state in self._machine.ledgers.values():
            if state.erasures.is_awaited or state.dropped_indexes or (state.row.move and state.erasures):
                return True
        return next(self._engine.scan(*under(keys.DELETIONS)), None) is not None

    @property
    def is_due(self) -> bool:
        """Whether anything is pending, apart from expiries that wait for the end of a pause."""
        has_erasures = any(state.erasures for state in self._machine.ledgers.values())
        return self.is_awaited or (has_erasures and not self.expiries_wait)

    def rewriting(self, pending: Sequence[Pending]) -> Callable[[], None]:
        """Return a function that purges the data of all `pending` items from the node's files.

        It may take minutes, and may run on a thread of its own while ledgers come and go. Raises
        `StorageFailed`, and `FilesRemain` while there is a snapshot in the data directory, or as
        `Engine.rewrite` does.
        """
        deleted = {each.number for each in pending if isinstance(each, PendingDeletion)}
        work = _Pass(set(self._ranges_of(deleted)))
        tables: defaultdict[tuple[int, int], list[Pending]] = defaultdict(list)
        for each in pending:
            if isinstance(each, PendingErasure):
                work.stems[each.number].add(stem_of(each.number, each.row.table, each.row.key))
                tables[each.number, each.row.table].append(each)
            elif isinstance(each, PendingSummary):
                work.ranges.update(erased_ranges.of_all_requests(each.number))
                for table, bounds in each.summary.keys.items():
                    first, last = (stem_of(each.number, table, key) for key in bounds)
                    work.ranges.add((first, keys.end_of(last)))
                    tables[each.number, table].append(each)
            elif isinstance(each, PendingIndex):
                tables[each.number, each.table].append(each)
        ledgers = {state.number: state for state in self._machine.ledgers.values()}
        for (number, table), of_table in tables.items():
            # Without such a row, there is no index, and none that was dropped is left in the files.
            if next(self._engine.scan(*under(keys.index_progress_of_table(number, table))), None):
                self._add_indexes(work, ledgers[number], table, of_table)
        return partial(self._rewrite, work)

    def complete(self, cleared: Sequence[Pending], at: int, *, sync: bool = True) -> None:
        """Records that this node has purged the items in `cleared`, at `at` microseconds since the epoch."""
        batch = self._engine.batch()
        ledgers = {state.number: state for state in self._machine.ledgers.values()}
        for each in cleared:
            state = ledgers.get(each.number)
            if isinstance(each, PendingDeletion):
                batch.delete(keys.deletion(each.number))
            elif isinstance(each, PendingIndex):
                batch.delete(keys.index_progress(*each))
                if state is not None:
                    state.dropped_indexes.discard((each.table, each.created_seq))
            elif state is None:
                continue  # The ledger was deleted meanwhile, and its own row covers its erasures.
            elif isinstance(each, PendingSummary):
                for key, row in self._rows_of(each):
                    _put_completed(batch, key, row, at)
                state.erasures.summaries.remove(each.summary)
            else:
                _put_completed(batch, keys.erasure(each.number, each.seq), each.row, at)
                state.erasures.discard(each.seq)
        self._engine.write(batch, sync=sync)

    def _rows_of(self, pending: PendingSummary) -> Iterator[tuple[bytes, rows.ErasureRow]]:
        number, summary = pending.number, pending.summary
        start, end = keys.erasure(number, summary.first_seq), keys.erasure(number, summary.last_seq + 1)
        for key, stored in self._engine.scan(start, end):
            if not (row := rows.decode_erasure(stored)).completed_at:
                yield key, row

    def _ranges_of(self, deleted: set[int]) -> list[Range]:
        """The key ranges that cover deleted ledgers, merged where no live ledger lies between them."""
        living = {state.number for state in self._machine.ledgers.values()}
        ranges: list[Range] = []
        for lives, numbers in groupby(sorted(deleted | living), key=living.__contains__):
            if lives:
                continue
            run = list(numbers)
            for kind in keys.PER_LEDGER_KINDS:
                first, last = (keys.of_ledger(bytes([kind]), number) for number in (run[0], run[-1]))
                ranges.append((first, keys.end_of(last)))
        return ranges

    def _add_indexes(self, work: _Pass, state: LedgerState, number: int, pending: list[Pending]) -> None:
        """Add to `work` the index rows of table `number` that may still hold erased or dropped data."""
        work.ranges.add(under(keys.index_changes_of_table(state.number, number)))  # Its size is bounded.
        for dropped in (each for each in state.dropped_indexes if each[0] == number):
            work.ranges.update(erased_ranges.of_index(state.number, *dropped))
        table = next((each for each in state.tables.values() if each.number == number), None)
        if table is None or not table.indexes:
            return
        declarations = declarations_of(self._engine, state, table)
        places = {each.number: IndexPlaces.of(each, declarations) for each in table.indexes.values()}
        entries: list[tuple[IndexPlaces, str, list[Any]]] = []
        for each in pending:
            if isinstance(each, PendingIndex):
                continue
            if not isinstance(each, PendingErasure) or (noted := state.erasures.values_of(each.seq)) is None:
                work.ranges.update(erased_ranges.of_all_indexes(state.number, number))
                return
            entries += [(places[index], each.row.key, values) for index, values in noted if index in places]
        work.entries += entries

    def _rewrite(self, work: _Pass) -> None:
        # Older copies still have the data. Check first, because that costs less than rewriting.
        self._lock.check_no_copies()
        ranges = work.ranges
        for number, stems in work.stems.items():
            ranges.update(map(under, stems), erased_ranges.of_requests(self._engine, number, stems))
        for places, key, values in work.entries:
            ranges.update(places.ranges(key, values))
        # A range tombstone can have an erased key in any file of its index.
        prefixes = {prefix for places, _, _ in work.entries for prefix in places.prefixes}
        ranges.update(map(under, self._tombstones.among(prefixes)))
        try:
            self._engine.rewrite([*ranges])
            if rebuilt_meanwhile := self._tombstones.among(prefixes):
                self._engine.rewrite([*map(under, rebuilt_meanwhile)])
        except FilesRemain:
            self._lock.check_no_copies()  # A backup that has begun meanwhile is no cause for an alarm.
            raise
        self._lock.check_no_copies()


def _put_completed(batch: Batch, key: bytes, row: rows.ErasureRow, at: int) -> None:
    batch.put(key, rows.encode(msgspec.structs.replace(row, completed_at=at)))
