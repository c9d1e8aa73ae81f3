"""PostgreSQL's dates and timestamps, in the years 1 to 9999.

A timestamptz holds its time in UTC. Dates and timestamps have no zone, so their functions are given UTC.
"""

from __future__ import annotations

import re
from calendar import monthrange
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, tzinfo

from stele.query.postgres import zones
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
_CYCLE_YEARS = 400
"""The calendar repeats after so many years."""

_iso = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)(?:(?: +|T)(\d\d?):(\d\d?)(?::(\d\d?)(\.\d+)?)?|(?= |$))"
    r" *(?:([+-])(\d\d?)(?::([0-5]\d)(?::([0-5]\d))?|(?<=\d\d)([0-5]\d))?"
    r"|([A-Z]+(?:/[\w/+-]+)?))?",
    re.ASCII | re.IGNORECASE,
).fullmatch
_is_plain_date = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII).fullmatch
_COMPACT = re.compile(r"\A(\d{4})(?:(\d\d)(\d\d)\Z|/(\d\d?)/(\d\d?)(?= |\Z))")
_may_be_time = re.compile(r"\d|now|today|tomorrow|yesterday|infinity|epoch", re.IGNORECASE).search


def clock_of(value: Timestamp) -> datetime:
    """Convert a Timestamp to a naive datetime in UTC."""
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


def local(zone: tzinfo, value: Timestamp) -> datetime:
    """Convert an instant to a naive datetime in the local time of `zone`."""
    if zone is UTC:
        return clock_of(value)
    return shown(zone, clock_of(value)).replace(tzinfo=None, fold=0)


def shown(zone: tzinfo, clock: datetime) -> datetime:
    """A time in UTC as an aware time of a zone."""
    try:
        return zone.fromutc(clock.replace(tzinfo=zone))
    except OverflowError:
        raise unsupported_value(_BEYOND) from None


def east_s(aware: datetime) -> int:
    return int((aware.utcoffset() or timedelta()).total_seconds())


def _east_us(zone: tzinfo, clock: datetime) -> int:
    """A local time's UTC offset. A skipped or repeated time means the later of its two instants."""
    if zone is UTC:
        return 0
    return min(east_s(clock.replace(tzinfo=zone, fold=fold)) for fold in (0, 1)) * SECOND_US


def instant(zone: tzinfo, clock: datetime) -> Timestamp:
    """Convert the wall-clock time `clock` in `zone` to a UTC timestamp."""
    return timestamp(clock if zone is UTC else moved(clock, -_east_us(zone, clock)))


def to_local(zone: tzinfo, value: Timestamp) -> Timestamp:
    return timestamp(local(zone, value))


def to_day(zone: tzinfo, value: Timestamp) -> Timestamp:
    return day(local(zone, value))


def to_instant(zone: tzinfo, value: Timestamp) -> Timestamp:
    return instant(zone, clock_of(value))


def beyond_offsets(side: int, value: Timestamp) -> Timestamp:
    """Shift a timestamp a day back (`side` -1) or forward (1), which is more than any time zone offset."""
    clock, span = clock_of(value), timedelta(days=1)
    return timestamp(
        min(clock, datetime.max - span) + span if side > 0 else max(clock, datetime.min + span) - span
    )


def midnight(year: int, month: int, day_of_month: int) -> datetime:
    if year < 0 or year > date.max.year:
        raise unsupported_value(_BEYOND)
    try:
        return datetime(year, month, day_of_month)
    except ValueError:
        message = f"date/time field value out of range: {year:04}-{month:02}-{day_of_month:02}"
        raise Failed(TIME_OUT_OF_RANGE, message) from None


