"""Convert the rows of a table to documents, by the types of its columns. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import tzinfo
from functools import partial
from itertools import islice, repeat
from typing import Any, Literal, NamedTuple

from stele.common.amounts import Notation, is_ambiguous
from stele.load.cells import (
    EMPTY_TEXT,
    DecimalMark,
    Nulls,
    date_text,
    digits_of,
    exact_json,
    has_leading_zero,
    is_integer,
    is_numeral,
    is_shortened,
    json_number,
    plain_json,
    timestamp_of,
    truth_of,
)
from stele.load.dates import DateFormat
from stele.load.inference import ROWS_AT_ONCE
from stele.rules.declaration import Declaration, Field, type_text
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.values import Unfit, is_stored, stored_value

ColumnType = Literal["integer", "number", "boolean", "text", "time", "json"]
Empty = Literal["absent", "null"]

Origin = Literal["inferred", "named", "file", "held"]
"""What gave a column its type: its cells, an option, the file's format, or the documents in the table."""

Refuse = Callable[[int, str], object]
"""Called with the number of a record, from 1, and the reason why it is refused."""

_ABSENT = object()


class Column(NamedTuple):
    """How a column's cells are converted: by the table's declared `field` if set, else by `type`."""

    name: str
    type: ColumnType
    origin: Origin = "inferred"
    decimal_mark: DecimalMark | None = None
    field: Field | None = None
    zone: tzinfo | None = None
    is_exact: bool = False
    """Numbers become Decimal, with the digits of their cells."""
    date_format: DateFormat | None = None
    notation: Notation = Notation()

    @property
    def is_text(self) -> bool:
        return self.type == "text" if self.field is None else self.field.type == "STRING"

    def stored_among(self, cells: Iterable[str]) -> Iterable[str]:
        """Return the cells that need no conversion, being spelled exactly as the ledger stores them."""
        if self.field is None or self.date_format is not None:
            return ()
        is_plain = self.decimal_mark in (None, ".") and not self.notation.has_credits
        if self.field.type == "TIMESTAMP" or (self.field.type == "DECIMAL" and is_plain):
            return filter(is_stored(self.field), cells)
        return ()

    def value_of(self, cell: str) -> Any:
        """Convert a cell to its field's value. Raises ValueError, whose message continues "the cell …"."""
        if self.date_format is not None:
            cell = self.date_format.iso_text(cell)
        if self.field is not None:
            try:
                return self._declared(self.field, cell)
            except ValueError as error:
                hint = "; see --date-format" if self.field.type == "DATE" else ""
                raise ValueError(f"breaks the rule type {_type_name(self.field)}: it {error}{hint}") from None
        try:
            return self._undeclared(cell)
        except ValueError as error:
            if self.origin == "inferred" and self.type == "number":
                raise ValueError(f"{error}; for a column of texts, give --text {self.name}") from None
            if self.origin != "held":
                raise
            raise ValueError(
                f"{error}. The table holds {_HELD[self.type]} in this field, and queries fail on "
                f"values of another type; to mix them, give --text {self.name}"
            ) from None

    def _declared(self, field: Field, cell: str) -> Any:
        """Convert a cell to the stored value of a declared field. OBJECT and ARRAY cells must hold JSON."""
        match field.type:
            case "DECIMAL" | "INT" if is_shortened(cell):
                raise ValueError("may be a number that a spreadsheet has shortened; export all digits")
            case "DECIMAL" | "INT" | "FLOAT":
                return stored_value(field, digits_of(cell, self.decimal_mark, self.notation))
            case "BOOL":
                return truth_of(cell)
            case "OBJECT" | "ARRAY":
                try:
                    members = stored_document(
                        Declaration((field,)), {field.name: exact_json(cell)}, self.zone, reads_texts=True
                    )
                except ConstraintViolated as error:
                    raise ValueError(f"does not fit: {error}") from None
                return members[field.name]
        return _stored_scalar(self.zone, field, date_text(cell) if field.type == "DATE" else cell)

    def _undeclared(self, cell: str) -> Any:
        match self.type:
            case "text":
                return cell
            case "boolean":
                return truth_of(cell)
            case "time":
                return timestamp_of(cell, self.zone)
            case "json":
                return exact_json(cell) if self.is_exact else plain_json(exact_json(cell))
        if is_integer(cell) and not self.notation.has_credits:
            return int(cell)
        if self.origin == "inferred" and self.type == "integer":
            raise ValueError(
                "is not an integer as JSON writes it, unlike the other cells; correct it, or begin a new "
                f"load with --text {self.name} into an empty table"
            )
        exact = digits_of(cell, self.decimal_mark, self.notation)
        if self.origin != "named" and has_leading_zero(cell):
            raise ValueError(f"would lose its leading zero as a number; allow that with --number {self.name}")
        if self.type == "integer" and exact != exact.to_integral_value():
            raise ValueError("is not a whole number")
        return exact if self.is_exact else json_number(exact)


