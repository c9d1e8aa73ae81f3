"""PostgreSQL's interval: months, days and microseconds."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from dataclasses import dataclass

from stele.query.postgres.numeric import SPACES, truncated_quotient
from stele.query.postgres.sqlstates import (
    INVALID_TIME,
    TIME_OUT_OF_RANGE,
    Failed,
    invalid_text,
    unsupported_value,
)
from stele.query.values.order import NUMBER, Opaque

SECOND_US = 1_000_000
MINUTE_US = 60 * SECOND_US
HOUR_US = 60 * MINUTE_US
DAY_S = 86_400
DAY_US = DAY_S * SECOND_US
MONTH_DAYS = 30
TEXT_LENGTH_MAX = 128
"""The longest input text for a date, timestamp or interval."""

UNITS = {
    spelling: spellings.split()[0]
    for spellings in (
        "microsecond microseconds us usec usecs",
        "millisecond milliseconds ms msec msecs",
        "second seconds s sec secs",
        "minute minutes m min mins",
        "hour hours h hr hrs",
        "day days d",
        "week weeks w",
        "month months mon mons",
        "quarter qtr",
        "year years y yr yrs",
        "decade decades dec decs",
        "century centuries c cent",
        "millennium millennia mil mils",
    )
    for spelling in spellings.split()
}
UNIT_US = {"microsecond": 1, "millisecond": 1000, "second": SECOND_US, "minute": MINUTE_US, "hour": HOUR_US}
UNIT_MONTHS = {"month": 1, "year": 12, "decade": 120, "century": 1200, "millennium": 12_000}
_UNIT_DAYS = {"day": 1, "week": 7}

_NUMBER = r"[+-]?\d+(?:\.\d+)?"
_QUANTITY = re.compile(rf"({_NUMBER}) *([a-z]+)(?: +|$)", re.ASCII)
_clock = re.compile(r"(?:([+-]?\d+) +)?([+-]?)(\d+):([0-5]?\d)(?::([0-5]?\d)(\.\d+)?)?", re.ASCII).fullmatch
_is_number = re.compile(_NUMBER, re.ASCII).fullmatch
_ISO_UNITS = ("year", "month", "week", "day", "hour", "minute", "second")
_iso = re.compile(
    r"P(?=.)(?:(-?\d+)Y)?(?:(-?\d+)M)?(?:(-?\d+)W)?(?:(-?\d+)D)?"
    r"(?:T(?=.)(?:(-?\d+)H)?(?:(-?\d+)M)?(?:(-?\d{1,9}(?:\.\d{1,6})?)S)?)?",
    re.ASCII,
).fullmatch


@dataclass(frozen=True, slots=True, eq=False)
class Interval(Opaque):
    months: int = 0
    days: int = 0
    time_us: int = 0

    def __post_init__(self) -> None:
        if max(abs(self.months), abs(self.days)) >> 31 or abs(self.time_us) >> 63:
            raise Failed(TIME_OUT_OF_RANGE, "interval out of range")

    @property
    def length_us(self) -> int:
        return (self.months * MONTH_DAYS + self.days) * DAY_US + self.time_us

    def order_key(self) -> tuple[int, int]:
        return NUMBER, self.length_us


def split(count: int, unit: int) -> tuple[int, int]:
    """As `divmod`, but both parts have the sign of `count`."""
    whole = truncated_quotient(count, unit)
    return whole, count - whole * unit


def added(left: Interval, right: Interval) -> Interval:
    return Interval(left.months + right.months, left.days + right.days, left.time_us + right.time_us)


def negated(value: Interval) -> Interval:
    return Interval(-value.months, -value.days, -value.time_us)


def scaled(apply: Callable[[float, float], float], value: Interval, factor: float) -> Interval:
    """Multiply or divide. Fractions of months become days, and those of days become time."""
    months, days, time_us = (apply(float(each), factor) for each in (value.months, value.days, value.time_us))
    if max(abs(months), abs(days), abs(time_us)) > 1 << 63:
        raise Failed(TIME_OUT_OF_RANGE, "interval out of range")
    more_days = round((months - int(months)) * MONTH_DAYS * SECOND_US) / SECOND_US
    more_s = round((days - int(days) + more_days - int(more_days)) * DAY_S * SECOND_US) / SECOND_US
    whole_days = int(more_s / DAY_S)
    time_us += (more_s - whole_days * DAY_S) * SECOND_US
    return Interval(int(months), int(days) + whole_days + int(more_days), round(time_us))


def made(years: int, months: int, weeks: int, days: int, hours: int, mins: int, secs: float) -> Interval:
    """SQL's `make_interval`."""
    time_us = hours * HOUR_US + mins * MINUTE_US + round(min(max(secs * SECOND_US, -1e30), 1e30))
    return Interval(years * 12 + months, weeks * 7 + days, time_us)