def read(name: str, zone: tzinfo, text: str) -> Timestamp:
    """Parse ISO 8601 as the type `name`. Only timestamptz applies a zone: the text's, by default `zone`."""
    if name == "date" and _is_plain_date(text):
        with suppress(ValueError):  # The general parser below reports the error.
            return Timestamp.declared(text)
    if text.strip(SPACES).lower() == "epoch":
        return day(EPOCH) if name == "date" else timestamp(EPOCH)
    found = _iso(_COMPACT.sub(r"\1-\2\4-\3\5", text.strip(SPACES))) if len(text) <= TEXT_LENGTH_MAX else None
    if found is None or (found[13] and not zones.is_known(found[13])):
        if _may_be_time(text):
            raise unsupported_value(f'the time "{text:.80}", which is not like 2026-12-31 23:59:59+01,')
        raise invalid_text(str(Type(name)), text, INVALID_TIME)
    year, month, day_of_month, hour, minute, second = (int(each or 0) for each in found.groups()[:6])
    clock = midnight(year, month, day_of_month)
    whole_us = (hour * 3600 + minute * 60 + second) * SECOND_US
    time_us = whole_us + round(float(found[7] or 0) * SECOND_US)
    if minute > 59 or second > 60 or time_us > DAY_US:
        raise Failed(TIME_OUT_OF_RANGE, f'date/time field value out of range: "{text}"')
    if int(found[9] or 0) > _OFFSET_HOURS_MAX:
        raise Failed("22009", f'time zone displacement out of range: "{text}"')
    if name == "date":
        return day(clock)
    if name == "timestamptz" and found[8]:
        offset_s = int(found[9]) * 3600 + int(found[10] or found[12] or 0) * 60 + int(found[11] or 0)
        time_us -= int(f"{found[8]}1") * offset_s * SECOND_US
    elif name == "timestamptz" and (found[13] or zone is not UTC):
        time_us -= _east_us(zones.in_expression(found[13]) if found[13] else zone, moved(clock, whole_us))
    return timestamp(moved(clock, time_us))


def write(name: str, zone: tzinfo, value: Timestamp) -> str:
    clock = clock_of(value)
    if name == "date":
        return clock.date().isoformat()
    if name == "timestamptz" and zone is not UTC:
        return _with_offset(zone, clock)
    return (
        clock.isoformat(" ", "seconds") + fraction_text(clock.microsecond) + "+00" * (name == "timestamptz")
    )


def _with_offset(zone: tzinfo, clock: datetime) -> str:
    """Format a UTC time in `zone`, with its offset.

    Handles the local years 0 and 10000, since applications use extreme timestamps for open-ended ranges.
    """
    years = {1: _CYCLE_YEARS, date.max.year: -_CYCLE_YEARS}.get(clock.year, 0)
    aware = shown(zone, clock.replace(clock.year + years))
    rest = f"{aware:%m-%d %H:%M:%S}{fraction_text(aware.microsecond)}{zones.offset_text(east_s(aware))}"
    return f"0001-{rest} BC" if aware.year == years else f"{aware.year - years:04}-{rest}"


def with_digits(digits: int, value: Timestamp) -> Timestamp:
    """Round seconds to `digits` decimals. Halves round away from PostgreSQL's epoch, 2000-01-01."""
    unit_us, since_us = 10 ** (SECOND_DIGITS - digits), (clock_of(value) - _POSTGRES_EPOCH) // MICROSECOND
    size_us = (abs(since_us) + unit_us // 2) // unit_us * unit_us
    return timestamp(moved(_POSTGRES_EPOCH, size_us if since_us >= 0 else -size_us))


def plus_days(value: Timestamp, days: int) -> Timestamp:
    return day(moved(clock_of(value), days * DAY_US))


def plus(zone: tzinfo, value: Timestamp, span: Interval) -> Timestamp:
    """Add the months, then the days, each to the local time, and then the rest to the instant."""
    if zone is UTC:
        return timestamp(_plus(clock_of(value), span))
    for part in (Interval(span.months, 0, 0), Interval(0, span.days, 0)):
        if part.months or part.days:
            value = instant(zone, _plus(local(zone, value), part))
    return timestamp(moved(clock_of(value), span.time_us))


def minus(zone: tzinfo, value: Timestamp, span: Interval) -> Timestamp:
    return plus(zone, value, negated(span))


def _plus(clock: datetime, span: Interval) -> datetime:
    """Add an interval to a naive time. A day beyond the end of the month becomes its last day."""
    if span.months:
        year, month = divmod(clock.year * 12 + clock.month - 1 + span.months, 12)
        if not 1 <= year <= date.max.year:
            raise unsupported_value(_BEYOND)
        clock = clock.replace(year, month + 1, min(clock.day, monthrange(year, month + 1)[1]))
    return moved(clock, span.days * DAY_US + span.time_us)


def difference(left: Timestamp, right: Timestamp) -> Interval:
    return Interval(0, *split((clock_of(left) - clock_of(right)) // MICROSECOND, DAY_US))


def age(zone: tzinfo, left: Timestamp, right: Timestamp) -> Interval:
    """The difference in years, months and days. Days are borrowed from the month of the earlier time."""
    if clock_of(left) < clock_of(right):
        return negated(age(zone, right, left))
    late, early = local(zone, left), local(zone, right)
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


def at_zone(name: str, given: str | Interval, value: Timestamp) -> Timestamp:
    """AT TIME ZONE of a value of the type `name`."""
    zone = zones.of_interval(given) if isinstance(given, Interval) else zones.in_expression(given)
    return to_local(zone, value) if name == "timestamptz" else to_instant(zone, value)
