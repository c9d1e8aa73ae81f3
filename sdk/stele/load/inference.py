"""Infer the type of a column from its cells. Pure.

Integers are numbers if they are written as in JSON: 7 and -3, but not 007, +4930 or 1e5, which may be codes.
Decimals are numbers, unless a zero at their end may matter, as in the versions 3.9, 3.10 and 3.1.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from decimal import Decimal
from itertools import filterfalse, islice
from typing import Literal

from stele.common.amounts import Amount, Notation, amount_of
from stele.load.cells import (
    Nulls,
    has_leading_zero,
    is_numeral,
    is_shortened,
    is_truth,
    is_zoneless,
    json_number,
    non_integers,
)
from stele.load.dates import DateCells, DateFormat, DateReadings
from stele.load.marks import Marks
from stele.rules.declaration import Field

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
_is_usual_amount = re.compile(r"-?(?:0|[1-9][0-9]{0,10})\.[0-9]{2}").fullmatch
_has_typeset_groups = re.compile("['’\xa0\u202f]").search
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


def _is_money(cell: str, amount: Amount) -> bool:
    """Whether an amount is not also a list, a footnote or a code, as 1,200 and (5) and R1.2 are."""
    separators = sum(mark in amount.digits for mark in ".,")
    if separators == 2 or (_has_typeset_groups(amount.digits) and amount.sign != "+"):
        return True
    if any(map(str.isalpha, cell)):
        return bool(separators) and len(cell.split()) > 1
    return bool(amount.currency)


class Profile:
    """What the cells of one column have in common."""

    def __init__(self, name: str, dates: DateFormat | None = None, field: Field | None = None) -> None:
        """`dates` is the form of --date-format. `field` is the column's declaration, if it has one."""
        self.name = name
        self.dates = None if dates is None or field is not None else DateCells(dates)
        is_time = field is not None and field.type in ("DATE", "TIMESTAMP")
        self.date_readings = DateReadings() if is_time and dates is None else None
        self._may_be_numbers = field is None or field.type in ("INT", "FLOAT", "DECIMAL")
        self.marks = Marks()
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
        self.are_amounts = True
        """Whether every cell is a number or an amount, with either decimal mark."""
        self.shows_money = False
        """Whether any cell can only be an amount, such as $5 or 1,076.00."""
        self.has_shortened = False
        """Whether a cell is like 4.11111E+15, which a spreadsheet writes in place of a card number."""
        self.are_truths = True
        self._is_text = False
        self._are_integers = True
        self._scales: set[int] = set()
        self._has_unusual = False
        self.has_padded = False
        self._has_last_zero = False
        self._has_amount = False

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
        if self.has_padded:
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
        if self.date_readings is not None:
            self.date_readings.add(column, cells)
        if not self._may_be_numbers or (self._is_text and not self.has_amounts):
            self.are_amounts = False
            return
        others = non_integers(cells)
        self.marks.has_integers |= len(others) < len(cells)
        self._are_integers = self._are_integers and not others
        if self._has_amount and self._has_unusual and 2 in self._scales and "." in self.marks.shown:
            others = list(filterfalse(_is_usual_amount, others))  # More of them change nothing.
        odd = {cell for cell in others if is_numeral(cell.strip()) is None}
        self.has_amounts = self.has_amounts or len(odd) < len(cells)
        for cell in others:
            if cell not in odd:
                self._add_numeral(cell.strip())
        amounts = self._add_amounts([cell for cell in dict.fromkeys(column) if cell in odd]) if odd else set()
        if self._is_text or not odd:
            return
        self._is_text = True
        self.zoneless = next(filter(is_zoneless, column), None)
        unlike = sum(_resembles_number(cell) is None for cell in odd - amounts)
        if not is_first or unlike * 2 <= len(cells):
            self.odd = next(cell for cell in column if cell in odd)

    def _add_amounts(self, cells: Sequence[str]) -> set[str]:
        """Update the profile with the money amounts in `cells`. Returns those with a sign or a currency."""
        amounts = {cell: amount for cell in cells if (amount := amount_of(cell))}
        self.notation = self.notation.including(amounts.values())
        # R1 is a code rather than one rand.
        fitting = {
            cell: each for cell, each in amounts.items() if not cell.isalnum() and self.marks.add(each.digits)
        }
        self.has_amounts |= bool(fitting or self.notation.currency)
        self.are_amounts &= len(fitting) == len(cells)
        self.shows_money = self.shows_money or any(map(_is_money, fitting, fitting.values()))
        self.has_padded |= any(has_leading_zero(each.digits) for each in fitting.values())
        return {cell for cell, amount in fitting.items() if amount.sign or amount.currency}

    def _add_numeral(self, cell: str) -> None:
        digits, _, exponent = cell.lower().partition("e")
        whole, point, fraction = digits.partition(".")
        if point:
            self._scales.add(len(fraction))
            if "." not in self.marks.shown or (len(fraction) == 3 and not self.marks.ambiguous):
                self.marks.add(cell)
        if exponent and is_shortened(cell):
            self.has_shortened = True
        ends_in_zero = fraction.endswith("0")
        self.has_padded = self.has_padded or has_leading_zero(cell) is not None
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
    declared: Mapping[str, Field] | None = None,
) -> list[Profile]:
    """Profile each column's cells for type inference. `declared` maps columns to their fields."""
    profiles = [Profile(name, dates, (declared or {}).get(name)) for name in names]
    reader, empty = iter(rows), Nulls(nulls)
    while portion := list(islice(reader, ROWS_AT_ONCE)):
        for profile, column in zip(profiles, zip(*portion, strict=True), strict=True):
            cells = set(column)
            profile.add(column, cells - empty.among(cells))
    return profiles
