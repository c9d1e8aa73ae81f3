"""Map ranges of a primary key's values to ranges of document keys.

A document's key is the text of its primary key (stele.rules.keys). Integers of equal sign and length sort as
their texts do, so each such group is one range of keys, from which keys of other lengths are skipped.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import Flag

from msgspec import Struct
from msgspec.structs import replace

from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX
from stele.query.values.indexed import Contents

_has_skipped = re.compile("[&-.]").search
_has_other_escape = re.compile("%(?!25|2F)").search


class Marks(Flag):
    """The characters that can make keys sort differently from the texts that they stand for."""

    SLASH = 1
    """It is escaped as %2F, and so moves before the SKIPPED characters, which lie between % and itself."""
    SKIPPED = 2
    OTHER_ESCAPE = 4
    """Any escape but those of a slash and a percent sign."""


class KeyRange(Struct, frozen=True, array_like=True):
    """The keys from `low` to `high`, both inclusive, whose lengths are within the bounds.

    An empty `low` or `high` is no bound.
    """

    low: str = ""
    high: str = ""
    length_min: int = 0
    length_max: int = DOCUMENT_KEY_SIZE_BYTES_MAX
    descending: bool = False

    def has(self, key: str) -> bool:
        return self.low <= key <= (self.high or key) and self.length_min <= len(key) <= self.length_max


class KeyShapes(Struct, frozen=True, array_like=True):
    """A summary of all keys that a table has ever had.

    For each length, `integers` has the first and last keys of a few runs that cover the integers, in the
    order of texts. Negative integers have negative lengths.

    `contents` says whether keys look like times, which PartiQL sorts by
    instant. `marks` are those of all keys, as `marks_in` gives them.
    """

    integers: dict[int, tuple[str, ...]]
    contents: Contents
    marks: Marks


def marks_in(key: str) -> Marks:
    found = Marks.SKIPPED if _has_skipped(key) else Marks(0)
    if "%" in key:
        found |= Marks.SLASH if "%2F" in key else Marks(0)
        found |= Marks.OTHER_ESCAPE if _has_other_escape(key) else Marks(0)
    return found


def key_bound(text: str, marks: Marks) -> str | None:
    """The key that divides a table's keys as `text` divides their texts; None if their orders differ."""
    if Marks.OTHER_ESCAPE in marks or (
        Marks.SLASH in marks and (Marks.SKIPPED in marks or _has_skipped(text))
    ):
        return None
    text = text.replace("%", "%25")
    return text.replace("/", "%2F") if Marks.SLASH in marks else text


def signed_length(key: str) -> int:
    return -len(key) if key[0] == "-" else len(key)


def integer_ranges(least: int, most: int, shapes: KeyShapes | None) -> list[KeyRange]:
    """The ranges that have the integers from `least` to `most` in ascending order.

    They are narrowed to the keys in `shapes`.
    """
    found = []
    lengths = range(signed_length(str(least)), signed_length(str(most)) + 1)
    for length in (
        lengths if shapes is None else sorted([each for each in shapes.integers if each in lengths])
    ):
        bounds = _all_of(length) if shapes is None else sorted(map(int, shapes.integers[length]))
        for first, last in zip(bounds[::2], bounds[1::2], strict=True):
            if first <= most and last >= least and least <= most:
                low, high = sorted([str(max(first, least)), str(min(last, most))])
                found.append(KeyRange(low, high, abs(length), abs(length), descending=length < 0))
    return found


def _all_of(length: int) -> list[int]:
    """The smallest and the largest integer of a signed length; empty if there is none."""
    if length > 0:
        return [10 ** (length - 1) * (length > 1), 10**length - 1]
    return [1 - 10 ** (-length - 1), -(10 ** (-length - 2))] if length < -1 else []


def backwards(ranges: Sequence[KeyRange]) -> list[KeyRange]:
    return [replace(each, descending=not each.descending) for each in reversed(ranges)]


def in_text_order(ranges: Sequence[KeyRange]) -> list[KeyRange]:
    """Disjoint ranges in the order of a scan that cover bounded `ranges`, possibly with further keys."""
    found: list[KeyRange] = []
    for each in sorted(ranges, key=lambda each: each.low):
        if found and each.low <= (last := found[-1]).high:
            lengths = min(last.length_min, each.length_min), max(last.length_max, each.length_max)
            found[-1] = KeyRange(last.low, max(last.high, each.high), *lengths)
        else:
            found.append(replace(each, descending=False))
    return found
