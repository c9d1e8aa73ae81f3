"""Leave total rows out of an input table, and refuse a table with rows that may be totals. Pure.

A row with a value of its own, such as a key, a date or a text, is never left out by default. Stele leaves a
row out as a total only if it passes all of these tests:

- One of its numbers is the exact sum of the rows above, since the start of the table or since an earlier
  subtotal.
- Each cell besides its numbers is empty, is a label such as `Total`, or is the same as in all those rows.
- It cannot be a record: it lacks a date or an id, its label cannot be a name, as `Grand Total` cannot, or
  the file has other totals that pass these tests. `Total,60` below `Shell,40` and `Esso,20` may be a payee.

For example, after the rows `2026-01-01,Rent,5.10` and `2026-01-02,Rent,6.25`:

- `Total,,11.35`, `,Rent Total,11.35` and `,,11.35` are left out.
- `2026-01-31,Total,11.35` and `,Bank,11.35` have their own date or text, and refuse the file.
- `,Total,11.30` is not the exact sum, and refuses the file.
- `2026-01-03,Total Wash,40.00` is a record.

These special cases apply:

- A row that repeats the amount of a single row above is a total only if the file has other subtotals.
- A row without a label is a total only if it lacks a date, an id or a text that the rows above have. The
  row is in doubt if its sum may be a coincidence, such as a multiple of equal instalments.
- Stele never sums the columns of a key, whether they come from `--key`, `--key-template` or the primary
  key. Nor does it sum columns with names such as `id` or `year`.
- A total may also have a number that is not a sum, such as an average. In two cases, Stele takes that
  number for an id and loads the row. The first case is a number that stands before the label. The second is
  a whole number of four or more digits, in a column that is not named like an amount.
- A remark at the end of the file is left out if it has too few cells, or follows an empty line. The report
  counts it in `left_out`. It is in doubt if its text resembles the names or keys above it, or if it is a
  plain text directly below the records.
- A row that is left out still uses up a number of `{#}`, so the rows after it keep their numbers.
- Rows of a Parquet file are left out only with `--drop-total`.
"""

from __future__ import annotations

import re
from array import array
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, compress, islice, takewhile

from stele.common.errors import InputError
from stele.load.cells import EMPTY_TEXT, is_value
from stele.load.inference import meaning_of
from stele.load.labels import (
    Label,
    is_like_records,
    label_of,
    may_be_cut_record,
    may_be_name,
    maybe_labelled,
    names_total,
    remarks_among,
)
from stele.load.options import LoadOptions
from stele.load.sums import Sums, is_exact, is_near, numbers_of, summed_columns
from stele.load.tables import Row

_PORTION_ROWS = 500
_FOOTER_ROWS_MAX = 50
_ROWS_NAMED_MAX = 20
_SMALL_MAX = 99
"""Up to this value, a cell that equals the sum of the cells above may be a coincidence, as in 1, 1, 2."""

_ID_DIGITS_MIN = 4
_ROUND_DIGITS_MAX = 2
_BLANK = frozenset({"", EMPTY_TEXT, "-", "--", "–", "—"})
_has_digit = re.compile("[0-9]").search


def _are_round(numbers: Iterable[float]) -> bool:
    """Whether numbers have so few digits, as 300 has, that they may equal a sum by chance."""
    return sum(len(f"{abs(each):.2f}".strip("0.")) for each in numbers) <= _ROUND_DIGITS_MAX


