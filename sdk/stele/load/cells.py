"""Convert one cell to a number, time or other value. Nothing is rounded. Pure.

Functions raise ValueError with a message that continues "the cell …".
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from datetime import UTC, datetime, tzinfo
from decimal import Decimal, InvalidOperation
from itertools import filterfalse
from math import isfinite
from typing import Any, Literal, NoReturn

from stele.common.amounts import Notation, amount_of, is_ambiguous, with_point
from stele.format.limits import INTEGER_MAX
from stele.rules.declaration import Field
from stele.rules.values import Unfit, stored_value

DecimalMark = Literal[".", ",", "unknown"]
"""The decimal separator. "unknown": neither the user nor the file has decided it."""

EMPTY_TEXT = "\ud800"
"""A sentinel for a cell that holds an empty string, since "" means a cell without a value.

It cannot occur in input: no decoded file has a lone surrogate.
"""

TIMESTAMP = Field("TIMESTAMP")
is_shortened = re.compile(r"[1-9][.,][0-9]{1,5}E\+1[1-9]").fullmatch
"""Matches the form in which spreadsheets show, and save as CSV, a number of 12 to 20 digits."""
_EXPONENT_FROM = 1e21
"""The magnitude from which canonical JSON writes numbers with an exponent.

Smaller numbers above INTEGER_MAX would appear as integers outside the safe range, so they are refused.
"""

is_numeral = re.compile(
    r"[+-]?(?:[0-9]{1,400}(?:\.[0-9]{0,400})?|\.[0-9]{1,400})(?:[eE][+-]?[0-9]{1,3})?"
).fullmatch
has_leading_zero = re.compile(r"\s*[+-]?0[0-9]").match
_short_integer_matches = re.compile("0|-?[1-9][0-9]{0,14}").fullmatch
_integer_matches = re.compile("0|-?[1-9][0-9]{0,15}").fullmatch
is_iso_time = re.compile(
    r"([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[Tt ]([0-9]{2}:[0-9]{2})(:[0-9]{2}(?:\.[0-9]+)?)?"
    r" ?([Zz]|UTC|[+-][0-9]{2}(?::?[0-9]{2})?)?)?"
).fullmatch
_value_matches = re.compile(
    r"[+-]?[0-9][0-9.,:/TZ +-]*"
    r"|(?:[0-9]{1,2}[ ./-]*[^\W\d]{3,9}|[^\W\d]{3,9}\.? [0-9]{1,2})[ .,/-]+[0-9]{2,4}"  # 4 Mar 2026
).fullmatch
_midnight_matches = re.compile(r"(.{10})[T ]00:00(?::00(?:\.0+)?)?").fullmatch
_TRUTH = {"true": True, "false": False}
_DECLARED_TRUTH = _TRUTH | {"t": True, "f": False, "1": True, "0": False}


class Nulls:
    """The cells that count as empty. Values of --null match regardless of white space."""

    def __init__(self, given: Collection[str]) -> None:
        self._exact = {"", *given, *([EMPTY_TEXT] if "" in given else [])}
        self._unspaced = {"".join(each.split()) for each in given} - {""}

    def among(self, cells: set[str], *, is_text: bool = False) -> set[str]:
        """The cells that count as empty. EMPTY_TEXT counts as a value only in a text column."""
        found = cells & (self._exact if is_text else self._exact | {EMPTY_TEXT})
        if self._unspaced:
            found |= {cell for cell in cells if "".join(cell.split()) in self._unspaced}
        return found


def is_integer(cell: str) -> bool:
    """Whether a cell is exactly what JSON writes for an integer."""
    return _integer_matches(cell) is not None and -INTEGER_MAX <= int(cell) <= INTEGER_MAX


def non_integers(cells: Iterable[str]) -> list[str]:
    """The cells that fail `is_integer`. Much faster than a call for each."""
    return [
        cell for cell in filterfalse(_short_integer_matches, cells) if len(cell) < 16 or not is_integer(cell)
    ]


def is_value(cell: str) -> bool:
    """Whether a cell looks like a number, an amount or a date, and so is hardly a name."""
    return bool(_value_matches(cell.strip()) or (not cell.isalnum() and amount_of(cell)))


def is_truth(cell: str) -> bool:
    return cell.strip().lower() in _TRUTH


def truth_of(cell: str) -> bool:
    """Parse a boolean. Also accepts PostgreSQL's t and f, and 1 and 0."""
    found = _DECLARED_TRUTH.get(cell.strip().lower())
    if found is None:
        raise ValueError("is neither true nor false")
    return found


