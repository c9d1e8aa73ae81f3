"""The worker's access to tables: it requests documents from the node in pages."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, repeat
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from node import limits
from node.query.codec import Codec
from stele.format import index_keys
from stele.format.errors import InvalidName
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX, INTEGER_MAX
from stele.format.names import check_document_key
from stele.query.execute.run import Table as Documents
from stele.query.plan.index_entries import declared_in, entries_in
from stele.query.plan.index_reading import IndexedTable
from stele.query.plan.past import History, Past, Snapshot
from stele.query.syntax.schema import Table
from stele.query.syntax.tree import Name
from stele.query.values import ranges
from stele.query.values.indexed import ANYTHING, Contents, Declared, IndexField
from stele.query.values.model import Value
from stele.query.values.order import TEXT
from stele.query.values.ranges import Bound, Range
from stele.rules.declaration import Declaration
from stele.rules.index_layout import layout_of
from storage.limits import INDEX_VALUES_SIZE_BYTES_MAX

QUERY_FIRST_PAGE_ROWS = 16
"""Rows of the first page that a query reads; often enough for a LIMIT. Each further page is larger."""

QUERY_PAGES_AT_ONCE = 64
"""First pages that a query requests together, for the values of `x IN (…)`."""


class Wanted(msgspec.Struct, frozen=True):
    """A request for documents of a table.

    Requests the document with `key`; or those after the key `after` whose keys begin with `prefix`; or those
    in the range from `low` to `high` of an `index` (stele.format.index_keys), after the entry `place`. `past`
    selects an earlier moment or revisions; in a history, `after` is the value from the previous page. `rows`
    is the largest number of documents.

    Four requests about an `index` return no documents. `is_survey` asks for its contents, for which the node
    may read `rows` documents. `watched` are ranges to add to the transaction's read set. `is_hold` asks to
    make it readable as of `past`. `totalled` are ranges whose count and sum it asks for; with
    `group_fields`, for each value of so many first fields, in pages that continue if `place` is not empty.

    `is_declaration` asks only for the declaration of `past` (`declaration_of`). `is_target` asks only
    whether a reference may name `key`. A scan with `field` leaves out documents that cannot have a field of
    that name, and they do not count as read: the scan only decides what a name in the statement means.
    """

    table: str
    after: str = ""
    key: str | None = None
    prefix: str = ""
    index: str | None = None
    low: bytes = b""
    high: bytes = b""
    descending: bool = False
    place: bytes = b""
    past: Past | None = None
    rows: int = 1
    is_survey: bool = False
    watched: tuple[tuple[bytes, bytes], ...] = ()
    is_hold: bool = False
    totalled: tuple[tuple[bytes, bytes], ...] = ()
    is_declaration: bool = False
    group_fields: int = 0
    is_target: bool = False
    field: str | None = None


def history_after(key: str, seq: int = INTEGER_MAX, leaf_index: int = 0) -> str:
    """`after` of a history that continues behind a revision; by default behind all those of the key."""
    return f"{seq} {leaf_index} {key}"


class Page(msgspec.Struct, frozen=True):
    """Keys and documents.

    The next page begins after the key `after` or the index entry `place`. `outlines` are only for revisions
    in QLDB's format (qldb_blocks.py). A survey has `contents` if it is complete, or `after` if it can go on.
    """

    documents: list[tuple[str, bytes]]
    after: str | None = None
    place: bytes | None = None
    outlines: dict[int, str] = {}
    contents: tuple[Contents, ...] | None = None
    declarations: Sequence[Declaration | None] = ()
    """For the past: the declarations that give the documents their types."""
    declared_by: Sequence[int] = ()
    """In a history: for each revision, the place of its declaration."""
    is_held: bool = False
    """Whether the index can show the past."""
    total: tuple[int, str] | None = None
    """The count and the sum in units, if the index has them. MessagePack has no integers beyond 64 bits."""
    subtotals: list[tuple[bytes, int, str]] | None = None
    """Addends of groups: encoded values, count and sum. None if the documents must be read after all."""
    has_key: bool = False

    @property
    def count(self) -> int:
        """The number of documents."""
        return len(self.documents)

    @property
    def size_bytes(self) -> int:
        return sum(len(document) for _, document in self.documents)


ReadPages = Callable[[Sequence[Wanted]], Sequence[Page]]
"""Returns the first requested pages, at least one."""


def declaration_of(past: Past, read_pages: ReadPages) -> Declaration | None:
    """The declaration by which a statement binds a source of the past. Reads no documents.

    A snapshot has the declaration in force at its moment. A history has an open one, with today's fields that
    never had another type; a revision from before a field was declared may hold any value in it. None also if
    the table or the moment does not exist, which reading the source reports.
    """
    (page,) = read_pages([Wanted(past.table, past=past, is_declaration=True)])
    return page.declarations[0] if page.declarations else None


class IndexMissing(Exception):
    """The table is too large for a scan that an index would avoid."""


class Tables(dict[str | Past, Documents]):
    """The tables for a plan, by name, or by what is read of the past."""

    def __init__(
        self,
        found: Sequence[Table],
        read_pages: ReadPages,
        values: Codec,
        missing_indexes: Mapping[str, str] = {},
        scanned_max: int | None = None,
        warn: Callable[[str], None] | None = None,
    ) -> None:
        """`missing_indexes` maps a table to the statement that creates its missing index.

        Scanning more than `scanned_max` documents of such a table calls `warn`, or else raises IndexMissing.
        """
        super().__init__()
        self._ask = read_pages
        self._values = values
        self._missing_indexes = missing_indexes
        self._scanned_max = scanned_max
        self._warn = warn
        self._scanned: Counter[str] = Counter()
        self.documents_read: Counter[tuple[str, str | None]] = Counter()
        """Documents read, by table and index."""

        self._schemas = {each.name: each for each in found}
        for each in found:
            self[each.name] = self._documents(Wanted(each.name), each.documents, is_counted=each.is_counted)

    def __missing__(self, past: Past) -> Documents:
        schema = self._schemas.get(past.table)
        is_indexed = schema is not None and isinstance(past, Snapshot) and past.moment is not None
        return self._documents(
            Wanted(past.table, past=past), schema.documents if schema and is_indexed else 0
        )

    def _read_pages(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        pages = self._ask(wanted)
        for each, page in zip(wanted, pages, strict=False):
            self._count(each, len(page.documents))
        return pages

    def _count(self, wanted: Wanted, count: int) -> None:
        """Count documents that were read. Raises IndexMissing."""
        self.documents_read[wanted.table, wanted.index] += count
        is_scan = wanted.key is None and not (wanted.prefix or wanted.low or wanted.high or wanted.past)
        if not is_scan or wanted.table not in self._missing_indexes or self._scanned_max is None:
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

    def _documents(self, wanted: Wanted, size: int = 0, *, is_counted: bool = False) -> Documents:
        schema = self._schemas.get(wanted.table) or Table(wanted.table)
        indexes = _Indexes(schema, self._ask, wanted.past)
        reader = _Reader(wanted, self._read_pages, self._values, schema.declaration, indexes)
        found = IndexedTable(
            reader.all,
            reader.one,
            reader.within,
            size,
            is_counted=is_counted,
            total=indexes.total,
            subtotals=indexes.subtotals,
        )
        found.indexes = indexes
        found.has_key = lambda key: self._ask([replace(wanted, key=key, is_target=True)])[0].has_key
        found.has_field = reader.has_field
        return found


class _Indexes:
    """What the node knows of a table's indexes, as of one statement."""

    def __init__(self, table: Table, ask: ReadPages, past: Past | None) -> None:
        self._table = table
        self._past = past
        self._held: dict[str, bool] = {}
        self._ask = ask
        self._indexes = {each.name: each for each in table.indexes}
        self._contents = {each.name: each.contents for each in table.indexes}
        self._can_survey: dict[str, bool] = {}
        """For the indexes whose contents were requested: whether another request can help."""
        self._declared: dict[str, list[Declared]] = {}

    def declared(self, index: str) -> list[Declared]:
        if index not in self._declared:
            self._declared[index] = declared_in(
                layout_of(self._indexes[index].fields, self._table.declaration)
            )
        return self._declared[index]

    def fields(self, index: str) -> Sequence[IndexField]:
        found = enumerate(self.declared(index))
        return [IndexField(each, partial(self._contents_of, index, place)) for place, each in found]

    def _contents_of(self, index: str, place: int, is_needed: bool) -> Contents:
        """Each statement advances an incomplete survey by one page, or to its end if it needs the result."""
        while (found := self._contents[index]) is None:
            if index in self._can_survey and not (is_needed and self._can_survey[index]):
                return ANYTHING
            (page,) = self._ask(
                [Wanted(self._table.name, index=index, rows=limits.QUERY_PAGE_ROWS, is_survey=True)]
            )
            self._contents[index], self._can_survey[index] = page.contents, page.after is not None
        return found[place]

    def hold(self, index: str) -> bool:
        if index not in self._held:
            (page,) = self._ask([Wanted(self._table.name, index=index, past=self._past, is_hold=True)])
            # The earlier documents may have added to the contents.
            self._held[index], self._contents[index] = page.is_held, page.contents
        return self._held[index]

    def total(self, index: str, wanted: Sequence[index_keys.Range]) -> tuple[int, int] | None:
        if not wanted:
            return 0, 0
        (page,) = self._ask([Wanted(self._table.name, index=index, totalled=tuple(wanted))])
        return None if page.total is None else (page.total[0], int(page.total[1]))

    def subtotals(
        self, index: str, ranges: Sequence[index_keys.Range], fields: int
    ) -> list[tuple[bytes, int, int]] | None:
        found: list[tuple[bytes, int, int]] = []
        wanted = Wanted(self._table.name, index=index, totalled=tuple(ranges), group_fields=fields)
        while ranges:
            (page,) = self._ask([wanted])
            if page.subtotals is None:
                return None
            found += [(group, count, int(units)) for group, count, units in page.subtotals]
            if page.place is None:
                break
            wanted = replace(wanted, totalled=(), place=page.place)
        return found

    def is_watched(self, index: str) -> bool:
        return self._indexes[index].is_watched and not self._held  # The past does not change.

    def watch(self, index: str, wanted: Sequence[Range]) -> None:
        if entries := entries_in(wanted, self.declared(index), INDEX_VALUES_SIZE_BYTES_MAX):
            self._ask([Wanted(self._table.name, index=index, watched=tuple(entries))])


