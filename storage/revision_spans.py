"""Divides the revisions of a table into spans of keys and blocks, without decoding them."""

from __future__ import annotations

from bisect import bisect_left
from itertools import islice

from stele.format.names import is_table_id, table_number
from stele.wire.inventory import RevisionSpan
from storage import keys, limits, rows
from storage.scans import LEAF_MAX
from storage.store import Store
from storage.view import RevisionPlace, View

SPAN_READS_MAX = 32
SPAN_SIZE_BYTES_MAX = 16 << 20
"""Reads of `limits.SCAN_LIMIT_MAX` rows, and their size, in one page of spans: about a second of a
statement."""

_READ_SIZE_BYTES_MAX = 1 << 20
_SUFFIX_AT = -keys.REVISION_SUFFIX_SIZE_BYTES


class SpanPage:
    """The rows after a revision, by key and newest first. Call `read` until it is full."""

    def __init__(
        self, store: Store, view: View, table: str, prefix: str, from_seq: int, after: RevisionPlace | None
    ) -> None:
        """`table` is a name or an id. Raises TableUnknown."""
        view.check_table(table)
        info = None if is_table_id(table) else view.table(table)
        self._store, self._view = store, view
        number = table_number(table if info is None else info.id)
        self._base = keys.revisions_of_table(store.machine.ledgers[view.ledger].number, number)
        self._start = self._base + prefix.encode()
        self._end = keys.end_of(self._start)
        self._continued_end = self._start
        """The end of the rows of the document that an earlier page has begun."""
        if after is not None:
            stem = self._base + after.key.encode() + b"\0"
            self._start = stem + keys.revision_suffix(after.seq, after.leaf_index) + b"\0"
            self._continued_end = keys.end_of(stem)
        self._newest = keys.revision_suffix(view.seq, LEAF_MAX)
        self._oldest = keys.revision_suffix(from_seq, 0)
        self._places: list[bytes] = []
        self._live: list[bytes] = []
        self._reads_left, self._size_bytes_left = SPAN_READS_MAX, SPAN_SIZE_BYTES_MAX
        self._is_last = False

    @property
    def is_full(self) -> bool:
        return self._is_last or not self._reads_left or self._size_bytes_left <= 0

    def read(self) -> None:
        """Read more rows, for about a millisecond. Raises LedgerUnknown and LedgerReplaced."""
        self._store.check_identity(self._view.ledger, self._view.ledger_id)
        places, live = self._places, self._live
        size_bytes, size_bytes_max = 0, min(self._size_bytes_left, _READ_SIZE_BYTES_MAX)
        wanted = len(places) + limits.SCAN_LIMIT_MAX
        walk = self._store.engine.walk(places[-1] + b"\0" if places else self._start, self._end)
        for place, row in islice(walk, limits.SCAN_LIMIT_MAX):
            places.append(place)
            if rows.is_live(row) and self._newest <= place[_SUFFIX_AT:] <= self._oldest:
                live.append(place)
            size_bytes += len(place) + len(row)
            if size_bytes >= size_bytes_max:
                break
        self._is_last = size_bytes < size_bytes_max and len(places) < wanted
        self._reads_left -= 1
        self._size_bytes_left -= size_bytes

    def spans(self) -> tuple[list[RevisionSpan], RevisionPlace | None]:
        """The spans of the contents from block `from_seq` to the view's, and the `after` of the next page.

        A document that may have revisions in other pages has a span of its own, whose blocks exclude them.
        """
        places, live, after = self._places, self._live, None
        if not self._is_last:
            stem = places[-1][:_SUFFIX_AT]
            last = places[-1]
            if others := bisect_left(places, stem):
                # Leave the last document to the next page, because it may have many more revisions.
                last, live = places[others - 1], live[: bisect_left(live, stem)]
            after = RevisionPlace(self._key(last), *keys.place_of(last[_SUFFIX_AT:]))
        continued = bisect_left(live, self._continued_end)
        return [self._span(part) for part in (live[:continued], live[continued:]) if part], after

    def _span(self, places: list[bytes]) -> RevisionSpan:
        suffixes = [each[_SUFFIX_AT:] for each in places]
        first_seq, last_seq = keys.place_of(max(suffixes))[0], keys.place_of(min(suffixes))[0]
        return RevisionSpan(self._key(places[0]), self._key(places[-1]), first_seq, last_seq)

    def _key(self, place: bytes) -> str:
        return place[len(self._base) : _SUFFIX_AT - 1].decode()
