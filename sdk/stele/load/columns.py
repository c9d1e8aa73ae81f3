"""Infer the types of CSV columns, without changing the text of any cell. Pure.

A column becomes "integer" or "number" if each of its non-empty cells is exactly what JSON writes for its
value: 7, -3 and 12.5, but not 007, +7, 1e5 or 3.10, which may be codes, versions or section numbers.
Every other column is "text". A type named by the user is less strict: 3.10 is then 3.1.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import islice
from typing import Any, Literal, NamedTuple

ColumnType = Literal["integer", "number", "boolean", "text"]
Inferred = Literal["integer", "number", "decimal", "text"]
"""decimal: all cells are numbers, but some are written differently, such as 3.10. Loaded as text."""

Empty = Literal["absent", "null"]

DecimalMark = Literal[".", ",", "unknown"]
"""The point or comma in numbers; unknown if the file's form suggests a comma and the user did not say."""

INTEGER_MAX = 2**53 - 1
NUMBER_PLAIN_MIN = 1e-6
"""JSON writes numbers closer to 0 with an exponent (RFC 8785)."""

ROWS_AT_ONCE = 2_000

_integer_matches = re.compile("0|-?[1-9][0-9]{0,15}").fullmatch
_plain_matches = re.compile(r"-?(?:0|[1-9][0-9]{0,15})\.[0-9]{0,22}[1-9]").fullmatch
_decimal_matches = re.compile(r"-?(?:0|[1-9][0-9]{0,14})(?:\.[0-9]+)?").fullmatch
_number_matches = re.compile(
    r"[+-]?(?:[0-9]{1,400}(?:\.[0-9]{0,400})?|\.[0-9]{1,400})(?:[eE][+-]?[0-9]{1,3})?"
).fullmatch
_comma_matches = re.compile(r"-?[0-9]{1,3}(?:[.'’\s]?[0-9]{3})*,[0-9]+").fullmatch
_grouped_matches = re.compile(r"-?[1-9][0-9]{0,2}(?:\.[0-9]{3})+").fullmatch
_TRUTH = {"true": True, "false": False}


class Column(NamedTuple):
    """How a column is converted.

    `named`: the user gave the type, so cells need not be in JSON's form.
    """

    name: str
    type: ColumnType
    named: bool = False
    decimal_mark: DecimalMark | None = None
    """None means JSON's point, and no marks between thousands."""


Refuse = Callable[[int, str], object]
"""Called with the number of a record, from 1, and the reason why it is refused."""


def is_integer(cell: str) -> bool:
    return _integer_matches(cell) is not None and -INTEGER_MAX <= int(cell) <= INTEGER_MAX


def is_number(cell: str) -> bool:
    """Whether JSON writes the nearest double as exactly this text."""
    if _plain_matches(cell) is None:
        return is_integer(cell)
    value = float(cell)
    return NUMBER_PLAIN_MIN <= abs(value) <= INTEGER_MAX and Decimal(repr(value)) == Decimal(cell)


def value_of(cell: str, kind: ColumnType, decimal_mark: DecimalMark | None = None) -> Any:
    """A cell's value in a column whose type the user named. Raises ValueError."""
    text = cell.strip()
    if kind == "boolean":
        if text.lower() not in _TRUTH:
            raise ValueError("is neither true nor false")
        return _TRUTH[text.lower()]
    if decimal_mark == "unknown" and _grouped_matches(text):
        raise ValueError("may have a decimal point or a point between thousands; say which with --decimal")
    number, example = text, "-1234.5; see --decimal"
    if decimal_mark == "." or decimal_mark == ",":
        number, example = _with_point(text, decimal_mark), f"-1234{decimal_mark}5"
    if _number_matches(number) is None:
        raise ValueError(f"is not a number such as {example}")
    exact = Decimal(number)
    whole = exact == exact.to_integral_value()
    if kind == "integer" and not whole:
        raise ValueError("is not a whole number")
    if whole and abs(exact) <= INTEGER_MAX:
        return int(exact)
    value = float(number)
    if abs(value) > INTEGER_MAX or Decimal(repr(value)) != exact:
        raise ValueError("is a number that JSON cannot hold exactly; load the column as text")
    return value


def _with_point(text: str, decimal_mark: str) -> str:
    """A number with JSON's decimal point, and without marks between thousands; "" if these are wrong."""
    other = "." if decimal_mark == "," else ","
    whole, *fraction = text.split(decimal_mark)
    if re.fullmatch(rf"[+-]?[0-9]{{1,3}}(?:[{other}'’\s][0-9]{{3}})+", whole):
        whole = re.sub("[^0-9+-]", "", whole)
    return "" if other in whole else ".".join([whole, *fraction])


