"""What a transaction's buffered writes add to reads of its snapshot.

An overlay is made when a read first needs it. A write or a rollback marks its key as stale, and the next read
catches up with the stale keys. So a read costs what it finds, and a write is decoded once for each overlay.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence

from stele.rules.errors import RuleBroken
from stele.rules.index_layout import Document, Layout, keys_in
from stele.rules.provable import Provable
from storage.index.definition import surveyed
from storage.index.survey import Survey
from storage.key_survey import KeySurvey

Payloads = Mapping[str, bytes | None]
"""The last write of each key of a table. None is a delete."""


class Overlay:
    """Data that is derived from `payloads`, and is up to date except for the keys in `stale`."""

    def __init__(self, payloads: Payloads) -> None:
        self.stale = set(payloads)
        self.size_bytes = 0
        """The size of the index entries that it keeps."""
        self._payloads = payloads

    def _take_stale(self) -> list[str]:
        keys = sorted(self.stale)
        self.stale.clear()
        return keys


class Ordered(Overlay):
    """The written documents in the order of an index; without `layout`, in the order of their keys."""

    def __init__(self, payloads: Payloads, layout: Layout | None = None) -> None:
        super().__init__(payloads)
        self._layout = layout
        self._entries: list[tuple[bytes, str]] = []
        self._places: dict[str, bytes] = {}

    def between(
        self, low: bytes, high: bytes, *, descending: bool = False
    ) -> Iterator[tuple[bytes, str, bytes]]:
        """Yield index entry, key and document where low <= entry < high. An empty `high` is no bound."""
        if self.stale:
            self._catch_up()
        found = _positions(self._entries, low, high)
        for position in reversed(found) if descending else found:
            place, key = self._entries[position]
            yield place, key, self._payloads[key] or b""

    def _catch_up(self) -> None:
        puts = {key: payload for key in self.stale if (payload := self._payloads.get(key)) is not None}
        values = [b""] * len(puts) if self._layout is None else keys_in(self._layout, [*puts.values()])
        for key in self._take_stale():
            if (place := self._places.pop(key, None)) is not None:
                del self._entries[bisect_left(self._entries, (place, key))]
                self.size_bytes -= len(place)
        for key, value in zip(puts, values, strict=True):
            place = self._places[key] = value + key.encode()
            self._entries.insert(bisect_left(self._entries, (place, key)), (place, key))
            self.size_bytes += len(place)


class Corrections(Overlay):
    """What the writes change in the counts and sums of a provable index.

    `stored` reads a key's document in the snapshot.
    """

    def __init__(self, payloads: Payloads, provable: Provable, stored: Callable[[str], bytes | None]) -> None:
        super().__init__(payloads)
        self._provable, self._stored = provable, stored
        self._entries: list[tuple[bytes, int]] = []
        """Index entries, with -1 for a stored document that is replaced, and 1 for a written one."""
        self._signs: list[int] = []
        self._units: list[int] = []
        self._of_key: dict[str, list[tuple[bytes, int]]] = {}
        self._refused: set[str] = set()

    def within(self, ranges: Sequence[tuple[bytes, bytes]]) -> Iterator[tuple[int, int] | None]:
        """Yield (count, sum) pairs, with little work for each. None if the commit will refuse a document."""
        while self.stale:
            self._renew(self.stale.pop())
            yield 0, 0
        if self._refused:
            yield None
        for low, high in ranges:
            found = _positions(self._entries, low, high)
            yield sum(self._signs[found.start : found.stop]), sum(self._units[found.start : found.stop])

    def _renew(self, key: str) -> None:
        self._refused.discard(key)
        for entry in self._of_key.pop(key, ()):
            at = bisect_left(self._entries, entry)
            del self._entries[at], self._signs[at], self._units[at]
            self.size_bytes -= len(entry[0])
        if key not in self._payloads:
            return
        for sign, payload in (-1, self._stored(key)), (1, self._payloads[key]):
            if payload is None:
                continue
            try:
                place, units = self._provable.entry(key, Document(payload))
            except RuleBroken:
                self._refused.add(key)
                continue
            at = bisect_left(self._entries, (place, sign))
            self._entries.insert(at, (place, sign))
            self._signs.insert(at, sign)
            self._units.insert(at, sign * units)
            self._of_key.setdefault(key, []).append((place, sign))
            self.size_bytes += len(place)


class Matching(Overlay):
    """The written keys that pass a test."""

    def __init__(self, payloads: Payloads, test: Callable[[str], bool]) -> None:
        super().__init__(payloads)
        self._test = test
        self._keys: set[str] = set()

    def count(self) -> int:
        self._keys -= self.stale
        self._keys.update(key for key in self._take_stale() if key in self._payloads and self._test(key))
        return len(self._keys)


class SurveyedKeys(Overlay):
    """A copy of a finished survey of the snapshot's keys, which also notes the written keys."""

    def __init__(self, payloads: Payloads, stored: KeySurvey) -> None:
        super().__init__(payloads)
        self._survey = KeySurvey(None, stored.shapes)

    def survey(self) -> KeySurvey:
        for key in self._take_stale():
            if key in self._payloads:
                self._survey.note(key)
        return self._survey


class SurveyedValues(Overlay):
    """A copy of a finished survey of an index, which also notes the written values."""

    def __init__(self, payloads: Payloads, stored: Survey, layout: Layout) -> None:
        super().__init__(payloads)
        self._survey, self._layout = stored.copy(), layout

    def survey(self) -> Survey:
        for payload in filter(None, map(self._payloads.get, self._take_stale())):
            surveyed(self._survey, self._layout, Document(payload))
        return self._survey


def _positions(entries: Sequence[tuple[bytes, object]], low: bytes, high: bytes) -> range:
    return range(bisect_left(entries, (low,)), bisect_left(entries, (high,)) if high else len(entries))
