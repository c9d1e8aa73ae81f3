"""Times: RFC 3339 as text, integer microseconds since the epoch internally.

The canonical text is in UTC with exactly six decimals, such as 2026-11-23T13:35:31.123456Z. Each instant
has only one text, because times are part of hashed data.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, timezone
from functools import lru_cache

from stele.format.errors import InvalidTime

_EPOCH = datetime(1970, 1, 1)  # Naive, so that isoformat omits the offset.
_MICROSECOND = timedelta(microseconds=1)

# RFC 3339 section 5.6, with the lower-case and space variants its notes allow.
_rfc3339 = re.compile(
    r"([0-9]{4})-([0-9]{2})-([0-9]{2})[Tt ]([0-9]{2}):([0-9]{2}):([0-9]{2})"
    r"(?:\.([0-9]{1,32}))?(?:[Zz]|([+-])([0-9]{2}):([0-9]{2}))"
).fullmatch


_without_zone = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,32})?"
).fullmatch
_lost_plus = re.compile(r"[0-9-]{10}[Tt ][0-9:.]{8,41} [0-9]{2}:[0-9]{2}").fullmatch


def format_time(us: int) -> str:
    """Format microseconds since the epoch as RFC 3339 UTC.

    Raises InvalidTime outside years 1 to 9999.
    """
    seconds, fraction = divmod(us, 1_000_000)
    try:
        return f"{_second(seconds)}.{fraction:06d}Z"
    except OverflowError:
        raise InvalidTime(f"{us} microseconds since 1970 lies outside the years 1 to 9999") from None


def datetime_of(us: int) -> datetime:
    """Microseconds since the epoch as a time in UTC."""
    return (_EPOCH + us * _MICROSECOND).replace(tzinfo=UTC)


@lru_cache(maxsize=64)
def _second(seconds: int) -> str:
    """A second as text. Cached, because consecutive blocks often have the same second."""
    return (_EPOCH + timedelta(seconds=seconds)).isoformat(timespec="seconds")


@lru_cache(maxsize=64)  # A header's time is asked for several times.
def parse_time(text: str) -> int:
    """Parse an RFC 3339 time with any offset to microseconds since the epoch.

    Digits after the sixth decimal are truncated, which keeps "at or before this time" exact for whole
    microseconds. A leap second becomes the last microsecond before it: no block can have one. Raises
    InvalidTime.
    """
    parts = _rfc3339(text)
    if parts is None:
        raise InvalidTime(f"{text[:64]!r} {_missing(text)}")
    year, month, day, hour, minute, second, fraction, sign, offset_hour, offset_minute = parts.groups()
    microsecond = int((fraction or "0")[:6].ljust(6, "0"))
    is_leap = second == "60"
    if is_leap:
        second, microsecond = "59", 999_999
    try:
        zone = UTC if sign is None else _offset(sign, int(offset_hour), int(offset_minute))
        instant = datetime(
            int(year), int(month), int(day), int(hour), int(minute), int(second), microsecond, zone
        ).astimezone(UTC)
        if is_leap and (instant.hour, instant.minute) != (23, 59):
            raise ValueError("leap seconds come at 23:59:60 UTC alone")
    except (ValueError, OverflowError) as error:
        raise InvalidTime(f"{text[:64]!r} is no valid time: {error}") from None
    return (instant.replace(tzinfo=None) - _EPOCH) // _MICROSECOND


def _missing(text: str) -> str:
    """Describe what is wrong with a time that is not RFC 3339."""
    if _lost_plus(text):
        return "lacks the + of its offset from UTC; in a URL it is written %2B"
    if _without_zone(text):
        return "lacks its time zone: end it in Z for UTC, or in an offset such as +02:00"
    return "is not an RFC 3339 time such as 2026-11-23T13:35:31.123456Z"


def _offset(sign: str, hours: int, minutes: int) -> timezone:
    if hours > 23 or minutes > 59:
        raise ValueError("offset must be at most 23:59")
    offset = timedelta(hours=hours, minutes=minutes)
    return timezone(-offset if sign == "-" else offset)
