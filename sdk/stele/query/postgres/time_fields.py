"""The fields of times and intervals: extract, date_part, date_trunc and to_char."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime, tzinfo
from decimal import Decimal

from stele.query.errors import EvaluationFailed
from stele.query.postgres import day_times
from stele.query.postgres.intervals import (
    DAY_S,
    DAY_US,
    HOUR_US,
    MINUTE_US,
    MONTH_DAYS,
    SECOND_US,
    UNIT_MONTHS,
    UNIT_US,
    UNITS,
    Interval,
    split,
)
from stele.query.postgres.numeric import EXACT, numeric
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, Failed, unsupported_value
from stele.query.postgres.times import (
    EPOCH,
    MICROSECOND,
    clock_of,
    east_s,
    local,
    moved,
    shown,
    timestamp,
    to_instant,
)
from stele.query.postgres.zones import in_expression, offset_text
from stele.query.values import truncation
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import folded

_Field = Callable[[datetime], int]
_OF_DAYS: dict[str, _Field] = {
    "day": lambda at: at.day,
    "week": lambda at: at.isocalendar().week,
    "month": lambda at: at.month,
    "quarter": lambda at: (at.month + 2) // 3,
    "year": lambda at: at.year,
    "decade": lambda at: at.year // 10,
    "century": lambda at: (at.year + 99) // 100,
    "millennium": lambda at: (at.year + 999) // 1000,
    "dow": lambda at: at.isoweekday() % 7,
    "isodow": lambda at: at.isoweekday(),
    "doy": lambda at: at.timetuple().tm_yday,
    "isoyear": lambda at: at.isocalendar().year,
}
_OF_ZONES: dict[str, Callable[[int], int]] = {
    "timezone": lambda offset_s: offset_s,
    "timezone_hour": lambda offset_s: split(offset_s, 3600)[0],
    "timezone_minute": lambda offset_s: split(split(offset_s, 3600)[1], 60)[0],
}
_DECIMALS = {"microsecond": 0, "millisecond": 3, "second": 6}
_YEAR_S = 31_557_600
_PATTERN_LENGTH_MAX = 1000


def _unit(text: str) -> str:
    return UNITS.get(folded(text), folded(text))


def _wrong_unit(text: str) -> Failed:
    if _unit(text) in (*UNITS, *_OF_DAYS, *_OF_ZONES, "epoch", "julian"):
        return unsupported_value(f'unit "{text}" for this type')
    return Failed(INVALID_ARGUMENT, f'unit "{text:.80}" not recognized')


def _of_time(unit: str, time_us: int) -> Decimal:
    if unit in _DECIMALS:
        return Decimal(split(time_us, MINUTE_US)[1]).scaleb(-_DECIMALS[unit], EXACT)
    hours, rest_us = split(time_us, HOUR_US)
    return Decimal(hours if unit == "hour" else split(rest_us, MINUTE_US)[0])


def _of_interval(text: str, value: Interval) -> Decimal | int:
    unit, (years, months) = _unit(text), split(value.months, 12)
    if unit in UNIT_US:
        return _of_time(unit, value.time_us)
    if unit == "epoch":
        whole_s = years * _YEAR_S + (months * MONTH_DAYS + value.days) * DAY_S
        return Decimal(whole_s * SECOND_US + value.time_us).scaleb(-6, EXACT)
    if unit in ("day", "month"):
        return value.days if unit == "day" else months
    if unit not in UNIT_MONTHS:
        raise _wrong_unit(text)
    return split(value.months, UNIT_MONTHS[unit])[0]


def extract(type_name: str, zone: tzinfo, text: str, value: Timestamp | Interval | str) -> Decimal:
    if isinstance(value, str):
        if _unit(text) not in (*UNIT_US, "epoch"):
            raise _wrong_unit(text)
        value = day_times.to_interval(value)
    if isinstance(value, Interval):
        return numeric(_of_interval(text, value))
    unit = _unit(text)
    clock = clock_of(value) if unit == "epoch" else local(zone, value)
    since_us = (clock - EPOCH) // MICROSECOND
    if unit in _OF_DAYS:
        return numeric(_OF_DAYS[unit](clock))
    if unit == "epoch":
        return numeric(since_us // SECOND_US if type_name == "date" else Decimal(since_us).scaleb(-6, EXACT))
    if unit in UNIT_US and type_name != "date":
        return numeric(_of_time(unit, since_us % DAY_US))
    if unit in _OF_ZONES and type_name == "timestamptz":
        return numeric(_OF_ZONES[unit](east_s(shown(zone, clock_of(value)))))
    raise _wrong_unit(text)


def date_part(type_name: str, zone: tzinfo, text: str, value: Timestamp | Interval | str) -> float:
    """As `extract`, but with the rounding errors of PostgreSQL's floats."""
    unit, exact = _unit(text), extract("timestamp" if type_name == "date" else type_name, zone, text, value)
    if unit in _DECIMALS:
        seconds, fraction_us = split(int(exact.scaleb(_DECIMALS[unit], EXACT)), SECOND_US)
        return seconds * (SECOND_US / UNIT_US[unit]) + fraction_us / UNIT_US[unit]
    if unit != "epoch":
        return float(exact)
    if not isinstance(value, Interval):
        return float(exact.scaleb(6, EXACT)) / SECOND_US
    years, months = split(value.months, 12)
    return (
        float(value.time_us) / SECOND_US + years * _YEAR_S + months * MONTH_DAYS * DAY_S + value.days * DAY_S
    )


