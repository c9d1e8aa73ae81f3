"""Counts the documents that a statement reads, limits its scans, and looks for fields that it misses."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from node.query.missed import MissedFieldCheck
from node.query.pages import Between, ByIndex, ByKey, Page, Reader, Scan, WalkChanges, Wanted

_Counted = ByKey | ByIndex | Scan | Between | WalkChanges


class IndexMissing(Exception):
    """The table is too large for a scan that an index would avoid."""


class CountedPages(Reader):
    """One statement's reads of its tables."""

    def __init__(
        self,
        reader: Reader,
        before_read: Callable[[], None],
        missed: MissedFieldCheck | None,
        missing_indexes: Mapping[str, str],
        scanned_max: int | None,
        warn: Callable[[str], None] | None,
    ) -> None:
        """`missing_indexes` maps a table to the statement that creates its missing index.

        Scanning more than `scanned_max` documents of such a table calls `warn`, or raises IndexMissing if
        `warn` is None.
        """
        self._reader, self._before_read, self._missed = reader, before_read, missed
        self._missing_indexes = missing_indexes
        self._scanned_max = scanned_max
        self._warn = warn
        self._scanned: dict[str, int] = defaultdict(int)
        self.documents_read: dict[tuple[str, str | None], int] = defaultdict(int)
        """Documents read, by table and index."""

    def read(self, wanted: Wanted) -> Page:
        return self.read_several([wanted])[0]

    def read_several(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        self._before_read()
        pages = self._reader.read_several(wanted)
        for each, page in zip(wanted, pages, strict=False):
            if self._missed is not None:
                self._missed.examine(each, page)
            if isinstance(each, _Counted):
                self._count(each, page.count + (page.skipped if isinstance(each, Scan) else 0))
        return pages

    def read_ahead(self, wanted: Wanted) -> None:
        self._reader.read_ahead(wanted)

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
