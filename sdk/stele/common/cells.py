"""Values as the cells of tables and CSV files, with all their digits."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

import msgspec

_PLAIN_EXPONENT_MAX = 10_000
"""A Decimal with a larger exponent is printed in scientific notation: its zeros could fill the memory."""

_encoder = msgspec.json.Encoder()
_begins_formula = re.compile(r"\s*[=+\-@]").match
_is_plain_number = re.compile(r"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?").fullmatch
_needs_quotes = re.compile(r'[",\r\n]|\A\Z').search


def csv_line(values: Iterable[Any], *, marks_formulas: bool = True) -> str:
    """A line of CSV. `marks_formulas` puts ' before a text that a spreadsheet would run."""
    return ",".join([_csv_cell(value, marks_formulas) for value in values]) + "\n"


def is_formula(value: Any) -> bool:
    """Whether it is a text that a spreadsheet would run."""
    return isinstance(value, str) and bool(_begins_formula(value)) and not _is_plain_number(value)


def _csv_cell(value: Any, marks_formulas: bool) -> str:
    """A CSV cell. As in PostgreSQL, null is an empty cell and the empty text is `""`.

    Python 3.11's csv.writer cannot tell them apart.
    """
    if value is None:
        return ""
    text = str(value) if isinstance(value, float) else cell_text(value)
    if marks_formulas and is_formula(value):
        text = "'" + text
    return '"' + text.replace('"', '""') + '"' if _needs_quotes(text) else text


def cell_text(value: Any) -> str:
    """A text, number or time without quotes; anything else as JSON."""
    if isinstance(value, str):
        return value
    if isinstance(value, Decimal | date):
        return typed_text(value)
    return _encoder.encode(exact_json(value)).decode()


def typed_text(value: Decimal | date) -> str:
    """Format a decimal with all its digits, or a date or time in ISO 8601 (UTC, with microseconds)."""
    if isinstance(value, Decimal):
        return f"{value:f}" if abs(value.adjusted()) <= _PLAIN_EXPONENT_MAX else str(value)
    if isinstance(value, datetime):
        return value.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="microseconds") + "Z"
    return value.isoformat()


def exact_json(value: Any) -> Any:
    """Prepare a value for JSON, in which a Decimal is a number."""
    if isinstance(value, dict):
        return {name: exact_json(member) for name, member in value.items()}
    if isinstance(value, list | tuple):
        return [exact_json(each) for each in value]
    if isinstance(value, Decimal) and value.is_finite():
        return msgspec.Raw(typed_text(value).encode())
    return typed_text(value) if isinstance(value, Decimal | date) else value
