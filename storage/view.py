"""Reads of a ledger as of one block, the newest or an earlier one.

A view is only a `seq`: rows are versioned by it, so nothing is held open and nothing is copied. The
first row of a document at or below the view's seq is the revision that the view shows.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Literal, NamedTuple, TypeVar

from stele.format.index_keys import Range
from stele.format.names import split_table_id
from stele.query.values.key_ranges import KeyRange
from stele.query.values.needles import Needle
from stele.rules.declaration import Declaration, folded
from stele.rules.index_layout import Document, Layout, layout_of
from stele.rules.redeclaration import dropped_columns
from stele.rules.references import References
from stele.rules.system import counter_key
from stele.rules.table import TableEntry
from stele.wire.ledgers import Move, has_left
from storage import keys, limits, rows
from storage.database.disk import Cursor, Disk, FrozenRows
from storage.declarations import Declarations
from storage.errors import IndexUnknown, InvariantBroken, TableDropped, TableUnknown
from storage.index.counting import entry_counts
from storage.index.definition import Index, surveyed
from storage.index.reading import (
    WHOLE_INDEX,
    HeldIndex,
    IndexAsOf,
    IndexInfo,
    IndexRange,
    Place,
    described,
    held,
    reaches,
)
from storage.index.removed_entries import departures_of
from storage.index.survey import Survey
from storage.index.totals import total_as_of
from storage.journal.erased_counts import erased_count, has_erased
from storage.key_survey import KeySurvey
from storage.ledger_state import (
    CATALOGUE_NUMBER,
    CATALOGUE_TABLE,
    LedgerState,
    TableState,
    catalogue_table,
    declarations_of,
)
from storage.scans import (
    LEAF_BITS,
    LEAF_MAX,
    Make,
    Sifted,
    content_of,
    live_documents,
    live_documents_backwards,
    revision_of,
    revisions_between,
)
from storage.scans import Content as Content
from storage.scans import Revision as Revision
from storage.scans import RevisionPage as RevisionPage
from storage.scans import RevisionPlace as RevisionPlace

_T = TypeVar("_T")


class Page(NamedTuple):
    """Documents in key order.

    `after` is the key after which the next page begins, None on the last page. A page may be short or empty
    without being the last one.
    """

    revisions: list[Revision]
    after: str | None


class IndexPage(NamedTuple):
    """Documents in the order of an index.

    `after` is the place after which the next page begins, None on the last page. A page may be short or empty
    without being the last one.
    """

    revisions: list[Revision]
    after: bytes | None


class TableInfo(NamedTuple):
    """A table and its catalogue entry as of a view.

    `last_seq` is the newest block that touched it, and `documents` the number of its documents; both are as
    of now.
    """

    name: str
    id: str
    created_seq: int
    entry: TableEntry
    last_seq: int
    documents: int = 0

    @property
    def state(self) -> Literal["active", "dropped"]:
        return self.entry.state

    @property
    def declaration(self) -> Declaration | None:
        return self.entry.declaration


class SchemaStamp(NamedTuple):
    """A value that tells whether a cached schema is still valid for a view.

    `marks` has the catalogue's last block, and each index's readiness and value statistics. Two views with
    the same `catalogue` and equal `marks` have the same tables, indexes and statistics.
    """

    catalogue: TableState
    marks: list[object]


class View:
    """A ledger as of block `seq`. Its methods raise `LedgerUnknown` once the ledger is deleted."""

    def __init__(self, disk: Disk, state: LedgerState, seq: int, *, is_present: bool = False) -> None:
        self._disk = disk
        self._state = state
        self._is_present = is_present
        self.held_indexes: Mapping[tuple[str, str], HeldIndex] = {}
        """The indexes that this view has pinned for reading, by table name and index name."""
        self._opened: dict[tuple[str, str], IndexAsOf] = {}
        self._frozen: FrozenRows | None = None
        self.seq = seq

    @property
    def ledger(self) -> str:
        return self._state.name

    @property
    def ledger_id(self) -> bytes:
        return self._state.row.id

    @property
    def is_incomplete(self) -> bool:
        """Whether the view stands for the present of a ledger whose later blocks may be elsewhere."""
        return self._is_present and (self._state.row.importing or has_left(self.move))

    @property
    def move(self) -> Move | None:
        """The ledger's move to another cluster, as of now."""
        return self._state.row.move

    @property
    def references(self) -> References:
        """The references between tables as of the newest block, which may follow the view's."""
        return self._state.references

    def etag(self, table: str, version: int) -> str:
        """ETag of a document's version, distinct from those of other tables that had this name.

        Raises `TableUnknown`.
        """
        return f"{version}-{self._of_id(table).tag}"

    def tag(self, table: str) -> str:
        """Tag that distinguishes the table from others that had its name. Raises `TableUnknown`.

        `table` as in `revisions`.
        """
        return self._of_id(table).tag

    def tables(
        self, after: str = "", limit: int = limits.SCAN_LIMIT_MAX
    ) -> tuple[list[TableInfo], str | None]:
        """Up to `limit` tables that existed at the view's block, dropped ones included.

        They are sorted by name and begin after the name `after`. Also returns the `after` of the next page,
        None on the last one.
        """
        self._state.check_not_deleted()
        catalogue = self._state.tables[CATALOGUE_TABLE]
        if catalogue.last_seq <= self.seq:
            # The current tables are in memory, and every query needs them.
            names = sorted(each for each in self._state.tables if each > after and each != CATALOGUE_TABLE)
            names, more = names[:limit], names[limit:]
            behind = names[-1] if more else None
        else:
            page = Page(*self._page(catalogue, "", after, limit, limits.SCAN_SIZE_BYTES_MAX, revision_of))
            names, behind = [each.key for each in page.revisions], page.after
        found = map(self.table, names)
        return [table for table in found if table is not None], behind

    def table(self, name: str) -> TableInfo | None:
        state = self._as_declared(name)
        if state is None:
            return None
        return TableInfo(name, state.id, state.number, state.entry, *self.use_of(name, state.number))

    def declaration(self, name: str) -> Declaration | None:
        """A table's declaration at the view's block; None if it has none, or is unknown."""
        state = self._as_declared(name)
        return None if state is None else state.entry.declaration

    def _as_declared(self, name: str) -> TableState | None:
        """The table that was called `name` at the view's block, with the definition that it had then."""
        state = self._table_state(name)
        if state is not None and self.seq < self._state.tables[CATALOGUE_TABLE].last_seq:
            return self._stored_table(name) or state  # The catalogue has no entry for itself.
        return state

    def use_of(self, name: str, created_seq: int) -> tuple[int, int]:
        """The newest block that touched a table, and its number of documents, both as of now."""
        now = self._state.tables.get(name)
        return (created_seq, 0) if now is None or now.number != created_seq else (now.last_seq, now.documents)

    def table_use(self, name: str) -> rows.TableUse:
        """A table's current statistics: last changed block, counts of documents and revisions, and size."""
        now = self._state.tables.get(name)
        return (
            rows.TableUse()
            if now is None
            else rows.TableUse(now.last_seq, now.documents, now.revisions, now.size_bytes)
        )

    def has_counter(self, table_id: str, column: str) -> bool:
        """Whether the counter of a serial or identity column has ever been advanced, as of now."""
        counters, key = self._state.tables.get(self._state.counters_name), counter_key(table_id, column)
        return counters is not None and self._newest(counters, key, counters.last_seq) is not None

    def is_as_now(self, name: str, created_seq: int) -> bool:
        """Whether the table created in block `created_seq` is unchanged since the view's block.

        False if the table was written to since, or if `name` now belongs to another table.
        """
        now = self._state.tables.get(name)
        return now is not None and now.number == created_seq and now.last_seq <= self.seq

    def schema_stamp(self) -> SchemaStamp | None:
        """A cache validator for the view's schema; None if the catalogue changed after the view's block."""
        self._state.check_not_deleted()
        catalogue, seq = self._state.tables[CATALOGUE_TABLE], self.seq
        if catalogue.last_seq > seq:
            return None
        marks: list[object] = [catalogue.last_seq]
        for table in self._state.indexed.values():
            for index in table.kept_indexes:
                survey = index.survey
                is_known = survey.after is None and survey.since_seq <= seq
                is_ready = index.progress.state == "ready" and reaches(table, index, seq)
                marks += survey, is_ready, is_known and survey.contents
        return SchemaStamp(catalogue, marks)

    def get(self, table: str, key: str) -> Revision | None:
        """The revision that the view shows, deletes included; None when there was none yet.

        Raises `TableUnknown`, and `TableDropped` when the view is after the drop.
        """
        return self._newest(self._active(table), key, self.seq)

    def version(self, table: str, key: str, version: int) -> Revision | None:
        """Revision number `version`, if the view has it. Works for dropped tables too."""
        return self._version(self._existing_table(table), key, version, self.seq)

    def history(
        self,
        table: str,
        key: str,
        before_version: int | None,
        limit: int,
        size_bytes_max: int = limits.SCAN_SIZE_BYTES_MAX,
    ) -> list[Revision]:
        """Up to `limit` revisions, newest first, below `before_version`. Works for dropped tables too.

        `table` as in `revisions`. Ends before `size_bytes_max` is exceeded, but has at least one revision.
        """
        state = self._of_id(table)
        stem = _stem(state, key)
        cursor = self._disk.cursor(keys.end_of(stem))
        if before_version is None:
            row = cursor.seek(stem + keys.revision_suffix(self.seq, LEAF_MAX))
        else:
            row = newest_up_to(cursor, stem, before_version - 1, self.seq)
        found: list[Revision] = []
        size_bytes = 0
        while row is not None and len(found) < min(limit, limits.SCAN_LIMIT_MAX):
            revision = revision_of(key, row[0][len(stem) :], row[1])
            size_bytes += len(revision.payload)
            if found and size_bytes > size_bytes_max:
                break
            found.append(revision)
            row = cursor.next() if revision.version else None
        return found

    def revisions(
        self,
        table: str,
        since: int,
        after: RevisionPlace | None = None,
        limit: int = 100,
        size_bytes_max: int = limits.SCAN_SIZE_BYTES_MAX,
        key: str | None = None,
    ) -> RevisionPage:
        """Up to `limit` revisions that were current at some time since block `since`.

        Deletes and erased revisions are included; with `key`, only those of one document. `table` is a name,
        also of a dropped table, or an id, which also finds a table whose name another one has now. May end
        early like `scan`. Raises `TableUnknown`.
        """
        found = revisions_between(
            self._disk,
            self._of_id(table).revisions_prefix,
            since,
            self.seq,
            key=key,
            after=after,
            limit=limit,
            size_bytes_max=size_bytes_max,
        )
        return RevisionPage(*found)

    def erased(self, table: str, since: int | None = None) -> int:
        """Count the documents that `scan` omits as erased, even if they were erased after the view's block.

        With `since`, counts the erased puts that were current at any time from that block to the view's.
        `table` is a name or an id. Raises `TableUnknown`.
        """
        state, number = self._state, self._of_id(table).number
        if number in state.unerased or not has_erased(self._disk, state.number, number):
            state.unerased.add(number)
            return 0
        return erased_count(self._disk, state.number, number, self.seq if since is None else since, self.seq)

    def successor(self, table: str, key: str, end_seq: int) -> Revision | None:
        """The revision right after the one that the view shows, in block `end_seq` at the latest.

        Works for dropped tables too.
        """
        state = self._existing_table(table)
        shown = self._newest(state, key, self.seq)
        return self._version(state, key, 0 if shown is None else shown.version + 1, end_seq)

    def scan(
        self,
        table: str,
        prefix: str = "",
        after: str = "",
        limit: int = 100,
        size_bytes_max: int = limits.SCAN_SIZE_BYTES_MAX,
    ) -> Page:
        """Up to `limit` live documents with `prefix`, in key order, after the key `after`.

        Documents that are deleted, or erased in the revision shown, are left out. The page ends before
        `size_bytes_max` is exceeded, unless it has no document yet, and after `limits.SCAN_ROWS_MAX` rows
        were read.
        """
        return Page(*self._page(self._active(table), prefix, after, limit, size_bytes_max, revision_of))

    def scan_backwards(self, table: str, prefix: str, before: str, limit: int, size_bytes_max: int) -> Page:
        """Like `scan`, in descending order: from the last key, or from the one that precedes `before`."""
        base = self._active(table).revisions_prefix
        found, after, _ = live_documents_backwards(
            self._disk,
            base,
            self.seq,
            prefix=prefix,
            after=before,
            limit=limit,
            size_bytes_max=size_bytes_max,
            make=revision_of,
        )
        return Page(found, after)

    def contents(
        self, table: str, prefix: str, after: str, limit: int, size_bytes_max: int
    ) -> tuple[list[Content], str | None]:
        """Read a page of live documents as (key, JSON payload), in a third of the time of `scan`.

        Returns the page, and the `after` key for the next page, or None at the end.
        """
        return self._page(self._active(table), prefix, after, limit, size_bytes_max, content_of)

    def containing(
        self, table: str, needle: Needle, after: str, limit: int, size_bytes_max: int
    ) -> Sifted[Content]:
        """Like `contents`, but skips the documents that `needle` does not match."""
        read = partial(live_documents, self._disk, self._active(table).revisions_prefix, self.seq, prefix="")
        return read(after=after, limit=limit, size_bytes_max=size_bytes_max, make=content_of, needle=needle)

    def between(
        self, table: str, wanted: KeyRange, after: str, limit: int, size_bytes_max: int
    ) -> Sifted[Content]:
        """Like `contents`, for a range of keys in its direction."""
        scan = live_documents_backwards if wanted.descending else live_documents
        read = partial(scan, self._disk, self._active(table).revisions_prefix, self.seq, prefix="")
        return read(after=after, limit=limit, size_bytes_max=size_bytes_max, make=content_of, within=wanted)

    def key_survey(self, table: str) -> KeySurvey | None:
        """The survey of a table's keys, advanced by a page; None if another table has the name now."""
        now, then = self._state.tables.get(table), self._active(table)
        if now is None or now.number != then.number:
            return None
        now.key_survey.advance(self._disk, now.current_prefix)
        return now.key_survey

    def lacks_fields(self, table: str, names: Collection[str]) -> bool:
        """Whether it is known without a scan that no current document has one of these top-level fields."""
        now, then = self._state.tables.get(table), self._active(table)
        if now is None or now.number != then.number or not now.field_survey.is_all_declared:
            return False
        declared = [each.fields for each in self.declarations(table).declared if each is not None]
        known = {each.name for fields in declared for each in fields}
        known |= dropped_columns(now.entry.declaration, now.entry.sql)
        return {*map(folded, known)}.isdisjoint(map(folded, names))

    def indexes(self, table: str) -> list[IndexInfo]:
        """The indexes that a table has now, and whether this view can use them. Raises as `get`."""
        now = self._indexed(table)
        return [] if now is None else [described(now, each, self.seq) for each in now.indexes.values()]

    def hold_indexes(self, table: str) -> list[IndexInfo]:
        """The indexes of a table that this view can use, readable until `release_indexes`.

        They stay as they are now, even if they or the table are dropped. Hold all that a statement
        may need without an `await` in between. Raises as `get`.
        """
        ready = [each for each in self.indexes(table) if each.state == "ready"]
        if ready:
            now = self._state.tables[table]
            added = {(table, each.name): held(now, now.indexes[each.name]) for each in ready}
            self.hold_again({**self.held_indexes, **added})
        return ready

    def hold_again(self, indexes: Mapping[tuple[str, str], HeldIndex]) -> None:
        """Pin the indexes that another view has pinned. Both must have an equal `schema_stamp`."""
        self.held_indexes = indexes
        if indexes and self._frozen is None:
            self._frozen = self._disk.frozen()

    def hold_former_index(self, later: View, table: str, index: str, cost_max: int) -> int | bool:
        """Load more of an index's history, so that this older view can read the index.

        The newer view `later` must have pinned the index. Returns True once this view can read the index, and
        False if the index cannot be read as of this view's block. Otherwise returns this call's cost, about
        `cost_max` (1 = scanning one document), and the caller may call again. Raises as `get`.
        """
        now, wanted = self._indexed(table), later._index(table, index)
        known = None if now is None else now.indexes.get(index)
        if now is None or known is None or known.survey is not wanted.survey:
            return False  # Another table had the name, or the index was dropped or rebuilt meanwhile.
        then = self.table(table)
        former = then and layout_of(known.definition.fields, then.declaration, then.entry.sql)
        if not former or (former.declared, former.initials) != (known.layout.declared, known.layout.initials):
            return False  # The values had other types then, and with them another order.
        departures = departures_of(self._disk, now, known, self.seq)
        cost = departures.extend(self._disk, now, known, self.seq, cost_max)
        if not departures.covers(now, self.seq):
            return False if departures.is_full else cost
        self._opened[table, index] = IndexAsOf(self._disk.frozen(), held(now, known), self.seq, departures)
        return True

    def release_indexes(self) -> None:
        self.held_indexes, self._opened, self._frozen = {}, {}, None

    def index_layout(self, table: str, index: str) -> Layout:
        """The layout of an index's keys. Raises as `index_range`."""
        return self._index(table, index).layout

    def index_survey(self, table: str, index: str, documents: int = 0) -> Survey | None:
        """Statistics on the kinds of values in an index's fields; None if the view is too old for them.

        If they are incomplete, first scans up to `documents` further documents. Raises as `index_range`.
        """
        as_of = self._index(table, index)
        survey = as_of.survey
        if self.seq < survey.since_seq:
            return None
        if documents:
            self.continue_survey(table, as_of, documents, limits.SCAN_SIZE_BYTES_MAX)
        return survey

    def continue_survey(
        self, table: str, index: Index | IndexAsOf, documents: int, size_bytes_max: int
    ) -> None:
        """Add the next page of documents to a survey. The view must not precede its `since_seq`."""
        survey = index.survey
        if survey.after is not None:
            found, after = self.contents(table, "", survey.after, documents, size_bytes_max)
            for _, payload in found:
                surveyed(survey, index.layout, Document(payload))
            survey.after = after

    def index_range(
        self,
        table: str,
        index: str,
        wanted: IndexRange = WHOLE_INDEX,
        limit: int = 100,
        size_bytes_max: int = limits.SCAN_SIZE_BYTES_MAX,
    ) -> IndexPage:
        """Up to `limit` documents in a range of an index.

        May end early like `scan`. Raises like `get`, and IndexUnknown if the index is neither held nor
        reported as ready by `indexes`.
        """
        return IndexPage(*self._index_page(table, index, wanted, limit, size_bytes_max, revision_of))

    def index_contents(
        self, table: str, index: str, wanted: IndexRange, limit: int, size_bytes_max: int
    ) -> tuple[list[Content], bytes | None]:
        """Like `index_range`, but only keys and payloads."""
        return self._index_page(table, index, wanted, limit, size_bytes_max, content_of)

    def index_entries(self, table: str, index: str, wanted: IndexRange) -> list[Place]:
        """The first `limits.SCAN_LIMIT_MAX` entries in a range. Raises as `index_range`."""
        return [*islice(self._index(table, index).places(wanted), limits.SCAN_LIMIT_MAX)]

    def index_counts(self, table: str, index: str, ranges: Sequence[Range]) -> Iterator[int | None]:
        """Count the entries in ranges of a held index, in the steps of `entry_counts`."""
        self._state.check_not_deleted()
        kept = self.held_indexes.get((table, index))
        if kept is None or self._frozen is None:
            raise IndexUnknown(table, index)
        for count in entry_counts(self._frozen, kept.source, ranges, self.seq):
            yield count
            self._state.check_not_deleted()

    def index_total(self, table: str, index: str, low: bytes, high: bytes) -> tuple[int, int] | None:
        """The (count, sum) of a provable index's range. The sum is in the field's smallest unit, e.g. cents.

        None if the documents must be read instead: the view is too old or the index is gone. Raises as `get`.
        """
        now, kept = self._indexed(table), self.held_indexes.get((table, index))
        known = None if now is None else now.indexes.get(index)
        if now is None or known is None or (kept is not None and kept.source is not known):
            return None

        def payload_at(key: str, seq: int) -> bytes:
            found = self._newest(now, key, seq)
            return b"" if found is None else found.payload

        return total_as_of(self._disk, now, known, Range(low, high), self.seq, payload_at)

    def _index_page(
        self,
        table: str,
        index: str,
        wanted: IndexRange,
        limit: int,
        size_bytes_max: int,
        make: Make[_T],
    ) -> tuple[list[_T], bytes | None]:
        as_of = self._index(table, index)
        found: list[_T] = []
        size_bytes = read_bytes = 0
        base, newest_place = as_of.revisions_prefix, keys.revision_suffix(self.seq, LEAF_MAX)
        cursor = self._disk.cursor(keys.end_of(base))
        after = wanted.after
        for looked_at, (place, key) in enumerate(as_of.places(wanted)):
            if looked_at >= limits.SCAN_ROWS_MAX or read_bytes >= 2 * limits.SCAN_SIZE_BYTES_MAX:
                return found, after
            stem = base + key.encode() + b"\0"
            row = cursor.seek(stem + newest_place)
            if row is not None and row[0].startswith(stem) and rows.is_live(row[1]):
                payload_size_bytes = len(row[1]) - rows.REVISION_HEAD_SIZE_BYTES
                read_bytes += payload_size_bytes
                size_bytes += payload_size_bytes
                if len(found) >= limit or (found and size_bytes > size_bytes_max):
                    return found, after
                found.append(make(key, *row))
            after = place
        return found, None

    def _index(self, table: str, index: str) -> IndexAsOf:
        self._state.check_not_deleted()
        found, kept = self._opened.get((table, index)), self.held_indexes.get((table, index))
        if found is None and kept is not None and self._frozen is not None:
            found = self._opened[table, index] = IndexAsOf(self._frozen, kept, self.seq)
        if found is not None:
            return found
        now = self._indexed(table)
        known = None if now is None else now.indexes.get(index)
        if now is None or known is None or described(now, known, self.seq).state != "ready":
            raise IndexUnknown(table, index)
        return IndexAsOf(self._disk.frozen(), held(now, known), self.seq)

    def _indexed(self, name: str) -> TableState | None:
        """The current state of the view's table `name`, for index reads; None if dropped or replaced."""
        table, now = self._active(name), self._state.tables.get(name)
        return now if now is not None and now.active and now.number == table.number else None

    def _table_state(self, name: str) -> TableState | None:
        """The table called `name` at the view's block. Its definition (`entry`) may be from a later block."""
        self._state.check_not_deleted()
        tables = self._state.tables
        now = tables.get(name)
        if now is None or self.seq >= tables[CATALOGUE_TABLE].last_seq:
            return now
        if now.active and max(now.number, now.entry.undropped_seq or 0) <= self.seq:
            return now
        return self._stored_table(name)

    def _stored_table(self, name: str) -> TableState | None:
        """A table as the catalogue had it at the view's block."""
        prefix = keys.revisions_of_table(self._state.number, CATALOGUE_NUMBER)
        entry = self._place(prefix + name.encode() + b"\0", self.seq)
        if entry is None:
            return None
        seq, leaf_index = entry
        return catalogue_table(self._disk, self._state.row, name, rows.Current(0, seq, leaf_index, 0))

    def _existing_table(self, name: str) -> TableState:
        table = self._table_state(name)
        if table is None:
            raise TableUnknown(name)
        return table

    def declarations(self, table: str) -> Declarations:
        """All declarations of a table, even those later than the view. `table` as in `revisions`."""
        return declarations_of(self._disk, self._state, self._of_id(table))

    def id_of(self, table: str) -> str:
        """The id of a table. `table` as in `revisions`. Raises `TableUnknown`."""
        return self._of_id(table).id

    def check_table(self, table: str) -> None:
        """Raise `TableUnknown` unless there ever was a table with this name or id."""
        self._of_id(table)

    def _of_id(self, table: str) -> TableState:
        """A table by its name or id. Raises `TableUnknown`."""
        if (named := self._table_state(table)) is not None:
            return named
        name, number = split_table_id(table)
        if not number.isdecimal():
            raise TableUnknown(table)
        found = View(self._disk, self._state, int(number))._table_state(name)
        if found is None or found.id != table or found.number > self.seq:
            raise TableUnknown(table)
        return found

    def _active(self, name: str) -> TableState:
        table = self._existing_table(name)
        if not table.active:
            raise TableDropped(name)
        return table

    def _place(self, stem: bytes, seq: int) -> tuple[int, int] | None:
        """(block, leaf index) of a document's newest revision up to `seq`. `stem` is its row key prefix."""
        row = self._disk.cursor(keys.end_of(stem)).seek(stem + keys.revision_suffix(seq, LEAF_MAX))
        return None if row is None else keys.place_of(row[0][len(stem) :])

    def _newest(self, table: TableState, key: str, seq: int) -> Revision | None:
        stem = _stem(table, key)
        row = self._disk.cursor(keys.end_of(stem)).seek(stem + keys.revision_suffix(seq, LEAF_MAX))
        return None if row is None else revision_of(key, row[0][len(stem) :], row[1])

    def _version(self, table: TableState, key: str, version: int, seq: int) -> Revision | None:
        """Revision `version` of a document, in block `seq` at the latest."""
        stem = _stem(table, key)
        row = newest_up_to(self._disk.cursor(keys.end_of(stem)), stem, version, seq)
        found = None if row is None else revision_of(key, row[0][len(stem) :], row[1])
        return found if found is not None and found.version == version else None

    def _page(
        self,
        table: TableState,
        prefix: str,
        after: str,
        limit: int,
        size_bytes_max: int,
        make: Make[_T],
    ) -> tuple[list[_T], str | None]:
        found, following, _ = live_documents(
            self._disk,
            table.revisions_prefix,
            self.seq,
            prefix=prefix,
            after=after,
            limit=limit,
            size_bytes_max=size_bytes_max,
            make=make,
        )
        return found, following


