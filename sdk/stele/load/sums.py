"""Follow the sums of a table's amounts, to tell whether a row adds up the rows above it. Pure."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from math import isclose, isfinite
from operator import add, sub

from stele.load.cells import DecimalMark, digits_of
from stele.load.inference import meaning_of

_GROUPS_KEPT = 64
_SAMPLE_CELLS = 100
_ROUNDING_MAX = 0.025
_names_id = re.compile(r"(?i)(^|[\W_])(nr|no|ref|key|account|date|datum|day|month|period|year)\.?$").search


class Sums:
    """Running sums of rows of numbers. Floats are faster than decimals, and the sums are never stored."""

    def __init__(self, width: int) -> None:
        self._count, self._sums = 0, [0.0] * width
        self._starts = deque([(0, self._sums)], maxlen=_GROUPS_KEPT)

    def add(self, count: int, sums: Sequence[float]) -> None:
        self._count += count
        self._sums = list(map(add, self._sums, sums))

    def start_group(self) -> None:
        self._starts.append((self._count, self._sums))

    def groups(self) -> Iterator[tuple[int, list[float]]]:
        """Yield (row count, column sums) since each recent `start_group()` call, then for all rows."""
        for count, sums in reversed(self._starts):
            yield self._count - count, list(map(sub, self._sums, sums))
        yield self._count, self._sums

    def stops(self, values: Sequence[float], marked: set[int]) -> Iterator[int]:
        """Yield the indexes of the rows that may be totals.

        Such a row is in `marked`, or its value is near the running sum of its group or of all rows.
        """
        whole, start, limit = self._sums[0], self._starts[-1][1][0], _ROUNDING_MAX
        for index, value in enumerate(values):
            rest, whole = whole - value, whole + value
            if index in marked or (value and (abs(rest) < limit or abs(rest - start) < limit)):
                yield index
                whole, start = self._sums[0], self._starts[-1][1][0]


def is_exact(value: float, total: float) -> bool:
    return isclose(value, total, rel_tol=1e-13, abs_tol=min(abs(value) or 1, 1) * 1e-4)


def is_near(value: float, total: float) -> bool:
    return abs(value - total) <= min(_ROUNDING_MAX, abs(value) * 0.005)


def summed_columns(names: Sequence[str], sample: Sequence[Sequence[str]], keys: Collection[str]) -> list[int]:
    """The columns of numbers other than keys, ids and dates, with the amounts first."""
    found: list[tuple[bool, int, int]] = []
    for place, name in enumerate(names):
        cells, meaning = [row[place] for row in sample if row[place]], meaning_of(name)
        numbers = [cell for cell in cells[:_SAMPLE_CELLS] if _number(cell, (".", ",")) is not None]
        is_amount = meaning == "amount" or not all(map(str.isdigit, numbers))
        is_id = meaning == "code" or name.casefold() in keys
        seems_id = not meaning and (_names_id(name) or (not place and numbers[:3] == ["1", "2", "3"]))
        if numbers and len(numbers) * 2 >= len(cells[:_SAMPLE_CELLS]) and not (is_id or seems_id):
            found.append((is_amount, len(cells), place))
    return [place for _, _, place in sorted(found, reverse=True)]


def numbers_of(cells: Sequence[str], has_comma: bool) -> list[float]:
    """The number in each cell, or 0."""
    with suppress(ValueError):  # Not all cells are plain numbers.
        if not has_comma and isfinite(sum(values := list(map(float, cells)))):
            return values
    numbers = {cell: _number(cell, (",", ".") if has_comma else (".", ",")) or 0.0 for cell in set(cells)}
    return list(map(numbers.__getitem__, cells))


def _number(cell: str, marks: Sequence[DecimalMark]) -> float | None:
    if cell.replace(marks[0], "", 1).removeprefix("-").isdecimal():
        number = float(cell.replace(",", "."))
        return number if isfinite(number) else None
    for mark in marks if cell else ():
        with suppress(ValueError):
            number = float(digits_of(cell.rstrip("% "), mark))
            return number if isfinite(number) else None
    return None
