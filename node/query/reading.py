"""A statement's tables, which read their documents in pages: from storage, or through a worker's pipe."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from node import limits
from node.query.changes import read_changes
from node.query.codec import Codec, JsonCodec
from node.query.pages import (
    CountEntries,
    GroupTotals,
    HasTarget,
    HoldIndex,
    PastDeclaration,
    Reader,
    Scan,
    SurveyIndex,
    Total,
    WalkChanges,
    WatchRanges,
)
from node.query.table_reader import INDEX_FIRST_PAGE_ROWS, TableReader, is_key
from stele.format import index_keys
from stele.query.errors import QueryError
from stele.query.execute.run import Table as Documents
from stele.query.plan.index_entries import declared_in, entries_in
from stele.query.plan.index_reading import IndexedTable
from stele.query.plan.journal import JournalTable, Walk
from stele.query.plan.past import JournalRange, Past, Snapshot
from stele.query.syntax.schema import Table
from stele.query.values.indexed import ANYTHING, Contents, Declared, IndexField
from stele.query.values.model import Value
from stele.query.values.projection import WHOLE, Paths, Projection, below
from stele.query.values.ranges import Range
from stele.query.values.static_types import CHANGE
from stele.rules.index_layout import Layout, layout_of
from stele.rules.initial_values import initial_values, with_unseen
from stele.rules.sql import Sql
from stele.rules.table import TableEntry
from storage.limits import INDEX_VALUES_SIZE_BYTES_MAX

REQUEST_DOCUMENTS = 64
"""One request to the node takes about as long as scanning this many documents."""

QUICK_REQUESTS = 100
"""The fewest lookups after which a join may switch to a scan. The read log records no keys for a scan."""

KEPT_DOCUMENTS_MAX = 100_000
"""A table with more documents is cached in memory only after a statement has scanned it a few times."""


def entry_of(past: Past, reader: Reader, *, by_label: bool) -> TableEntry | None:
    """Fetch a table's name, declaration and `sql` for a historical read. Reads no documents.

    AS OF gets the declaration in force at that moment. A history gets a declaration that allows extra fields,
    and lists today's fields that never had another type; a revision from before a field was declared may hold
    any value in it. None also if the table or the moment does not exist; the read itself reports that error.
    """
    entry = reader.read(PastDeclaration(past.table, past, by_label)).entry
    if entry is None or by_label:  # PostgreSQL's dialect reads filled documents.
        return entry
    return replace(entry, declaration=with_unseen(entry.declaration, entry.sql))


class _Source(NamedTuple):
    """A table, or its past, with its `projected` forms. `size` and `is_counted` are as in `Documents`."""

    wanted: Scan
    schema: Table
    sql: Sql | None
    indexes: _Indexes
    size: int
    is_counted: bool
    projected: dict[Projection, Documents]


class Tables(dict[str | Past, Documents]):
    """Maps table names and past sources (`Past`) to the readers that a plan uses."""

    def __init__(
        self,
        found: Sequence[Table],
        reader: Reader,
        values: Codec,
        *,
        prefers_speed: bool = False,
        is_cosigned: bool = False,
        warns_by_pages: bool = False,
        warn_of_erasure: Callable[[str], None] = lambda warning: None,
        fills: bool = False,
    ) -> None:
        """Make the tables in `found` readable for one statement.

        `prefers_speed` allows reading extra documents to save time. If `is_cosigned`, LIMIT and ranges of
        primary keys skip nothing, so that replicas of all releases sign the same warnings. With
        `warns_by_pages`, warnings depend on the documents in each page, so pages keep their fixed sizes.
        With `fills`, documents have the initial values of their columns.
        """
        super().__init__()
        self._reader, self._values = reader, values
        self._warn_of_erasure = warn_of_erasure
        self._prefers_speed = prefers_speed
        self._fills = fills
        self._former: dict[Past, Sql | None] = {}
        self._is_cosigned, self._keeps_pages = is_cosigned, is_cosigned or warns_by_pages
        self._schemas = {each.name: each for each in found}
        for each in found:
            self[each.name] = self._documents(Scan(each.name), each.documents, is_counted=each.is_counted)

    def __missing__(self, past: Past) -> Documents:
        if isinstance(past, JournalRange):
            return self._journal(past)
        schema = self._schemas.get(past.table)
        is_indexed = schema is not None and isinstance(past, Snapshot) and past.moment is not None
        return self._documents(Scan(past.table, past=past), schema.documents if schema and is_indexed else 0)

    def _journal(self, past: JournalRange) -> JournalTable:
        if not isinstance(self._values, JsonCodec):
            raise QueryError("QLDB's protocol has no changes(): use history(), or Stele's own clients")

        def walked(walk: Walk, used: Paths) -> Iterator[tuple[str, Value]]:
            if walk.keys is not None:
                walk = replace(walk, keys=frozenset(filter(is_key, walk.keys)))
            columns = frozenset([each for each in CHANGE.fields if below(used, each)])
            wanted = WalkChanges(past.table, past, walk, columns)
            return read_changes(wanted, self._reader, self._warn_of_erasure)

        found = JournalTable(lambda: walked(Walk(), WHOLE), lambda key: ())
        found.walked = walked
        found.has_field = lambda name, is_in: is_in(dict.fromkeys(CHANGE.fields))
        return found

    def _sql_of(self, schema: Table, past: Past | None) -> Sql | None:
        """The properties that a table's documents are read with. Revisions stay as they are stored."""
        if past is None:
            return schema.entry.sql
        if not isinstance(past, Snapshot) or past.committed:
            return None
        if past not in self._former:
            entry = self._reader.read(PastDeclaration(past.table, past)).entry
            self._former[past] = None if entry is None else entry.sql
        return self._former[past]

    def _documents(self, wanted: Scan, size: int = 0, *, is_counted: bool = False) -> Documents:
        schema = self._schemas.get(wanted.table) or Table.new(wanted.table)
        sql, indexes = self._sql_of(schema, wanted.past), _Indexes(schema, self._reader, wanted.past)
        return self._table(_Source(wanted, schema, sql, indexes, size, is_counted, {}), None)

    def _projected(self, source: _Source, projection: Projection) -> Documents:
        if projection not in source.projected:
            source.projected[projection] = self._table(source, projection)
        return source.projected[projection]

    def _unwatched(self, source: _Source, projection: Projection | None) -> Documents:
        wanted = replace(source.wanted, is_watched=False)
        found = self._documents(wanted, source.size, is_counted=source.is_counted)
        return found.projected(projection) if projection and found.projected else found

    def _table(self, source: _Source, projection: Projection | None) -> Documents:
        wanted, schema, sql, indexes, size, is_counted, _ = source
        reader = TableReader(wanted, self._reader, self._values, schema.declaration, indexes, projection)
        if self._fills and initial_values(sql):
            reader.filled_by = sql
        elif sql is not None and sql.dropped and not self._fills:
            used = projection.used if projection else WHOLE
            reader.dropped = frozenset([each for each in sql.dropped if below(used, each)])
        found = IndexedTable(
            reader.all,
            reader.one,
            reader.within,
            size,
            is_counted=is_counted,
            total=indexes.total,
            subtotals=indexes.subtotals,
        )
        found.indexes, found.is_large = indexes, schema.documents > KEPT_DOCUMENTS_MAX
        found.count_entries = indexes.count_entries
        found.is_watched, found.unwatched = wanted.is_watched, partial(self._unwatched, source, projection)
        if not self._is_cosigned:
            found.revisions, found.in_period, found.keys = reader.revisions, reader.in_period, reader
        if not self._keeps_pages:
            reader.expect(INDEX_FIRST_PAGE_ROWS)
            found.expect = reader.expect
            found.count_up_to = indexes.count_up_to if wanted.past is None else None
            # A search by bytes would skip documents with initial values, and those that PartiQL refuses.
            is_labelled = not self._fills and sql is not None and any(each.label for each in sql.columns)
            may_search = self._prefers_speed and not initial_values(sql) and not is_labelled
            found.containing = reader.containing if may_search else None
        if self._prefers_speed:
            found.in_any_order, reader.has_read_set = reader.in_any_order, False
        if self._prefers_speed and not found.is_large:  # Else a hash table may not fit in memory.
            found.lookups_max = max(size // REQUEST_DOCUMENTS, QUICK_REQUESTS)
        found.has_key = lambda key: self._reader.read(HasTarget(wanted.table, key)).has_key
        found.has_field = reader.has_field
        found.taken_keys = reader.taken_keys
        if isinstance(self._values, JsonCodec):
            found.projected = partial(self._projected, source)
        return found


class _Indexes:
    """One statement's access to a table's index metadata and totals, requested from the node."""

    def __init__(self, table: Table, reader: Reader, past: Past | None) -> None:
        self._table = table
        self._past = past
        self._held: dict[str, bool] = {}
        self._reader = reader
        self._indexes = {each.name: each for each in table.indexes}
        self._contents = {each.name: each.contents for each in table.indexes}
        self._can_survey: dict[str, bool] = {}
        """By index: whether the scan that finds the index's kinds of values can continue."""
        self._declared: dict[str, list[Declared]] = {}

    def declared(self, index: str) -> list[Declared]:
        if index not in self._declared:
            self._declared[index] = declared_in(
                layout_of(self._indexes[index].fields, self._table.declaration)
            )
        return self._declared[index]

    def layout(self, index: str, fields: int) -> Layout:
        return layout_of(self._indexes[index].fields[:fields], self._table.declaration, self._table.entry.sql)

    def fields(self, index: str) -> Sequence[IndexField]:
        found = enumerate(self.declared(index))
        return [IndexField(each, partial(self._contents_of, index, place)) for place, each in found]

    def _contents_of(self, index: str, place: int, is_needed: bool) -> Contents:
        """The kinds of values in field `place` of an index; ANYTHING if they are not yet known.

        The node finds them with a scan. Each statement advances it by one page, or to its end if `is_needed`.
        """
        while (found := self._contents[index]) is None:
            if index in self._can_survey and not (is_needed and self._can_survey[index]):
                return ANYTHING
            page = self._reader.read(SurveyIndex(self._table.name, index, limits.QUERY_PAGE_ROWS))
            self._contents[index], self._can_survey[index] = page.contents, page.after is not None
        return found[place]

    def hold(self, index: str) -> bool:
        if not isinstance(self._past, Snapshot):
            return False
        if index not in self._held:
            page = self._reader.read(HoldIndex(self._table.name, index, self._past))
            # The earlier documents may have added to the contents.
            self._held[index], self._contents[index] = page.is_held, page.contents
        return self._held[index]

    def total(self, index: str, wanted: Sequence[index_keys.Range]) -> tuple[int, int] | None:
        if not wanted:
            return 0, 0
        page = self._reader.read(Total(self._table.name, index, tuple(wanted)))
        return None if page.total is None else (page.total[0], int(page.total[1]))

    def count_entries(self, index: str, wanted: Sequence[index_keys.Range]) -> int | None:
        if any(len(bound) > INDEX_VALUES_SIZE_BYTES_MAX for each in wanted for bound in each):
            return None  # This bounds the request's size.
        page = self._reader.read(CountEntries(self._table.name, index, tuple(wanted)))
        return None if page.total is None else page.total[0]

    def count_up_to(self, index: str, wanted: Sequence[Range], most: int) -> int | None:
        entries = entries_in(wanted, self.declared(index), INDEX_VALUES_SIZE_BYTES_MAX)
        page = self._reader.read(CountEntries(self._table.name, index, tuple(entries), most))
        return None if page.total is None else min(page.total[0], most)

    def subtotals(
        self, index: str, ranges: Sequence[index_keys.Range], fields: int
    ) -> list[tuple[bytes, int, int]] | None:
        found: list[tuple[bytes, int, int]] = []
        wanted = GroupTotals(self._table.name, index, tuple(ranges), fields)
        while ranges:
            page = self._reader.read(wanted)
            if page.subtotals is None:
                return None
            found += [(group, count, int(units)) for group, count, units in page.subtotals]
            if page.place is None:
                break
            wanted = replace(wanted, ranges=(), place=page.place)
        return found

    def is_watched(self, index: str) -> bool:
        return self._indexes[index].is_watched and not self._held  # The past does not change.

    def watch(self, index: str, wanted: Sequence[Range]) -> None:
        if entries := entries_in(wanted, self.declared(index), INDEX_VALUES_SIZE_BYTES_MAX):
            self._reader.read(WatchRanges(self._table.name, index, tuple(entries)))