def _of_quantity(number: str, unit: str) -> Interval:
    digits, _, decimals = number.partition(".")
    count, fraction = int(digits), math.copysign(float(f"0.{decimals}"), float(number))
    months = days = time_us = 0
    if unit == "month":
        months, fraction = count, fraction * MONTH_DAYS
    elif unit in UNIT_MONTHS:
        return Interval(count * UNIT_MONTHS[unit] + round(fraction * (UNIT_MONTHS[unit] // 12) * 12))
    elif unit in _UNIT_DAYS:
        days, fraction = count * _UNIT_DAYS[unit], fraction * _UNIT_DAYS[unit]
    if unit in UNIT_US:
        time_us, rest_us = count * UNIT_US[unit], fraction * UNIT_US[unit]
    else:
        days, rest_us = days + int(fraction), (fraction - int(fraction)) * DAY_US
    nearest_us = int(rest_us) + (rest_us - int(rest_us) > 0.5) - (rest_us - int(rest_us) < -0.5)
    return Interval(months, days, time_us + nearest_us)


def read(text: str) -> Interval:
    """Parse `1 year 2 days 03:04:05`, or ISO 8601's `P1Y2DT3H`."""
    if len(text) > TEXT_LENGTH_MAX or not any(map(str.isdigit, text)):
        raise invalid_text("interval", text, INVALID_TIME)
    rest, total = text.strip(SPACES).lower().removeprefix("@ "), Interval()
    is_past, rest = rest.endswith(" ago"), rest.removesuffix(" ago")
    quantities: list[tuple[str, str]] = []
    if iso := _iso(text):
        rest, quantities = "", [each for each in zip(iso.groups(), _ISO_UNITS, strict=True) if each[0]]
    while (found := _QUANTITY.match(rest)) and UNITS.get(found[2], "quarter") != "quarter":
        quantities.append((found[1], UNITS[found[2]]))
        rest = rest[found.end() :]
    if clock := _clock(rest):
        days, sign, hours, minutes, seconds, fraction = clock.groups()
        time_us = int(hours) * HOUR_US + int(minutes) * MINUTE_US + int(seconds or 0) * SECOND_US
        total = Interval(0, 0, int(f"{sign}1") * (time_us + round(float(fraction or 0) * SECOND_US)))
        quantities += [("0", unit) for unit in UNIT_US] + [(days, "day")] * bool(days)
    elif _is_number(rest):
        quantities.append((rest, "second"))
    elif rest:
        raise unsupported_value(f'the form of the interval "{text}"')
    units = [unit for _, unit in quantities]
    if any(unit == "second" and float(number) % 1 for number, unit in quantities):
        units += ["millisecond", "microsecond"]
    if len(set(units)) < len(units):
        raise invalid_text("interval", text, INVALID_TIME)
    try:
        for each in quantities:
            total = added(total, _of_quantity(*each))
    except Failed:
        raise Failed("22015", f'interval field value out of range: "{text}"') from None
    return negated(total) if is_past else total


def write(value: Interval) -> str:
    parts, was_negative = [], False
    for count, unit in zip((*split(value.months, 12), value.days), ("year", "mon", "day"), strict=True):
        if count:
            parts.append(f"{'+' * (was_negative and count > 0)}{count} {unit}{'s' * (count != 1)}")
            was_negative = count < 0
    if value.time_us or not parts:
        seconds, fraction = divmod(abs(value.time_us), SECOND_US)
        clock = f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}{fraction_text(fraction)}"
        parts.append(("-" if value.time_us < 0 else "+" * was_negative) + clock)
    return " ".join(parts)


def write_iso(value: Interval) -> str:
    """Format an interval in the style `iso_8601`, as documents have it."""
    hours, rest_us = split(value.time_us, HOUR_US)
    minutes, rest_us = split(rest_us, MINUTE_US)
    seconds, fraction_us = divmod(abs(rest_us), SECOND_US)
    counts = (*split(value.months, 12), value.days, hours, minutes)
    parts = [f"{count}{unit}" if count else "" for count, unit in zip(counts, "YMDHM", strict=True)]
    parts.append(f"{'-' * (rest_us < 0)}{seconds}{fraction_text(fraction_us)}S" if rest_us else "")
    day, clock = "".join(parts[:3]), "".join(parts[3:])
    return f"P{day}" if day and not clock else f"P{day}T{clock or '0S'}"


def fraction_text(fraction_us: int) -> str:
    return f".{fraction_us:06}".rstrip("0") if fraction_us else ""
