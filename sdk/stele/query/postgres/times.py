"""PostgreSQL's dates and timestamps, in UTC and in the years 1 to 9999."""

from __future__ import annotations

import re
from calendar import monthrange
from datetime import date, datetime, timedelta

from stele.query.postgres.intervals import (
    DAY_US,
    SECOND_US,
    TEXT_LENGTH_MAX,
    Interval,
    fraction_text,
    negated,
    split,
)
from stele.query.postgres.numeric import SPACES
from stele.query.postgres.sqlstates import (
    INVALID_TIME,
    TIME_OUT_OF_RANGE,
    Failed,
    invalid_text,
    unsupported_value,
)
from stele.query.postgres.types import SECOND_DIGITS, Type
from stele.query.values.timestamps import Timestamp

EPOCH = datetime(1970, 1, 1)
_POSTGRES_EPOCH = datetime(2000, 1, 1)
MICROSECOND = timedelta(microseconds=1)
_BEYOND = "a time outside of the years 1 to 9999"
_OFFSET_HOURS_MAX = 15

_iso = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)(?:(?: +|T)(\d\d?):(\d\d?)(?::(\d\d?)(\.\d+)?)?|(?= |$))"
    r" *(?:Z|UTC|GMT|([+-])(\d\d?)(?::([0-5]\d)(?::([0-5]\d))?|(?<=\d\d)([0-5]\d))?)?",
    re.ASCII | re.IGNORECASE,
).fullmatch
_COMPACT = re.compile(r"\A(\d{4})(\d\d)(\d\d)\Z")
_may_be_time = re.compile(r"\d|now|today|tomorrow|yesterday|infinity|epoch", re.IGNORECASE).search


def clock_of(value: Timestamp) -> datetime:
    """The time in UTC."""
    found = datetime(
        value.year, value.month, value.day, value.hour, value.minute, value.second, value.nanosecond // 1000
    )
    return moved(found, -value.offset_min * 60 * SECOND_US) if value.offset_min else found


def moved(clock: datetime, by_us: int) -> datetime:
    try:
        return clock + by_us * MICROSECOND
    except OverflowError:
        raise unsupported_value(_BEYOND) from None


def timestamp(clock: datetime) -> Timestamp:
    return Timestamp.declared(clock.isoformat(timespec="microseconds") + "Z")


def day(clock: datetime) -> Timestamp:
    return Timestamp.declared(clock.date().isoformat())


def midnight(year: int, month: int, day_of_month: int) -> datetime:
    if year < 0 or year > date.max.year:
        raise unsupported_value(_BEYOND)
    try:
        return datetime(year, month, day_of_month)
    except ValueError:
        message = f"date/time field value out of range: {year:04}-{month:02}-{day_of_month:02}"
        raise Failed(TIME_OUT_OF_RANGE, message) from None


def read(name: str, text: str) -> Timestamp:
    """Parse ISO 8601. Only timestamptz heeds an offset."""
    found = _iso(_COMPACT.sub(r"\1-\2-\3", text.strip(SPACES))) if len(text) <= TEXT_LENGTH_MAX else None
    if found is None:
        if _may_be_time(text):
            raise unsupported_value(f'the time "{text:.80}", which is not like 2026-12-31 23:59:59+01,')
        raise invalid_text(str(Type(name)), text, INVALID_TIME)
    year, month, day_of_month, hour, minute, second = (int(each or 0) for each in found.groups()[:6])
    clock = midnight(year, month, day_of_month)
    time_us = (hour * 3600 + minute * 60 + second) * SECOND_US + round(float(found[7] or 0) * SECOND_US)
    if minute > 59 or second > 60 or time_us > DAY_US:
        raise Failed(TIME_OUT_OF_RANGE, f'date/time field value out of range: "{text}"')
    if int(found[9] or 0) > _OFFSET_HOURS_MAX:
        raise Failed("22009", f'time zone displacement out of range: "{text}"')
    if name == "date":
        return day(clock)
    if name == "timestamptz" and found[8]:
        offset_s = int(found[9]) * 3600 + int(found[10] or found[12] or 0) * 60 + int(found[11] or 0)
        time_us -= int(f"{found[8]}1") * offset_s * SECOND_US
    return timestamp(moved(clock, time_us))


def write(name: str, value: Timestamp) -> str:
    clock = clock_of(value)
    if name == "date":
        return clock.date().isoformat()
    return (
        clock.isoformat(" ", "seconds") + fraction_text(clock.microsecond) + "+00" * (name == "timestamptz")
    )


def with_digits(digits: int, value: Timestamp) -> Timestamp:
    """Round the seconds. Ties go away from the year 2000."""
    unit_us, since_us = 10 ** (SECOND_DIGITS - digits), (clock_of(value) - _POSTGRES_EPOCH) // MICROSECOND
    size_us = (abs(since_us) + unit_us // 2) // unit_us * unit_us
    return timestamp(moved(_POSTGRES_EPOCH, size_us if since_us >= 0 else -size_us))


def plus_days(value: Timestamp, days: int) -> Timestamp:
    return day(moved(clock_of(value), days * DAY_US))


def plus(value: Timestamp, span: Interval) -> Timestamp:
    """Add the months first. A day beyond the end of the month becomes its last day."""
    clock = clock_of(value)
    if span.months:
        year, month = divmod(clock.year * 12 + clock.month - 1 + span.months, 12)
        if not 1 <= year <= date.max.year:
            raise unsupported_value(_BEYOND)
        clock = clock.replace(year, month + 1, min(clock.day, monthrange(year, month + 1)[1]))
    return timestamp(moved(clock, span.days * DAY_US + span.time_us))


def difference(left: Timestamp, right: Timestamp) -> Interval:
    return Interval(0, *split((clock_of(left) - clock_of(right)) // MICROSECOND, DAY_US))


def age(left: Timestamp, right: Timestamp) -> Interval:
    """The difference in years, months and days. Days are borrowed from the month of the earlier time."""
    late, early = clock_of(left), clock_of(right)
    if late < early:
        return negated(age(right, left))
    months = (late.year - early.year) * 12 + late.month - early.month
    in_month = late.replace(2000, 1) - early.replace(2000, 1)
    days, time_us = divmod(in_month // MICROSECOND, DAY_US)
    if days < 0:
        months, days = months - 1, days + monthrange(early.year, early.month)[1]
    return Interval(months, days, time_us)


def of_epoch(seconds: float) -> Timestamp:
    since_s = float(seconds) - (_POSTGRES_EPOCH - EPOCH).total_seconds()
    if abs(since_s) > (datetime.max - datetime.min).total_seconds():
        raise unsupported_value(_BEYOND)
    return timestamp(moved(_POSTGRES_EPOCH, round(since_s * SECOND_US)))


def at_zone(zone: str, value: Timestamp) -> Timestamp:
    if zone.lower() not in ("utc", "gmt", "etc/utc"):
        raise unsupported_value("a time zone other than UTC")
    return value
