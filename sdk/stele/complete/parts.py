"""Proved ranges of an index in memory, and which reads they cover."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import NamedTuple

import msgspec

from stele.format.index_keys import Range
from stele.query.plan.index_entries import in_tree
from stele.verify.index_range import Groups, Row, Total
from stele.verify.range_shape import RangeRequest


class Entry(NamedTuple):
    """A document in an index."""

    tree_key: bytes
    key: str
    payload: bytes


def entries_of(rows: Iterable[Row]) -> list[Entry]:
    return [Entry(each.tree_key, each.key, msgspec.json.encode(each.data)) for each in rows]


class Part(msgspec.Struct, dict=True):
    """The verified entries and totals from one request for index ranges.

    `is_cut_short`: the request's row limit was reached, so there may be more entries.
    """

    table: str
    index: str
    request: RangeRequest
    entries: list[Entry]
    totals: list[Total]
    is_cut_short: bool
    groups: list[Groups] = []

    @cached_property
    def ranges(self) -> list[Range]:
        return [Range(bytes.fromhex(each.low), bytes.fromhex(each.high)) for each in self.request.ranges]

    def total(self, ranges: Sequence[Range]) -> tuple[int, int] | None:
        """Return (count, sum) over disjoint index ranges, or None if this proof lacks any range's total."""
        if not all(each in self._totals for each in ranges):
            return None
        found = [self._totals[each] for each in ranges]
        return sum(each.entries for each in found), sum(each.units for each in found)

    def subtotals(self, ranges: Sequence[Range], fields: int) -> list[tuple[bytes, int, int]] | None:
        """Each group's count and sum in disjoint ranges, or None unless this part proves every range."""
        if self.request.group_fields != fields or not all(each in self._groups for each in ranges):
            return None
        return [(group, *total) for each in ranges for group, total in self._groups[each].items()]

    def begins(self, ranges: list[Range], *, descending: bool) -> bool:
        """Whether this part's entries are a prefix of a scan of `ranges` in this direction."""
        return self.request.rows and self.request.descending == descending and self.ranges == ranges

    def within(self, ranges: Sequence[Range], *, descending: bool) -> list[Entry] | None:
        """All entries in the ranges, or None unless this part covers the ranges."""
        found: list[Entry] = []
        for low, high in ranges:
            place = bisect_right(self._covered, low, key=lambda each: each.low)
            if not place or ((end := self._covered[place - 1].high) and not b"" < high <= end):
                return None
            first, last = (bisect_left(self._sorted, (each,)) for each in (low, high))
            inside = self._sorted[first : last if high else None]
            found += reversed(inside) if descending else inside
        return found

    @cached_property
    def _totals(self) -> dict[Range, Total]:
        return dict(zip(self.ranges, self.totals, strict=False))

    @cached_property
    def _groups(self) -> dict[Range, Groups]:
        return dict(zip(self.ranges, self.groups, strict=False))

    @cached_property
    def _covered(self) -> list[Range]:
        return in_tree(self.ranges) if self.request.rows and not self.is_cut_short else []

    @cached_property
    def _sorted(self) -> list[Entry]:
        return sorted(dict.fromkeys(self.entries))  # The ranges of a receipt may overlap.
