"""A transaction before its commit: reads of a snapshot, buffered writes and definitions.

The snapshot is a block (`read_seq`), so nothing is locked. The command that commits the writes has the read
set as conditions, which makes transactions serializable.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import islice
from operator import attrgetter
from types import MappingProxyType
from typing import Literal, NamedTuple

from msgspec import structs

from node import limits
from node.ledger.buffered_writes import BufferedWrites
from node.ledger.overlays import Corrections, Matching, Ordered, SurveyedKeys, SurveyedValues
from node.ledger.pending import Definition, Pending, PendingView, Writes, Written
from node.ledger.planned import definition_condition
from node.ledger.read_set import ReadSet, TransactionTooLarge
from node.ledger.row_locks import RowLocks
from node.ledger.savepoints import OF_DEFINITION, OF_STATEMENT, Savepoints, Totals
from node.ledger.script import SavepointStep, Script
from node.ledger.transaction_size import DECLARED_VALUES_MAX, TOO_MANY_VALUES, excess_work, work_of_row
from node.ledger.turns import FOUND_ENTRIES_MAX, Waiter
from node.stamps import Stamps
from stele.format.block import statements_information
from stele.format.index_keys import end_of
from stele.format.limits import TRANSACTION_ROWS_ASSURED
from stele.format.names import table_name
from stele.query.values.key_ranges import KeyRange
from stele.rules.conversion import stored_payload
from stele.rules.declaration import Declaration, identities_of
from stele.rules.index_layout import Layout, key_in
from stele.rules.provable import Provable, provable_of
from stele.rules.table import IndexDefinition
from stele.rules.writes import check_revision
from storage.commands import (
    Condition,
    Operation,
    SignedOperation,
    StartCounter,
    Steps,
    Transact,
    encode_command,
)
from storage.errors import TableDropped, TableUnknown
from storage.index.reading import IndexRange
from storage.index.survey import Survey
from storage.key_survey import KeySurvey
from storage.ledger_state import CATALOGUE_TABLE, TableState
from storage.limits import OPERATIONS_PER_TRANSACTION_MAX, SCAN_SIZE_BYTES_MAX, STEPS_MAX
from storage.scans import Sifted
from storage.view import Content, Revision, View

_key_of = attrgetter("key")
_NO_DEFINITIONS = Pending()
_COPIED_WRITE_SIZE_BYTES = 40


class TransactionFull(Exception):
    """A statement would exceed the transaction's limits. The statement has had no effect."""


class Document(NamedTuple):
    """A live document as the transaction sees it.

    `payload` is canonical JSON. `revision` is None if the transaction itself has written the document.
    """

    key: str
    payload: bytes
    revision: Revision | None


class DocumentPage(NamedTuple):
    """Documents in key order.

    The next page begins after the key `after`, which is None on the last page. Other pages may have few
    documents, or none.
    """

    documents: list[Document]
    after: str | None


class IndexedPage(NamedTuple):
    """Documents in the order of an index.

    The next page begins after the index entry `after`, which is None on the last page.
    """

    documents: list[Document]
    after: bytes | None


class CounterPlace(NamedTuple):
    """A serial column's counter since one of its restarts in a transaction. `restart` is 0 before any."""

    table_id: str
    column: str
    restart: int


class Key(NamedTuple):
    """The idempotency key of a transaction.

    `digest` identifies the principal and the kind of write, not what is written. `committed_seq` is the block
    that an earlier attempt with this key committed, if any. The retry then reads the state before that block.
    """

    text: str
    digest: bytes
    committed_seq: int | None = None


