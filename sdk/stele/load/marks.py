"""Find out whether the decimal mark of a column is a point or a comma. Pure.

`12,50`, `1,310.75` and `1.250.000` have one reading, and show the mark of their column. `1.250` has two.
"""

from __future__ import annotations

from stele.common.amounts import is_ambiguous, with_point
from stele.load.cells import DecimalMark, is_numeral

_MARKS: tuple[DecimalMark, ...] = (".", ",")


class Marks:
    """What the numbers of one column say about its decimal mark."""

    def __init__(self) -> None:
        self.shown: set[DecimalMark] = set()
        """The marks of the cells that have one reading."""
        self.ambiguous: set[DecimalMark] = set()
        """The separators of the cells that have two readings."""
        self.has_fraction = False
        """Whether a cell with two readings is a whole number in only one of them."""
        self.has_given_point = False
        """Whether the column also has numbers of a sheet, which were turned into text with a point."""
        self.has_only_cents = True
        """Whether all cells end as 12,50 does."""
        self.has_commas = self.has_integers = self._has_last_zero = False

    @property
    def suggests_thousands(self) -> bool:
        """Whether cells like 1.250 stand beside cells like 980, which fixed decimals would make 980.000."""
        return self._has_last_zero and self.has_integers

    def add(self, digits: str) -> bool:
        """Note the digits of a cell. Returns whether they are a number with either mark."""
        fitting = [mark for mark in _MARKS if is_numeral(with_point(digits, mark))]
        self.has_commas |= bool(fitting) and "," in digits
        self.has_only_cents &= digits[-3:-2] == ","
        if is_ambiguous(digits):
            self.ambiguous.add("," if "," in digits else ".")
            self.has_fraction |= not digits.endswith("000")
            self._has_last_zero |= digits.endswith("0")
        elif len(fitting) == 1:
            self.shown.add(fitting[0])
        elif fitting:
            self.has_integers = True
        return bool(fitting)
