"""DATE_TRUNC, with the units of PostgreSQL."""

from __future__ import annotations

from datetime import date, datetime, timedelta

from stele.query.errors import EvaluationFailed
from stele.query.values.timestamps import DAY_NS, Timestamp

_UNIT_NS = {
    "microsecond": 10**3,
    "millisecond": 10**6,
    "second": 10**9,
    "minute": 60 * 10**9,
    "hour": 3600 * 10**9,
    "day": DAY_NS,
}
_MONTHS = {"month": 1, "quarter": 3, "year": 12}
_YEARS = {"decade": (10, 0), "century": (100, 1), "millennium": (1000, 1)}
"""The length of each period, and the year in which the first one begins."""

_UNITS = (*_UNIT_NS, "week", *_MONTHS, *_YEARS)
UNITS = {name: each for each in _UNITS for name in (each, f"{each}s")} | {
    "centuries": "century",
    "millennia": "millennium",
}
"""Maps each lower-case DATE_TRUNC unit, singular or plural, to its singular: "days" to "day"."""

UNIT_UNKNOWN = f"DATE_TRUNC takes one of these units: {', '.join(_UNITS)}"


def truncated(name: str, moment: Timestamp) -> Timestamp:
    """Truncate a time in UTC to the unit `name`. A date stays a date. Raises EvaluationFailed."""
    unit = UNITS.get(name.lower())
    if unit is None:
        raise EvaluationFailed(UNIT_UNKNOWN)
    ordinal, of_day_ns = divmod(moment.instant_ns, DAY_NS)
    try:
        day = _first_day(unit, date.fromordinal(ordinal))
    except ValueError:
        raise EvaluationFailed("DATE_TRUNC: years are 1 to 9999") from None
    if moment.precision in ("year", "month", "day"):
        if moment.is_declared:
            return Timestamp.declared(day.isoformat())
        return Timestamp(day.year, day.month, day.day, precision="day", is_date=moment.is_date)
    of_day_ns -= of_day_ns % _UNIT_NS.get(unit, DAY_NS)
    found = datetime.combine(day, datetime.min.time()) + timedelta(microseconds=of_day_ns // 1000)
    if moment.is_declared:
        return Timestamp.declared(f"{found.isoformat(timespec='microseconds')}Z")
    return Timestamp.of(found)


def _first_day(unit: str, day: date) -> date:
    if unit == "week":
        return day - timedelta(days=day.weekday())
    if unit in _MONTHS:
        return date(day.year, day.month - (day.month - 1) % _MONTHS[unit], 1)
    if unit in _YEARS:
        years, first = _YEARS[unit]
        return date(day.year - (day.year - first) % years, 1, 1)
    return day
