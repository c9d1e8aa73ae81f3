"""Values of declared fields: their one stored form, and the Python values that they stand for.

A DECIMAL is stored as text with exactly its scale, a TIMESTAMP in UTC with six decimals. These functions know
no nulls, objects or arrays.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import MAX_EMAX, MIN_EMIN, Context, Decimal, Inexact, InvalidOperation
from functools import lru_cache
from math import isfinite
from typing import Any

from stele.format.errors import InvalidTime
from stele.format.limits import INTEGER_MAX
from stele.format.times import format_time, parse_time
from stele.rules.declaration import PRECISION_MAX, Field
from stele.rules.subtypes import restriction

_NUMBER_LENGTH_MAX = 400
_EXACT = Context(prec=PRECISION_MAX, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[Inexact, InvalidOperation])

_is_number = re.compile(r"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]{1,9})?").fullmatch
_is_date = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}").fullmatch
_is_timestamp = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}T(?:[01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9]\.[0-9]{6}Z"
).fullmatch
_is_finer = re.compile(r"\.[0-9]{6}0*[1-9]").search


class Unfit(ValueError):
    """A value does not fit a type. The message continues "the value …", and does not quote the value."""


def is_stored(field: Field) -> Callable[[Any], object]:
    """The test of whether a decoded JSON value is in the stored form of a field's type."""
    has_type = _has_type(field)
    if (narrowed := restriction(field)) is None:
        return has_type
    fits = narrowed[0]
    return lambda value: has_type(value) and fits(value)


def _has_type(field: Field) -> Callable[[Any], object]:
    if field.type != "DECIMAL":
        return _IS_STORED[field.type]
    before = field.precision - field.scale
    whole = f"(?:0|[1-9][0-9]{{0,{before - 1}}})" if before else "0"
    fraction = rf"\.[0-9]{{{field.scale}}}" if field.scale else ""
    if field.subtype == "numeric":
        fraction = rf"(?:\.[0-9]{{1,{field.scale}}})?"
    matches = re.compile(rf"(?!-[0.]*\Z)-?{whole}{fraction}").fullmatch
    return lambda value: type(value) is str and matches(value)


def _is_stored_date(value: Any) -> object:
    return type(value) is str and _is_date(value) and _is_day(value)


def _is_stored_timestamp(value: Any) -> object:
    return type(value) is str and _is_timestamp(value) and _is_day(value[:10])


def _is_day(text: str) -> bool:
    try:
        date.fromisoformat(text)
    except ValueError:
        return False
    return True


_IS_STORED: dict[str, Callable[[Any], object]] = {
    "STRING": lambda value: type(value) is str,
    "INT": lambda value: type(value) is int and -INTEGER_MAX <= value <= INTEGER_MAX,
    "FLOAT": lambda value: type(value) is float or type(value) is int,
    "BOOL": lambda value: type(value) is bool,
    "DATE": _is_stored_date,
    "TIMESTAMP": _is_stored_timestamp,
}


def stored_value(field: Field, value: Any) -> Any:
    """Convert a JSON value, Decimal, date or datetime to the stored form. Raises Unfit.

    A float stands for its shortest digits. Nothing is rounded.
    """
    found = _of_type(field, value)
    if (
        (field.subtype or field.sql_type)
        and (narrowed := restriction(field)) is not None
        and not narrowed[0](found)
    ):
        raise Unfit(narrowed[1])
    return found


def _of_type(field: Field, value: Any) -> Any:
    match field.type:
        case "DECIMAL":
            return _decimal_text(field, value)
        case "INT":
            return _integer(value)
        case "FLOAT":
            return _float(value)
        case "DATE":
            return _date_text(value)
        case "TIMESTAMP":
            return _timestamp_text(value)
    if isinstance(value, str if field.type == "STRING" else bool):
        return value
    raise Unfit(f"is {kind_of(value)}")


def typed_value(field: Field, value: Any) -> Any:
    """Convert the value of a DECIMAL, DATE or TIMESTAMP field to a Decimal, date or UTC datetime.

    Values of other fields are returned unchanged. So are invalid values, which predate the schema.
    """
    read = _READERS.get(field.type)
    if read is None:
        return value
    try:
        return read(stored_value(field, value))
    except Unfit:
        return value


