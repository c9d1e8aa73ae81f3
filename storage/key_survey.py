"""Summarizes the keys of a table, so that queries can read them in the order of a primary key.

Like the survey of an index (storage/index/survey.py), the summary belongs to one node. It covers deleted
documents too, and so holds as of every block.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from itertools import islice

from stele.query.values.key_ranges import KeyShapes, Marks, marks_in, signed_length
from stele.rules.declaration import PRECISION_MAX
from stele.rules.index_layout import Document
from storage import limits
from storage.database.disk import Disk
from storage.index.survey import Survey
from storage.keys import end_of

RUNS_MAX = 16
GAP_MIN = 512
"""A wider gap between integers of one length ends a run, because a read would pass the shorter keys in it."""

_is_integer = re.compile(rf"0|-?[1-9][0-9]{{0,{PRECISION_MAX - 1}}}").fullmatch
_PLAIN = Document(b"{}")


class KeySurvey:
    """Writes note each new key. `after` is the key up to which stored keys were noted; None once all were."""

    __slots__ = ("_gaps_min", "_integers", "_marks", "_texts", "after")

    def __init__(self, after: str | None = "", shapes: KeyShapes | None = None) -> None:
        self.after = after
        self._integers = {} if shapes is None else {n: [*each] for n, each in shapes.integers.items()}
        self._gaps_min: dict[int, int] = {}
        """By length, the widest gap that was closed to keep RUNS_MAX."""
        self._marks = Marks(0) if shapes is None else shapes.marks
        self._texts = Survey(1)
        if shapes is not None:
            self._texts.contents = (shapes.contents,)

    @property
    def shapes(self) -> KeyShapes:
        integers = {length: (*bounds,) for length, bounds in self._integers.items()}
        return KeyShapes(integers, self._texts.contents[0], self._marks)

    def note(self, key: str) -> None:
        if _is_integer(key):
            self._note_integer(key)
        if not key.isalnum() and ("%" in key or Marks.SKIPPED not in self._marks):
            self._marks |= marks_in(key)
        # Once a key that begins with a digit is known, only a time can change the order.
        if "0" <= key < ":" and (key[4:5] in ("-", "T") or not self._texts.contents[0].has_digit_texts):
            self._texts.note(_PLAIN, [("key",)], [key])

    def _note_integer(self, key: str) -> None:
        bounds = self._integers.setdefault(length := signed_length(key), [])
        place = bisect_left(bounds, key)
        if place % 2 or bounds[place : place + 1] == [key]:  # A run has it. Runs must not overlap.
            return
        gap_min = self._gaps_min.get(length, GAP_MIN)
        for neighbour in (place - 1, place):
            if 0 <= neighbour < len(bounds) and _gap(key, bounds[neighbour]) <= gap_min:
                bounds[neighbour] = key
                return
        bounds[place:place] = key, key
        if len(bounds) > 2 * RUNS_MAX:
            gap, place = min((_gap(bounds[at], bounds[at + 1]), at) for at in range(1, len(bounds) - 1, 2))
            del bounds[place : place + 2]
            self._gaps_min[length] = max(gap_min, gap)

    def advance(self, disk: Disk, current_prefix: bytes) -> None:
        """Note the next page of stored keys. `current_prefix` is that of the table's current rows."""
        if self.after is None:
            return
        rows = disk.walk(current_prefix + self.after.encode() + b"\0", end_of(current_prefix))
        found = [key[len(current_prefix) :].decode() for key, _ in islice(rows, limits.SCAN_LIMIT_MAX)]
        for key in found:
            self.note(key)
        self.after = found[-1] if len(found) == limits.SCAN_LIMIT_MAX else None


def _gap(one: str, other: str) -> int:
    return abs(int(one) - int(other))