class _Judge:
    """Decides which rows are totals, one batch of rows at a time."""

    def __init__(self, names: Sequence[str], summed: list[int], has_comma: bool) -> None:
        width = len(names)
        self._amounts = {place for place in summed if meaning_of(names[place]) == "amount"}
        self._summed, self._has_comma, self._sums = summed, has_comma, Sums(len(summed))
        self._others = [place for place in range(width) if place not in summed]
        self._above = [""] * width
        self._same, self._filled = [0] * width, [0] * width
        """For each column, the lengths of the current runs of equal cells and of non-empty cells."""
        self._has_subtotals = False

    def verdicts(self, rows: Sequence[list[str]]) -> dict[int, bool]:
        """Map a row's index to True if the row sums earlier rows, or to False if that is uncertain."""
        columns = list(zip(*rows, strict=True))
        values = [numbers_of(columns[place], self._has_comma) for place in self._summed]
        has_number = list(map(any, zip(*(columns[place] for place in self._summed), strict=True)))
        marked = maybe_labelled(rows) | {0, len(rows) - 1}
        for column in (columns[place] for place in self._others[:2]):
            gaps = (index for index, cell in enumerate(column) if not cell and column[index - 1])
            marked |= {index for index in gaps if not rows[index][self._others[0]][:1].isdigit()}
        totals = []
        doubted, start = {}, 0
        for index in self._sums.stops(values[0], marked):
            records = list(compress(rows[start:index], has_number[start:index]))
            self._add(records, [sum(each[start:index]) for each in values])
            row, numbers, start = rows[index], [each[index] for each in values], index + 1
            if has_number[index]:
                label = max(label_of(cell, self._above) for cell in row)
                sizes = (
                    size for size, sums in self._sums.groups() if self._is_total(row, numbers, size, sums)
                )
                if size := next(sizes, 0):
                    totals.append(index)
                    self._has_subtotals |= size > 1 and not self._may_be_record(row, size)
                else:
                    if label >= Label.LIKELY or self._is_doubted(row, numbers, label):
                        doubted[index] = False
                    self._add([row], numbers)
                if label or size or index in doubted:
                    self._sums.start_group()
        return doubted | dict.fromkeys(totals, self._has_subtotals)

    def _add(self, records: Sequence[list[str]], sums: list[float]) -> None:
        count = len(records)
        self._sums.add(count, sums)
        for place, cells in enumerate(zip(*reversed(records), strict=True)):
            same, filled = (len(list(takewhile(test, cells))) for test in (cells[0].__eq__, bool))
            goes_on = same == count and cells[0] == self._above[place]
            self._same[place] = same + (self._same[place] if goes_on else 0)
            self._filled[place] = filled + (self._filled[place] if filled == count else 0)
            self._above[place] = cells[0]

    def _gaps(self, row: list[str], count: int) -> list[int]:
        """The text, date and id columns that are empty in `row` but filled in the last `count` records."""
        return [place for place in self._others if not row[place] and self._filled[place] >= count]

    def _is_id(self, place: int) -> bool:
        """Whether the previous data row's cell in column `place` starts with a digit, like a date or id."""
        return self._above[place][:1].isdigit()

    def _lacks_id(self, gaps: list[int], labels: list[int]) -> bool:
        """Whether the empty cells of a labelled row include a date or an id. Records often lack a note."""
        return bool(gaps) and (gaps[0] < labels[0] or any(map(self._is_id, gaps + labels)))

    def _may_be_record(self, row: list[str], size: int) -> bool:
        """Whether a row that adds up the last `size` records may be a record whose name is "Total"."""
        labels = [
            place for place in self._others if row[place] != self._above[place] and label_of(row[place])
        ]
        gaps = self._gaps(row, size)
        return (
            bool(labels)
            and all(
                may_be_name(row[each], self._above) and not is_value(self._above[each]) for each in labels
            )
            and not (len(gaps) > 1 or self._lacks_id(gaps, labels))
        )

    def _is_total(self, row: list[str], numbers: list[float], size: int, sums: list[float]) -> bool:
        """Whether a row is the total of the last `size` records."""
        columns = zip(self._summed, numbers, sums, strict=True)
        exact = {place: value for place, value, total in columns if row[place] and is_exact(value, total)}
        if not size or not exact or (any(numbers) and not any(exact.values())):
            return False
        shared = [cell if same >= size else "" for cell, same in zip(self._above, self._same, strict=True)]
        new = [
            place
            for place, cell in enumerate(row)
            if cell not in ("", shared[place]) and not exact.get(place)
        ]
        figures = [place for place in new if place in self._summed and is_value(row[place].rstrip("%"))]
        whole = [place for place in figures if row[place].isdigit() and place not in exact]
        gaps = self._gaps(row, size)
        is_round = _are_round(exact.values())
        if texts := [place for place in new if place not in figures]:
            # A number that is not a sum may be a mean, an id or a date.
            if min(new) < texts[0] or any(
                len(row[place]) >= _ID_DIGITS_MIN for place in {*whole} - self._amounts
            ):
                return False
            least = Label.NAME if self._lacks_id(gaps, texts) else Label.PLAIN if is_round else Label.LIKELY
            return all(names_total(row[place], self._above, least) for place in texts)
        if {self._is_id(place) for place in self._others if row[place]} == {True, False}:
            return False  # A row with both a date or id and a text only lacks a note.
        # A record without a date may well be a multiple of equal instalments.
        is_instalment = any(row[place] for place in self._others) and all(shared[place] for place in exact)
        return bool(gaps) and any(numbers) and not (whole or is_instalment or (figures and is_round))

    def _is_doubted(self, row: list[str], numbers: list[float], label: Label) -> bool:
        """Whether a row may be a total.

        Such a row lacks the text, date or id that data rows have, or is close to the sum of the rows above.
        """
        gaps, texts = self._gaps(row, 2), [row[place] for place in self._others]
        if texts and not any(texts) and not row[0]:
            return True
        if gaps and (label or is_value(self._above[self._others[0]])) and not any(map(str.isdigit, texts[0])):
            return True
        value, place = numbers[0], self._summed[0]
        has_id = any(row[each] != self._above[each] and _has_digit(row[each]) for each in self._others)
        is_small = abs(value) <= _SMALL_MAX and value.is_integer()
        is_telling = label or gaps or not (is_small or (has_id and _are_round([value])))
        adds_up = any(size > 1 and is_near(value, sums[0]) for size, sums in self._sums.groups())
        return bool(value and is_telling) and adds_up and row[place] != self._above[place]