def _stem(table: TableState, key: str) -> bytes:
    return table.revisions_prefix + key.encode() + b"\0"


def newest_up_to(cursor: Cursor, stem: bytes, version: int, seq: int) -> tuple[bytes, bytes] | None:
    """The row (key, value) of a document's newest revision up to both `version` and block `seq`, or None.

    `stem` is the document's row key prefix. Versions rise along the journal, so this is a binary search with
    about log2(blocks) seeks, plus log2(n) in a block that has n revisions of the document.
    """
    low, high = -1, seq << LEAF_BITS | LEAF_MAX
    row = cursor.seek(stem + keys.revision_suffix(seq, LEAF_MAX))
    if row is None or version < 0:
        return None
    found_version = rows.version_of(row[1])
    if found_version <= version:
        return row
    while True:
        if found_version == version:
            return row
        if found_version > version:
            found_seq, leaf_index = keys.place_of(row[0][len(stem) :])
            high = (found_seq << LEAF_BITS | leaf_index) - 1
        if low >= high:
            raise InvariantBroken(f"version {version} of the document with rows {stem.hex()} is missing")
        # Search by block first: a block uses only a few of the possible leaf indexes.
        middle = ((low >> LEAF_BITS) + (high >> LEAF_BITS)) // 2 << LEAF_BITS | LEAF_MAX
        if not low < middle <= high:
            middle = (low + high + 1) // 2
        at = cursor.seek(stem + keys.revision_suffix(middle >> LEAF_BITS, middle & LEAF_MAX))
        if at is None:
            low, found_version = middle, -1
            continue
        row, found_version = at, rows.version_of(at[1])
        if found_version < version:
            low = middle
