"""Read a time that a person types into a form or gives to a command.

A date, a minute, a second or a fraction stands for all of its instants, so a time that was shortened for
display includes the time that it came from. A complete RFC 3339 time is one instant, as in the API.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import NamedTuple

from stele.format.errors import InvalidTime
from stele.format.times import datetime_of, parse_time

_FORMS = (
    "a date such as 2026-03-31, a time such as 2026-03-31 17:00, or an age such as 7d or 12h. "
    "A zone such as Europe/Berlin or +02:00 may follow a date or time; the default is UTC"
)

_MONTHS = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
_UNITS = {"s": "second", "m": "minute", "h": "hour", "d": "day", "w": "week"}

_AGE = r"([0-9]{1,9})([smhdw])"
_EDGE = r"(?i)the (start|end) of (.+)"
_BACKUP_ID = r"([0-9]{4})([0-9]{2})([0-9]{2})T([0-9]{2})([0-9]{2})([0-9]{2}(?:\.[0-9]{1,6})?)Z"
_IN_WORDS = rf"([0-9]{{1,2}}) ({'|'.join(_MONTHS)}) ([0-9]{{4}})"
_RFC_3339 = r"(?i)[0-9-]{10}[T ][0-9:]{8}(\.[0-9]{1,32})?(Z|[+-][0-9]{2}:[0-9]{2})"
_DAY_AND_CLOCK = (
    r"(?P<day>[0-9]{4}-[0-9]{2}-[0-9]{2})(?![+-])"  # 2026-03-31-17 may mean an hour.
    r"(?:(?:[Tt]|,? )(?P<clock>[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]{1,32})?)?))?"
    r",? ?(?:(?P<offset>[Zz]|[+-][0-9]{2}(?::?[0-5][0-9])?)|(?P<zone>[A-Za-z][A-Za-z0-9_/+-]{1,63}))?"
)


class Span(NamedTuple):
    """The first and last instant of a typed time, both inclusive and in UTC, and how the time was read."""

    first: datetime
    last: datetime
    words: str
    """Such as "31 March 2026, UTC" or "31 March 2026, 17:00, Europe/Berlin"."""
    day: date
    """The calendar day, in the zone that was typed."""
    is_day: bool = False

    @property
    def first_words(self) -> str:
        return self.words if self.first == self.last else f"the start of {self.words}"

    @property
    def last_words(self) -> str:
        return self.words if self.first == self.last else f"the end of {self.words}"


def parse_span(text: str, now: datetime | None = None) -> Span:
    """Parse a date, a time, or an age such as 7d, which counts back from `now`. Raises InvalidTime."""
    typed = " ".join(text.split())
    try:
        if age := re.fullmatch(_AGE, typed):
            return _ago(int(age[1]), _UNITS[age[2]], now or datetime.now(UTC))
        if edge := re.fullmatch(_EDGE, typed):
            return _edge(_span(_in_figures(edge[2])), is_end=edge[1].lower() == "end")
        return _span(_in_figures(typed))
    except InvalidTime:
        raise
    except (ValueError, OverflowError) as error:
        raise InvalidTime(f"{typed[:64]!r} is not a valid time ({error}). Give {_FORMS}") from None


def parse_block_or_span(text: str, now: datetime | None = None) -> int | Span:
    """Parse the number of a block, or a time as `parse_span` does. Raises InvalidTime."""
    if re.fullmatch("[0-9]{1,15}", text.strip()):
        return int(text)
    try:
        return parse_span(text, now)
    except InvalidTime as error:
        raise InvalidTime(f"{error}. The number of a block is also accepted") from None


def is_rfc_3339(text: str) -> bool:
    """Whether a time has its seconds and its offset, and so has only one reading."""
    return re.fullmatch(_RFC_3339, text) is not None


def _ago(count: int, unit: str, now: datetime) -> Span:
    instant = (now - timedelta(**{f"{unit}s": count})).astimezone(UTC)
    age = f"{count} {unit}{'' if count == 1 else 's'} ago"
    return Span(instant, instant, f"{age} ({_day_words(instant)}, {instant:%H:%M:%S}, UTC)", instant.date())


def _edge(span: Span, *, is_end: bool) -> Span:
    instant, words = (span.last, span.last_words) if is_end else (span.first, span.first_words)
    return Span(instant, instant, words, span.day)


def _in_figures(text: str) -> str:
    """Rewrite a backup's id, or a day in the words of a Span, to begin with YYYY-MM-DD."""
    if found := re.fullmatch(_BACKUP_ID, text):
        return found.expand(r"\1-\2-\3T\4:\5:\6Z")
    if found := re.match(_IN_WORDS, text, re.IGNORECASE):
        month = _MONTHS.index(found[2].title()) + 1
        return f"{found[3]}-{month:02}-{int(found[1]):02}{text[found.end() :]}"
    return text


def _span(text: str) -> Span:
    found = re.fullmatch(_DAY_AND_CLOCK, text)
    if found is None:
        raise InvalidTime(f"{text[:64]!r} is not a date or a time. Give {_FORMS}")
    day, zone = date.fromisoformat(found["day"]), _zone(found["offset"], found["zone"])
    clock = re.sub("^[0-9]:", r"0\g<0>", found["clock"] or "")
    zone_words = str(zone).removeprefix("UTC") or "UTC"
    words = ", ".join(filter(None, (_day_words(day), clock, zone_words)))
    if is_rfc_3339(text):
        instant = datetime_of(parse_time(text))
        return Span(instant, instant, words, day)
    first = datetime.combine(day, _filled(clock, "00:00:00.000000"), zone)
    # In an hour that a zone repeats, a day ends with the second pass.
    last = datetime.combine(day, _filled(clock, "23:59:59.999999"), zone).replace(fold=1)
    if clock and first.utcoffset() != last.utcoffset():
        raise InvalidTime(
            f"{day} {clock} occurs twice or never in {zone}. Give the offset in place of the zone: "
            f"{first:%z} before the change, or {last:%z} after it"
        )
    return Span(first.astimezone(UTC), last.astimezone(UTC), words, day, is_day=not clock)


def _filled(clock: str, filler: str) -> time:
    return time.fromisoformat(clock + filler[len(clock) :])


def _zone(offset: str | None, name: str | None) -> tzinfo:
    """Parse a time zone. Raises InvalidTime, and ValueError for an offset that is out of range."""
    if name is None or name.upper() == "UTC":
        return time.fromisoformat(f"00:00{(offset or 'Z').upper()}").tzinfo or UTC
    # Imported on demand, so that commands start quickly.
    from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise InvalidTime(f"{name!r} is not a known time zone. Give {_FORMS}") from None


def _day_words(day: date) -> str:
    return f"{day.day} {_MONTHS[day.month - 1]} {day.year:04}"
