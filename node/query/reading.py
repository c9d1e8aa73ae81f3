"""The worker's access to tables: it requests documents from the node in pages."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from node import limits
from node.query.codec import Codec
from stele.format.errors import InvalidName
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX
from stele.format.names import check_document_key
from stele.query.execute.run import Table as Documents
from stele.query.plan.past import History, Past
from stele.query.syntax.schema import Table
from stele.query.values import ranges
from stele.query.values.model import Value
from stele.query.values.order import TEXT, order_key
from stele.query.values.ranges import Bound, Range
from storage.index import encoding
from storage.limits import INDEX_VALUES_SIZE_BYTES_MAX

QUERY_FIRST_PAGE_ROWS = 16
"""Rows of the first page that a query reads; often enough for a LIMIT. Each further page is larger."""

QUERY_PAGES_AT_ONCE = 64
"""First pages that a query requests together, for the values of `x IN (…)`."""


class Wanted(msgspec.Struct, frozen=True):
    """A request for documents of a table.

    Requests the document with `key`; or those after the key `after` whose keys begin with `prefix`; or those
    in the range from `low` to `high` of an `index` (storage.index.encoding), after the entry `place`. `past`
    selects an earlier moment or revisions; in a history, `after` is the value from the previous page. `rows`
    is the largest number of documents.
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


class Page(msgspec.Struct, frozen=True):
    """Keys and documents.

    The next page begins after the key `after` or the index entry `place`. `outlines` are only for revisions
    in QLDB's format (qldb_blocks.py).
    """

    documents: list[tuple[str, bytes]]
    after: str | None = None
    place: bytes | None = None
    outlines: dict[int, str] = {}


ReadPages = Callable[[Sequence[Wanted]], Sequence[Page]]
"""Returns the first requested pages, at least one."""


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
    ) -> None:
        """`missing_indexes` maps a table to the statement that creates its missing index.

        Scanning more than `scanned_max` documents of such a table raises IndexMissing.
        """
        super().__init__()
        self._ask = read_pages
        self._values = values
        self._missing_indexes = missing_indexes
        self._scanned_max = scanned_max
        self._scanned: Counter[str] = Counter()
        self.documents_read: Counter[tuple[str, str | None]] = Counter()
        """Documents read, by table and index."""

        for each in found:
            self[each.name] = self._documents(Wanted(each.name), each.documents, is_counted=each.is_counted)

    def __missing__(self, past: Past) -> Documents:
        return self._documents(Wanted(past.table, past=past))

    def _read_pages(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        pages = self._ask(wanted)
        for each, page in zip(wanted, pages, strict=False):
            self._count(each, len(page.documents))
        return pages

    def _count(self, wanted: Wanted, count: int) -> None:
        """Count documents that were read. Raises IndexMissing."""
        self.documents_read[wanted.table, wanted.index] += count
        is_scan = wanted.key is None and not (wanted.prefix or wanted.low or wanted.high or wanted.past)
        if is_scan and wanted.table in self._missing_indexes:
            self._scanned[wanted.table] += count
            if self._scanned_max is not None and self._scanned[wanted.table] > self._scanned_max:
                raise IndexMissing(
                    f"table {wanted.table!r} has more than {self._scanned_max} documents, too many to scan "
                    f"without an index: {self._missing_indexes[wanted.table]}"
                )

    def _documents(self, wanted: Wanted, size: int = 0, *, is_counted: bool = False) -> Documents:
        reader = _Reader(wanted, self._read_pages, self._values)
        within = None if isinstance(wanted.past, History) else reader.within
        return Documents(reader.all, reader.one, within, size, is_counted=is_counted)


class _Reader:
    """Reads the table that `wanted` names."""

    def __init__(self, wanted: Wanted, read_pages: ReadPages, values: Codec) -> None:
        self._wanted = wanted
        self._read_pages = read_pages
        self._values = values
        past = wanted.past
        self._of_revisions = isinstance(past, History) or (past is not None and past.committed)

    def all(self) -> Iterator[tuple[str, Value]]:
        return self._pages([self._wanted])

    def one(self, key: str) -> Iterator[tuple[str, Value]]:
        return self._pages(self._with_key(key))

    def within(
        self, index: str | None, wanted: Sequence[Range], descending: bool
    ) -> Iterator[tuple[str, Value]]:
        if index is not None:
            entries = _disjoint([entries_of(self._values.indexed(each)) for each in wanted])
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
        if keys.low != keys.prefix:
            after = keys.low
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
        if self._of_revisions:
            return ((key, self._values.revision(each, page.outlines)) for key, each in page.documents)
        return ((key, self._values.document(each)) for key, each in page.documents)


class Keys(NamedTuple):
    """Keys with `prefix` from `low` to `high`, both inclusive; None is no bound."""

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


def _disjoint(wanted: Sequence[encoding.Range]) -> list[encoding.Range]:
    """Merge overlapping ranges, in order.

    A codec may widen ranges so that they overlap, and each document must be read once.
    """
    found: list[encoding.Range] = []
    for each in sorted(wanted):
        last = found[-1] if found else None
        if last is None or (last.high and each.low >= last.high):
            found.append(each)
        elif last.high and (not each.high or each.high > last.high):
            found[-1] = last._replace(high=each.high)
    return found


def entries_of(wanted: Range) -> encoding.Range:
    """The index entries that a range covers. No entry has values as long as those cut off here."""
    start = encoding.encode(wanted.equal)
    low, high = _entry(start, wanted.span.low), _entry(start, wanted.span.high)
    if len(high) > INDEX_VALUES_SIZE_BYTES_MAX:
        high = encoding.end_of(high[:INDEX_VALUES_SIZE_BYTES_MAX])
    return encoding.Range(low[:INDEX_VALUES_SIZE_BYTES_MAX], high)


def _entry(start: bytes, bound: Bound) -> bytes:
    """The first index entry after a bound of the field that follows `start`."""
    if not bound:
        return start
    kind, *value = bound
    if not value:
        code = next((code for other, code in _CODES if other >= kind), None)
        return encoding.end_of(start) if code is None else start + code
    entry = start + encoding.encode(value[:1])
    return entry if len(value) == 1 else encoding.end_of(entry)


_FIRST: tuple[Value, ...] = (False, 0, "", [], {}, None)
_CODES = [(order_key(value)[0], encoding.encode([value])[:1]) for value in _FIRST]
"""The first byte of index entries of each type, in order."""
