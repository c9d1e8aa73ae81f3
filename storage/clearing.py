"""Clear erased contents, deleted ledgers and dropped indexes from the Raft log and the files.

Readers no longer see them once the command is applied, but their bytes remain. A row records that until the
node has cleared them (node/upkeep/erasing.py). An erasure's row belongs to its ledger. Deleting the ledger
replaces such rows by one that belongs to no ledger and covers everything that it ever held. A dropped index
leaves the row of its progress.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import groupby
from typing import NamedTuple

import msgspec

from storage import directory, keys, limits, rows
from storage.apply.machine import LedgerMachine
from storage.engine import Engine
from storage.errors import InvariantBroken
from storage.ledger_state import idempotency_key_of, stored_block

_Range = tuple[bytes, bytes]


class PendingErasure(NamedTuple):
    """An erasure that this node has not completed. `number` is its ledger's, and never reused."""

    ledger: str
    number: int
    seq: int
    row: rows.ErasureRow

    @property
    def raft_index(self) -> int:
        return self.row.raft_index


class PendingDeletion(NamedTuple):
    """A deleted ledger whose content this node has not cleared."""

    ledger: str
    number: int
    row: rows.DeletionRow

    @property
    def raft_index(self) -> int:
        return self.row.raft_index


class PendingIndex(NamedTuple):
    """An index that was dropped, alone or with its table, and is not cleared on this node.

    `number` is the ledger's.
    """

    number: int
    table: int
    created_seq: int

    @property
    def raft_index(self) -> int:
        """The Raft log holds nothing of indexes."""
        return 0


Pending = PendingErasure | PendingDeletion | PendingIndex


class Clearing:
    """Belongs to the event loop that owns the store, except what `rewriting` returns."""

    def __init__(self, engine: Engine, machine: LedgerMachine, lock: directory.DirectoryLock) -> None:
        self._engine = engine
        self._machine = machine
        self._lock = lock

    def pending(self) -> list[Pending]:
        """All that is not cleared yet."""
        found: list[Pending] = [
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

    def rewriting(self, pending: Sequence[Pending]) -> Callable[[], None]:
        """A function that clears all of this from the node's files.

        It may take minutes, and may run on a thread of its own while ledgers come and go. Raises
        `StorageFailed`, and `FilesRemain` while there is a snapshot in the data directory, or as
        `Engine.rewrite` does.
        """
        documents = [
            (
                each.number,
                keys.revisions_of_table(each.number, each.row.table) + each.row.key.encode() + b"\0",
            )
            for each in pending
            if isinstance(each, PendingErasure)
        ]
        deleted = {each.number for each in pending if isinstance(each, PendingDeletion)}
        tables = {
            (each.number, each.row.table if isinstance(each, PendingErasure) else each.table)
            for each in pending
            if not isinstance(each, PendingDeletion)
        }
        ranges = self._ranges_of(deleted) + self._ranges_of_indexes(tables)
        return partial(self._rewrite, list(dict.fromkeys(documents)), ranges)

    def complete(self, cleared: Sequence[Pending], at: int) -> None:
        """Records that all of these were cleared here, at `at` microseconds since the epoch."""
        batch = self._engine.batch()
        ledgers = {state.number: state for state in self._machine.ledgers.values()}
        for each in cleared:
            if isinstance(each, PendingDeletion):
                batch.delete(keys.deletion(each.number))
            elif isinstance(each, PendingIndex):
                batch.delete(keys.index_progress(*each))
                if each.number in ledgers:
                    ledgers[each.number].dropped_indexes.discard((each.table, each.created_seq))
            else:
                state = ledgers.get(each.number)
                # If the ledger was deleted meanwhile, its own row covers this erasure, too.
                if state is not None:
                    row = msgspec.structs.replace(each.row, completed_at=at)
                    batch.put(keys.erasure(each.number, each.seq), rows.encode(row))
                    state.erasures.pop(each.seq, None)
        self._engine.write(batch, sync=True)

    def _ranges_of(self, deleted: set[int]) -> list[_Range]:
        """Key ranges of deleted ledgers: one per kind for each run of numbers without a living ledger."""
        living = {state.number for state in self._machine.ledgers.values()}
        ranges: list[_Range] = []
        for lives, numbers in groupby(sorted(deleted | living), key=living.__contains__):
            if lives:
                continue
            run = list(numbers)
            for kind in keys.PER_LEDGER_KINDS:
                first, last = (keys.of_ledger(bytes([kind]), number) for number in (run[0], run[-1]))
                ranges.append((first, keys.end_of(last)))
        return ranges

    def _ranges_of_indexes(self, tables: set[tuple[int, int]]) -> list[_Range]:
        """Key ranges of the indexes that these tables have or had."""
        ranges: list[_Range] = []
        for place in sorted(tables):
            progress = keys.index_progress_of_table(*place)
            if next(self._engine.scan(progress, keys.end_of(progress)), None) is None:
                continue  # There is no index, and none that was dropped is left in the files.
            for rows_of in (
                keys.index_entries_of_table,
                keys.index_trees_of_table,
                keys.index_changes_of_table,
            ):
                prefix = rows_of(*place)
                ranges.append((prefix, keys.end_of(prefix)))
        return ranges

    def _rewrite(self, documents: list[tuple[int, bytes]], ranges: list[_Range]) -> None:
        # Older copies still have the data. Check first, because that costs less than rewriting.
        self._lock.check_no_copies()
        for number, stem in documents:
            ranges += [(stem, keys.end_of(stem)), *self._requests(number, stem)]
        self._engine.rewrite(ranges)
        self._lock.check_no_copies()

    def _requests(self, number: int, stem: bytes) -> list[_Range]:
        """Key ranges of the requests that may have had a document's erased contents.

        These are all that waited for approvals, and idempotency keys, whose rows have digests of the
        requests. If there are many keys, the range is all of the ledger's, because each range costs the files
        around it.
        """
        answers, waiting = keys.of_ledger(b"I", number), keys.of_ledger(b"A", number)
        ranges: list[_Range] = [(waiting, keys.end_of(waiting))]
        found: dict[bytes, None] = {}
        for key, row in self._engine.scan(stem, keys.end_of(stem)):
            revision = rows.decode_revision(row)
            if revision.erased_by is None:
                continue
            seq, _ = keys.place_of(key[len(stem) :])
            try:
                information = stored_block(self._engine, number, seq).information
            except InvariantBroken:
                if self._engine.get(keys.journal_end(number)) is not None:
                    raise
                return []  # The ledger was deleted meanwhile, and is cleared as a whole.
            idempotency_key = idempotency_key_of(information)
            if idempotency_key is not None:
                found[keys.idempotency(number, keys.request_hash(idempotency_key))] = None
            if len(found) > limits.ERASURE_ANSWERS_APART_MAX:
                return [*ranges, (answers, keys.end_of(answers))]
        # Format 5 had longer keys, whose deleted rows may still be in the files.
        return [*ranges, *((row, keys.end_of(row)) for row in found)]
