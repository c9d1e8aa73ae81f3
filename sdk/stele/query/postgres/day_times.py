"""PostgreSQL's time without time zone. A value is the text that PostgreSQL prints, which sorts as it does."""

from __future__ import annotations

import re
from datetime import tzinfo

from stele.query.postgres import intervals, times, zones
from stele.query.postgres.intervals import DAY_US, HOUR_US, MINUTE_US, SECOND_US, TEXT_LENGTH_MAX, Interval
from stele.query.postgres.numeric import SPACES
from stele.query.postgres.sqlstates import (
    INVALID_TIME,
    TIME_OUT_OF_RANGE,
    Failed,
    invalid_text,
    unsupported_value,
)
from stele.query.postgres.types import SECOND_DIGITS
from stele.query.values.timestamps import Timestamp

_clock = re.compile(
    r"(?:(\d{4}-\d\d-\d\d) +)?(\d\d?):(\d\d?)(?::(\d\d?)(\.\d+)?)? *(am|pm)? *"
    r"(?:[+-](?:0?\d|1[0-5])(?::[0-5]\d){0,2}|z|utc)?",
    re.ASCII | re.IGNORECASE,
).fullmatch


def of_us(time_us: int) -> str:
    return intervals.write(Interval(0, 0, time_us))


def to_us(value: str) -> int:
    hours, minutes, seconds = value.split(":")
    return int(hours) * HOUR_US + int(minutes) * MINUTE_US + round(float(seconds) * SECOND_US)


def read(text: str) -> str:
    """Parse `23:59:59.5` or `11:59 PM`. As in PostgreSQL, a date before it and an offset are ignored."""
    found = _clock(text.strip(SPACES)) if len(text) <= TEXT_LENGTH_MAX else None
    if found is None:
        if any(map(str.isdigit, text)) or text.strip(SPACES).lower() in ("now", "allballs"):
            raise unsupported_value(f'the time "{text:.80}", which is not like 23:59:59,')
        raise invalid_text("time", text, INVALID_TIME)
    if found[1]:
        times.read("date", zones.session(), found[1])
    hour, minute, second = (int(each or 0) for each in found.group(2, 3, 4))
    is_valid = minute < 60 and second <= 60 and not (found[6] and hour > 12)
    if found[6]:
        hour = hour % 12 + 12 * (found[6].lower() == "pm")
    time_us = (hour * 3600 + minute * 60 + second) * SECOND_US + round(float(found[5] or 0) * SECOND_US)
    if not is_valid or time_us > DAY_US:
        raise Failed(TIME_OUT_OF_RANGE, f'date/time field value out of range: "{text}"')
    return of_us(time_us)


def with_digits(digits: int, value: str) -> str:
    unit_us = 10 ** (SECOND_DIGITS - digits)
    return of_us((to_us(value) + unit_us // 2) // unit_us * unit_us)


def to_interval(value: str) -> Interval:
    return Interval(0, 0, to_us(value))


def of_interval(span: Interval) -> str:
    return of_us(span.time_us % DAY_US)


def of_timestamp(zone: tzinfo, value: Timestamp) -> str:
    return of_us((times.local(zone, value) - times.EPOCH) // times.MICROSECOND % DAY_US)


def plus(value: str, span: Interval) -> str:
    """Add an interval's time, and wrap around at midnight."""
    return of_us((to_us(value) + span.time_us) % DAY_US)


def difference(left: str, right: str) -> Interval:
    return Interval(0, 0, to_us(left) - to_us(right))


def on_day(day: Timestamp, value: str) -> Timestamp:
    return times.timestamp(times.moved(times.clock_of(day), to_us(value)))