class _Reader:
    """Reads the table that `wanted` names."""

    def __init__(
        self,
        wanted: Wanted,
        read_pages: ReadPages,
        values: Codec,
        declaration: Declaration | None,
        indexes: _Indexes,
    ) -> None:
        self._wanted = wanted
        self._declaration = declaration
        self._indexes = indexes
        self._read_pages = read_pages
        self._values = values
        past = wanted.past
        self._of_revisions = isinstance(past, History) or (past is not None and past.committed)

    def all(self) -> Iterator[tuple[str, Value]]:
        return self._pages([self._wanted])

    def has_field(self, name: Name, is_in: Callable[[Value], bool]) -> bool:
        return any(is_in(each) for _, each in self._pages([replace(self._wanted, field=name.text)]))

    def one(self, key: str) -> Iterator[tuple[str, Value]]:
        return self._pages(self._with_key(key))

    def within(
        self, index: str | None, wanted: Sequence[Range], descending: bool
    ) -> Iterator[tuple[str, Value]]:
        if index is not None:
            entries = entries_in(wanted, self._indexes.declared(index), INDEX_VALUES_SIZE_BYTES_MAX)
            entries = entries[::-1] if descending else entries
            part = replace(self._wanted, index=index, descending=descending)
            return self._pages([replace(part, low=low, high=high) for low, high in entries])
        if all(each.equal for each in wanted):
            return self._pages([part for each in wanted for part in self._with_key(each.equal[0])])
        return chain.from_iterable(map(self._within_keys, wanted))

    def _with_key(self, key: Value) -> list[Wanted]:
        """The request for a document with this key; none for an invalid key."""
        if type(key) is not str:
            return []
        try:
            check_document_key(key)
        except InvalidName:
            return []
        return [replace(self._wanted, key=key)]

    def _within_keys(self, wanted: Range) -> Iterator[tuple[str, Value]]:
        keys = keys_of(wanted)
        if keys is None:
            return
        after = ""
        is_history = isinstance(self._wanted.past, History)  # Its pages ignore the prefix.
        if keys.low != ("" if is_history else keys.prefix):
            after = history_after(keys.low) if is_history else keys.low
            yield from self.one(keys.low)
        for key, document in self._pages([replace(self._wanted, after=after, prefix=keys.prefix)]):
            if keys.high is not None and key > keys.high:
                return
            yield key, document

    def _pages(self, wanted: Sequence[Wanted]) -> Iterator[tuple[str, Value]]:
        """Read the requested documents in order.

        The first pages of several requests are fetched together.
        """
        begin, at_once = 0, 1
        while begin < len(wanted):
            parts = [replace(each, rows=QUERY_FIRST_PAGE_ROWS) for each in wanted[begin : begin + at_once]]
            pages = self._read_pages(parts)
            for part, page in zip(parts, pages, strict=False):
                yield from self._decoded(page)
                yield from self._rest(part, page)
            begin += len(pages)
            at_once = min(4 * at_once, QUERY_PAGES_AT_ONCE)

    def _rest(self, wanted: Wanted, page: Page) -> Iterator[tuple[str, Value]]:
        while page.after is not None or page.place is not None:
            rows = min(4 * wanted.rows, limits.QUERY_PAGE_ROWS)
            wanted = replace(wanted, after=page.after or "", place=page.place or b"", rows=rows)
            (page,) = self._read_pages([wanted])
            yield from self._decoded(page)

    def _decoded(self, page: Page) -> Iterator[tuple[str, Value]]:
        declaration = page.declarations[0] if page.declarations else self._declaration
        if self._of_revisions:
            several = [page.declarations[place] for place in page.declared_by]
            return (
                (key, self._values.revision(each, page.outlines, declared))
                for (key, each), declared in zip(page.documents, several or repeat(declaration), strict=False)
            )
        return ((key, self._values.document(each, declaration)) for key, each in page.documents)


class Keys(NamedTuple):
    """Keys with `prefix` from `low` to `high`, both inclusive; None means no bound."""

    prefix: str
    low: str
    high: str | None


def keys_of(wanted: Range) -> Keys | None:
    """Document keys that cover a range, possibly more; None if there are none."""
    low, high = wanted.span
    if low >= (TEXT + 1,) or high <= (TEXT,):
        return None
    first = (_text(low) or "")[:DOCUMENT_KEY_SIZE_BYTES_MAX]  # No key is longer.
    # The whole prefix enters the transaction's read set, so the longest one causes the fewest conflicts.
    sizes = range(len(first), 0, -1)
    size = next((size for size in sizes if ranges.beginning_with(first[:size]).high >= high), 0)
    return Keys(first[:size], first, _text(high))


def _text(bound: Bound) -> str | None:
    return bound[1] if len(bound) > 1 and bound[0] == TEXT else None
