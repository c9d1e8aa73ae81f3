"""Time zones: their names, and the zone of the statement that is being planned."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, timedelta, timezone, tzinfo
from functools import cache
from zoneinfo import ZoneInfo, available_timezones

from stele.common.sized_cache import sized_cache
from stele.query.postgres import intervals
from stele.query.postgres.intervals import DAY_S, SECOND_US, Interval
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, Failed, Invalid, unsupported_value

NAME_LENGTH_MAX = 63

_FLAGS = re.ASCII | re.IGNORECASE
_is_utc = re.compile(
    r"(etc/)?(utc|uct|gmt|zulu|universal|greenwich|z|(utc|gmt)?[+-]?00?(:00)?)", _FLAGS
).fullmatch
_is_hours = re.compile(r" *[+-]?(\d+\.?\d*|\.\d+)", _FLAGS).fullmatch
_interval = re.compile(r"interval *'([^']*)'", _FLAGS).fullmatch
_posix = re.compile(
    r"(?:<([\w:+-]*)>|([A-Z]*))([+-]?)(\d{1,3})(?::([0-5]?\d)(?::([0-5]?\d))?)?([A-Z<].*)?", _FLAGS
).fullmatch

_ABBREVIATIONS = {
    **dict.fromkeys(("z", "zulu", "utc", "uct", "gmt", "wet"), 0),
    **{"bst": 1, "cet": 1, "met": 1, "cest": 2, "eet": 2, "eest": 3, "jst": 9, "hst": -10},
    **{"est": -5, "edt": -4, "cst": -6, "cdt": -5, "mst": -7, "mdt": -6, "pst": -8, "pdt": -7},
}
"""Hours east, as in PostgreSQL's default set. It has every abbreviation that is also the name of a zone."""

_SESSION: ContextVar[tzinfo] = ContextVar("time_zone", default=UTC)


def session() -> tzinfo:
    """The zone of the statement that is being planned. A plan must capture it, because it runs later."""
    return _SESSION.get()


@contextmanager
def planning_in(name: str) -> Iterator[None]:
    """Set the session's zone. Raises Invalid."""
    token = _SESSION.set(UTC if name == "UTC" else named(zone_name(name)))
    try:
        yield
    finally:
        _SESSION.reset(token)


def zone_name(text: str) -> str:
    """A value of the setting TimeZone as SHOW gives it. Raises Invalid.

    Hours and `INTERVAL '+05:30'` count eastwards. POSIX offsets, as in `UTC+3` and `+03:00`, count westwards.
    """
    try:
        if len(text) > NAME_LENGTH_MAX:
            raise _unknown(text)
        if _is_utc(text):
            return "UTC"
        if _is_hours(text):
            zone = _fixed(int(float(text) * 3600))
        elif span := _interval(text):
            zone = of_interval(intervals.read(span[1]))
        else:
            return text.upper() if isinstance(found := named(text), timezone) else str(found)
    except Failed as error:
        raise Invalid(error.sqlstate, str(error)) from None
    east_s = zone.utcoffset(None) // timedelta(seconds=1)
    return f"<{offset_text(east_s)}>{offset_text(-east_s)}" if east_s else "UTC"


def in_expression(text: str) -> tzinfo:
    """Parse the zone in AT TIME ZONE or a literal. Unlike in SET TIME ZONE, CET means a fixed offset."""
    if len(text) > NAME_LENGTH_MAX:
        raise _unknown(text)
    if (hours := _ABBREVIATIONS.get(text.lower())) is not None:
        return _fixed(hours * 3600) if hours else UTC
    if text.isalpha() and not is_known(text):
        raise unsupported_value(f'the time zone "{text}", which is not a name such as Europe/Berlin,')
    return named(text)


def is_known(text: str) -> bool:
    return text.lower() in _ABBREVIATIONS or text.lower() in _listed()


def offset_text(east_s: int) -> str:
    """Format a UTC offset, such as +05, +05:30 or -04:56:02."""
    minutes, seconds = divmod(abs(east_s), 60)
    text = f"{'-' if east_s < 0 else '+'}{minutes // 60:02}:{minutes % 60:02}:{seconds:02}"
    return text.removesuffix(":00").removesuffix(":00")


def of_interval(east: Interval) -> timezone:
    if east.months or east.days:
        raise Failed(INVALID_ARGUMENT, "the interval of a time zone must not include months or days")
    return _fixed(intervals.split(east.time_us, SECOND_US)[0])


def _fixed(east_s: int, abbreviation: str | None = None) -> timezone:
    if abs(east_s) >= DAY_S:
        raise unsupported_value("a time zone with an offset of 24 hours or more")
    return timezone(timedelta(seconds=east_s), offset_text(east_s) if abbreviation is None else abbreviation)


@cache
def _listed() -> dict[str, str]:
    """The IANA zone names, keyed in lower case. Omits `localtime`, which differs between machines."""
    return {each.lower(): each for each in available_timezones() - {"localtime"}}


@sized_cache
def named(text: str) -> tzinfo:
    """Resolve an IANA zone name or a POSIX offset. Only listed names reach the file system."""
    if text == "UTC":
        return UTC
    if text.isascii() and text.lower() in _listed():
        return ZoneInfo(_listed()[text.lower()])
    if (found := _posix(text.upper()) if text.isascii() else None) is None:
        if re.search("[0-9]", text) and "/" not in text:  # PostgreSQL takes almost any name before an offset.
            raise unsupported_value(f'the time zone "{text:.80}", which is not like UTC+3 or <+03>-03,')
        raise _unknown(text)
    quoted, plain, sign, hours, minutes, seconds, summer = found.groups("")
    if summer:
        raise unsupported_value(f'the time zone "{text}", which has its own rules for daylight saving time,')
    west_s = int(hours) * 3600 + int(minutes or 0) * 60 + int(seconds or 0)
    return _fixed(west_s if sign == "-" else -west_s, quoted or plain)


def _unknown(text: str) -> Failed:
    return Failed(INVALID_ARGUMENT, f'time zone "{text:.80}" not recognized')
