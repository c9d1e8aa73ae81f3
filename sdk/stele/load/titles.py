"""Find the header of a table below title lines, such as the account and period of a statement. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from stele.common.errors import InputError
from stele.load.cells import is_value
from stele.load.inference import meaning_of
from stele.load.options import LoadOptions
from stele.load.tables import Row, given_names, listed
from stele.rules.declaration import Declaration

TITLE_ROWS_MAX = 100
SAMPLE_ROWS = 2 * TITLE_ROWS_MAX
"""The number of leading rows to read in order to find the header."""

_RECORDS_COMPARED = 20
_has_date = re.compile(r"\w[-/. ]\w+[-/.]\d").search


def expected_names(options: LoadOptions, declaration: Declaration | None, keys: Sequence[str]) -> set[str]:
    """The names that a header is likely to have, in lower case."""
    declared = [each.name for each in declaration.fields] if declaration else []
    return {name.casefold() for name in (*declared, *keys, *options.column_types(), *given_names(options))}


def skipped_lines(
    name: str, rows: Sequence[Row], options: LoadOptions, known: Collection[str]
) -> tuple[int, list[str]]:
    """The number of lines above the header, and a notice if no option has asked to skip them.

    Raises InputError if these lines hold another table.
    """
    place = header_place(rows, options, known)
    if not place:
        return options.skip_lines or 0, []
    line, header = rows[place]
    if _follows_records(rows, place):
        raise InputError(
            f"{name}: line {line} ({listed(header[:5])}) looks like the header, but there are records above "
            f"it; give --skip-lines {line - 1} to leave them out, or --header if the first line is the header"
        )
    return line - 1, [f"{name}: left out the lines above the header, which is line {line}"]


def header_place(rows: Sequence[Row], options: LoadOptions, known: Collection[str]) -> int:
    """The index of the header among the first rows that are not empty; 0 if it is in doubt."""
    if len(rows) < 2 or options.skip_lines is not None or options.header or options.no_header:
        return 0
    cells = [[each.strip() for each in row] for _, row in rows[:SAMPLE_ROWS]]
    left = min(next((place for place, cell in enumerate(row) if cell), 0) for row in cells)
    cells = [row[left:] for row in cells]
    places = [0, *(place for place, row in enumerate(cells[:TITLE_ROWS_MAX]) if place and _are_words(row))]
    counts = {place: len({each.casefold() for each in cells[place]}.intersection(known)) for place in places}
    if _fits_records(cells, 0):  # A record of words may have one of the names by chance.
        counts |= {place: 0 for place in places[1:] if counts[place] == 1 and not _names_values(cells, place)}
    most = max(counts.values())
    best = [place for place in places if counts[place] == most]
    fitting = [place for place in best if _fits_records(cells, place)]
    if most:
        # A title such as "Amount,All" has no values below it. A repeated header is no rival.
        rivals = [place for place in fitting or best if cells.index(cells[place]) == place]
        return next((place for place in rivals if _names_values(cells, place)), (fitting or best)[0])
    found = next((place for place in fitting if place and _follows_titles(rows, cells, place)), 0)
    return 0 if _follows_records(rows, found) else found


def _follows_records(rows: Sequence[Row], place: int) -> bool:
    """Whether there are data rows above the header, which is row `place`.

    A row counts as data if it has dates and numbers in the same columns as the row below the header.
    """
    shapes = [
        {(column, bool(_has_date(cell))) for column, cell in enumerate(row) if is_value(cell)}
        for _, row in rows[: place + 2]
    ]
    return len(shapes[-1]) > 1 and shapes[-1] in shapes[:place]


def _are_words(row: Sequence[str]) -> bool:
    return not any(map(is_value, row))


def extent(row: Sequence[str]) -> int:
    """The number of cells without the empty ones at the end."""
    return max((number for number, cell in enumerate(row, start=1) if cell), default=0)


def _fits_records(cells: Sequence[Sequence[str]], place: int) -> bool:
    """Whether row `place` could be the header: its width fits the next row and half of those below."""
    width, below = extent(cells[place]), cells[place + 1 : place + 1 + _RECORDS_COMPARED]
    fits = [extent(row) <= width <= len(row) for row in below]
    return all(fits[:1]) and sum(fits) * 2 >= len(fits)


def _names_values(cells: Sequence[Sequence[str]], place: int) -> list[str]:
    """The cells of row `place` that have a number, amount or date directly below them."""
    below = cells[place + 1] if place + 1 < len(cells) else ()
    return [name for name, cell in zip(cells[place], below, strict=False) if name and is_value(cell)]


def _follows_titles(rows: Sequence[Row], cells: Sequence[Sequence[str]], place: int) -> bool:
    """Whether row `place` is a header below title lines, rather than a data row that has only text."""
    header, above = cells[place], cells[:place]
    names = _names_values(cells, place)
    if not names or sum(map(bool, header)) < 2:
        return False
    is_apart = rows[place][0] > rows[place - 1][0] + 1 and rows[place + 1][0] == rows[place][0] + 1
    signs = [
        is_apart,
        extent(above[0]) < extent(header) or not _are_words(above[0]),
        any(meaning_of(name) == "amount" for name in names),
    ]
    # A header may lack one name, but a line that is much shorter than the records is a title.
    is_short = extent(above[0]) < max(2, extent(header) - 1) and all(
        sum(map(bool, row)) < sum(map(bool, header)) for row in above
    )
    return is_short or sum(signs) > 1
