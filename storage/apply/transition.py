"""One atomic step of the state machine: a write batch whose rows can be read back."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from operator import itemgetter
from typing import NamedTuple

import msgspec

from stele.format.names import table_name
from stele.rules.table import TableEntry
from storage import keys, limits, rows
from storage.apply.changes import Changes
from storage.apply.stored_rows import StoredRows
from storage.commands import Command
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.index.step import IndexStep
from storage.journal.erased_counts import ErasedTally
from storage.ledger_state import LedgerState, TableState, idempotency_key_of
from storage.outcomes import Committed, Refused, StepRefused
from storage.versions.legacy import legacy_at

_LINE_MAX = 1 << 63


class Dispute(NamedTuple):
    """A disagreement about the journal's Merkle root between this replica and a proposing leader.

    `theirs` is the proposer's root for the first `size` blocks. `own` is this replica's, or None if it has
    recorded no root at that size. Disputes are not replicated state, and may differ between replicas.
    """

    ledger: str
    ledger_id: bytes
    size: int
    theirs: bytes
    own: bytes | None


class Transition:
    """Collects the rows of one Raft entry. Commands of one entry see each other's effects."""

    def __init__(self, disk: Disk, at: int) -> None:
        """Start the write batch for one Raft entry, proposed at `at` (microseconds since the epoch)."""
        self.disk = disk
        self.at = at
        self.stored = StoredRows(disk)
        self.batch = disk.batch()
        self.put = self.batch.put
        self.disputes: list[Dispute] = []
        # Rows that come in great numbers are put last, sorted by key: RocksDB's memtable inserts a row
        # faster right after the one before it.
        self.blocks: dict[bytes, bytes] = {}
        self._transactions: dict[bytes, bytes] = {}
        self.current_rows: dict[bytes, bytes] = {}
        self.revision_rows: dict[bytes, bytes] = {}
        self._written_answers: dict[bytes, rows.FirstAnswer | None] = {}
        self._written_lines: dict[tuple[int, bytes], list[rows.LineRun]] = {}
        # By ledger and stream, then by block. Loaded when `line_of` is first called for a stream.
        self._runs_of_blocks: dict[tuple[int, bytes], dict[int, list[rows.LineRun]]] = {}
        self._erased: dict[int, ErasedTally] = {}
        self._request_keys: dict[tuple[int, int], tuple[bytes | None, int]] = {}
        self._forgotten: set[bytes] = set()
        self._last_read: tuple[bytes, bytes | None] = b"", None
        """The stored revision that was read last. An erasure needs it several times."""
        self._dropped: set[int] = set()
        self.dropped_ids: dict[str, bytes] = {}
        """For each ledger deleted by this Raft entry: the joined ids of all ledgers that had its name."""
        self._changes: dict[int, Changes] = {}
        self.condition_rows_left = limits.CONDITION_SCAN_ROWS_MAX
        """How many more documents this Raft entry may scan to check transactions' preconditions."""
        self.conditions_left = limits.CONDITIONS_PER_ENTRY_MAX
        self.updated_size_bytes_left = limits.UPDATED_PER_ENTRY_SIZE_BYTES_MAX
        self.approval_requests: dict[bytes, bytes] = {}
        """The encoded approval requests that the current Raft entry has written."""
        self.signatures_left = limits.SIGNATURES_PER_ENTRY_MAX
        self.erasure_rows_left = limits.ERASURE_WALK_ROWS_MAX
        self.erasure_size_bytes_left = limits.ERASURE_READ_SIZE_BYTES_MAX
        self._indexes: IndexStep | None = None
        self._ledgers: dict[int, LedgerState] = {}
        self._tables: dict[tuple[int, int], TableState] = {}
        self.check_time: Callable[[int], None] = lambda at_us: None
        """Raises if the local clock is far behind the given time. Guards irreversible acts like erasure."""
        self.earliest_at = 0
        """The earliest time allowed for a new, non-imported block. An earlier time stops the replica."""
        self.legacy = legacy_at(0)
        self.first_command: Command | None = None
        self._replaced_tables: dict[tuple[int, int], rows.TableUse] = {}
        """Updated usage of dropped tables whose names were reused, by ledger and table number."""

    @property
    def indexes(self) -> IndexStep:
        """The reader and writer of secondary indexes, shared by all commands of this Raft entry."""
        if self._indexes is None:
            self._indexes = IndexStep(self.disk, self.batch)
        return self._indexes

    def erased(self, state: LedgerState) -> ErasedTally:
        """This step's additions to the ledger's counts of erased contents."""
        if state.number not in self._erased:
            state.unerased.clear()
            self._erased[state.number] = ErasedTally(state.number)
        return self._erased[state.number]

    def changed(self, state: LedgerState) -> None:
        """Marks a ledger as changed, so that `finish` writes its `JournalEnd` row once for all commands."""
        self._ledgers[state.number] = state

    def change_row(self, state: LedgerState, **changes: object) -> None:
        """Changes fields of the ledger's row."""
        state.row = msgspec.structs.replace(state.row, **changes)
        self.put(keys.ledger_row(state.name), rows.encode(state.row))

    def take_entry(self, state: LedgerState, seq: int, entry: TableEntry) -> TableState:
        """Creates or changes a table from its catalogue entry in block `seq`.

        Also extends the ledger's retention to the table's, if that is longer.
        """
        if entry.keep_days > state.row.keep_days:
            self.change_row(state, keep_days=entry.keep_days)
        return state.take_entry(seq, entry)

    def use(self, table: TableState, seq: int) -> None:
        """Notes that block `seq` writes documents of this table."""
        if table.last_seq != seq:
            table.last_seq = seq
            self._tables[table.ledger.number, table.number] = table
        if table.last_key == keys.BEHIND_ALL:
            table.last_key = self.stored.last_key(table.current_prefix)

    def note_erased(
        self, state: LedgerState, table_id: str, number: int, seq: int, *, documents: int, size_bytes: int
    ) -> None:
        """Notes what block `seq` erased of a table: live documents, and bytes.

        The table may have been dropped.
        """
        state.content_size_bytes -= size_bytes
        table = self._tables.get((state.number, number)) or state.tables.get(table_name(table_id))
        if table is not None and table.number == number:
            self.use(table, seq)
            table.documents -= documents
            table.size_bytes -= size_bytes
            return
        known = self._replaced_tables.get((state.number, number))
        if known is None:
            row = self.disk.get(keys.table_use(state.number, number))
            if row is None:
                raise InvariantBroken(f"ledger {state.number}: the row of table {table_id!r} is missing")
            known = rows.decode_table_use(row)
        self._replaced_tables[state.number, number] = rows.TableUse(
            seq, known.documents - documents, known.revisions, known.size_bytes - size_bytes
        )

    @property
    def changed_ledgers(self) -> Iterable[LedgerState]:
        """The ledgers that this step changed and that are still there."""
        return self._ledgers.values()

    def dropped(self, state: LedgerState) -> None:
        """Notes that a ledger was deleted, so that `finish` does not write its buffered rows."""
        self._ledgers.pop(state.number, None)
        self._erased.pop(state.number, None)
        for tables in (self._tables, self._replaced_tables):
            for table in [key for key in tables if key[0] == state.number]:
                del tables[table]
        self._dropped.add(state.number)

    def _put_last(self) -> tuple[dict[bytes, bytes], ...]:
        return self.blocks, self._transactions, self.current_rows, self.revision_rows

    def finish(self) -> None:
        """Adds all buffered rows to the write batch. Call once, before the batch is written."""
        put, dropped = self.put, self._dropped
        for written in self._put_last():
            for key in sorted(written):
                if not dropped or keys.ledger_of(key) not in dropped:
                    put(key, written[key])
        for tally in self._erased.values():
            tally.flush(self.disk, self.batch)
        for number, state in self._ledgers.items():
            self.put(keys.journal_end(number), state.end_row())
        for (ledger, number), table in self._tables.items():
            use = table.last_seq, table.documents, table.revisions, table.size_bytes
            self.put(keys.table_use(ledger, number), rows.encode_table_use(*use))
        for (ledger, number), replaced in self._replaced_tables.items():
            self.put(keys.table_use(ledger, number), rows.encode_table_use(*replaced))

    def has_changed(self, state: LedgerState) -> bool:
        return state.number in self._ledgers

    def written(self) -> None:
        """Updates the caches of indexes. Call once, after the batch is written."""
        if self._indexes is not None:
            self._indexes.written()

    def seals_due(self) -> list[LedgerState]:
        """The ledgers to seal when this Raft entry ends, after an erasure or too many index changes."""
        due = () if self._indexes is None else sorted(self._indexes.seals_due)
        return [self._ledgers[number] for number in due if number in self._ledgers]

    def current(self, table: TableState, key: bytes) -> rows.Current | None:
        """Look up a document's newest revision, which may be a delete, by the storage key `key`."""
        row = self.current_row(table, key)
        return None if row is None else rows.decode_current(row)

    def current_row(self, table: TableState, key: bytes) -> bytes | None:
        """The encoded pointer to a document's newest revision, by its row key; None if there is none."""
        if key > table.last_key:
            return None
        return self.current_rows.get(key) or self.stored[key]

    def changes(self, state: LedgerState) -> Changes:
        """The ledger's lookup of recently changed keys, shared by all commands of this Raft entry."""
        found = self._changes.get(state.number)
        if found is None:
            found = self._changes[state.number] = Changes(self.disk, state, self.blocks, self.erased_by)
        return found

    def erase_current(self, state: LedgerState, table: int, document: str, version: int) -> bool:
        """Marks a document's current row as erased, if it is live and at `version`.

        Returns whether it was.
        """
        key = keys.current_of_table(state.number, table) + document.encode()
        current = self._current(key)
        if current is None:
            raise InvariantBroken(f"ledger {state.number}: the current row of {document!r} is missing")
        if current.version != version or current.op != rows.OP_NUMBERS["put"]:
            return False
        row = rows.encode_current(*current._replace(op=rows.CURRENT_ERASED))
        self.current_rows[key] = row
        return True

    def erased_by(self, state: LedgerState, table: int, document: str) -> int | None:
        """The block that erased a document's newest revision, None if none did."""
        name = document.encode()
        current = self._current(keys.current_of_table(state.number, table) + name)
        if current is None or current.op != rows.CURRENT_ERASED:
            return None
        stem = keys.revisions_of_table(state.number, table) + name + b"\0"
        row = self.revision(stem + keys.revision_suffix(current.seq, current.leaf_index))
        if row is None:
            raise InvariantBroken(f"ledger {state.number}: the newest revision of {document!r} is missing")
        return rows.decode_revision(row).erased_by

    def _current(self, key: bytes) -> rows.Current | None:
        """The pointer to a document's newest revision, by its row key. Works for dropped tables too."""
        row = self.current_rows.get(key) or self.stored[key]
        return None if row is None else rows.decode_current(row)

    def current_rows_from(self, table: TableState, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows that point to each document's newest revision, from the row key `start` on.

        Includes the pending writes of the Raft entry being applied.
        """
        prefix = table.current_prefix
        written = [row for row in self.current_rows.items() if row[0] >= start and row[0].startswith(prefix)]
        stored = self.disk.scan(start, keys.end_of(prefix))
        rows_of_disk = ((key, row) for key, row in stored if key not in self.current_rows)
        yield from merge(sorted(written), rows_of_disk, key=itemgetter(0))

    def revision(self, key: bytes) -> bytes | None:
        """The row of one revision."""
        row = self.revision_rows.get(key)
        if row is not None:
            return row
        if self._last_read[0] != key:
            self._last_read = key, self.disk.get(key)
        return self._last_read[1]

    def newest_place(self, stem: bytes) -> tuple[bytes, int] | None:
        """The row key and version of a document's newest revision, found without a seek.

        `stem` is the key prefix of the document's revisions.
        """
        row = self.current_rows.get(key := keys.current_of_stem(stem)) or self.stored[key]
        if row is None:
            return None
        version, seq, leaf_index, _ = rows.current_fields(row)
        return stem + keys.revision_suffix(seq, leaf_index), version

    def erase_revisions(self, state: LedgerState, chosen: list[tuple[bytes, bytes]], seq: int) -> None:
        """Deletes salt and payload from these rows of one document, for the erasure in block `seq`."""
        if not chosen:
            return
        stem = chosen[0][0][: -keys.REVISION_SUFFIX_SIZE_BYTES]
        written = self.written_revisions(stem)
        by_version = {rows.version_of(row): key for key, row in chosen}
        for key, row in chosen:
            self.revision_rows[key] = rows.erased_revision(row, seq)
            if rows.is_live(row):
                next_key = by_version.get(rows.version_of(row) + 1) or self.last_revision(written, stem, key)
                self.erased(state).add_span(key, next_key)

    def written_revisions(self, stem: bytes) -> list[bytes]:
        """The sorted row keys of a document's revisions in the pending batch. `stem` is their prefix."""
        newest = self.newest_place(stem)
        if newest is not None and newest[1] == 0:
            return [newest[0]] if newest[0] in self.revision_rows else []
        return sorted([key for key in self.revision_rows if key.startswith(stem)])

    def last_revision(self, written: list[bytes], stem: bytes, end: bytes) -> bytes | None:
        """The greatest storage key below `end` among the revisions of the document with the prefix `stem`.

        `written` has the sorted keys of the revisions that the current Raft entry has written.
        """
        newest = self.newest_place(stem)
        if newest is not None and end <= newest[0]:
            return None
        at = bisect_left(written, end)
        found = self.disk.last(stem, end)
        return max([*written[max(at - 1, 0) : at], *([] if found is None else [found[0]])], default=None)

    def revisions(self, stem: bytes, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield (storage key, row) for the revisions of the document with the prefix `stem`, newest first.

        Rows on disk are read from the key `start` on. Rows written by the current Raft entry are merged in.
        """
        newest = self.newest_place(stem)
        if (
            newest is not None
            and newest[1] == 0
            and start <= newest[0]
            and (only := self.revision(newest[0]))
        ):
            yield newest[0], only  # A seek reads every level of the database, and a lookup only one.
            return
        written = {key: row for key, row in self.revision_rows.items() if key.startswith(stem)}
        # Rows of this step are newer than all stored ones, or replace them.
        stored = self.disk.scan(start, keys.end_of(stem))
        yield from merge(
            sorted(written.items()),
            ((key, row) for key, row in stored if key not in written),
            key=itemgetter(0),
        )

    def first_answer(self, state: LedgerState, key_hash: bytes) -> rows.FirstAnswer | None:
        key = keys.idempotency(state.number, key_hash)
        if key in self._written_answers:
            return self._written_answers[key]
        row = self.stored[key]
        return None if row is None else rows.decode_first_answer(row)

    def request_key(self, state: LedgerState, seq: int) -> tuple[bytes | None, int]:
        """For block `seq`: (hash of its idempotency key or None, stored size of the block in bytes)."""
        found = self._request_keys.get((state.number, seq))
        if found is None:
            row = self._block_row(state, seq)
            key = idempotency_key_of(rows.information_of(row))
            found = None if key is None else keys.request_hash(key), len(row)
            self._request_keys[state.number, seq] = found
        return found

    def information(self, state: LedgerState, seq: int) -> bytes:
        """The JSON metadata of block `seq`, such as its author and idempotency key."""
        return rows.information_of(self._block_row(state, seq))

    def block(self, state: LedgerState, seq: int) -> rows.StoredBlock:
        return rows.decode_block(self._block_row(state, seq))

    def _block_row(self, state: LedgerState, seq: int) -> bytes:
        key = keys.block(state.number, seq)
        row = self.blocks.get(key) or self.disk.get(key)
        if row is None:
            raise InvariantBroken(f"ledger {state.number}: block {seq} is missing")
        return row

    def forget_request(self, state: LedgerState, key_hash: bytes) -> None:
        """Deletes the digest of the request that came with an idempotency key."""
        key = keys.idempotency(state.number, key_hash)
        if key in self._forgotten and key not in self._written_answers:
            return
        self._forgotten.add(key)
        answer = self.first_answer(state, key_hash)
        # The digest of a bulk stream does not cover its lines (node/api/v1/bulk.py).
        if answer is not None and answer.seq is not None:
            self.set_first_answer(state, key_hash, msgspec.structs.replace(answer, request_digest=b""))

    def forget_answer(self, state: LedgerState, key_hash: bytes) -> None:
        """Deletes the row of an idempotency key."""
        key = keys.idempotency(state.number, key_hash)
        self._written_answers[key] = None
        self.batch.delete(key)

    def set_first_answer(self, state: LedgerState, key_hash: bytes, answer: rows.FirstAnswer) -> None:
        key = keys.idempotency(state.number, key_hash)
        self._written_answers[key] = answer
        self.put(key, rows.encode(answer))

    def line_runs(self, state: LedgerState, key_hash: bytes, first: int, end: int) -> list[rows.LineRun]:
        """The committed line ranges of a bulk load that overlap the lines `first` to `end` (exclusive)."""
        begin = keys.line_run(state.number, key_hash, 0)
        behind = keys.line_run(state.number, key_hash, first + 1)
        before = self.disk.last(begin, behind)
        stored = [] if before is None else [before]
        stored += self.disk.scan(behind, keys.line_run(state.number, key_hash, end))
        runs = [rows.decode_line_run(keys.first_line_of(key), row) for key, row in stored]
        runs += self._written_lines.get((state.number, key_hash), ())
        return sorted(run for run in runs if run.first_line < end and run.first_line + run.line_count > first)

    def has_lines_behind(self, state: LedgerState, key_hash: bytes, line: int) -> bool:
        """Whether a bulk stream has committed lines after this one."""
        written = self._written_lines.get((state.number, key_hash), ())
        if any(run.first_line + run.line_count > line + 1 for run in written):
            return True
        start = keys.line_run(state.number, key_hash, 0)
        last = self.disk.last(start, keys.line_run(state.number, key_hash, _LINE_MAX))
        if last is None:
            return False
        run = rows.decode_line_run(keys.first_line_of(last[0]), last[1])
        return run.first_line + run.line_count > line + 1

    def line_of(self, state: LedgerState, key_hash: bytes, seq: int, leaf_index: int) -> int | None:
        """The number of the bulk load's input line that wrote this revision, or None.

        Reads all committed line ranges of the load, one per chunk, and caches them for this Raft entry.
        """
        place = state.number, key_hash
        runs = self._runs_of_blocks.get(place)
        if runs is None:
            runs = self._runs_of_blocks[place] = {}
            for run in self.line_runs(state, key_hash, 0, _LINE_MAX):
                runs.setdefault(run.seq, []).append(run)
        for run in runs.get(seq, ()):
            if run.leaf_index <= leaf_index < run.leaf_index + run.line_count:
                return run.first_line + leaf_index - run.leaf_index
        return None

    def set_line_run(self, state: LedgerState, key_hash: bytes, run: rows.LineRun) -> None:
        self._written_lines.setdefault((state.number, key_hash), []).append(run)
        if (state.number, key_hash) in self._runs_of_blocks:
            self._runs_of_blocks[state.number, key_hash].setdefault(run.seq, []).append(run)
        self.put(keys.line_run(state.number, key_hash, run.first_line), rows.encode_line_run(run))

    def record_commit(
        self, state: LedgerState, outcome: Committed, key_hash: bytes = b"", digest: bytes = b""
    ) -> None:
        """Stores the outcome of a committed transaction by its id and its idempotency key."""
        key = state.transactions_prefix + outcome.tx
        self._transactions[key] = rows.U64.pack(outcome.seq)
        if key > state.last_transaction_key:
            state.last_transaction_key = key
        if key_hash:
            self.set_first_answer(state, key_hash, rows.FirstAnswer(digest, outcome.seq))

    def has_committed(self, state: LedgerState, tx: bytes) -> bool:
        """Whether a block has this transaction id."""
        key = state.transactions_prefix + tx
        return key in self._transactions or self.stored[key] is not None

    def record_unwritten(self, state: LedgerState, tx: bytes, outcome: Refused | Committed) -> None:
        """Stores the outcome of a transaction without a block: refused, or repeated.

        A ring keeps a bounded number of them; the oldest is replaced.
        """
        number = state.number
        if isinstance(
            outcome, Committed
        ):  # The lines of a bulk load take up to 100 KiB, and no client reads them.
            outcome = msgspec.structs.replace(outcome, missing=(), forbidden=())
        elif isinstance(outcome, StepRefused):
            outcome = outcome.stored()
        if state.refusals_to - state.refusals_from >= limits.REFUSALS_KEPT_PER_LEDGER:
            self._forget_oldest_refusal(state)
        self.put(keys.refusal_ring(number, state.refusals_to), tx)
        self.put(keys.unwritten(number, tx), rows.encode(outcome))
        state.refusals_to += 1
        self.changed(state)

    def _forget_oldest_refusal(self, state: LedgerState) -> None:
        oldest = keys.refusal_ring(state.number, state.refusals_from)
        tx = self.disk.get(oldest)
        if tx is None:
            # A Raft entry holds far fewer commands than the ring, so the oldest is never of this step.
            raise InvariantBroken(f"ledger {state.number}: refusal {state.refusals_from} is missing")
        self.batch.delete(oldest)
        self.batch.delete(keys.unwritten(state.number, tx))
        state.refusals_from += 1
