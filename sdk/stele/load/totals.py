"""Recognise a last row that holds the sums of the others, as reports and spreadsheets have it. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal

from stele.load.cells import EMPTY_TEXT, DecimalMark, digits_of

_is_label = re.compile(
    r"(?i)\W*(?:(?:grand|sub)[ -]?)?(?:total[es]?|totaal|sum|summe|suma|somme|gesamt(?:summe|betrag)?"
    r"|合計|合计)(?:\W.{0,40})?"
).fullmatch
_is_bare_label = re.compile(r"(?i)\W*(?:grand )?\w+\W*").fullmatch
_SUMMED_ROWS_MIN = 2


class LastRow:
    """Passes rows on, and remembers their number and the last one."""

    def __init__(self, rows: Iterable[list[str]]) -> None:
        self._rows = rows
        self.count = 0
        self.cells: list[str] = []

    def __iter__(self) -> Iterator[list[str]]:
        for self.count, self.cells in enumerate(self._rows, start=1):  # noqa: B020
            yield self.cells

    @property
    def label(self) -> str | None:
        """The cell that calls the row a total."""
        if self.count <= 1:
            return None
        first = next((cell for cell in self.cells if cell.strip() and cell != EMPTY_TEXT), "")
        return first if _is_label(first) else None

    @property
    def is_named_total(self) -> bool:
        """Whether the label says nothing else, unlike "Total Energies"."""
        return self.label is not None and _is_bare_label(self.label) is not None

    @property
    def may_be_total(self) -> bool:
        return self.count > _SUMMED_ROWS_MIN and (self.label is not None or self.cells[0] in ("", EMPTY_TEXT))


def has_sum(last: Sequence[str], others: Iterable[Sequence[str]], mark: DecimalMark | None) -> bool:
    """Whether a number in the last row is the sum of its column."""
    left = {place: number for place, cell in enumerate(last) if (number := _number(cell, mark))}
    for row in others if left else ():
        for place in left:
            left[place] -= _number(row[place], mark)
    return not all(left.values())


def _number(cell: str, mark: DecimalMark | None) -> Decimal:
    try:
        return digits_of(cell, mark)
    except ValueError:
        return Decimal(0)
