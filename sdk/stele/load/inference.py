"""Infer the type of a column from its cells. Pure.

Integers are numbers if they are written as in JSON: 7 and -3, but not 007, +4930 or 1e5, which may be codes.
Decimals are numbers, unless a zero at their end may matter, as in the versions 3.9, 3.10 and 3.1.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from decimal import Decimal
from itertools import islice
from typing import Literal

from stele.load.amounts import Notation, amount_of
from stele.load.cells import (
    DecimalMark,
    Nulls,
    digits_of,
    has_leading_zero,
    is_grouped,
    is_integer,
    is_numeral,
    is_truth,
    is_zoneless,
    json_number,
    with_point,
)
from stele.load.dates import DateCells, DateFormat

Verdict = Literal["integer", "number", "text", "doubtful", "long"]
"""The type that a column's cells suggest.

"doubtful": all cells are numerals, but may be codes. "long": numbers, some too precise for a float.
"""

ROWS_AT_ONCE = 2_000
_SHORT_LENGTH_MAX = 15
"""The longest number, in characters and without an exponent, that always survives conversion to float."""

_resembles_number = re.compile(
    r"(?![0-9]+\.[0-9]{1,2}\.)"  # A date or a version.
    r"\s*[(+\-−]?\s?(?:[$€£¥₹]|[A-Z]{3} )?\s?-?[0-9]{1,30}(?:[.,'’\s][0-9]{2,3}){0,10}(?:[.,][0-9]{1,30})?"
    r"\s?(?:[$€£¥₹%)\-]| [A-Z]{2,3})?\s*"
).fullmatch
_words = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])").findall
_PADDED_WORDS = frozenset({"zip", "zipcode", "postcode", "phone", "code", "sortcode", "sku"})
_CODE_WORDS = _PADDED_WORDS | {"version", "ver", "release", "revision", "section", "chapter", "clause", "id"}
_AMOUNT_WORDS = frozenset(
    {"amount", "amt", "balance", "cost", "credit", "debit", "fee", "gross", "net", "price", "rate", "salary"}
    | {"subtotal", "sum", "tax", "total", "revenue", "payment", "discount", "eur", "usd", "chf", "gbp"}
)


def meaning_of(name: str) -> Literal["amount", "code"] | None:
    """Guess from a column's name whether it holds amounts or codes, for cells that could be either.

    The last recognised word of the name decides.
    """
    for word in map(str.lower, reversed(_words(name))):
        if word in _CODE_WORDS:
            return "code"
        if word in _AMOUNT_WORDS:
            return "amount"
    return None


def may_get_zeros(name: str) -> bool:
    """Whether a column's name, such as "zip" or "phone", suggests codes that may have leading zeros."""
    return not _PADDED_WORDS.isdisjoint(map(str.lower, _words(name)[-1:]))


