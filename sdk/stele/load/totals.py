"""Leave the totals out of a table's rows, and name the rows that are in doubt. Pure."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain, islice

from stele.load.cells import EMPTY_TEXT, is_value
from stele.load.labels import Label, label_of, maybe_labelled, remarks_among
from stele.load.options import LoadOptions
from stele.load.sums import Agreement, summed_columns
from stele.load.tables import Row

_CHANCE_ROWS = 3
"""The last record seldom equals the sum of so many."""

_COLUMNS_MAX = 8
_KEYLESS_RECORDS_MAX = 5
_PORTION_ROWS = 500
_FOOTER_ROWS_MAX = 50
_ROWS_NAMED_MAX = 20
_NAMES_KEPT_MAX = 1_000
_BLANK = frozenset({"", EMPTY_TEXT})


def _key_column(rows: Sequence[list[str]], summed: set[int]) -> tuple[int | None, bool]:
    """The column that identifies records, and whether it has dates or ids."""
    labelled = maybe_labelled(rows)
    records = [row for index, row in enumerate(rows) if index not in labelled] or rows
    first_text = None
    for place, column in enumerate(zip(*records, strict=True)):
        values = [is_value(cell) for cell in column if cell not in _BLANK]
        if len(values) * 2 >= len(column) and place not in summed:
            if sum(values) * 2 > len(values):
                return place, True
            first_text = place if first_text is None else first_text
    return first_text, False


class _Judge:
    """Applies the rule to consecutive portions of rows."""

    def __init__(self, names: Sequence[str], sample: Sequence[list[str]], has_comma: bool) -> None:
        self._width = len(names)
        rows = self._even([row for row in sample if row] or [[]])
        sums = summed_columns(names, list(zip(*rows, strict=True)), has_comma)
        self._sums = sums[:_COLUMNS_MAX]
        self._key, self._has_id = _key_column(rows, {each.place for each in sums})
        self._misses: Counter[str] = Counter()
        """Rows far from any sum, by label or "". They show what records may be called, or may lack."""
        self._above: list[str] = []

    def verdicts(self, portion: Sequence[list[str]], edges: set[int]) -> dict[int, bool]:
        """True for the index of each total, False for a row in doubt. `edges` begin or end the table."""
        rows = self._even(portion)
        columns = list(zip(*rows, strict=True))
        marked = maybe_labelled(rows) | edges
        if self._key is not None:
            gaps = set(filter(self._is_gap, set(columns[self._key])))
            marked |= {index for index, cell in enumerate(columns[self._key]) if cell in gaps}
        for each in self._sums:
            each.begin(columns[each.place])
        found: dict[int, bool] = {}
        for index in self._sums[0].stops(marked) if self._sums else sorted(edges):
            if index and portion[index - 1] and index - 1 not in found:
                self._above = rows[index - 1]
            if portion[index] and (verdict := self._verdict(rows[index], index, index in edges)) is not None:
                found[index] = verdict
        if portion[-1] and len(rows) - 1 not in found:
            self._above = rows[-1]
        return found

    def _verdict(self, row: list[str], index: int, is_edge: bool) -> bool | None:
        """Apply the rule of "Titles and totals" in docs/develop/bulk.md."""
        if not is_edge and not any(is_value(row[each.place]) for each in self._sums):
            return None
        label, text = max((label_of(cell, self._above), cell) for cell in row)
        name = text if label else ""
        lacks_key = self._key is not None and self._is_gap(row[self._key])
        sums = Agreement(self._sums, index)
        is_plain = label is Label.PLAIN or (bool(label) and lacks_key)
        is_chance = sums.is_repetition or (sums.is_small and not self._ends_group(row, index, is_edge))

        adds_up = (sums.is_certain or (sums.is_exact and is_plain)) and name not in self._misses
        looks_like_total = label >= Label.LIKELY or lacks_key
        may_add_up = sums.is_close and (bool(label) or not is_chance)
        may_look_like_total = looks_like_total or (bool(label) and (is_edge or not self._has_id))
        verdict = (adds_up and looks_like_total) if may_add_up or may_look_like_total else None

        if looks_like_total and not sums.is_close and (not name or len(self._misses) < _NAMES_KEPT_MAX):
            self._misses[name] += 1
        if self._misses[""] == _KEYLESS_RECORDS_MAX:
            self._key = None
        for each in self._sums if label or verdict is not None else ():
            each.end_group(index, is_total=verdict)
        return verdict

    def _is_gap(self, key: str) -> bool:
        return not (key[:1].isdigit() or is_value(key)) if self._has_id else key in _BLANK

    def _ends_group(self, row: list[str], index: int, is_edge: bool) -> bool:
        """Whether a row ends the table or extends the name above it, as totals do in any language."""
        if is_edge and index >= _CHANCE_ROWS:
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