class _Found:
    """Counts rows that are or may be totals, and keeps the first few and the last to cite in a message."""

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
    """Finds a table's total and subtotal rows on the first pass, and remembers them for later passes."""

    def __init__(self, options: LoadOptions, keys: Collection[str], *, may_leave_out: bool) -> None:
        self._options, self._may_leave_out = options, may_leave_out
        self._keys = {name.casefold() for name in keys}
        self._blanks = dict.fromkeys(_BLANK | {each.strip() for each in options.null}, "")
        self._is_known = options.keep_total
        self._lines = array("Q")
        self._left_out, self._doubted = _Found(), _Found()
        self._unit = "row"

    @property
    def count(self) -> int:
        return len(self._lines)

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
        """Yield a report of the rows that were left out."""
        if self._left_out.count:
            yield f"{name}: left out as totals or closing remarks: {self._left_out.text(self._unit)}"

    def check(self, name: str) -> None:
        """Raise InputError if the first pass has found rows that may be totals as well as records."""
        if not self._doubted.count:
            return
        message = (
            f"{name}: these rows may be totals, balances or remarks: {self._doubted.text(self._unit)}; give "
            "--keep-total if they are records, or --drop-total if none of them is"
        )
        if self._left_out.count:
            message += (
                f". --keep-total also loads the totals or remarks in {self._left_out.text(self._unit)}, so "
                "empty those in the file, or leave them out with --skip-last-lines"
            )
        raise InputError(message)

    def _even(self, rows: Sequence[Row], width: int) -> list[list[str]]:
        """Rows of `width` cells, with "" for each kind of empty cell."""
        cells = [row if len(row) == width else (row + [""] * width)[:width] for _, row in rows]
        stripped = list(map(str.strip, chain.from_iterable(cells)))
        plain = list(map(self._blanks.get, stripped, stripped))
        return [plain[start : start + width] for start in range(0, len(plain), width)]

    def _portions(
        self, rows: Iterator[Row], names: Sequence[str], delimiter: str | None
    ) -> Iterator[list[Row]]:
        ahead = list(islice(rows, _PORTION_ROWS + _FOOTER_ROWS_MAX))
        mark = self._options.decimal or ("," if delimiter == ";" else ".")
        has_comma = mark == "," and delimiter is not None
        summed = summed_columns(names, self._even(ahead, len(names)), self._keys)
        judge = _Judge(names, summed, has_comma)
        while ahead:
            is_last = len(ahead) < _PORTION_ROWS + _FOOTER_ROWS_MAX
            portion, ahead = (ahead, []) if is_last else (ahead[:_PORTION_ROWS], ahead[_PORTION_ROWS:])
            found = judge.verdicts(self._even(portion, len(names))) if summed else {}
            if is_last:
                totals = {index for index, is_total in found.items() if is_total}
                cells = [row for _, row in portion]
                remarks = remarks_among(cells, len(names), totals, summed)
                for index in remarks:
                    may_load = len(cells[index]) == len(names) or names[0].casefold() in self._keys
                    follows_total = any(remarks[-1] <= each <= index for each in totals)
                    is_record = may_load and is_like_records(cells[index], cells[: remarks[-1]])
                    is_record |= index == remarks[-1] and may_be_cut_record(cells[index], cells[index - 1])
                    found[index] = follows_total or not is_record
            for index, is_total in sorted(found.items()):
                if (is_total and self._may_leave_out) or self._options.drop_total:
                    self._left_out.add(portion[index])
                    self._lines.append(portion[index][0])
                    portion[index] = (portion[index][0], [])
                else:
                    self._doubted.add(portion[index])
            yield portion
            ahead += islice(rows, _PORTION_ROWS)
        self._is_known = True