class Profile:
    """What the cells of one column have in common."""

    def __init__(self, name: str, dates: DateFormat | None = None, mark: DecimalMark | None = None) -> None:
        self.name = name
        self.dates = None if dates is None else DateCells(dates)
        self.notation = Notation()
        self.has_amounts = False
        """Whether any cell is a plain number or an amount of money, such as $1,076.00."""
        self.has_values = False
        self.odd: str | None = None
        """An example of a cell that forces a mostly numeric column to be loaded as text."""
        self.long: str | None = None
        """The first cell found in the column whose number a float cannot represent, if any."""
        self.zoneless: str | None = None
        """An example of a time without a time zone among the column's first cells, or None."""
        self._mark = mark
        """The decimal mark of --decimal. Becomes None once a cell is not a number with that mark."""
        self.are_truths = True
        self._is_text = False
        self._are_integers = True
        self._scales: set[int] = set()
        self._has_unusual = False
        self._has_padded = False
        self._has_last_zero = False
        self._has_amount = False
        self._has_ungrouped = False
        self._has_grouped = False
        self._has_grouped_zero = False
        self._has_commas = False
        self._has_integers = False

    @property
    def shows_point(self) -> bool:
        """Whether a cell such as 12.5 shows that the point is the decimal mark: 1.234 may be 1234."""
        return self._has_ungrouped and not self._has_commas

    @property
    def signs_of_thousands(self) -> int:
        """Count the hints (0 to 2) that "." separates thousands in this column.

        One is a column name that suggests an amount. The other is a mix of cells like 3.000 and like 250.
        """
        if not self._has_grouped or self._has_ungrouped:
            return 0
        return (meaning_of(self.name) == "amount") + (self._has_grouped_zero and self._has_integers)

    @property
    def follows_mark(self) -> bool:
        """Whether the column should be read as numbers with the decimal mark of --decimal.

        Cells like 10.200.100 may be codes. So the cells must contain a comma or a currency, or the column's
        name must suggest an amount.
        """
        if self._mark is None or meaning_of(self.name) == "code" or self.verdict == "integer":
            return False
        has_marks = self._has_commas or self.notation.currency or meaning_of(self.name) == "amount"
        return bool(self.has_values and has_marks)

    @property
    def has_points(self) -> bool:
        return bool(self._scales)

    @property
    def verdict(self) -> Verdict:
        if self._is_text or not self.has_values:
            return "text"
        if self._are_integers:
            return "integer"
        meaning = meaning_of(self.name)
        if self._has_padded:
            return "doubtful" if self._scales or meaning == "amount" else "text"
        if meaning != "amount" and self._may_be_codes(is_named_so=meaning == "code"):
            return "doubtful"
        return "number" if self.long is None else "long"

    def _may_be_codes(self, is_named_so: bool) -> bool:
        if is_named_so:
            return self._has_unusual or self.long is not None
        if self._has_amount:
            return False
        return not self._scales or (self._has_last_zero and len(self._scales) > 1)

    def add(self, column: Sequence[str], cells: set[str]) -> None:
        """Update the profile with more cells. `cells` are the distinct non-empty ones in `column`."""
        if not cells:
            return
        is_first, self.has_values = not self.has_values, True
        self.are_truths = self.are_truths and all(map(is_truth, cells))
        if self.dates is not None:
            self.dates.add(column, cells)
        if self._is_text and not self.has_amounts:
            return
        others = [cell for cell in cells if not is_integer(cell)]
        odd = {cell for cell in others if is_numeral(cell.strip()) is None}
        self._has_integers = self._has_integers or len(others) < len(cells)
        self._are_integers = self._are_integers and not others
        self.has_amounts = self.has_amounts or len(odd) < len(cells)
        for cell in others:
            if cell not in odd:
                self._add_numeral(cell.strip())
        amounts = self._add_amounts([cell for cell in dict.fromkeys(column) if cell in odd]) if odd else set()
        if self._mark is not None and not all(
            map(self._is_number, cells if self.notation.has_credits else others)
        ):
            self._mark = None
        if self._is_text or not odd:
            return
        self._is_text = True
        self.zoneless = next(filter(is_zoneless, column), None)
        unlike = sum(_resembles_number(cell) is None for cell in odd - amounts)
        if not is_first or unlike * 2 <= len(cells):
            self.odd = next(cell for cell in column if cell in odd)

    def _is_number(self, cell: str) -> bool:
        try:
            json_number(digits_of(cell, self._mark, self.notation))
        except ValueError:
            return False
        return has_leading_zero(cell) is None

    def _add_amounts(self, cells: Sequence[str]) -> set[str]:
        """Update the profile with the money amounts in `cells`. Returns those with a sign or a currency."""
        amounts = {cell: amount for cell in cells if (amount := amount_of(cell))}
        self.notation = self.notation.including(amounts.values())
        for digits, _, _ in amounts.values():
            if "," in digits:
                self._has_commas = self.has_amounts = True
            elif is_grouped(digits) or is_numeral(with_point(digits, None)):
                self.has_amounts = True
                if "." in digits:
                    self._add_point(digits)
                else:
                    self._has_integers = True
        return {cell for cell, amount in amounts.items() if amount.sign or amount.currency}

    def _add_point(self, digits: str) -> None:
        if self._has_ungrouped or is_grouped(digits) is None:
            self._has_ungrouped = True
        else:
            self._has_grouped = True
            self._has_grouped_zero = self._has_grouped_zero or digits.endswith("0")

    def _add_numeral(self, cell: str) -> None:
        digits, _, exponent = cell.lower().partition("e")
        whole, point, fraction = digits.partition(".")
        if point:
            self._scales.add(len(fraction))
            self._add_point(cell)
        ends_in_zero = fraction.endswith("0")
        self._has_padded = self._has_padded or has_leading_zero(cell) is not None
        self._has_last_zero = self._has_last_zero or (ends_in_zero and len(fraction) > 1)
        self._has_unusual = self._has_unusual or ends_in_zero or not (whole.isdigit() and fraction)
        # No version or code has a sign and a point, a signed exponent, or a part such as the 05 of 3.05.
        self._has_amount = self._has_amount or bool(
            (point and not whole.isdigit())
            or exponent.startswith(("-", "+"))
            or (len(fraction) > 1 and fraction[0] == "0")
        )
        if self.long is None and (exponent or len(cell) > _SHORT_LENGTH_MAX):
            try:
                json_number(Decimal(cell))
            except ValueError:
                self.long = cell


def profiles_of(
    rows: Iterable[Sequence[str]],
    names: Sequence[str],
    nulls: Collection[str],
    dates: DateFormat | None = None,
    marks: Mapping[str, DecimalMark | None] | None = None,
) -> list[Profile]:
    """Profile each column's cells for type inference. `marks` maps columns to a decimal separator to try."""
    profiles = [Profile(name, dates, (marks or {}).get(name)) for name in names]
    reader, empty = iter(rows), Nulls(nulls)
    while portion := list(islice(reader, ROWS_AT_ONCE)):
        for profile, column in zip(profiles, zip(*portion, strict=True), strict=True):
            cells = set(column)
            profile.add(column, cells - empty.among(cells))
    return profiles
