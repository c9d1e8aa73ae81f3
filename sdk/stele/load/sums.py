"""Follow the sums of a table's amounts, to tell whether a row adds up the rows above it. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from math import isfinite

from stele.load.cells import DecimalMark, digits_of
from stele.load.inference import meaning_of

_GROUPS_KEPT = 64
_SAMPLE_CELLS = 100
_ERROR_MAX, _ERROR_SHARE_MAX = 1e-4, 1e-13
"""Floats are several times faster than decimals, and the sums are never stored."""

_ROUNDING_MAX, _ROUNDING_SHARE_MAX = 0.025, 0.005
_ROUND_DIGITS_MAX, _SMALL_MAX = 2, 99
"""Records may meet a round sum (100 + 200 = 300) by chance, and often meet a small sum (1 + 1 = 2)."""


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
        self._starts = deque([(0.0, 0.0)], maxlen=_GROUPS_KEPT)
        """The sums of the records and of the rows in doubt, where each group began."""
        self._after_total = 0.0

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

    def end_group(self, index: int, is_total: bool | None) -> None:
        """Start a group after a total (True), a row in doubt (False) or a record (None)."""
        self.add_before(index + 1 if is_total is None else index)
        if is_total is False:
            self._doubted += self.values[index]
            self.last = self.values[index] or self.last
        if is_total:
            self._after_total = self._records + self._doubted
        self._added = index + 1
        self._starts.append((self._records, self._doubted))

    def miss(self, value: float) -> float:
        """How far a number is from the nearest sum, with or without the rows in doubt."""
        miss = min(
            abs(self._records - records + extra - value)
            for records, doubted in ((0.0, 0.0), *self._starts)
            for extra in (0.0, self._doubted - doubted)
        )
        error = min(_ERROR_MAX + abs(self._records) * _ERROR_SHARE_MAX, abs(value) * _ERROR_MAX)
        return 0.0 if miss < error else miss

    def stops(self, marked: set[int]) -> Iterator[int]:
        """The `marked` indexes, and those near the sum of their group or of all records."""
        whole, limit = self._records, _ROUNDING_MAX
        group, section = self._starts[-1][0], self._after_total - self._doubted
        for index, value in enumerate(self.values):
            rest = whole - value
            if index in marked or (
                value and (abs(rest) < limit or abs(rest - group) < limit or abs(rest - section) < limit)
            ):
                yield index
                self.add_before(index + 1)
                whole, group, section = self._records, self._starts[-1][0], self._after_total - self._doubted
            else:
                whole += value


class Agreement:
    """How a row compares with the sums above it. Counts matter only in a row that has no amounts."""

    def __init__(self, columns: Sequence[Sums], index: int) -> None:
        for each in columns:
            each.add_before(index)
        filled = {each: each.values[index] for each in columns if each.values[index]}
        filled = {each: value for each, value in filled.items() if each.is_amount} or filled
        close = {each: miss for each, value in filled.items() if _is_near(miss := each.miss(value), value)}
        sums = [filled[each] for each in close if not _is_near(filled[each] - each.last, filled[each])]
        digits = sum(len(f"{abs(each):.4f}".replace(".", "").strip("0")) for each in sums)
        is_round = digits <= _ROUND_DIGITS_MAX
        # A total may repeat a year or a running balance.
        is_complete = all(each in close or value == each.last for each, value in filled.items())
        self.is_close = bool(close) and (is_complete or not is_round)
        self.is_exact = self.is_close and not any(close.values())
        self.is_certain = self.is_exact and is_complete and not is_round
        self.is_repetition = not sums
        self.is_small = all(each.is_integer() and abs(each) <= _SMALL_MAX for each in sums)


def _is_near(difference: float, value: float) -> bool:
    return abs(difference) <= min(_ROUNDING_MAX, abs(value) * _ROUNDING_SHARE_MAX)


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
    return [Sums(place, is_amount, has_comma) for is_amount, _, place in sorted(found, reverse=True)]


def _number(cell: str, marks: Sequence[DecimalMark]) -> float | None:
    if cell.replace(marks[0], "", 1).removeprefix("-").isdecimal():
        number = float(cell.replace(",", "."))
        return number if isfinite(number) else None
    for mark in marks if cell else ():
        with suppress(ValueError):
            number = float(digits_of(cell, mark))
            return number if isfinite(number) else None
    return None