def truncated(zone: tzinfo, text: str, value: Timestamp) -> Timestamp:
    """SQL's `date_trunc` in a time zone. Units below a day keep the value's offset."""
    unit, clock = _unit(text), local(zone, value)
    if unit not in truncation.UNITS.values():
        raise _wrong_unit(text)
    try:
        found = truncation.truncated(unit, timestamp(clock))
    except EvaluationFailed:
        raise unsupported_value("a time before the year 1") from None
    if zone is UTC:
        return found
    if unit in UNIT_US:
        return timestamp(moved(clock_of(value), (clock_of(found) - clock) // MICROSECOND))
    return to_instant(zone, found)


def truncated_interval(text: str, value: Interval) -> Interval:
    unit, months_of = _unit(text), UNIT_MONTHS | {"quarter": 3}
    if unit in months_of:
        return Interval(value.months - split(value.months, months_of[unit])[1])
    if unit != "day" and unit not in UNIT_US:
        raise _wrong_unit(text)
    rest_us = value.time_us if unit == "day" else split(value.time_us, UNIT_US[unit])[1]
    return Interval(value.months, value.days, value.time_us - rest_us)


def truncated_in(text: str, value: Timestamp, zone: str) -> Timestamp:
    return truncated(in_expression(zone), text, value)


_NUMBERS: dict[str, tuple[int, _Field]] = {
    "YYYY": (4, _OF_DAYS["year"]),
    "YY": (2, lambda at: at.year % 100),
    "IYYY": (4, _OF_DAYS["isoyear"]),
    "IW": (2, _OF_DAYS["week"]),
    "ID": (1, _OF_DAYS["isodow"]),
    "Q": (1, _OF_DAYS["quarter"]),
    "MM": (2, _OF_DAYS["month"]),
    "DDD": (3, _OF_DAYS["doy"]),
    "DD": (2, _OF_DAYS["day"]),
    "D": (1, lambda at: at.isoweekday() % 7 + 1),
    "HH24": (2, lambda at: at.hour),
    "HH12": (2, lambda at: (at.hour - 1) % 12 + 1),
    "HH": (2, lambda at: (at.hour - 1) % 12 + 1),
    "MI": (2, lambda at: at.minute),
    "SS": (2, lambda at: at.second),
    "MS": (3, lambda at: at.microsecond // 1000),
    "US": (6, lambda at: at.microsecond),
}
_MONTHS = "January February March April May June July August September October November December"
_DAYS = "Monday Tuesday Wednesday Thursday Friday Saturday Sunday"
_NAMES: dict[str, tuple[int, Callable[[datetime], str]]] = {
    "MONTH": (9, lambda at: _MONTHS.split()[at.month - 1]),
    "MON": (3, lambda at: _MONTHS.split()[at.month - 1][:3]),
    "DAY": (9, lambda at: _DAYS.split()[at.weekday()]),
    "DY": (3, lambda at: _DAYS.split()[at.weekday()][:3]),
    "AM": (2, lambda at: "AM" if at.hour < 12 else "PM"),
    "PM": (2, lambda at: "AM" if at.hour < 12 else "PM"),
}
_ZONES: dict[str, Callable[[datetime], str]] = {
    "TZ": lambda at: at.tzname() or "",
    "tz": lambda at: (at.tzname() or "").lower(),
    "TZH": lambda at: offset_text(east_s(at))[:3],
    "TZM": lambda at: offset_text(east_s(at))[4:6] or "00",
    "OF": lambda at: offset_text(east_s(at))[:6],
}
_KEYWORDS = [*_NUMBERS, *_NAMES, *_ZONES, "SSSS", "IDDD"]
_SPELLINGS = [*_KEYWORDS, *map(str.lower, _KEYWORDS), "Month", "Mon", "Day", "Dy"]
_PART = re.compile(
    rf'"([^"\\]*)"|(FM|fm)?({"|".join(sorted(_SPELLINGS, key=len, reverse=True))})|[A-Za-z"\\]'
)


def to_char(type_name: str, zone: tzinfo, value: Timestamp, pattern: str) -> str | None:
    if len(pattern) > _PATTERN_LENGTH_MAX:
        raise unsupported_value(f"a pattern of more than {_PATTERN_LENGTH_MAX} characters")
    clock = shown(zone, clock_of(value)) if type_name == "timestamptz" else clock_of(value)

    def filled(part: re.Match[str]) -> str:
        quoted, is_compact, word = part[1], part[2], part[3] or ""
        if quoted is not None:
            return quoted
        if word.upper() in _NUMBERS:
            width, field = _NUMBERS[word.upper()]
            return str(field(clock)).zfill(0 if is_compact and word.upper() not in ("MS", "US") else width)
        if word in _ZONES and not is_compact:
            return _ZONES[word](clock)
        if word.upper() not in _NAMES:
            raise unsupported_value(f'"{part[0]}" in a pattern of to_char')
        width, name_of = _NAMES[word.upper()]
        name = name_of(clock).ljust(0 if is_compact else width)
        return name.upper() if word.isupper() else name.lower() if word.islower() else name

    return _PART.sub(filled, pattern) if pattern else None
