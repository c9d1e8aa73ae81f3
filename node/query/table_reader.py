"""Reads one table for a statement: requests its pages, and decodes them."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import chain, repeat
from typing import NamedTuple, Protocol, TypeVar

from msgspec.json import encode
from msgspec.structs import replace

from node import limits
from node.query.codec import Codec
from node.query.pages import (
    Between,
    ByIndex,
    ByKey,
    ByVersions,
    DocumentRead,
    Page,
    Reader,
    Scan,
    SurveyKeys,
    TimesAscend,
    WalkChanges,
    WatchKeys,
    WeighRanges,
    WithoutDropped,
    history_after,
)
from node.query.revisions import members_in, read_revisions
from stele.format.errors import InvalidName
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX
from stele.format.names import check_document_key
from stele.query.plan.index_entries import entries_in
from stele.query.plan.index_reading import RevisionWalk
from stele.query.plan.past import History, Period, Snapshot
from stele.query.syntax.tree import Name
from stele.query.values import ranges
from stele.query.values.documents import read_page
from stele.query.values.indexed import Declared
from stele.query.values.key_ranges import KeyRange, KeyShapes
from stele.query.values.model import Value
from stele.query.values.needles import Needle
from stele.query.values.order import TEXT
from stele.query.values.projection import COMPLETION, Projection
from stele.query.values.ranges import Bound, Range
from stele.rules.declaration import Declaration
from stele.rules.index_layout import Layout, keys_in
from stele.rules.initial_values import filled
from stele.rules.sql import Sql
from storage.limits import INDEX_VALUES_SIZE_BYTES_MAX

QUERY_FIRST_PAGE_ROWS = 16
"""Rows of the first page that a query reads; often enough for a LIMIT. Each further page is larger."""

INDEX_FIRST_PAGE_ROWS = 32
"""Rows of the first page of one range of an index, so that an application's usual page fits."""

QUERY_PAGES_AT_ONCE = 64
"""How many values of `x IN (…)` have their first page of documents requested in one batch."""

LONG_READ_DOCUMENTS = 2_000
"""After so many documents, a read takes larger pages, reads ahead, and may leave its index for a scan."""

LONG_READ_PAGE_ROWS = 1_000

COMPLETION_REVISIONS = 16
"""Fetch optional fields with each history page if more than 1/N of revisions need them; this is N.

Fetching one revision's optional fields later costs about as much as including them for this many.
"""

_Pair = tuple[str, Value]
_Paged = TypeVar("_Paged", bound=DocumentRead | Between | WalkChanges)


class IndexKeys(Protocol):
    def declared(self, index: str) -> Sequence[Declared]: ...

    def layout(self, index: str, fields: int) -> Layout:
        """The key layout of the index's first `fields` fields."""
        ...


