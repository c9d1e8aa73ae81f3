"""Read documents through an index, correcting its order where ORDER BY differs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from heapq import heappop, heappush, merge
from itertools import chain, groupby, islice
from typing import Any, NamedTuple, Protocol, cast

from msgspec import structs

from stele.format import index_keys
from stele.query.execute.run import Documents, Row, Run, Table
from stele.query.plan.access_path import Access, Ordered
from stele.query.plan.past import Period
from stele.query.plan.terms import KEY, Steps, is_quoted
from stele.query.syntax.schema import path_of
from stele.query.values import ranges
from stele.query.values.indexed import ANYTHING, NUMBER_TEXTS, Contents, IndexField, TimeTexts
from stele.query.values.key_ranges import KeyRange, KeyShapes
from stele.query.values.model import MISSING, Value, as_time, is_known, is_number
from stele.query.values.names import fold, in_other_case
from stele.query.values.needles import Needle
from stele.query.values.number_texts import ANY_SHAPE
from stele.query.values.order import ABSENT, ARRAY, TEXT, order_key, sort_key
from stele.query.values.ranges import Range, Span
from stele.query.values.timestamps import Timestamp

_Pair = tuple[str, Value]

_PLAIN = Contents()
_KEYS = Contents(TimeTexts(), has_digit_texts=True, kinds=1 << TEXT)
_COLLECTIONS = Span((ARRAY,), (ABSENT,))
_OF_KINDS = [ranges.like_type(each()) for each in (bool, int, str, list, dict)]
_NO_NUMBER_TEXTS = [Span((), NUMBER_TEXTS.low), Span(NUMBER_TEXTS.high, ranges.ANY.high)]


class Indexes(Protocol):
    """What a node knows of a table's indexes."""

    def fields(self, index: str) -> Sequence[IndexField]: ...

    def hold(self, index: str) -> bool:
        """Try to make `index` readable for an AS OF query on past data. Returns whether that succeeded."""
        ...

    def is_watched(self, index: str) -> bool:
        """Whether a transaction reads the index."""
        ...

    def watch(self, index: str, wanted: Sequence[Range]) -> None:
        """Add ranges to the transaction's read set, without reading them."""
        ...


class Keys(Protocol):
    """A node's access to the keys of a table."""

    def shapes(self, *, is_needed: bool) -> KeyShapes | None:
        """The summary of the keys. None if it needs a scan of the keys, unless it `is_needed`."""
        ...

    def between(self, wanted: KeyRange, spend: Callable[[int], None] | None) -> Documents:
        """Read a range. `spend` gets the number of keys that each page has examined.

        Without `spend`, the read counts as a scan.
        """
        ...

    def watch(self, wanted: Sequence[Range]) -> None:
        """Add ranges of document keys to the transaction's read set, without reading them."""
        ...


class RevisionWalk(NamedTuple):
    """The versions of one document from `oldest` to `newest`. `by_time`: their times must be in order."""

    key: Value
    oldest: int
    newest: int
    descending: bool
    by_time: bool


class IndexedTable(Table):
    """A table whose indexes a node can read."""

    indexes: Indexes
    in_any_order: Callable[[str, Sequence[Range]], Documents] | None = None
    """Reads the documents in ranges of an index, unordered, using a table scan if that is cheaper."""
    count_entries: Callable[[str, Sequence[index_keys.Range]], int | None] | None = None
    """Counts the entries in sorted, disjoint ranges of an index. Returns None if documents must be read."""
    count_up_to: Callable[[str, Sequence[Range], int], int | None] | None = None
    """Estimates the entries in ranges of an index, up to a cap. This is no read. Returns None if unknown."""
    revisions: Callable[[RevisionWalk], Documents | None] | None = None
    """Reads a part of a history. Returns None if the whole history must be read."""
    in_period: Callable[[Period], Documents] | None = None
    """Scans a history, but may skip revisions outside a period."""
    keys: Keys | None = None
    containing: Callable[[Needle], Documents] | None = None
    """Scans the table, but may skip documents that do not contain a string."""
    expect: Callable[[int], None] | None = None
    """Announces how many documents will probably suffice."""
    is_watched = True
    unwatched: Callable[[], Table]
    """Returns a view whose reads of indexes and ranges of keys do not enter the transaction's read set."""


