"""Reads the pages of a statement from storage: from a view, or through a transaction. Nothing here waits."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import inf

from msgspec.json import encode
from msgspec.structs import replace

from node import limits
from node.ledger.transaction import Transaction
from node.query.pages import (
    Between,
    ByIndex,
    ByKey,
    CountEntries,
    HasTarget,
    Page,
    Scan,
    SurveyIndex,
    SurveyKeys,
    Total,
    WatchKeys,
    WatchRanges,
)
from stele.format.index_keys import Range
from storage.index.reading import IndexRange
from storage.view import Revision, View

Stored = ByKey | ByIndex | Scan | Between | HasTarget | SurveyKeys | SurveyIndex | WatchKeys | WatchRanges

Part = tuple[int, int] | None
"""A part of a count and a sum; None if the documents must be read instead."""


def stored_page(view: View, transaction: Transaction | None, wanted: Stored) -> Page:
    """Read a page as of `view`, ignoring the request's `past`. A transaction adds it to its read set."""
    table = wanted.table
    match wanted:
        case ByKey():
            return _by_key(view, transaction, wanted)
        case ByIndex():
            return _by_index(view, transaction, wanted)
        case Between():
            part = table, wanted.keys, wanted.after, wanted.rows, limits.QUERY_PAGE_SIZE_BYTES
            documents, after, skipped = (
                transaction.between(*part, remembers=wanted.is_watched)
                if transaction
                else view.between(*part)
            )
            return Page(documents, after, skipped=skipped)
        case SurveyKeys():
            keys = view.key_survey(table)
            if keys is None or keys.after is not None:
                return Page([], None if keys is None else "")
            return Page(
                [], shapes=(keys if transaction is None else transaction.with_keys(table, keys)).shapes
            )
        case WatchKeys():
            if transaction is not None:
                for each in wanted.ranges:
                    transaction.remember_between(table, each.low, each.high)
            return Page([])
        case WatchRanges():
            watch_ranges(transaction, table, wanted.index, wanted.ranges)
            return Page([])
        case Scan():
            return with_field(_scanned(view, transaction, wanted), wanted.field)
        case HasTarget():
            return Page([], has_key=_has_target(view, transaction, table, wanted.key))
        case SurveyIndex():
            survey = view.index_survey(table, wanted.index, wanted.rows)
            if survey is None or survey.after is not None:
                return Page([], None if survey is None else "")
            if transaction is not None:
                survey = transaction.with_writes(table, wanted.index, survey)
            return Page([], contents=survey.contents)


def _by_key(view: View, transaction: Transaction | None, wanted: ByKey) -> Page:
    if transaction is None:
        stored = view.get(wanted.table, wanted.key)
        return Page([(wanted.key, stored.payload)] if stored is not None and has_content(stored) else [])
    found = transaction.get(wanted.table, wanted.key)
    if found is None:
        return Page([], is_key_taken=transaction.is_key_taken(wanted.table, wanted.key))
    return Page([(found.key, found.payload)])


def _by_index(view: View, transaction: Transaction | None, wanted: ByIndex) -> Page:
    if transaction is None:
        documents, place = view.index_contents(wanted.table, wanted.index, *index_range_of(wanted))
        return Page(documents, place=place)
    page = transaction.index_range(
        wanted.table, wanted.index, *index_range_of(wanted), remembers=wanted.is_watched
    )
    if len(page.documents) == 1 and wanted.is_watched:
        transaction.remember_found(wanted.table, page.documents[0].key)
    return Page([(each.key, each.payload) for each in page.documents], place=page.after)


def _scanned(view: View, transaction: Transaction | None, wanted: Scan) -> Page:
    part = wanted.after, wanted.rows, limits.QUERY_PAGE_SIZE_BYTES
    if transaction is not None:
        return Page(*transaction.contents(wanted.table, wanted.prefix, *part, remembers=wanted.field is None))
    if not wanted.needle:
        return Page(*view.contents(wanted.table, wanted.prefix, *part))
    documents, after, skipped = view.containing(wanted.table, wanted.needle, *part)
    return Page(documents, after, skipped=skipped)


def _has_target(view: View, transaction: Transaction | None, table: str, key: str) -> bool:
    # The commit checks references again, so a concurrent update of the target is no conflict.
    target = view.get(table, key)
    if target is not None and target.op == "put":
        return transaction is None or not transaction.reverses(table, key, target.payload)
    return bool(transaction and transaction.get(table, key))


def watch_ranges(
    transaction: Transaction | None, table: str, index: str, ranges: Sequence[tuple[bytes, bytes]]
) -> None:
    if transaction is not None:
        for low, high in ranges:
            transaction.remember_index(table, index, low, high, None, descending=False)


def addends(view: View, transaction: Transaction | None, wanted: Total | CountEntries) -> Iterator[Part]:
    """Count and sum disjoint, sorted ranges of an index, in short steps."""
    table, index, ranges = wanted.table, wanted.index, wanted.ranges
    if isinstance(wanted, Total):
        own = None if transaction is None else transaction.index_totals(table, index, ranges)
        yield from own or (view.index_total(table, index, *each) for each in ranges)
    elif wanted.most is None and transaction is not None and transaction.writes_to(table):
        yield None
    else:
        left = inf if wanted.most is None else wanted.most
        for count in view.index_counts(table, index, [Range(*each) for each in ranges]):
            yield None if count is None else (count, 0)
            if (left := left - (count or 0)) <= 0:
                return


def total_page(parts: Sequence[Part]) -> Page:
    if len(known := [*filter(None, parts)]) < len(parts):
        return Page([])
    return Page([], total=(sum([count for count, _ in known]), str(sum([units for _, units in known]))))


def has_content(revision: Revision) -> bool:
    return revision.op == "put" and revision.erased_by is None


def with_field(page: Page, name: str | None) -> Page:
    """The page without the documents that cannot have a field of this name."""
    if name is None:
        return page
    member = encode(name).lower() + b":"
    return replace(page, documents=[each for each in page.documents if member in each[1].lower()])


def index_range_of(wanted: ByIndex) -> tuple[IndexRange, int, int]:
    """Return (index range to read, most rows in a page, most bytes in a page)."""
    span = IndexRange(wanted.low, wanted.high, wanted.place, wanted.descending)
    return span, wanted.rows, limits.QUERY_PAGE_SIZE_BYTES