class Pager:
    """Fetches all pages of a request, with a growing page size."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._expected_rows = 0

    def expect(self, rows: int) -> None:
        """Size the first page of a range of keys or of an index, for about `rows` documents."""
        self._expected_rows = max(1, min(rows, limits.QUERY_PAGE_ROWS))

    def pages(self, wanted: Sequence[_Paged]) -> Iterator[tuple[_Paged, Page]]:
        """Read the requested pages in order, each with its request.

        The first pages of several requests are fetched together.
        """
        is_one_range = len(wanted) == 1 and isinstance(wanted[0], ByIndex | Between)
        rows = (is_one_range and self._expected_rows) or QUERY_FIRST_PAGE_ROWS
        begin, at_once = 0, 1
        while begin < len(wanted):
            parts = [replace(each, rows=rows) for each in wanted[begin : begin + at_once]]
            pages = self._reader.read_several(parts)
            for part, page in zip(parts, pages, strict=False):
                yield part, self._as_seen(page)
                if page.after is not None or page.place is not None:
                    yield from self._later_pages(part, page)
            begin += len(pages)
            at_once = min(4 * at_once, QUERY_PAGES_AT_ONCE)

    def _later_pages(self, first: _Paged, page: Page) -> Iterator[tuple[_Paged, Page]]:
        rows_requested = first.rows
        # The expected rows may need only one more, to rule out a tie.
        if first.rows != QUERY_FIRST_PAGE_ROWS:
            first = replace(first, rows=min(first.rows, 4))
        following = self._following(first, page, rows_requested)
        while (wanted := following) is not None:
            page = self._reader.read(wanted)
            rows_requested += wanted.rows
            following = self._following(wanted, page, rows_requested)
            if following is not None and rows_requested > LONG_READ_DOCUMENTS:
                self._reader.read_ahead(following)
            yield wanted, self._as_seen(page)

    def _as_seen(self, page: Page) -> Page:
        """The page as the statement must see it."""
        return page

    def _following(self, wanted: _Paged, page: Page, rows_requested: int) -> _Paged | None:
        """The request for the next page, if there is one."""
        if page.place is not None:  # Each document of an index needs a seek, so its pages stay small.
            return replace(wanted, place=page.place, rows=min(4 * wanted.rows, limits.QUERY_PAGE_ROWS))
        if page.after is None:
            return None
        rows_max = LONG_READ_PAGE_ROWS if rows_requested > LONG_READ_DOCUMENTS else limits.QUERY_PAGE_ROWS
        return replace(wanted, after=page.after, rows=min(4 * wanted.rows, rows_max))


class TableReader(Pager):
    """Fetches and decodes one table's documents. A `projection` works only with the JSON codec."""

    def __init__(
        self,
        wanted: Scan,
        reader: Reader,
        values: Codec,
        declaration: Declaration | None,
        indexes: IndexKeys,
        projection: Projection | None = None,
    ) -> None:
        super().__init__(reader)
        past = wanted.past
        self._of_revisions = isinstance(past, History) or (isinstance(past, Snapshot) and past.committed)
        if projection is not None and self._of_revisions:
            wanted = replace(wanted, members=members_in(projection.used))
        self._wanted = wanted
        self._values = values
        self._declaration = declaration
        self._indexes = indexes
        self._projection = projection
        self._first_members = wanted.members
        if projection is not None and isinstance(past, History):
            self._first_members = members_in(projection.first)
        self.has_read_set = True
        self.filled_by: Sql | None = None
        """If set, documents get the initial values of its columns."""
        self.dropped: frozenset[str] = frozenset()
        """The dropped columns whose old values documents must not show."""
        self.taken_keys: set[str] = set()
        """The keys looked up so far that belong to erased documents."""
        self._revisions = self._completed = 0
        """How many revisions the last history page had, and for how many the query read on-demand fields."""

    def all(self) -> Iterator[_Pair]:
        return self._documents([self._wanted])

    def containing(self, needle: Needle) -> Iterator[_Pair]:
        return self._documents([replace(self._wanted, needle=needle)])

    def in_period(self, period: Period) -> Iterator[_Pair]:
        return self._documents([replace(self._wanted, period=period)])

    def shapes(self, *, is_needed: bool) -> KeyShapes | None:
        past = self._wanted.past if isinstance(self._wanted.past, Snapshot) else None
        while True:  # Each request advances the node's scan of the keys.
            page = self._reader.read(SurveyKeys(self._wanted.table, past))
            if page.after is None or not is_needed:
                return page.shapes

    def between(self, wanted: KeyRange, spend: Callable[[int], None] | None) -> Iterator[_Pair]:
        whole = self._wanted
        first = Between(
            whole.table, wanted, is_scan=spend is None, past=whole.past, is_watched=whole.is_watched
        )
        for request, page in self.pages([first]):
            yield from self._decoded(request, page)
            if spend is not None:
                spend(page.count + page.skipped)

    def watch(self, wanted: Sequence[Range]) -> None:
        if self._wanted.past is None and self.has_read_set:
            found = filter(None, map(keys_of, wanted))
            # No key lies between a bound that is longer than a key and its start.
            watched = tuple(
                [KeyRange(each.low, (each.high or "")[:DOCUMENT_KEY_SIZE_BYTES_MAX]) for each in found]
            )
            self._reader.read(WatchKeys(self._wanted.table, watched))

    def has_field(self, name: Name, is_in: Callable[[Value], bool]) -> bool:
        return any(is_in(each) for _, each in self._documents([replace(self._wanted, field=name.text)]))

    def one(self, key: str) -> Iterator[_Pair]:
        return self._documents(self._with_key(key))

    def revisions(self, walk: RevisionWalk) -> Iterator[_Pair] | None:
        """A part of one document's history; None if the key is invalid, or the times may be out of order."""
        whole = self._wanted
        if not self._with_key(walk.key):
            return None
        if walk.by_time and not self._reader.read(TimesAscend(whole.table)).times_ascend:
            return None
        wanted = ByVersions(whole.table, walk.key, past=whole.past, members=whole.members)
        wanted = replace(wanted, oldest=walk.oldest, newest=walk.newest, descending=walk.descending)
        return self._documents([wanted])

    def within(self, index: str | None, wanted: Sequence[Range], descending: bool) -> Iterator[_Pair]:
        if index is not None:
            return self._documents(self._of_index(index, wanted, descending))
        if all(each.equal for each in wanted):
            return self._documents([part for each in wanted for part in self._with_key(each.equal[0])])
        return chain.from_iterable(map(self._within_keys, wanted))

    def in_any_order(self, index: str, wanted: Sequence[Range]) -> Iterator[_Pair]:
        """The documents in ranges of an index, by a scan if that costs less."""
        parts = self._of_index(index, wanted, descending=False)
        if self._of_revisions:
            return self._documents(parts)
        return chain.from_iterable(self._by_index_or_scan(index, parts, wanted))

    def _by_index_or_scan(
        self, index: str, parts: Sequence[ByIndex], wanted: Sequence[Range]
    ) -> Iterator[Iterable[_Pair]]:
        seen: set[str] = set()
        pages = self.pages(parts)
        for request, page in pages:
            yield self._decoded(request, page)
            seen.update([key for key, _ in page.documents])
            if len(seen) < LONG_READ_DOCUMENTS:
                continue
            if self._prefers_scan(parts, request, page):
                # Filter by the index ranges first: evaluating other documents could fail or warn.
                fields = max(len(each.equal) + (each.span != ranges.ANY) for each in wanted)
                layout = self._indexes.layout(index, max(fields, 1))
                for own, found in self.pages([self._wanted]):
                    yield self._decoded(own, _within_index(found, layout, parts, seen))
            else:
                yield from (self._decoded(*each) for each in pages)
            return

    def _prefers_scan(self, parts: Sequence[ByIndex], last: ByIndex, page: Page) -> bool:
        """Whether a table scan costs less than reading the remaining index ranges of `parts`.

        `last` is the latest request, and `page` its response.
        """
        spans = [(each.low, each.high) for each in parts]
        rest = spans[spans.index((last.low, last.high)) + (page.place is None) :]
        past = last.past if isinstance(last.past, Snapshot) else None
        question = WeighRanges(last.table, last.index, tuple(rest), page.place or b"", past)
        return bool(rest) and self._reader.read(question).prefers_scan

    def _of_index(self, index: str, wanted: Sequence[Range], descending: bool) -> list[ByIndex]:
        entries = entries_in(wanted, self._indexes.declared(index), INDEX_VALUES_SIZE_BYTES_MAX)
        whole = self._wanted
        return [
            ByIndex(
                whole.table,
                index,
                low,
                high,
                descending,
                past=whole.past,
                members=whole.members,
                is_watched=whole.is_watched,
            )
            for low, high in (entries[::-1] if descending else entries)
        ]

    def _by_key(self, key: str, version: int | None = None) -> ByKey:
        whole = self._wanted
        return ByKey(whole.table, key, version, past=whole.past, members=whole.members)

    def _with_key(self, key: Value) -> list[ByKey]:
        """The request for a document with this key; none for an invalid key."""
        return [self._by_key(key)] if type(key) is str and is_key(key) else []

    def _within_keys(self, wanted: Range) -> Iterator[_Pair]:
        keys = keys_of(wanted)
        if keys is None:
            return
        after = ""
        is_history = isinstance(self._wanted.past, History)  # Its pages ignore the prefix.
        if keys.low != ("" if is_history else keys.prefix):
            after = history_after(keys.low) if is_history else keys.low
            yield from self.one(keys.low)
        for key, document in self._documents([replace(self._wanted, after=after, prefix=keys.prefix)]):
            if keys.high is not None and key > keys.high:
                return
            yield key, document

    def _documents(self, wanted: Sequence[DocumentRead]) -> Iterator[_Pair]:
        return chain.from_iterable(self._decoded(*each) for each in self.pages(wanted))

    def _as_seen(self, page: Page) -> Page:
        if (sql := self.filled_by) is not None:
            return replace(page, documents=[(key, filled(sql, payload)) for key, payload in page.documents])
        if self.dropped:
            marks, whole = [encode(each) + b":" for each in self.dropped], self._wanted
            if keys := [key for key, payload in page.documents if any(each in payload for each in marks)]:
                past = whole.past if isinstance(whole.past, Snapshot) else None
                current = self._reader.read(WithoutDropped(whole.table, keys, self.dropped, past))
                return replace(page, documents=[*dict(page.documents + current.documents).items()])
        return page

    def _following(self, wanted: _Paged, page: Page, rows_requested: int) -> _Paged | None:
        completes_many = self._completed * COMPLETION_REVISIONS > self._revisions
        members = self._wanted.members if completes_many else self._first_members
        return super()._following(replace(wanted, members=members), page, rows_requested)

    def _decoded(self, wanted: DocumentRead | Between, page: Page) -> Iterable[_Pair]:
        if page.is_key_taken and isinstance(wanted, ByKey):
            self.taken_keys.add(wanted.key)
        declaration = page.declarations[0] if page.declarations else self._declaration
        if self._projection is None:
            return self._whole(page, declaration)
        if not self._of_revisions:
            found = read_page([each for _, each in page.documents], declaration, self._projection)
        elif self._first_members == self._wanted.members:
            found = read_revisions(page, declaration, self._projection)
        else:
            self._revisions, self._completed = page.count, 0
            if wanted.members == self._first_members:
                first = self._projection.first
                found, completion = read_revisions(page, declaration, Projection(first, first)), self._request
            else:
                used = self._projection.used
                found, completion = read_revisions(page, declaration, Projection(used, used)), self._count
            for each in found:
                each[COMPLETION] = completion
        return zip([key for key, _ in page.documents], found, strict=True)

    def _whole(self, page: Page, declaration: Declaration | None) -> Iterator[_Pair]:
        if self._of_revisions:
            several = [page.declarations[place] for place in page.declared_by]
            return (
                (key, self._values.revision(each, page.outlines, declared))
                for (key, each), declared in zip(page.documents, several or repeat(declaration), strict=False)
            )
        found = self._values.documents([each for _, each in page.documents], declaration)
        return zip([key for key, _ in page.documents], found, strict=True)

    def _count(self, revision: Value) -> None:
        self._completed += 1

    def _request(self, revision: Value) -> None:
        """Fetch a revision again to fill in, in place, the fields that the first read omitted."""
        self._count(revision)
        metadata = revision["metadata"]
        page = self._reader.read(self._by_key(metadata["id"], metadata["version"]))
        ((_, whole),) = self._whole(page, page.declarations[0] if page.declarations else self._declaration)
        revision.clear()
        revision.update(whole)


def is_key(text: str) -> bool:
    try:
        check_document_key(text)
    except InvalidName:
        return False
    return True


def _within_index(page: Page, layout: Layout, parts: Sequence[ByIndex], seen: Container[str]) -> Page:
    """Filter a scan's page to the documents that are in the ascending index ranges and not in `seen`."""
    lows = [each.low for each in parts]
    keys = keys_in(layout, [payload for _, payload in page.documents])
    places = {key: bisect_right(lows, key) - 1 for key in {*keys}}
    inside = {key for key, at in places.items() if at >= 0 and (not parts[at].high or key < parts[at].high)}
    found = [
        each for each, key in zip(page.documents, keys, strict=True) if key in inside and each[0] not in seen
    ]
    return replace(page, documents=found)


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
