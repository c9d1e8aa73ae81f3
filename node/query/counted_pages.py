"""Passes on a statement's requests for documents, counts the documents, and limits scans."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from msgspec.json import encode
from msgspec.structs import replace

from node.query.pages import Between, ByIndex, ByKey, Page, ReadPages, Scan, Wanted, WithoutDropped
from stele.query.plan.past import Snapshot
from stele.rules.initial_values import filled
from stele.rules.sql import Sql


class IndexMissing(Exception):
    """The table is too large for a scan that an index would avoid."""


class CountedPages:
    """One statement's reads of documents. The arguments are those of `Tables`."""

    def __init__(
        self,
        ask: ReadPages,
        missing_indexes: Mapping[str, str],
        scanned_max: int | None,
        warn: Callable[[str], None] | None,
    ) -> None:
        self._ask = ask
        self._missing_indexes = missing_indexes
        self._scanned_max = scanned_max
        self._warn = warn
        self._scanned: dict[str, int] = defaultdict(int)
        self.taken_keys: dict[str, set[str]] = defaultdict(set)
        self.documents_read: dict[tuple[str, str | None], int] = defaultdict(int)
        """Documents read, by table and index."""

    def read_pages(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        pages = self._ask(wanted)
        for each, page in zip(wanted, pages, strict=False):
            self._count(each, page.count + (page.skipped if isinstance(each, Scan) else 0))
            if page.is_key_taken and isinstance(each, ByKey):
                self.taken_keys[each.table].add(each.key)
        return pages

    def read_filled(self, sql: Sql | None, wanted: Sequence[Wanted]) -> Sequence[Page]:
        return [
            replace(page, documents=[(key, filled(sql, payload)) for key, payload in page.documents])
            for page in self.read_pages(wanted)
        ]

    def read_current(self, scan: Scan, names: frozenset[str], wanted: Sequence[Wanted]) -> Sequence[Page]:
        """Read pages without the old values of the dropped columns with these names."""
        pages, marks = [*self.read_pages(wanted)], [encode(each) + b":" for each in names]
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


def _reads_all(wanted: Wanted) -> bool:
    """Whether a request belongs to a full scan of a table's current documents, directly or by index."""
    if isinstance(wanted, ByIndex):
        return not (wanted.low or wanted.high or wanted.past)
    if isinstance(wanted, Between):
        return wanted.is_scan and not wanted.past
    return isinstance(wanted, Scan) and not (wanted.prefix or wanted.past)
