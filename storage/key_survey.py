"""Summarizes the keys of a table, so that queries can read them in the order of a primary key.

Like the survey of an index (storage/index/survey.py), the summary belongs to one node. It covers deleted
documents too, and so holds as of every block.
"""

from __future__ import annotations

import re
from itertools import islice

from stele.query.values.key_ranges import KeyShapes, Marks, marks_in, signed_length
from stele.rules.declaration import PRECISION_MAX
from stele.rules.index_layout import Document
from storage import limits
from storage.database.disk import Disk
from storage.index.survey import Survey
from storage.keys import end_of

_is_integer = re.compile(rf"0|-?[1-9][0-9]{{0,{PRECISION_MAX - 1}}}").fullmatch
_PLAIN = Document(b"{}")


class KeySurvey:
    """Writes note each new key. `after` is the key up to which stored keys were noted; None once all were."""

    __slots__ = ("_integers", "_marks", "_texts", "after")

    def __init__(self, after: str | None = "", shapes: KeyShapes | None = None) -> None:
        self.after = after
        self._integers = {} if shapes is None else dict(shapes.integers)
        self._marks = Marks(0) if shapes is None else shapes.marks
        self._texts = Survey(1)
        if shapes is not None:
            self._texts.contents = (shapes.contents,)

    @property
    def shapes(self) -> KeyShapes:
        return KeyShapes(dict(self._integers), self._texts.contents[0], self._marks)

    def note(self, key: str) -> None:
        if _is_integer(key):
            first, last = self._integers.get(length := signed_length(key), (key, key))
            self._integers[length] = min(first, key), max(last, key)
        if not key.isalnum() and ("%" in key or Marks.SKIPPED not in self._marks):
            self._marks |= marks_in(key)
        # Once a key that begins with a digit is known, only a time can change the order.
        if "0" <= key < ":" and (key[4:5] in ("-", "T") or not self._texts.contents[0].has_digit_texts):
            self._texts.note(_PLAIN, [("key",)], [key])

    def advance(self, disk: Disk, current_prefix: bytes) -> None:
        """Note the next page of stored keys. `current_prefix` is that of the table's current rows."""
        if self.after is None:
            return
        rows = disk.walk(current_prefix + self.after.encode() + b"\0", end_of(current_prefix))
        found = [key[len(current_prefix) :].decode() for key, _ in islice(rows, limits.SCAN_LIMIT_MAX)]
        for key in found:
            self.note(key)
        self.after = found[-1] if len(found) == limits.SCAN_LIMIT_MAX else None