def digits_of(
    cell: str, decimal_mark: DecimalMark | None = None, notation: Notation | None = None
) -> Decimal:
    """The exact number in a cell, which may be an amount in the `notation` of its column.

    If `decimal_mark` is None, the decimal separator is "." and neither "." nor "," may separate thousands.
    """
    text = cell.strip()
    if decimal_mark in (None, ".") and is_numeral(text) and not (notation and notation.has_credits):
        return Decimal(text)
    if (amount := amount_of(cell)) is not None:
        if notation is not None:
            notation.check(amount)
        text = "-" + amount.digits if amount.sign == "-" else amount.digits
    if decimal_mark == "unknown" and is_ambiguous(text):
        raise ValueError(
            "may have decimals or thousands; name the decimal mark with --decimal . or --decimal ,"
        )
    number = with_point(text, None if decimal_mark == "unknown" else decimal_mark)
    if is_numeral(number) is None:
        raise ValueError(
            f"is not a number such as -1234{',' if decimal_mark == ',' else '.'}5; see --decimal and --null, "
            "which are also fields of Python's LoadOptions"
        )
    return Decimal(number)


def json_number(exact: Decimal) -> int | float:
    """The int or float with exactly this value, for an undeclared field."""
    if -INTEGER_MAX <= exact <= INTEGER_MAX and exact == exact.to_integral_value():
        return int(exact)
    value = float(exact)
    if not isfinite(value) or INTEGER_MAX < abs(value) < _EXPONENT_FROM or Decimal(repr(value)) != exact:
        raise ValueError(
            "is a number that JSON cannot hold exactly; declare its field as DECIMAL (see --declare), or "
            "load it as text"
        )
    return value


def is_zoneless(cell: str) -> bool:
    """Whether a cell has a date and a time of day, but no zone."""
    found = is_iso_time(cell.strip())
    return found is not None and found[2] is not None and found[4] is None


def timestamp_of(cell: str, zone: tzinfo | None) -> str:
    """Convert an ISO 8601 or SQL-style time to a stored TIMESTAMP. `zone` applies if it has no offset."""
    found = is_iso_time(cell.strip())
    if found is None:
        raise Unfit("is not a time such as 2026-03-29T09:00:00Z")
    day, minute, second, offset = found.groups()
    local = f"{day}T{minute or '00:00'}{second or ':00'}"
    if offset is not None:
        digits = offset[1:].replace(":", "").ljust(4, "0")
        offset = f"{offset[0]}{digits[:2]}:{digits[2:]}" if offset[0] in "+-" else "Z"
        stored: str = stored_value(TIMESTAMP, local + offset)
        return stored
    wall = datetime.fromisoformat(stored_value(TIMESTAMP, local + "Z"))
    if zone is None:
        raise Unfit("has no time zone; name it with --timezone, such as UTC or Europe/Berlin")
    first, second_time = (wall.replace(tzinfo=zone, fold=fold) for fold in (0, 1))
    if first.utcoffset() != second_time.utcoffset():
        raise Unfit(f"is skipped or repeated when the clocks change in {zone}; write it with its offset")
    try:
        stored = stored_value(TIMESTAMP, first.astimezone(UTC))
    except OverflowError:
        raise Unfit("is not in the years 1 to 9999 in UTC") from None
    return stored


def date_text(cell: str) -> str:
    """A date without the time 00:00, which pandas and spreadsheets add."""
    found = _midnight_matches(cell := cell.strip())
    return cell if found is None else found[1]


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("an object has a duplicate member")
    return members


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")


_decode = json.JSONDecoder(
    object_pairs_hook=_members, parse_float=Decimal, parse_constant=_refuse_constant
).decode


def exact_json(text: str) -> Any:
    """Parse JSON, with a Decimal for each number that has a point or an exponent."""
    try:
        return _decode(text)
    except RecursionError:
        raise ValueError("is nested too deeply") from None
    except InvalidOperation:
        raise ValueError("has a number whose exponent is too large") from None
    except ValueError as error:
        raise ValueError(f"is not JSON: {error}") from None


def plain_json(value: Any, path: str = "") -> Any:
    """Replace each Decimal by `json_number`."""
    if isinstance(value, dict):
        return {name: plain_json(each, f"{path}.{name}") for name, each in value.items()}
    if isinstance(value, list):
        return [plain_json(each, f"{path}[{index}]") for index, each in enumerate(value)]
    if isinstance(value, Decimal) or (type(value) is int and abs(value) > INTEGER_MAX):
        try:
            return json_number(Decimal(value))
        except ValueError as error:
            if not path:
                raise
            raise ValueError(f"has a value at {path.removeprefix('.')[:200]} that {error}") from None
    return value
