"""Convert one cell to a number, time or other value. Nothing is rounded. Pure.

Functions raise ValueError with a message that continues "the cell …".
"""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, tzinfo
from decimal import Decimal, InvalidOperation
from math import isfinite
from typing import Any, Literal, NoReturn

from stele.errors import UsageError
from stele.format.limits import INTEGER_MAX
from stele.rules.declaration import Field
from stele.rules.values import Unfit, stored_value

DecimalMark = Literal[".", ",", "unknown"]
"""The point or comma in numbers; unknown if the file's form suggests a comma and the user did not say."""

EMPTY_TEXT = "\ud800"
"""The cell that holds an empty text, whereas "" holds nothing. No decoded file has a lone surrogate."""

TIMESTAMP = Field("TIMESTAMP")
_EXPONENT_FROM = 1e21
"""Canonical JSON has no integers beyond INTEGER_MAX, but it writes larger numbers with an exponent."""

is_numeral = re.compile(
    r"[+-]?(?:[0-9]{1,400}(?:\.[0-9]{0,400})?|\.[0-9]{1,400})(?:[eE][+-]?[0-9]{1,3})?"
).fullmatch
has_leading_zero = re.compile(r"\s*[+-]?0[0-9]").match
is_grouped = re.compile(r"[+-]?[1-9][0-9]{0,2}(?:\.[0-9]{3})+").fullmatch
_integer_matches = re.compile("0|-?[1-9][0-9]{0,15}").fullmatch
_time_matches = re.compile(
    r"([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[Tt ]([0-9]{2}:[0-9]{2})(:[0-9]{2}(?:\.[0-9]+)?)?"
    r" ?([Zz]|UTC|[+-][0-9]{2}(?::?[0-9]{2})?)?)?"
).fullmatch
_midnight_matches = re.compile(r"(.{10})[T ]00:00(?::00(?:\.0+)?)?").fullmatch
_TRUTH = {"true": True, "false": False}
_DECLARED_TRUTH = _TRUTH | {"t": True, "f": False, "1": True, "0": False}


def is_integer(cell: str) -> bool:
    """Whether a cell is exactly what JSON writes for an integer."""
    return _integer_matches(cell) is not None and -INTEGER_MAX <= int(cell) <= INTEGER_MAX


def is_truth(cell: str) -> bool:
    return cell.strip().lower() in _TRUTH


def truth_of(cell: str) -> bool:
    """Also takes t and f, as PostgreSQL writes them, and 1 and 0."""
    found = _DECLARED_TRUTH.get(cell.strip().lower())
    if found is None:
        raise ValueError("is neither true nor false")
    return found


def digits_of(cell: str, decimal_mark: DecimalMark | None = None) -> Decimal:
    """The exact number in a cell. Without a mark, it has JSON's point, and no marks between thousands."""
    text = cell.strip()
    if decimal_mark == "unknown" and is_grouped(text):
        raise ValueError("may have a decimal point or a point between thousands; say which with --decimal")
    number, example = text, "-1234.5; see --decimal and --null"
    if decimal_mark == "." or decimal_mark == ",":
        number, example = _with_point(text, decimal_mark), f"-1234{decimal_mark}5"
    if is_numeral(number) is None:
        raise ValueError(f"is not a number such as {example}")
    return Decimal(number)


def _with_point(text: str, decimal_mark: str) -> str:
    """A number with JSON's decimal point, and without marks between thousands; "" if these are wrong."""
    other = "." if decimal_mark == "," else ","
    whole, *fraction = text.split(decimal_mark)
    if re.fullmatch(rf"[+-]?[1-9][0-9]{{0,2}}(?:[{other}'’\s][0-9]{{3}})+", whole):
        whole = re.sub("[^0-9+-]", "", whole)
    return "" if other in whole else ".".join([whole, *fraction])


def json_number(exact: Decimal) -> int | float:
    """The number of an undeclared field that has exactly this value."""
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
    found = _time_matches(cell.strip())
    return found is not None and found[2] is not None and found[4] is None


def timestamp_of(cell: str, zone: tzinfo | None) -> str:
    """The stored form of a time, also as databases write it. `zone` is that of a time without one."""
    found = _time_matches(cell.strip())
    if found is None:
        raise Unfit("is no time such as 2026-03-29T09:00:00Z")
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


def check_date_format(form: str) -> None:
    """Raises UsageError unless a format of strptime gives year, month and day."""
    example = datetime(2026, 3, 29, tzinfo=UTC)
    try:
        is_complete = iso_text(example.strftime(form), form).startswith("2026-03-29")
    except re.error:  # A directive is repeated.
        is_complete = False
    if not is_complete:
        raise UsageError(f"--date-format needs year, month and day, as in %d.%m.%Y, and is {form!r}")


def iso_text(cell: str, form: str) -> str:
    """A date or time in a format of strptime, as in ISO 8601. Other cells are unchanged."""
    try:
        found = datetime.strptime(cell.strip(), form)
    except ValueError:
        return cell
    return found.isoformat() if re.search("%[HIcX]", form) else found.date().isoformat()


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("an object has a member twice")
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