_READERS: dict[str, Callable[[str], Any]] = {
    "DECIMAL": Decimal,
    "DATE": date.fromisoformat,
    "TIMESTAMP": datetime.fromisoformat,
}


def kind_of(value: Any) -> str:
    """The type of a value, for messages."""
    for kind, name in _KINDS:
        if isinstance(value, kind):
            return name
    return f"a {type(value).__name__}"


_KINDS: tuple[tuple[Any, str], ...] = (
    (bool, "a boolean"),
    (str, "a text"),
    (int | float | Decimal, "a number"),
    (dict, "an object"),
    (list | tuple, "an array"),
    (datetime, "a timestamp"),
    (date, "a date"),
)


def _number(value: Any) -> Decimal:
    if type(value) is Decimal:
        number = value
    elif isinstance(value, bool) or not isinstance(value, (int, float, Decimal)):
        raise Unfit(f"is {kind_of(value)}")
    else:
        number = Decimal(float.__repr__(value) if isinstance(value, float) else value)
    if not number.is_finite():
        raise Unfit("is not finite")
    return number


def number_in(value: Any) -> Decimal | None:
    """The number that a JSON number or a text stands for, if any."""
    kind = type(value)
    if kind is str:
        return Decimal(value) if len(value) <= _NUMBER_LENGTH_MAX and _is_number(value) else None
    return Decimal(repr(value)) if kind is int or kind is float else None


def _decimal_text(field: Field, value: Any) -> str:
    number = number_in(str(value)) if isinstance(value, str) else _number(value)
    if number is None:
        raise Unfit("is a text that is no number")
    before, scale = field.precision - field.scale, field.scale
    if field.subtype == "numeric":
        scale = min(max(0, -int(number.as_tuple().exponent)), scale + 1)
    if scale > field.scale:
        raise Unfit(f"has more than {field.scale} decimals: round it first")
    if not number:
        number = Decimal(0)  # Without a sign.
    elif number.adjusted() >= before:
        raise Unfit(f"has more than {before} digits before the point")
    try:
        return f"{_EXACT.quantize(number, _quantum(scale)):f}"
    except (Inexact, InvalidOperation):
        raise Unfit(f"has more than {field.scale} decimals: round it first") from None


@lru_cache(PRECISION_MAX + 1)
def _quantum(scale: int) -> Decimal:
    return Decimal((0, (1,), -scale))


def _integer(value: Any) -> int:
    if type(value) is int and -INTEGER_MAX <= value <= INTEGER_MAX:
        return value
    number = _number(value)
    if not -INTEGER_MAX <= number <= INTEGER_MAX:
        raise Unfit(f"is beyond ±{INTEGER_MAX}: declare DECIMAL({PRECISION_MAX}, 0) for larger numbers")
    if number != int(number):
        raise Unfit("has decimals")
    return int(number)


def _float(value: Any) -> int | float:
    number = _number(value)
    nearest = float(number)
    if not isfinite(nearest) or Decimal(repr(nearest)) != number:
        raise Unfit("has more digits than a 64-bit float: round it first")
    return int(nearest) if nearest.is_integer() and abs(nearest) <= INTEGER_MAX else nearest


def _date_text(value: Any) -> str:
    if isinstance(value, date) and not isinstance(value, datetime):
        return value.isoformat()
    if not isinstance(value, str):
        raise Unfit(f"is {kind_of(value)}")
    if not (_is_date(value) and _is_day(value)):
        raise Unfit("is no date such as 2026-03-29")
    return value


def _timestamp_text(value: Any) -> str:
    if isinstance(value, datetime):
        offset = value.utcoffset()
        if offset is None:
            raise Unfit("has no time zone")
        value = (value.astimezone(UTC) if offset.total_seconds() % 60 else value).isoformat()
    if not isinstance(value, str):
        raise Unfit(f"is {kind_of(value)}")
    if _is_stored_timestamp(value):
        return value
    try:
        instant_us = parse_time(value)
    except InvalidTime:
        raise Unfit("is no time with a zone, such as 2026-03-29T09:00:00Z") from None
    if _is_finer(value):
        raise Unfit("is finer than a microsecond: round it first")
    if value[17:19] == "60":
        raise Unfit("is a leap second")
    return format_time(instant_us)
