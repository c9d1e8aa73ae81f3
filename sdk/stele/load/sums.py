"""Follow the sums of a table's amounts, to tell whether a row adds up the rows above it. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from math import isfinite
from typing import NamedTuple

from stele.load.cells import DecimalMark, digits_of
from stele.load.inference import meaning_of

_COLUMNS_MAX = 8
_GROUPS_KEPT = 64
_SAMPLE_CELLS = 100
_ERROR_MAX, _ERROR_SHARE_MAX = 1e-4, 1e-13
"""Floats are several times faster than decimals, and the sums are never stored."""

_CHANCE_DIGITS_MAX = 2
"""A sum with so few digits, such as 1 + 1 = 2 or 10 + 20 = 30, is often met by chance."""


class Sums:
    """The running sums of one column of numbers."""

    def __init__(self, place: int, is_amount: bool, has_comma: bool) -> None:
        self.place, self.is_amount = place, is_amount
        self._marks: tuple[DecimalMark, ...] = (",", ".") if has_comma else (".", ",")
        self.values: list[float] = []
        """Of the current portion of rows."""
        self.last = 0.0
        """The last loaded number that was not zero."""
        self._added = 0
        self._records = self._doubted = 0.0
        self._starts = deque([0.0], maxlen=_GROUPS_KEPT)
        self._starts_with_doubted = self._starts.copy()

    def begin(self, cells: Sequence[str]) -> None:
        """Go on to the next portion of rows."""
        self.add_before(len(self.values))
        self._added, self.values = 0, []
        if self._marks[0] == ".":
            with suppress(ValueError):  # Not all cells are plain numbers.
                self.values = list(map(float, cells))
        if not self.values or not isfinite(sum(self.values)):
            numbers = {cell: _number(cell, self._marks) or 0.0 for cell in set(cells)}
            self.values = list(map(numbers.__getitem__, cells))

    def add_before(self, index: int) -> None:
        values, self._added = self.values[self._added : index], index
        self._records += sum(values)
        self.last = next(filter(None, reversed(values)), self.last)

    def end_group(self, index: int, is_loaded: bool) -> None:
        """Pass a total. If it is loaded in doubt, later totals may include it or not."""
        self._added = index + 1
        if is_loaded:
            self._doubted += self.values[index]
            self.last = self.values[index] or self.last
        self._starts.append(self._records)
        self._starts_with_doubted.append(self._records + self._doubted)

    def is_sum(self, value: float) -> bool:
        """Whether it is the sum of all records so far, or of those after an earlier total."""
        rest, error = self._records - value, self._error()
        for start, starts in ((rest, self._starts), (rest + self._doubted, self._starts_with_doubted)):
            if abs(start) < error or min(map(abs, map(start.__sub__, starts))) < error:
                return abs(value) > 10 * error
        return False

    def stops(self, marked: set[int]) -> Iterator[int]:
        """The `marked` indexes, and those that may have the sum of their group or of all records."""
        whole, start, error = self._records, self._starts[-1], self._error()
        for index, value in enumerate(self.values):
            if index in marked or (
                value and (abs(whole - start - value) < error or abs(whole - value) < error)
            ):
                yield index
                self.add_before(index + 1)
                whole, start = self._records, self._starts[-1]
            else:
                whole += value

    def _error(self) -> float:
        return _ERROR_MAX + abs(self._records) * _ERROR_SHARE_MAX


class Agreement(NamedTuple):
    """How well a row adds up."""

    points: int
    """0 if it does not, 1 if it may do so by chance, otherwise 2."""
    is_repetition: bool
    """The sums only repeat the record above."""


def agreement(columns: Sequence[Sums], index: int) -> Agreement:
    """Compare a row with the records above it. Counts matter only in a row that has no amounts."""
    for each in columns:
        each.add_before(index)
    filled = [(each, each.values[index]) for each in columns if each.values[index]]
    filled = [pair for pair in filled if pair[0].is_amount] or filled
    sums = {each: value for each, value in filled if each.is_sum(value)}
    digits = sum(len(f"{abs(v):.4f}".replace(".", "").strip("0")) for c, v in sums.items() if v != c.last)
    # A total may repeat a year or a running balance, and may have the next row number.
    differs = any(each not in sums and value - each.last not in (0, 1) for each, value in filled)
    points = max(bool(sums) + (digits > _CHANCE_DIGITS_MAX) - differs, 0)
    return Agreement(points, bool(sums) and not digits)


def summed_columns(names: Sequence[str], sample: Sequence[Sequence[str]], has_comma: bool) -> list[Sums]:
    """The columns of numbers other than ids, with the amounts first. `sample` has the cells by column."""
    found: list[tuple[bool, int, int]] = []
    for place, (name, column) in enumerate(zip(names, sample, strict=True)):
        cells = [cell.strip() for cell in column if cell.strip()]
        numbers = [cell for cell in cells[:_SAMPLE_CELLS] if _number(cell, (".", ",")) is not None]
        is_amount = meaning_of(name) == "amount" or not all(cell.isdigit() for cell in numbers)
        steps = [] if is_amount or place else [float(b) - float(a) for a, b in pairwise(numbers[:3])]
        is_id = meaning_of(name) == "code" or steps == [1, 1]
        if numbers and len(numbers) * 2 >= len(cells[:_SAMPLE_CELLS]) and not is_id:
            found.append((is_amount, len(cells), place))
    return [Sums(place, is_amount, has_comma) for is_amount, _, place in sorted(found)[::-1][:_COLUMNS_MAX]]


def _number(cell: str, marks: Sequence[DecimalMark]) -> float | None:
    if cell.replace(marks[0], "", 1).removeprefix("-").isdecimal():
        number = float(cell.replace(",", "."))
        return number if isfinite(number) else None
    for mark in marks if cell else ():
        with suppress(ValueError):
            number = float(digits_of(cell, mark))
            return number if isfinite(number) else None
    return None
