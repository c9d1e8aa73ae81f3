"""Leave the totals out of a table's rows, and name the rows that are in doubt. Pure.

A row gets points for its label (up to 3), for lacking the date or id of a record (up to 2), and for adding up
(up to 2). It is a total if it adds up and has 4 points, and is in doubt if it has 2.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import chain, islice

from stele.load.cells import EMPTY_TEXT, is_value
from stele.load.labels import Label, label_of, maybe_labelled, remarks_among
from stele.load.options import LoadOptions
from stele.load.sums import agreement, summed_columns
from stele.load.tables import Row

_TOTAL_POINTS_MIN = 4
_DOUBT_POINTS_MIN = 2
_CHANCE_ROWS = 3
"""The last record seldom equals the sum of so many."""

_PORTION_ROWS = 500
_FOOTER_ROWS_MAX = 50
_ROWS_NAMED_MAX = 20
_NAMES_KEPT_MAX = 1_000
_BLANK = frozenset({"", EMPTY_TEXT})


class _Judge:
    """Applies the rule to consecutive portions of rows."""

    def __init__(self, names: Sequence[str], sample: Sequence[list[str]], has_comma: bool) -> None:
        self._width = len(names)
        rows = self._even([row for row in sample if row] or [[]])
        columns = list(zip(*rows, strict=True))
        self._sums = summed_columns(names, columns, has_comma)
        amounts = [each for each in self._sums if each.is_amount] or self._sums
        self._counts = {each.place for each in self._sums if each not in amounts}
        labelled = maybe_labelled(rows)
        records = [row for index, row in enumerate(rows) if index not in labelled] or rows
        self._usual: dict[int, bool] = {}
        """The other columns that all records fill so far, and whether they hold numbers or dates."""
        for place, column in enumerate(zip(*records, strict=True)):
            values = [is_value(cell) for cell in column if cell not in _BLANK]
            if len(values) * 2 >= len(column) and all(each.place != place for each in amounts):
                self._usual[place] = sum(values) * 2 > len(values)
        texts = [place for place, kind in self._usual.items() if not kind]
        self._keys = self._usual.keys() - {
            place for place in texts if place != min(self._usual.keys() - self._counts)
        }
        """Those that identify a record: dates, numbers and a leading text."""
        self._names: set[str] = set()
        """Labels that have not added up, and so may be the names of records."""
        self._above: list[str] = []
        self._count = 0

    def verdicts(self, portion: Sequence[list[str]], edges: set[int]) -> dict[int, bool]:
        """True for the index of each total, False for a row in doubt. `edges` begin or end the table."""
        rows = self._even(portion)
        columns = list(zip(*rows, strict=True))
        marked = maybe_labelled(rows) | edges
        for place in self._usual:
            if not _BLANK.isdisjoint(columns[place]):
                marked |= {index for index, cell in enumerate(columns[place]) if cell in _BLANK}
        for each in self._sums:
            each.begin(columns[each.place])
        found: dict[int, bool] = {}
        for index in self._sums[0].stops(marked) if self._sums else sorted(edges):
            if index and portion[index - 1] and index - 1 not in found:
                self._above = rows[index - 1]
            if portion[index] and (verdict := self._verdict(rows[index], index, index in edges)) is not None:
                found[index] = verdict
                for each in self._sums:
                    each.end_group(index, is_loaded=not verdict)
        if portion[-1] and len(rows) - 1 not in found:
            self._above = rows[-1]
        self._count += len(rows)
        return found

    def _verdict(self, row: list[str], index: int, is_edge: bool) -> bool | None:
        if not is_edge and not any(is_value(row[each.place]) for each in self._sums):
            return None
        label, text = max((label_of(cell, self._above), cell) for cell in row)
        sums = agreement(self._sums, index)
        lacking = {place for place in self._usual if self._lacks(row[place], place)}
        lacks_key = not lacking.isdisjoint(self._keys)
        looks = label + lacks_key + (lacks_key and lacking >= self._usual.keys() - self._counts)
        if not sums.points or (sums.is_repetition and not label and not lacking):
            self._note_record(label, text, lacking)
            points = looks + is_edge if label else looks * is_edge
        else:
            is_name = text in self._names and not lacks_key
            is_chance = sums.is_repetition and label < Label.PLAIN
            points = looks + sums.points
            if points >= _TOTAL_POINTS_MIN and not is_name and not is_chance:
                return True
            points += bool(lacking) or (not is_chance and self._ends_group(row, index, is_edge))
        return False if points >= _DOUBT_POINTS_MIN else None

    def _lacks(self, cell: str, place: int) -> bool:
        return cell in _BLANK or (self._usual[place] and not is_value(cell))

    def _note_record(self, label: Label, text: str, lacking: set[int]) -> None:
        """A row that does not add up shows what records may be called, and what they may lack."""
        if label and len(self._names) < _NAMES_KEPT_MAX:
            self._names.add(text)
        for place in lacking if label < Label.PLAIN and self._above else ():
            del self._usual[place]

    def _ends_group(self, row: list[str], index: int, is_edge: bool) -> bool:
        """Whether a row ends the table or extends the name above it, as totals do in any language."""
        if is_edge and self._count + index >= _CHANCE_ROWS:
            return True
        pairs = zip(self._above, row, strict=False)
        return any(old and old != new and old in new and not is_value(new) for old, new in pairs)

    def _even(self, rows: Sequence[list[str]]) -> list[list[str]]:
        width = self._width
        return [row if len(row) == width else (row + [""] * width)[:width] for row in rows]


class _Found:
    """Counts rows, and keeps the first ones and the last for a message."""

    def __init__(self) -> None:
        self.count = 0
        self.rows: list[Row] = []

    def add(self, row: Row) -> None:
        self.count += 1
        self.rows[_ROWS_NAMED_MAX - 1 :] = [row]

    def text(self, unit: str) -> str:
        named = []
        for line, row in self.rows:
            label = max((cell for cell in row if cell not in _BLANK), key=label_of, default="")
            named.append(f"{unit} {line} ({label.strip()[:40]!r})")
        if self.count > len(named):
            named.insert(-1, f"{self.count - len(named)} more")
        return ", ".join(named)


class Totals:
    """Finds the totals of one table in its first reading, and remembers their lines for later readings."""

    def __init__(self, options: LoadOptions, *, may_leave_out: bool) -> None:
        self._options, self._may_leave_out = options, may_leave_out
        self._is_known = options.keep_total
        self._lines = array("Q")
        self._left_out, self._doubted = _Found(), _Found()
        self._unit = "row"

    def is_left_out(self, line: int) -> bool:
        place = bisect_left(self._lines, line)
        return place < len(self._lines) and self._lines[place] == line

    def sifted(self, rows: Iterator[Row], names: Sequence[str], delimiter: str | None) -> Iterator[Row]:
        """The rows, with empty ones in place of totals, so that records keep their numbers."""
        if not self._is_known:
            self._unit = "row" if delimiter is None else "line"
            return chain.from_iterable(self._portions(rows, names, delimiter))
        if not self._lines:
            return rows
        first = self._lines[0]
        return ((row[0], []) if row[0] >= first and self.is_left_out(row[0]) else row for row in rows)

    def notices(self, name: str) -> Iterator[str]:
        """What the first reading has found."""
        if self._left_out.count:
            yield (
                f"{name}: left out as totals or closing remarks: {self._left_out.text(self._unit)}; "
                "--keep-total loads them"
            )
        if self._doubted.count:
            cure = (
                "remove them, or give --skip-last-lines for those at the end"
                if self._may_leave_out
                else "remove them"
            )
            yield (
                f"{name}: loaded as records, but may be totals or balances: "
                f"{self._doubted.text(self._unit)}; if they are, {cure}; if not, give --keep-total"
            )

    def _portions(
        self, rows: Iterator[Row], names: Sequence[str], delimiter: str | None
    ) -> Iterator[list[Row]]:
        ahead = list(islice(rows, _PORTION_ROWS + _FOOTER_ROWS_MAX))
        mark = self._options.decimal or ("," if delimiter == ";" else ".")
        has_comma = mark == "," and delimiter is not None
        judge, edges = _Judge(names, [row for _, row in ahead], has_comma), {0}
        while ahead:
            is_last = len(ahead) < _PORTION_ROWS + _FOOTER_ROWS_MAX
            portion, ahead = (ahead, []) if is_last else (ahead[:_PORTION_ROWS], ahead[_PORTION_ROWS:])
            cells = [row for _, row in portion]
            found = judge.verdicts(cells, edges | {len(cells) - 1} if is_last else edges)
            if is_last:
                totals = {index for index, is_total in found.items() if is_total}
                found |= dict.fromkeys(remarks_among(cells, len(names), totals), True)
            for index, is_total in sorted(found.items()):
                if is_total and self._may_leave_out:
                    self._left_out.add(portion[index])
                    self._lines.append(portion[index][0])
                    portion[index] = (portion[index][0], [])
                else:
                    self._doubted.add(portion[index])
            yield portion
            ahead += islice(rows, _PORTION_ROWS)
            edges = set()
        self._is_known = True