_HELD = {"number": "numbers", "boolean": "booleans", "json": "objects or arrays"}


def _type_name(field: Field) -> str:
    return type_text(field) if field.type == "DECIMAL" else field.type


def stored_document(
    declaration: Declaration, document: dict[str, Any], zone: tzinfo | None, *, reads_texts: bool = False
) -> Any:
    """The stored form of a document from `exact_json`. Raises ConstraintViolated and ValueError.

    With `reads_texts`, a text such as "3" or "true" stands for the number or boolean that its field declares.
    """
    convert = partial(_read_scalar if reads_texts else _stored_scalar, zone)
    try:
        return plain_json(rules_of(declaration).converted(document, convert))
    except RecursionError:
        raise ValueError("is nested too deeply") from None


def _read_scalar(zone: tzinfo | None, field: Field, value: Any) -> Any:
    if isinstance(value, str) and field.type in ("INT", "FLOAT"):
        text = value.strip()
        if is_numeral(text) and not is_ambiguous(text) and not is_shortened(text):
            value = digits_of(text)
    elif isinstance(value, str) and field.type == "BOOL":
        with suppress(ValueError):
            value = truth_of(value)
    return _stored_scalar(zone, field, value)


def _stored_scalar(zone: tzinfo | None, field: Field, value: Any) -> Any:
    if field.type != "TIMESTAMP" or not isinstance(value, str):
        return stored_value(field, value)
    try:
        return stored_value(field, value)
    except Unfit:
        return timestamp_of(value, zone)


def documents(
    rows: Iterable[Sequence[str]],
    columns: Sequence[Column],
    refuse: Callable[[int, str, Column], object],
    *,
    nulls: Collection[str],
    empty: Empty,
    explicit: Collection[str] = (),
) -> Iterator[dict[str, Any]]:
    """Convert rows to documents. `refuse` gets the number of a record, the reason and the column.

    Refused rows also yield a document, to preserve record numbers. Works on one column at a time, and
    converts each distinct cell only once, because cells repeat a lot. An empty cell is always null in the
    `explicit` columns, where a missing field would read as an initial value.
    """
    filler = None if empty == "null" else _ABSENT
    names = [column.name for column in columns]
    reader, empty_cells = iter(rows), Nulls(nulls)
    first = 1
    while portion := list(islice(reader, ROWS_AT_ONCE)):
        converted: list[Iterator[Any]] = []
        gaps = False
        for column, cells in zip(columns, zip(*portion, strict=True), strict=True):
            distinct = set(cells)
            empties = empty_cells.among(distinct, is_text=column.is_text)
            gaps = gaps or bool(empties)
            values, wrong = _converted(column, distinct - empties)
            values |= dict.fromkeys(empties, None if column.name in explicit else filler)
            for place, cell in enumerate(cells if wrong else ()):
                if cell in wrong:
                    refuse(first + place, f"{cell[:80]!r} in column {column.name!r} {wrong[cell]}", column)
            converted.append(map(values.__getitem__, cells))
        made = map(dict, map(zip, repeat(names), zip(*converted, strict=True)))
        yield from map(_without_absent, made) if gaps and filler is _ABSENT else made
        first += len(portion)


def _without_absent(document: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in document.items() if value is not _ABSENT}


def _converted(column: Column, cells: set[str]) -> tuple[dict[str, Any], dict[str, str]]:
    """The value of each distinct cell, and the errors of invalid ones."""
    if column.is_text and column.date_format is None:
        return dict(zip(cells, cells, strict=True)) | {EMPTY_TEXT: ""}, {}
    values: dict[str, Any] = {cell: cell for cell in column.stored_among(cells)}
    wrong: dict[str, str] = {}
    for cell in cells.difference(values):
        try:
            values[cell] = "" if cell == EMPTY_TEXT else column.value_of(cell)
        except ValueError as error:
            values[cell], wrong[cell] = None, str(error)
        except RecursionError:
            values[cell], wrong[cell] = None, "is nested too deeply"
    return values, wrong
