"""The worker's access to tables: it requests documents from the node in pages."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from msgspec.json import encode
from msgspec.structs import replace

from node import limits
from node.query.changes import read_changes
from node.query.codec import Codec, JsonCodec
from node.query.pages import (
    Between,
    ByIndex,
    ByKey,
    CountEntries,
    GroupTotals,
    HasTarget,
    HoldIndex,
    PastDeclaration,
    ReadAhead,
    Scan,
    SurveyIndex,
    Total,
    WalkChanges,
    WatchRanges,
    WithoutDropped,
)
from node.query.pages import Page as Page
from node.query.pages import ReadPages as ReadPages
from node.query.pages import Wanted as Wanted
from node.query.table_reader import INDEX_FIRST_PAGE_ROWS, Link, TableReader, is_key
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
from stele.rules.initial_values import filled, initial_values
from stele.rules.sql import Sql
from stele.rules.table import TableEntry
from storage.limits import INDEX_VALUES_SIZE_BYTES_MAX

REQUEST_DOCUMENTS = 64
"""One request to the node takes about as long as scanning this many documents."""

QUICK_REQUESTS = 100
"""The fewest lookups after which a join may switch to a scan. The read log records no keys for a scan."""

KEPT_DOCUMENTS_MAX = 100_000
"""A table with more documents is cached in memory only after a statement has scanned it a few times."""


def entry_of(past: Past, read_pages: ReadPages, *, by_label: bool) -> TableEntry | None:
    """Fetch a table's name, declaration and `sql` for a historical read. Reads no documents.

    AS OF gets the declaration in force at that moment. A history gets a declaration that allows extra fields,
    and lists today's fields that never had another type; a revision from before a field was declared may hold
    any value in it. None also if the table or the moment does not exist; the read itself reports that error.
    """
    (page,) = read_pages([PastDeclaration(past.table, past, by_label)])
    return page.entry


class IndexMissing(Exception):
    """The table is too large for a scan that an index would avoid."""


class Tables(dict[str | Past, Documents]):
    """Maps table names and past sources (`Past`) to the readers that a plan uses."""

    def __init__(
        self,
        found: Sequence[Table],
        read_pages: ReadPages,
        values: Codec,
        missing_indexes: Mapping[str, str] = {},
        scanned_max: int | None = None,
        warn: Callable[[str], None] | None = None,
        read_ahead: ReadAhead = lambda wanted: None,
        *,
        prefers_speed: bool = False,
        is_cosigned: bool = False,
        warns_by_pages: bool = False,
        warn_of_erasure: Callable[[str], None] = lambda warning: None,
        fills: bool = False,
    ) -> None:
        """Make the tables in `found` readable for one statement.

        `missing_indexes` maps a table to the statement that creates its missing index. Scanning more than
        `scanned_max` documents of such a table calls `warn`, or raises IndexMissing if `warn` is None.
        `prefers_speed` allows reading extra documents to save time. If `is_cosigned`, LIMIT and ranges of
        primary keys skip nothing, so that replicas of all releases sign the same warnings. With
        `warns_by_pages`, warnings depend on the documents in each page, so pages keep their fixed sizes.
        With `fills`, documents have the initial values of their columns.
        """
        super().__init__()
        self._ask = read_pages
        self._link = Link(self._read_pages, read_ahead, values)
        self._missing_indexes = missing_indexes
        self._scanned_max = scanned_max
        self._warn = warn
        self._warn_of_erasure = warn_of_erasure
        self._prefers_speed = prefers_speed
        self._fills = fills
        self._former: dict[Past, Sql | None] = {}
        self._is_cosigned, self._keeps_pages = is_cosigned, is_cosigned or warns_by_pages
        self._scanned: Counter[str] = Counter()
        self._taken_keys: dict[str, set[str]] = defaultdict(set)
        self.documents_read: Counter[tuple[str, str | None]] = Counter()
        """Documents read, by table and index."""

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
        if not isinstance(self._link.values, JsonCodec):
            raise QueryError("QLDB's protocol has no changes(): use history(), or Stele's own clients")

        def walked(walk: Walk, used: Paths) -> Iterator[tuple[str, Value]]:
            if walk.keys is not None:
                walk = replace(walk, keys=frozenset(filter(is_key, walk.keys)))
            columns = frozenset([each for each in CHANGE.fields if below(used, each)])
            wanted = WalkChanges(past.table, past, walk, columns)
            return read_changes(wanted, self._link, self._warn_of_erasure)

        found = JournalTable(lambda: walked(Walk(), WHOLE), lambda key: ())
        found.walked = walked
        found.has_field = lambda name, is_in: is_in(dict.fromkeys(CHANGE.fields))
        return found

    def _read_pages(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        pages = self._ask(wanted)
        for each, page in zip(wanted, pages, strict=False):
            self._count(each, page.count + (page.skipped if isinstance(each, Scan) else 0))
            if page.is_key_taken and isinstance(each, ByKey):
                self._taken_keys[each.table].add(each.key)
        return pages

    def _sql_of(self, schema: Table, past: Past | None) -> Sql | None:
        """The properties that a table's documents are read with. Revisions stay as they are stored."""
        if past is None:
            return schema.entry.sql
        if not isinstance(past, Snapshot) or past.committed:
            return None
        if past not in self._former:
            entry = self._ask([PastDeclaration(past.table, past)])[0].entry
            self._former[past] = None if entry is None else entry.sql
        return self._former[past]

    def _read_filled(self, sql: Sql | None, wanted: Sequence[Wanted]) -> Sequence[Page]:
        return [
            replace(page, documents=[(key, filled(sql, payload)) for key, payload in page.documents])
            for page in self._read_pages(wanted)
        ]

    def _read_current(self, scan: Scan, names: frozenset[str], wanted: Sequence[Wanted]) -> Sequence[Page]:
        """Read pages without the old values of the dropped columns with these names."""
        pages, marks = [*self._read_pages(wanted)], [encode(each) + b":" for each in names]
        past = scan.past if isinstance(scan.past, Snapshot) else None
        for place, page in enumerate(pages):
            if keys := [key for key, payload in page.documents if any(each in payload for each in marks)]:
                (current,) = self._ask([WithoutDropped(scan.table, keys, names, past)])
                pages[place] = replace(page, documents=[*dict(page.documents + current.documents).items()])
        return pages

    def _count(self, wanted: Wanted, count: int) -> None:
        """Count documents read. Warn or raise IndexMissing if a missing index makes a scan too long."""
        self.documents_read[wanted.table, wanted.index if isinstance(wanted, ByIndex) else None] += count
        if wanted.table not in self._missing_indexes or self._scanned_max is None or not _reads_all(wanted):
            return
        before = self._scanned[wanted.table]
        self._scanned[wanted.table] += count
        if not before <= self._scanned_max < before + count:
            return
        table, index = wanted.table, self._missing_indexes[wanted.table]
        if self._warn is None:
            raise IndexMissing(
                f"table {table!r} has more than {self._scanned_max} documents, too many to scan "
                f"without an index: {index}"
            )
        self._warn(
            f"the query scans more than {self._scanned_max} documents of table {table!r}, which an index "
            f"would avoid: {index}"
        )

    def _documents(self, wanted: Scan, size: int = 0, *, is_counted: bool = False) -> Documents:
        schema = self._schemas.get(wanted.table) or Table.new(wanted.table)
        indexes = _Indexes(schema, self._ask, wanted.past)
        tables: dict[Projection | None, Documents] = {}
        sql = self._sql_of(schema, wanted.past)
        dropped = () if sql is None or self._fills else sql.dropped
        link = self._link
        if self._fills and initial_values(sql):
            link = link._replace(read_pages=partial(self._read_filled, sql))

        def unwatched(projection: Projection | None) -> Documents:
            found = self._documents(replace(wanted, is_watched=False), size, is_counted=is_counted)
            return found.projected(projection) if projection and found.projected else found

        def table(projection: Projection | None) -> Documents:
            if projection in tables:
                return tables[projection]
            names = frozenset(
                [each for each in dropped if below(projection.used if projection else WHOLE, each)]
            )
            own = link._replace(read_pages=partial(self._read_current, wanted, names)) if names else link
            reader = TableReader(wanted, own, schema.declaration, indexes, projection)
            found = tables[projection] = IndexedTable(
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
            found.is_watched, found.unwatched = wanted.is_watched, partial(unwatched, projection)
            if not self._is_cosigned:
                found.revisions, found.keys = reader.revisions, reader
            if not self._keeps_pages:
                reader.expect(INDEX_FIRST_PAGE_ROWS)
                found.expect, found.in_period = reader.expect, reader.in_period
                found.count_up_to = indexes.count_up_to if wanted.past is None else None
                # A search by bytes would miss initial values.
                found.containing = reader.containing if self._prefers_speed and link is self._link else None
            if self._prefers_speed:
                found.in_any_order = reader.in_any_order
            if self._prefers_speed and not found.is_large:  # Else a hash table may not fit in memory.
                found.lookups_max = max(size // REQUEST_DOCUMENTS, QUICK_REQUESTS)
            found.has_key = lambda key: self._ask([HasTarget(wanted.table, key)])[0].has_key
            found.has_field = reader.has_field
            found.taken_keys = self._taken_keys[wanted.table]
            if isinstance(self._link.values, JsonCodec):
                found.projected = table
            return found

        return table(None)


def _reads_all(wanted: Wanted) -> bool:
    """Whether a request belongs to a full scan of a table's current documents, directly or by index."""
    if isinstance(wanted, ByIndex):
        return not (wanted.low or wanted.high or wanted.past)
    if isinstance(wanted, Between):
        return wanted.is_scan and not wanted.past
    return isinstance(wanted, Scan) and not (wanted.prefix or wanted.past)


class _Indexes:
    """One statement's access to a table's index metadata and totals, requested from the node."""

    def __init__(self, table: Table, ask: ReadPages, past: Past | None) -> None:
        self._table = table
        self._past = past
        self._held: dict[str, bool] = {}
        self._ask = ask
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
            (page,) = self._ask([SurveyIndex(self._table.name, index, limits.QUERY_PAGE_ROWS)])
            self._contents[index], self._can_survey[index] = page.contents, page.after is not None
        return found[place]

    def hold(self, index: str) -> bool:
        if not isinstance(self._past, Snapshot):
            return False
        if index not in self._held:
            (page,) = self._ask([HoldIndex(self._table.name, index, self._past)])
            # The earlier documents may have added to the contents.
            self._held[index], self._contents[index] = page.is_held, page.contents
        return self._held[index]

    def total(self, index: str, wanted: Sequence[index_keys.Range]) -> tuple[int, int] | None:
        if not wanted:
            return 0, 0
        (page,) = self._ask([Total(self._table.name, index, tuple(wanted))])
        return None if page.total is None else (page.total[0], int(page.total[1]))

    def count_entries(self, index: str, wanted: Sequence[index_keys.Range]) -> int | None:
        if any(len(bound) > INDEX_VALUES_SIZE_BYTES_MAX for each in wanted for bound in each):
            return None  # This bounds the request's size.
        (page,) = self._ask([CountEntries(self._table.name, index, tuple(wanted))])
        return None if page.total is None else page.total[0]

    def count_up_to(self, index: str, wanted: Sequence[Range], most: int) -> int | None:
        entries = entries_in(wanted, self.declared(index), INDEX_VALUES_SIZE_BYTES_MAX)
        (page,) = self._ask([CountEntries(self._table.name, index, tuple(entries), most)])
        return None if page.total is None else min(page.total[0], most)

    def subtotals(
        self, index: str, ranges: Sequence[index_keys.Range], fields: int
    ) -> list[tuple[bytes, int, int]] | None:
        found: list[tuple[bytes, int, int]] = []
        wanted = GroupTotals(self._table.name, index, tuple(ranges), fields)
        while ranges:
            (page,) = self._ask([wanted])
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
            self._ask([WatchRanges(self._table.name, index, tuple(entries))])