def infer(
    rows: Iterable[Sequence[str]], names: Sequence[str], nulls: frozenset[str], doubts: Doubts | None = None
) -> list[Inferred]:
    """The type of each column over all `rows`. A column without any value is text."""
    types: list[Inferred | None] = [None] * len(names)
    reader = iter(rows)
    while portion := list(islice(reader, ROWS_AT_ONCE)):
        for place, column in enumerate(zip(*portion, strict=True)):
            if types[place] != "text":
                before, cells = types[place], set(column) - nulls
                types[place] = _widened(before, cells)
                if doubts is not None:
                    doubts.look(names[place], column, cells, before, types[place])
    return [kind or "text" for kind in types]


def _widened(kind: Inferred | None, cells: set[str]) -> Inferred | None:
    if not cells:
        return kind
    if kind in (None, "integer") and all(map(is_integer, cells)):
        return "integer"
    if kind != "decimal" and all(map(is_number, cells)):
        return "number"
    return "decimal" if all(map(_is_decimal, cells)) else "text"


def _is_decimal(cell: str) -> bool:
    """Whether a double preserves a plain decimal, apart from trailing zeros."""
    if _decimal_matches(cell) is None:
        return False
    value = float(cell)
    return str(value) != "-0.0" and abs(value) <= INTEGER_MAX and Decimal(repr(value)) == Decimal(cell)


class Doubts:
    """Columns whose type may surprise the user, each with a cell that shows why."""

    def __init__(self) -> None:
        self.mixed: dict[str, str] = {}
        """Text, although most cells are numbers."""
        self.grouped: dict[str, str] = {}
        """All points in numbers stand before three digits: 1.234 may be 1234."""
        self._pointed: set[str] = set()

    def look(
        self,
        name: str,
        column: Sequence[str],
        cells: set[str],
        before: Inferred | None,
        kind: Inferred | None,
    ) -> None:
        """Look at further cells of a column, which change its type from `before` to `kind`."""
        if kind == "text":
            self.grouped.pop(name, None)
            odd = [cell for cell in cells if _number_matches(cell) is None]
            numbers = sum(_is_decimal(cell) or _comma_matches(cell) is not None for cell in cells)
            if odd and (before is not None or numbers * 2 > len(cells)):
                self.mixed[name] = min(odd, key=column.index)
        elif kind != "integer" and name not in self._pointed:
            pointed = [cell for cell in cells if "." in cell]
            if all(map(_grouped_matches, pointed)):
                self.grouped.update((name, cell) for cell in pointed[:1])
            else:
                self._pointed.add(name)
                self.grouped.pop(name, None)


def documents(
    rows: Iterable[Sequence[str]],
    columns: Sequence[Column],
    refuse: Refuse,
    *,
    nulls: frozenset[str],
    empty: Empty,
) -> Iterator[dict[str, Any]]:
    """Convert rows to documents.

    Refused rows also yield one, to preserve record numbers. Works on one column at a time, and converts each
    distinct cell only once, because cells repeat a lot.
    """
    filler = None if empty == "null" else _ABSENT
    names = [column.name for column in columns]
    reader = iter(rows)
    first = 1
    while portion := list(islice(reader, ROWS_AT_ONCE)):
        converted: list[Iterator[Any]] = []
        gaps = False
        for column, cells in zip(columns, zip(*portion, strict=True), strict=True):
            distinct = set(cells)
            empties = distinct & nulls
            gaps = gaps or bool(empties)
            values, wrong = _converted(column, distinct - nulls)
            values |= dict.fromkeys(empties, filler)
            for place, cell in enumerate(cells if wrong else ()):
                if cell in wrong:
                    refuse(first + place, f"{cell[:80]!r} in column {column.name!r} {wrong[cell]}")
            converted.append(map(values.__getitem__, cells))
        made = (dict(zip(names, row, strict=True)) for row in zip(*converted, strict=True))
        yield from map(_without_absent, made) if gaps and filler is _ABSENT else made
        first += len(portion)


_ABSENT = object()


def _without_absent(document: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in document.items() if value is not _ABSENT}


def _converted(column: Column, cells: set[str]) -> tuple[dict[str, Any], Mapping[str, str]]:
    """The value of each distinct cell, and the errors of invalid ones."""
    if column.type == "text":
        return dict(zip(cells, cells, strict=True)), {}
    values: dict[str, Any] = {}
    wrong: dict[str, str] = {}
    fits = is_integer if column.type == "integer" else is_number
    for cell in cells:
        values[cell] = None
        if not column.named and not fits(cell):
            wanted = "an integer" if column.type == "integer" else "a number"
            wrong[cell] = (
                f"is not {wanted} as JSON writes it, unlike the other cells; correct it, or "
                f"begin a new load with --text {column.name}"
            )
            continue
        try:
            if column.named:
                values[cell] = value_of(cell, column.type, column.decimal_mark)
            else:
                values[cell] = float(cell) if "." in cell else int(cell)
        except ValueError as error:
            wrong[cell] = str(error)
    return values, wrong