def documents_of(table: Table, access: Access, row: Row, *, in_any_order: bool = False) -> Documents:
    """Read the documents of an access path."""
    if access.arms:
        return distinct(chain.from_iterable(documents_of(table, arm, row) for arm in access.arms))
    if access.index is None:
        return table.within(None, key_ranges(access, row), descending=False)
    if not isinstance(table, IndexedTable):
        raise TypeError(f"the plan reads index {access.index.name!r}, and the table has none")
    name = access.index.name
    fields = table.indexes.fields(name)
    wanted = ranges_of(access, row, fields)

    def read(part: Sequence[Range]) -> Documents:
        return table.within(name, part, descending=access.descending)

    if table.is_watched and table.indexes.is_watched(name):
        table.indexes.watch(name, _unread(access, row, fields, wanted))
    if in_any_order and table.in_any_order is not None:
        return table.in_any_order(name, wanted)
    return _OrderedReader(access, fields, read).documents(wanted, row[0]) if access.order else read(wanted)


def ranges_of(access: Access, row: Row, fields: Sequence[IndexField]) -> list[Range]:
    return [Range()] if access.ranges is None else access.ranges(row, fields)


def narrowed(access: Access, span: Span) -> Access:
    """Restrict an ordered access, where possible, to a span of its first ORDER BY field."""
    place = access.order[0].place
    return replace(access, ranges=lambda row, fields: _part(ranges_of(access, row, fields), place, [span]))


def in_order_of(access: Access, documents: Documents) -> Documents:
    """Sort documents as `access` reads them."""
    paths = [] if access.index is None else map(path_of, access.index.fields)
    fields = [tuple([(name, False) for name in path]) for path in paths]

    def place(pair: _Pair) -> tuple[Any, ...]:
        return place_in_order(access, pair), [order_key(_at(pair[1], each)) for each in fields], pair[0]

    found = [*documents]
    return found if len(found) == 1 else sorted(found, key=place, reverse=access.descending)


def key_ranges(access: Access, row: Row) -> list[Range]:
    """The ranges of document keys that an access without an index reads."""
    return ranges_of(access, row, [IndexField("", lambda _: _KEYS)])


def watch_all(table: IndexedTable, index: str, access: Access, row: Row) -> None:
    """Give a transaction the read set that it would get by reading all documents of `access`."""
    if table.indexes.is_watched(index):
        fields = table.indexes.fields(index)
        wanted = ranges_of(access, row, fields)
        table.indexes.watch(index, [*wanted, *_unread(access, row, fields, wanted)])


def instead_of(table: IndexedTable, access: Access, row: Row) -> IndexedTable:
    """The table in which to look for documents of `access` in another way, with the read set of `access`."""
    if access.index is None or not table.indexes.is_watched(access.index.name):
        return table
    watch_all(table, access.index.name, access, row)
    return cast("IndexedTable", table.unwatched())


def distinct(documents: Documents) -> Documents:
    seen: set[str] = set()
    for key, document in documents:
        if key not in seen:
            seen.add(key)
            yield key, document


class _Watched(IndexField):
    """A field of a read set. It omits nulls, or each new document without the field would be a conflict."""

    def dead_ends(self) -> list[Span]:
        return []