class Transaction:
    """A transaction on `view`, without I/O of its own.

    Its methods raise what those of the view do: LedgerUnknown, TableUnknown, TableDropped; and
    TransactionTooLarge, after which the transaction must not be committed.
    """

    def __init__(
        self, view: View, *, queues: bool = False, key: Key | None = None, reads: ReadSet | None = None
    ) -> None:
        """With `queues`, the transaction waits in line for contended documents (turns.py).

        Its snapshot may then advance, as long as all that it has read is unchanged.
        """
        self.waiter = Waiter() if queues else None
        self.locks, self.script = RowLocks(), Script()
        self._edits = 0
        self.key = key
        self.replayed_seq = None if key is None else key.committed_seq
        """In a replay, the block that the idempotency key has already committed."""
        self.replayed_numbers: dict[tuple[str, str], list[int]] = {}
        """In a retry of a committed transaction: its serial numbers still to reissue, by (table, column)."""
        self.taken_numbers: dict[tuple[str, str], list[int]] | None = None
        """Collects the serial numbers of a statement that runs `apart`."""
        self.writes_last = False
        """Whether all writes share one block after the definitions, which then must not change columns."""
        self.step = -1
        """The number that the client gave its last request, if it numbers them."""
        self.is_proved = False
        """Whether the response to the commit has proofs, so that a seal should end its Raft entry."""
        self.postgres_now_us: int | None = None
        """The value of now() in PostgreSQL's dialect: the time of the transaction's first such statement."""
        self.numbers: dict[CounterPlace, int] = {}
        """The next values of the counters that the commit stores: of new tables, and restarted ones.

        A rollback leaves them as they are, but may return to the place from before a restart.
        """
        self.counter_conditions: dict[str, Condition] = {}
        """What the commit requires of the stored counters that the transaction uses or replaces, by key."""
        self.deferrals: Mapping[str, bool] = {}
        """What SET CONSTRAINTS has chosen: whether a key is deferred, by its name, or by "" for all."""
        self.hidden_tables: set[str] = set()
        """The tables that were searched for referencing rows, although the client may not read them."""
        self.lost_values: dict[tuple[str, tuple[str, ...]], set[str]] = {}
        """Referenced unique values that writes have removed, by table and columns. Rollbacks keep them."""
        self.deletes_parents = False
        """Whether the commit deletes rows whose children the leader has looked for (key_actions.py)."""
        self.has_plans = False
        """Whether a statement was planned, so that the definitions of its tables must not change."""
        self.snapshot = self._view = view
        self._pending = _NO_DEFINITIONS
        self._provisional = 0
        self._reads = reads or ReadSet()
        self.savepoints = Savepoints()
        self._writes = BufferedWrites(self.savepoints)
        self._table_ids: dict[str, str] = {}
        """Table ids by name, for the tables that the transaction writes."""
        self._declarations: dict[str, Declaration | None] = {}
        self._work_of_row: dict[str, int] = {}
        self._write_once: set[str] = set()
        self._replaced: tuple[str, str, bytes] | None = None
        """(table, key, document) of a write to a write-once table that this transaction overwrote.

        The commit includes both writes, and so is refused.
        """
        self._statements: list[tuple[str, bytes]] = []
        self._size_bytes = 0
        """The memory that is kept for the transaction, apart from its reads and writes."""

    @property
    def read_seq(self) -> int:
        """The block of the snapshot."""
        return self._view.seq

    @property
    def view(self) -> View:
        """The snapshot with the transaction's definitions, but without its writes.

        Reads of it are not added to the read set.
        """
        return self._view

    @property
    def only_reads(self) -> bool:
        """Whether it has no writes, definitions or restarts of counters, and so needs no commit."""
        return self._writes.operations == 0 and not (self._pending.steps or self._pending.restarts)

    @property
    def only_defines(self) -> bool:
        return self._writes.operations == 0 and bool(self._pending.steps)

    @property
    def pending(self) -> Pending:
        return self._pending

    @pending.setter
    def pending(self, pending: Pending) -> None:
        if pending is self._pending:
            return
        self._pending = pending
        self._view = PendingView(self.snapshot, pending) if pending.tables else self.snapshot
        self._reads.unstored = {
            *pending.indexes,
            *[(each, None) for each in pending.tables if self.is_new(each)],
        }
        self._declarations.clear()
        self._write_once.clear()

    def is_new(self, table: str) -> bool:
        """Whether the transaction creates the table, whose id is therefore provisional."""
        return table in self._pending.tables and self._pending.tables[table].number > self.read_seq

    def is_unused(self, table: str) -> bool:
        """Whether a table has never had a row. This is not added to the read set."""
        is_written = any(self._writes.of(table).steps.values())
        return not is_written and (self.is_new(table) or not self._view.table_use(table).revisions)

    def provisional_seq(self) -> int:
        """A number that stands for the block of a definition until the commit."""
        self._provisional += 1
        return self.read_seq + self._provisional

    def define(self, command: Definition, table: TableState) -> None:
        """Add a definition, which gives `table` its entry. It ends the current step of writes."""
        pending = self._pending
        steps = pending.steps
        if not self.writes_last and any(self._writes.of_step(self._writes.step)):
            steps += (Writes(self._writes.end_step(), len(self._statements)),)
        if len(steps) >= STEPS_MAX:
            raise TransactionTooLarge(f"a transaction may have {STEPS_MAX} steps: split it")
        self.grow(len(encode_command(command)))
        if not table.active:
            for key in [*self._writes.payloads(table.name)] if self.writes_last else ():
                self._writes.discard(table.name, key)
            self._writes.forget(table.name)
        indexes = {
            (name, index): validation
            for (name, index), validation in pending.indexes.items()
            if name != table.name or index in table.indexes
        }
        tables = {**pending.tables, table.name: table}
        self.pending = replace(pending, steps=(*steps, command), tables=tables, indexes=indexes)

    def take_definition(self, table: str, kinds: tuple[type[Definition], ...]) -> Definition | None:
        """Remove and return the last step, if it is such a definition of a table and no write follows it."""
        last = self._pending.steps[-1] if self._pending.steps else None
        if not isinstance(last, kinds) or last.table != table or any(self._writes.of_step(self._writes.step)):
            return None
        self.pending = replace(self._pending, steps=self._pending.steps[:-1])
        self._size_bytes -= len(encode_command(last))
        return last

    def counter_place(self, table: str, column: str) -> CounterPlace | None:
        """The key of a counter in `numbers`; None if the transaction uses the stored counter."""
        table_id = self._view.id_of(table)
        restart = self._pending.restarts.get((table_id, column), 0)
        return CounterPlace(table_id, column, restart) if restart or self.is_new(table) else None

    def restart_counter(self, table: str, column: str, number: int) -> None:
        """Give a serial column a counter of the transaction's own, whose next value is `number`."""
        table_id, restart = self._view.id_of(table), self.provisional_seq()
        self.pending = replace(
            self._pending, restarts={**self._pending.restarts, (table_id, column): restart}
        )
        self.numbers[CounterPlace(table_id, column, restart)] = number

    def counter_steps(self, stamps: Stamps) -> list[StartCounter]:
        """The steps that store the transaction's own counters."""
        found = []
        for place, number in self.numbers.items():
            table, column = table_name(place.table_id), place.column
            info = self._view.table(table)
            if info is None or info.state != "active" or place != self.counter_place(table, column):
                continue
            if column in identities_of(info.declaration):
                found.append(StartCounter(table, column, number, stamps.salt(), not self.is_new(table)))
        return found

    def copy_writes(self, tables: Collection[str]) -> Written:
        return {each: dict(payloads) for each in tables if (payloads := self._writes.payloads(each))}

    @property
    def written(self) -> set[tuple[str, str]]:
        """Table and key of each document that it writes."""
        return {(each.table, key) for each in self._writes for key in each.payloads}

    @property
    def size_bytes(self) -> int:
        """Approximate memory use."""
        writes_size_bytes = self._writes.size_bytes + sum(each.overlays_size_bytes for each in self._writes)
        if self._pending.steps:
            copied = sum(len(rows) for each in self._pending.validated for rows in each.written.values())
            writes_size_bytes += _COPIED_WRITE_SIZE_BYTES * copied
        kept_size_bytes = self.savepoints.size_bytes + self.script.size_bytes
        return self._size_bytes + writes_size_bytes + self._reads.size_bytes + kept_size_bytes

    @property
    def tables_read(self) -> Collection[str]:
        return self._reads.tables - {CATALOGUE_TABLE} - self.hidden_tables

    @property
    def tables_written(self) -> Collection[str]:
        return self._table_ids.keys()

    @property
    def reads(self) -> ReadSet:
        return self._reads

    @property
    def edits(self) -> int:
        """A number that grows with each read, write and statement."""
        return self._edits + self._reads.edits

    @property
    def may_move(self) -> bool:
        """Whether the snapshot may advance. Definitions have provisional numbers that follow it."""
        return self.waiter is not None and not (self._pending.tables or self._pending.restarts)

    @contextmanager
    def apart(
        self, reads: ReadSet, numbers: Mapping[tuple[str, str], list[int]]
    ) -> Iterator[dict[tuple[str, str], list[int]]]:
        """Add the reads of the `with` block to `reads` alone, and yield the serial numbers that it takes.

        The counters first give out `numbers` again.
        """
        earlier, self._reads, self.taken_numbers = self._reads, reads, {}
        self.replayed_numbers = {place: each[::-1] for place, each in numbers.items()}
        try:
            yield self.taken_numbers
        finally:
            self._reads, self.taken_numbers, self.replayed_numbers = earlier, None, {}

    def take_over(self, other: Transaction) -> None:
        """Adopt the snapshot, reads and writes of a repetition of this transaction."""
        self.restart(other.snapshot, other._reads)
        self.script, self._edits, self.deferrals = other.script, other._edits, other.deferrals
        self.savepoints, self._writes, self._replaced = other.savepoints, other._writes, other._replaced
        self._statements, self._size_bytes = other._statements, other._size_bytes
        self._table_ids, self.lost_values = other._table_ids, other.lost_values
        self._work_of_row |= other._work_of_row

    def restart(self, view: View, reads: ReadSet) -> None:
        """Replace the snapshot and the read set. Everything in `reads` must be unchanged in `view`."""
        self.snapshot, self._view, self._reads = view, view, reads

    def get(self, table: str, key: str) -> Document | None:
        """A document; None if it does not exist, is deleted, or its content is erased."""
        written = self._writes.payloads(table)
        if key in written:
            payload = written[key]
            return None if payload is None else Document(key, payload, None)
        found = self._read(table, key)
        return None if found is None else Document(key, found.payload, found)

    def erased(self, table: str) -> int:
        """Count a table's erased documents, except those that this transaction rewrote.

        The count is not added to the read set.
        """
        count = self._view.erased(table)
        if not (count and table in self._writes):
            return count
        make = partial(Matching, test=partial(self._is_erased, table))
        return count - self._writes.of(table).overlay("erased", (self.read_seq, count), make).count()

    def scan(
        self,
        table: str,
        prefix: str = "",
        after: str = "",
        limit: int = 100,
        size_bytes_max: int = SCAN_SIZE_BYTES_MAX,
        *,
        remembers: bool = True,
    ) -> DocumentPage:
        """Read up to `limit` documents with `prefix` after a key, in key order.

        If it `remembers`, all keys on the page are added to the read set, including missing ones. A page ends
        before `size_bytes_max` is exceeded, but has at least one document if the rows scanned have one.
        """
        page = self._view.scan(table, prefix, after, limit, size_bytes_max)
        written = self._writes.payloads(table)
        documents = [
            Document(each.key, each.payload, each) for each in page.revisions if each.key not in written
        ]
        own = self._by_key(table).between(*_key_range(prefix, after, page.after))
        documents += [Document(key, payload, None) for _, key, payload in islice(own, limit + 1)]
        documents.sort(key=_key_of)
        count, end = _fitting(documents, limit, size_bytes_max), page.after
        if count < len(documents):
            end = documents[count - 1].key
        if remembers:
            self.remember_keys(table, prefix, after, end)
        return DocumentPage(documents[:count], end)

    def contents(
        self, table: str, prefix: str, after: str, limit: int, size_bytes_max: int, *, remembers: bool = True
    ) -> tuple[list[Content], str | None]:
        """Read a page of (key, payload) pairs, and the key to continue after. Arguments as in `scan`."""
        if table in self._writes:
            page = self.scan(table, prefix, after, limit, size_bytes_max, remembers=remembers)
            return [(each.key, each.payload) for each in page.documents], page.after
        found, end = self._view.contents(table, prefix, after, limit, size_bytes_max)
        if remembers:
            self.remember_keys(table, prefix, after, end)
        return found, end

    def between(
        self,
        table: str,
        wanted: KeyRange,
        after: str,
        limit: int,
        size_bytes_max: int,
        *,
        remembers: bool = True,
    ) -> Sifted[Content]:
        """Read a page of a range of keys, as `View.between`, with the transaction's own writes."""
        found, end, skipped = self._view.between(table, wanted, after, limit, size_bytes_max)
        if remembers:
            self.remember_between(table, wanted.low, wanted.high if wanted.descending or end is None else end)
        low, high = wanted.low.encode(), _behind(wanted.high)
        if wanted.descending:
            low, high = max(low, (end or "").encode()), _lower(high, after.encode())
        else:
            low, high = max(low, _behind(after)), _lower(high, _behind(end or ""))
        written = self._writes.payloads(table)
        found = [each for each in found if each[0] not in written]
        own = self._by_key(table).between(low, high, descending=wanted.descending)
        found += islice(((key, payload) for _, key, payload in own if wanted.has(key)), limit + 1)
        found.sort(reverse=wanted.descending)
        count = _fitting([Document(*each, None) for each in found], limit, size_bytes_max)
        return Sifted(found[:count], end if count == len(found) else found[count - 1][0], skipped)

    def with_keys(self, table: str, survey: KeySurvey) -> KeySurvey:
        """Copy a finished survey of a table's keys, and add the keys that this transaction writes."""
        make = partial(SurveyedKeys, stored=survey)
        return self._writes.of(table).overlay("surveyed keys", self.read_seq, make).survey()

    def remember_between(self, table: str, low: str, high: str) -> None:
        """Add the keys from `low` to `high` to the read set. An empty text is no bound."""
        self._reads.add_range(table, low.encode(), _behind(high))

    def remember_found(self, table: str, key: str) -> None:
        """Add a key found through an index to the read set, as if it had been read by key.

        Under contention, the transaction then waits in that key's queue (turns.py). Skipped for a large read
        set, because the index range already covers the document.
        """
        if self.waiter is not None and self.reads.entries < FOUND_ENTRIES_MAX:
            self.remember_key(table, key)

    def remember_key(self, table: str, key: str) -> None:
        """Add a document to the read set, even if the transaction has written it."""
        self._reads.add_key(table, key)

    def remember_keys(self, table: str, prefix: str = "", after: str = "", end: str | None = None) -> None:
        """Add a range to the read set: the keys with `prefix` for which `after < key <= end`.

        This is for direct reads of the snapshot (`view`), which do not show the transaction's own writes.
        """
        self._reads.add_range(table, *_key_range(prefix, after, end))

    def index_range(
        self,
        table: str,
        index: str,
        wanted: IndexRange,
        limit: int,
        size_bytes_max: int = SCAN_SIZE_BYTES_MAX,
        *,
        only_absence: bool = False,
        remembers: bool = True,
    ) -> IndexedPage:
        """Read a page of documents in an index range, including the transaction's own writes.

        Adds the range up to the last document of the page to the read set. With `only_absence`, only an
        empty page is added. Without `remembers`, nothing is.
        """
        page = self._view.index_range(table, index, wanted, limit, size_bytes_max)
        low, high, after, descending = wanted
        layout = self._view.index_layout(table, index)
        documents, end = [Document(each.key, each.payload, each) for each in page.revisions], page.after
        if table in self._writes:
            if descending:
                first, last = max(low, end or b""), _lower(high, after)
            else:
                first, last = max(low, after and after + b"\0"), _lower(high, end + b"\0" if end else b"")
            written = self._writes.of(table)
            ordered = written.overlay(("ordered", index), layout, partial(Ordered, layout=layout))
            own = islice(ordered.between(first, last, descending=descending), limit + 1)
            placed = [(_place(layout, each), each) for each in documents if each.key not in written.payloads]
            placed += [(place, Document(key, payload, None)) for place, key, payload in own]
            placed.sort(reverse=descending)
            documents = [each for _, each in placed]
            count = _fitting(documents, limit, size_bytes_max)
            if count < len(documents):
                documents, end = documents[:count], placed[count - 1][0]
        if not remembers or (only_absence and documents):
            return IndexedPage(documents, end)
        if (table, index) in self._pending.indexes:  # The commit checks for concurrent duplicates.
            for each in page.revisions:
                self.remember_key(table, each.key)
        elif end is None or documents:
            reached = None if end is None else documents[-1].payload
            self.remember_index(table, index, low, high, reached, descending=descending)
        return IndexedPage(documents, end)

    def index_totals(
        self, table: str, index: str, ranges: Sequence[tuple[bytes, bytes]]
    ) -> Iterator[tuple[int, int] | None]:
        """Yield (count, sum) pairs that add up to the total of disjoint, ascending index ranges.

        First comes each range's committed total, then corrections for this transaction's writes. The ranges
        enter the read set. None means that the index cannot give the total: read the documents instead.
        """
        provable = self._provable(table, index) if table in self._writes else None
        for low, high in ranges:
            self._reads.add_range(table, low, high, index)
            yield self._view.index_total(table, index, low, high)
        if provable is not None:
            make = partial(Corrections, provable=provable, stored=partial(self.stored, table))
            basis = self.read_seq, self._view.erased(table), provable
            yield from self._writes.of(table).overlay(("totals", index), basis, make).within(ranges)

    def _provable(self, table: str, index: str) -> Provable | None:
        """The definition of an index with provable counts and sums; None if the index was dropped."""
        for each in self._view.indexes(table):
            if each.name == index and each.provable:
                definition = IndexDefinition(index, each.created_seq, each.fields, each.unique, sum=each.sum)
                return provable_of(definition, self._view.declaration(table))
        return None

    def writes_to(self, table: str) -> bool:
        return table in self._writes

    def check_write_once(self, table: str, key: str, document: bytes | None) -> None:
        """Raise RuleBroken if the table is write-once, and the commit would refuse this write."""
        found = self._view.table(table)
        if found is not None and found.entry.write_once_seq is not None:
            is_first = key not in self._writes.payloads(table) and self._view.get(table, key) is None
            check_revision(found.entry, "delete" if document is None else "put", key, b"", is_first=is_first)

    def is_key_taken(self, table: str, key: str) -> bool:
        """Whether the key is that of an erased document in a referenced table, and so not free for INSERT."""
        if table not in self._view.references.keeping_keys or key in self._writes.payloads(table):
            return False
        found = self._view.get(table, key)
        if found is None or found.op != "put" or found.erased_by is None:
            return False
        self._reads.add_key(table, key)  # An erasure after the snapshot is a conflict, as for any read.
        return found.erased_by <= self.read_seq

    def with_writes(self, table: str, index: str, survey: Survey) -> Survey:
        """Copy `survey`, the kinds of values in an index, and add the values that this transaction writes."""
        layout = self._view.index_layout(table, index)
        make = partial(SurveyedValues, stored=survey, layout=layout)
        return self._writes.of(table).overlay(("surveyed", index), (self.read_seq, layout), make).survey()

    def remember_index(
        self, table: str, index: str, low: bytes, high: bytes, last: bytes | None, *, descending: bool
    ) -> None:
        """Add a range of an index to the read set, up to the document `last`; None for the whole range."""
        if last is not None:
            layout = self._view.index_layout(table, index)
            place = key_in(layout, last)
            low, high = (place, high) if descending else (low, end_of(place))
        self._reads.add_range(table, low, high, index)

    @contextmanager
    def unless_full(self) -> Iterator[None]:
        """Undo the statement in the `with` block if it exceeds the transaction's size limits.

        Then raises TransactionFull. If neither a statement nor a savepoint has come before it,
        TransactionTooLarge propagates instead.
        """
        is_first = not self._statements and not self.savepoints
        self.set_savepoint(OF_STATEMENT)
        try:
            yield
        except TransactionTooLarge as error:
            if is_first:
                raise
            excess = self._excess_work()
            self.roll_back_to(OF_STATEMENT)
            raise TransactionFull(
                excess
                or f"a transaction may write {OPERATIONS_PER_TRANSACTION_MAX} documents, and have "
                f"{limits.TRANSACTION_SIZE_BYTES_MAX} bytes of documents and statements"
            ) from error
        finally:
            self.savepoints.release(OF_STATEMENT)

    @contextmanager
    def atomically(self) -> Iterator[None]:
        """Undo the definitions and writes in the `with` block if it fails."""
        self.set_savepoint(OF_DEFINITION)
        try:
            yield
        except BaseException as error:
            if not self.roll_back_to(OF_DEFINITION):
                raise TransactionTooLarge(
                    "the open transactions use too much memory, so this one has ended"
                ) from error
            raise
        self.savepoints.release(OF_DEFINITION)

    def set_savepoint(self, number: int) -> None:
        """Set a savepoint, and release those with this number or a higher one."""
        if number < OF_DEFINITION:
            self.script.add(SavepointStep(number, is_rollback=False))
            self.locks.at_savepoints[number] = len(self.locks.claims)
        counts = len(self._table_ids), len(self._statements), self._writes.mark()
        self.savepoints.set(
            number, Totals(*counts, self._size_bytes, self._replaced, self._pending, self.deferrals)
        )

    def roll_back_to(self, number: int) -> bool:
        """Undo all statements since a savepoint, and remove it. False if it is unknown.

        The read set stays, because the client may act on what it has read since the savepoint.
        """
        if (savepoint := self.savepoints.take(number)) is None:
            return False
        if number < OF_DEFINITION:
            self.script.add(SavepointStep(number, is_rollback=True))
            self.locks.release(self.locks.at_savepoints[number])
        tables, statements, mark, self._size_bytes, self._replaced, self.pending, self.deferrals = (
            savepoint.totals
        )
        self._writes.roll_back(mark, savepoint.earlier)
        for table in [*self._table_ids][tables:]:
            del self._table_ids[table]
        del self._statements[statements:]
        return True

    def read_catalogue(self) -> None:
        """Add the list of tables and indexes to the read set."""
        self._reads.add_range(CATALOGUE_TABLE, b"", b"")

    def write(self, table: str, key: str, document: bytes | None) -> None:
        """Write a document as canonical JSON, or delete it with None.

        Deleting a missing document does nothing.
        """
        self._edits += 1
        if table not in self._table_ids or table not in self._declarations:
            self._table_ids[table] = self._open_table(table)
        if self._view.references.unique_columns(table) and (old := self.get(table, key)):
            for columns, value in self._view.references.lost(table, old.payload, document).items():
                self.lost_values.setdefault((table, columns), set()).add(value)
                self.grow(len(value))
        before = self._writes.payloads(table).get(key)
        self._writes.discard(table, key)
        if document is None and self.get(table, key) is None:
            return
        if document is not None and (declaration := self._declarations.get(table)) is not None:
            if document.count(b",") > DECLARED_VALUES_MAX:
                raise TransactionTooLarge(TOO_MANY_VALUES)
            document = stored_payload(declaration, document)
        if before is not None and before != document and table in self._write_once:
            self._replaced = table, key, before
        self._writes.add(table, key, document)
        self.grow(0)
        if self._writes.operations > OPERATIONS_PER_TRANSACTION_MAX:
            raise TransactionTooLarge(
                f"a transaction may write {OPERATIONS_PER_TRANSACTION_MAX} documents, so it has ended: "
                "split it"
            )
        if self._writes.operations > TRANSACTION_ROWS_ASSURED and (excess := self._excess_work()):
            raise TransactionTooLarge(excess)

    def _excess_work(self) -> str | None:
        """Why there are too many index entries. The commit also counts those of earlier steps."""
        step = self._writes.step
        work = sum(len(each.steps.get(step, ())) * self._work_of_row[each.table] for each in self._writes)
        return excess_work(self._writes.operations, work, has_steps=bool(self._pending.steps))

    def last_writes(self) -> Iterator[tuple[str, str, bytes | None]]:
        """The table, key and document of each write since the last definition."""
        return self._writes.of_step(self._writes.step)

    def reverses(self, table: str, key: str, document: bytes | None) -> bool:
        """Whether this write deletes a document that the transaction has written, or the other way round."""
        written = self._writes.payloads(table)
        return key in written and (written[key] is None) != (document is None)

    def add_statement(self, text: str, sent: bytes) -> None:
        """Record a statement that was run, for the journal.

        `text` is the statement without its data values. `sent` is a canonical JSON array of the original
        statement and its parameters.
        """
        self._edits += 1
        self._statements.append((text, sent))
        self.grow(len(text) + len(sent))

    def draft(
        self,
        by: str,
        stamps: Stamps,
        signed: Mapping[tuple[str, str], tuple[bytes, SignedOperation]] = MappingProxyType({}),
        newest: View | None = None,
    ) -> Transact:
        """The command that commits the transaction, without its id and time.

        `by` is the principal. `signed` has salts and signatures of writes, by table and key. The command is
        refused (condition-failed, read-too-old) if anything in the read set has changed since, or the
        definition of a statement's table. Changes up to the view `newest` count only if they affect plans.
        """
        operations, signatures = [], []
        for table, key, payload in self.last_writes():
            salt, signature = signed.get((table, key)) or (stamps.salt(), None)
            op: Literal["put", "delete"] = "delete" if payload is None else "put"
            operations.append(Operation(op, table, key, payload or b"", salt))
            signatures.append(signature)
        if self._replaced is not None and self._replaced[:2] in self.written:
            operations.append(Operation("put", *self._replaced, stamps.salt()))
            signatures.append(None)
        salts = [operation.salt for operation in operations]
        information = self._information(len(self._statements), salts)
        planned = sorted({*self.tables_read, *self._table_ids}) if self.has_plans else ()
        definitions = [definition_condition(each, self.snapshot, newest) for each in planned]
        counters = () if self._pending.steps else tuple(self.counter_steps(stamps))
        command = (Steps if self.deletes_parents or counters else Transact)(
            self._view.ledger,
            b"",
            0,
            by,
            tuple(operations),
            (*self._reads.conditions(), *definitions, *self.counter_conditions.values()),
            self.read_seq,
            idempotency_key=None if self.key is None else self.key.text,
            request_digest=b"" if self.key is None else self.key.digest,
            ledger_id=self._view.ledger_id,
            table_ids=tuple(
                [each for name, each in self._table_ids.items() if name not in self._pending.tables]
            ),
            information=information,
            signed=tuple(signatures) if any(signatures) else (),
        )
        return structs.replace(command, steps=counters) if counters else command

    def draft_of(self, step: Writes, stamps: Stamps) -> Transact:
        """The command for a step of writes that a definition has ended."""
        operations = tuple(
            [
                Operation("delete" if payload is None else "put", table, key, payload or b"", stamps.salt())
                for table, key, payload in self._writes.of_step(step.number)
            ]
        )
        information = self._information(step.statements, [each.salt for each in operations], step.number)
        return Transact(self._view.ledger, b"", 0, "", operations, information=information)

    def _information(self, end: int, salts: list[bytes], step: int | None = None) -> bytes:
        """The record of the statements of a step of writes, by default the last. They end before `end`."""
        ended = [each for each in self._pending.steps if isinstance(each, Writes)]
        start = max([each.statements for each in ended if step is None or each.number < step], default=0)
        statements = self._statements[start:end]
        return (
            statements_information(statements, salts)
            if statements and (salts or not self._pending.steps)
            else b""
        )

    def writes_same(self, after: View, documents: Collection[tuple[str, str]]) -> bool:
        """Whether the buffered writes equal those of block `after.seq`, which wrote `documents`."""
        if self.written != set(documents) or self._replaced is not None:
            return False
        for table, key in documents:
            found, payload = after.get(table, key), self._writes.payloads(table)[key]
            if found is None or (found.op == "put") != (payload is not None):
                return False
            if payload and payload != found.payload:
                return False
        return True

    def grow(self, size_bytes: int) -> None:
        """Count memory that is kept for the transaction. Raises TransactionTooLarge."""
        self._size_bytes += size_bytes
        if self._size_bytes + self._writes.size_bytes > limits.TRANSACTION_SIZE_BYTES_MAX:
            raise TransactionTooLarge(
                f"a transaction may have {limits.TRANSACTION_SIZE_BYTES_MAX} bytes of documents and "
                "statements, so it has ended: split it"
            )

    def _read(self, table: str, key: str) -> Revision | None:
        """Read a key from the snapshot, and add it to the read set. None if absent, deleted or erased."""
        found = self._view.get(table, key)
        self._reads.add_key(table, key)
        return found if found is not None and found.op == "put" and found.erased_by is None else None

    def stored(self, table: str, key: str) -> bytes | None:
        """A document of the snapshot, which is not added to the read set."""
        found = self._view.get(table, key)
        return found.payload if found is not None and found.op == "put" and found.erased_by is None else None

    def _is_erased(self, table: str, key: str) -> bool:
        found = self._view.get(table, key)
        return found is not None and found.op == "put" and found.erased_by is not None

    def _by_key(self, table: str) -> Ordered:
        return self._writes.of(table).overlay("keys", None, Ordered)

    def _open_table(self, table: str) -> str:
        """Cache the declaration of a table that is written, and return the table's id."""
        found = self._view.table(table)
        if found is None:
            raise TableUnknown(table)
        if found.state == "dropped":
            raise TableDropped(table)
        self._declarations[table] = found.declaration
        self._work_of_row[table] = work_of_row(each.provable for each in found.entry.indexes)
        if found.entry.write_once_seq is not None:
            self._write_once.add(table)
        return found.id


def _behind(key: str) -> bytes:
    """The least bytes that sort after a key. An empty key is no bound, and stays empty."""
    return key.encode() + b"\0" if key else b""


def _lower(high: bytes, other: bytes) -> bytes:
    """The lower of two upper bounds, where empty bytes are no bound."""
    return min(high, other) if high and other else high or other


def _key_range(prefix: str, after: str, end: str | None) -> tuple[bytes, bytes]:
    """The range low <= key < high of the keys with `prefix` for which `after < key <= end`."""
    high = end_of(prefix.encode()) if end is None else end.encode() + b"\0"
    return max(prefix.encode(), _behind(after)), high


def _fitting(documents: Sequence[Document], limit: int, size_bytes_max: int) -> int:
    """How many of the documents fit on a page: at least one."""
    size_bytes = 0
    for count, document in enumerate(documents):
        size_bytes += len(document.payload)
        if count == limit or (count and size_bytes > size_bytes_max):
            return count
    return len(documents)


def _place(layout: Layout, document: Document) -> bytes:
    """The index entry of a document, for an index with this layout."""
    return key_in(layout, document.payload) + document.key.encode()