def _unread(access: Access, row: Row, fields: Sequence[IndexField], wanted: Sequence[Range]) -> list[Range]:
    """Index ranges that were not read, but must be in the transaction's read set to detect conflicts.

    They were skipped because of the value types now in the index. A concurrent write of another type, such as
    a numeric string, could change the result.
    """
    widest = ranges_of(access, row, [_Watched(each.declared, lambda _: ANYTHING) for each in fields])
    read = {(order_key([*equal]), span) for equal, span in wanted}
    found = [each for each in widest if (order_key([*each.equal]), each.span) not in read]
    for number, each in enumerate(access.order):
        if each.path != KEY and not _is_by_value(each, fields):
            # LIMIT ends the read set at the last document read, and a new value may sort before it.
            is_first = number == 0 and not is_quoted(each.steps)
            found += _part(widest, each.place, [NUMBER_TEXTS, _COLLECTIONS]) if is_first else widest
    return found


def _is_by_value(field: Ordered, fields: Sequence[IndexField]) -> bool:
    return fields[field.place].declared in ("number", "time") and not is_quoted(field.steps)


class _OrderedReader:
    """Yields an index's documents in ORDER BY order, re-sorting the values whose index order differs."""

    def __init__(
        self, access: Access, fields: Sequence[IndexField], read: Callable[[Sequence[Range]], Documents]
    ) -> None:
        self._access = access
        self._fields = fields
        self._read = read
        self._first = access.order[0]
        self._key = partial(place_in_order, access)

    def documents(self, wanted: Sequence[Range], run: Run) -> Documents:
        fixed = self._access.fixed_fields
        loose = [each for each in wanted if len(each.equal) < fixed]
        wanted = [each for each in wanted if len(each.equal) >= fixed]
        first, *later = [self._contents(each, wanted) for each in self._access.order]
        run.doubts_order |= bool(loose) or ANY_SHAPE in [each.number_shape for each in (first, *later)]
        run.doubts_order |= any(self._is_mixed(each, wanted) for each in self._access.order)
        run.doubts_order |= any(map(self._has_dead_ends, self._access.order))
        sorts_ties = any(map(_misplaces, later))
        if not (loose or sorts_ties or _misplaces(first)):
            return self._read(wanted)
        apart = dict(chain(self._read(loose), self._strays(wanted, first)))
        times = first.times if first.misplaces_times else None

        def rest(part: Sequence[Range], *, are_times: bool) -> Iterator[_Pair]:
            for each in self._read(part):
                if each[0] not in apart and are_times == (times is not None and self._time(each) is not None):
                    yield each

        place, streams = self._first.place, [self._sorted([*apart.items()])]
        if times is not None:
            found = rest(_part(wanted, place, [NUMBER_TEXTS]), are_times=True)
            streams.append(self._with_sorted_ties(self._by_instant(found, times.disorder_ns)))
            if not first.has_digit_texts:
                signs = Span(NUMBER_TEXTS.low, order_key("0"))
                wanted = _part(wanted, place, [*_NO_NUMBER_TEXTS, signs])
        found = rest(wanted, are_times=False)
        streams.append(self._with_sorted_ties(found) if sorts_ties else found)
        return merge(*streams, key=self._key, reverse=self._access.descending)

    def _contents(self, field: Ordered, wanted: Sequence[Range]) -> Contents:
        """The kinds of values in a field that can make the index order differ from ORDER BY."""
        if field.path == KEY or _is_by_value(field, self._fields):
            return _PLAIN
        held = self._fields[field.place]
        if field.key is not sort_key and not held.declared:  # Texts sort by their characters, as the index.
            return _PLAIN
        if held.declared in ("number", "time"):
            return Contents(has_other_case=held.contents(True).has_other_case)
        found = held.contents(False)
        if found is ANYTHING and field is self._first and not is_quoted(field.steps):
            # Probe the index first: plain numbers and words need not wait for a survey of the table.
            unusual = self._read(_part(wanted, field.place, [NUMBER_TEXTS, _COLLECTIONS]))
            if next(iter(unusual), None) is None:
                return _PLAIN
        found = held.contents(True)
        return found if is_quoted(field.steps) else structs.replace(found, has_other_case=False)

    def _has_dead_ends(self, field: Ordered) -> bool:
        is_nested = field.is_checked and len(field.path) > 1
        return is_nested and self._fields[field.place].contents(True).has_dead_ends

    def _is_mixed(self, field: Ordered, wanted: Sequence[Range]) -> bool:
        """Whether the ranges may have values of several types in a field."""
        if field.path == KEY or not field.is_checked:
            return False
        contents = self._fields[field.place].contents(False)
        kinds = [each for each in _OF_KINDS if contents.within([each])] if contents.is_mixed else []
        # Statistics also describe other ranges, and documents that have changed since.
        return sum(any(islice(self._read(_part(wanted, field.place, [each])), 1)) for each in kinds) > 1

    def _strays(self, wanted: Sequence[Range], contents: Contents) -> Iterator[_Pair]:
        """Yield the documents that the index orders differently from ORDER BY.

        An example is an Ion number that is stored, and thus indexed, as a string.
        """
        steps, place = self._first.steps, self._first.place
        if contents.has_other_case:
            folded = tuple([(name, False) for name, _ in steps])
            for each in self._read(wanted):
                if _at(each[1], steps) is not (held := _at(each[1], folded)) and is_known(held):
                    yield each
        if contents.has_ion_numbers:
            found = self._read(_part(wanted, place, [NUMBER_TEXTS]))
            yield from (each for each in found if is_number(_at(each[1], steps)))
        if contents.has_inner_texts:
            yield from self._read(_part(wanted, place, [_COLLECTIONS]))

    def _by_instant(self, documents: Iterator[_Pair], disorder_ns: int) -> Iterator[_Pair]:
        """Sort documents by time, given that they are at most `disorder_ns` out of order."""
        sign = -1 if self._access.descending else 1
        waiting: list[tuple[int, str, Value]] = []
        for each in documents:
            at_ns = sign * (self._time(each) or 0)
            heappush(waiting, (at_ns, *each))
            while waiting[0][0] < at_ns - disorder_ns:
                yield heappop(waiting)[1:]
        while waiting:
            yield heappop(waiting)[1:]

    def _time(self, pair: _Pair) -> int | None:
        """The document's first ORDER BY field in nanoseconds, if it is a time string; otherwise None."""
        found = as_time(_at(pair[1], self._first.steps))
        return found.instant_ns if type(found) is Timestamp else None

    def _with_sorted_ties(self, documents: Iterator[_Pair]) -> Iterator[_Pair]:
        for _, tied in groupby(documents, key=lambda each: self._first.key(_at(each[1], self._first.steps))):
            yield from self._sorted([*tied])

    def _sorted(self, documents: list[_Pair]) -> Iterator[_Pair]:
        return iter(sorted(documents, key=self._key, reverse=self._access.descending))


def place_in_order(access: Access, pair: _Pair) -> list[Any]:
    """The sort key of a (key, document) pair under the ORDER BY fields in `access.order`."""
    key, document = pair
    return [key if each.path == KEY else each.key(_at(document, each.steps)) for each in access.order]


def _misplaces(contents: Contents) -> bool:
    return (
        contents.misplaces_times
        or contents.has_ion_numbers
        or contents.has_inner_texts
        or contents.has_other_case
    )


def _part(wanted: Sequence[Range], place: int, spans: Sequence[Span]) -> list[Range]:
    """Narrow index ranges, where possible, to entries whose field number `place` lies in `spans`."""
    found: list[Range] = []
    for each in wanted:
        if len(each.equal) == place:
            found += [Range(each.equal, span) for span in ranges.intersection([each.span], spans)]
        elif len(each.equal) < place or any(
            low <= order_key(each.equal[place]) < high for low, high in spans
        ):
            found.append(each)
    return found


def _at(value: Value, steps: Steps) -> Value:
    for name, is_exact in steps:
        if type(value) is not dict:
            return MISSING
        value = (
            value[name]
            if name in value
            else MISSING
            if is_exact
            else in_other_case(value, fold(name), MISSING)
        )
    return value
