"""Timestamps with a precision from a year to fractions of a second (Ion 1.0)."""

from __future__ import annotations

import re
from calendar import monthrange
from datetime import UTC, date, datetime, timedelta
from functools import cached_property
from typing import Any, Literal

Precision = Literal["year", "month", "day", "minute", "second"]
_PRECISIONS: tuple[Precision, ...] = ("year", "month", "day", "minute", "second")
_PARTS = (
    "year",
    "month",
    "day",
    "hour",
    "minute",
    "second",
    "nanosecond",
    "offset_min",
    "precision",
    "is_date",
    "fraction_digits",
    "is_declared",
)
_NS_PER_S = 1_000_000_000
_DAY_S = 86_400
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
DAY_NS = _DAY_S * _NS_PER_S
EPOCH_NS = _EPOCH.toordinal() * DAY_NS
_DAY_LAST = date.max.toordinal()

_CYCLE_YEARS, _CYCLE_DAYS = 400, 146_097
"""The period after which the Gregorian calendar repeats."""

_TEXT = re.compile(
    r"(\d{4})(?:T|-(\d{2})(?:T|-(\d{2})(?:T?$|[T ](\d{2}):(\d{2})(?::(\d{2})(?:\.(\d{1,9})\d*)?)?"
    r"(Z|[+-]\d{2}(?::?\d{2})?)?)))",
    re.ASCII,
)


class Timestamp:
    """A time with its precision and offset.

    `offset_min` is None for an unknown time zone; the time then counts as UTC. `fraction_digits` is the
    number of digits written for the second's fraction, None for as many as necessary. `is_declared`: it is
    the value of a declared field, or computed from one.

    Immutable. It is not a dataclass, because msgspec would encode that as a JSON object.
    """

    as_date: Timestamp | None = None
    """The original DATE, if it was widened to this TIMESTAMP. It is used where only a date fits."""

    def __init__(
        self,
        year: int,
        month: int = 1,
        day: int = 1,
        hour: int = 0,
        minute: int = 0,
        second: int = 0,
        nanosecond: int = 0,
        offset_min: int | None = None,
        precision: Precision = "second",
        is_date: bool = False,
        fraction_digits: int | None = None,
        is_declared: bool = False,
    ) -> None:
        """Raises ValueError for an invalid date or time."""
        date(year, month, day)
        if not (0 <= hour < 24 and 0 <= minute < 60 and 0 <= second < 60):
            raise ValueError("no such time of day")
        if offset_min is not None and abs(offset_min) >= 24 * 60:
            raise ValueError("no such offset from UTC")
        self.year = year
        self.month = month
        self.day = day
        self.hour = hour
        self.minute = minute
        self.second = second
        self.nanosecond = nanosecond
        self.offset_min = offset_min
        self.precision: Precision = precision
        self.is_date = is_date
        self.fraction_digits = fraction_digits
        self.is_declared = is_declared
        self._text: str | None = None

    def _parts(self) -> dict[str, Any]:
        return {name: getattr(self, name) for name in _PARTS}

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Timestamp) and self._key() == other._key()

    def __hash__(self) -> int:
        return hash(self._key())

    def _key(self) -> tuple[Any, ...]:
        return tuple(
            [getattr(self, name) for name in _PARTS if name not in ("fraction_digits", "is_declared")]
        )

    def __repr__(self) -> str:
        return f"Timestamp({self})"

    def replaced(self, **parts: Any) -> Timestamp:
        """A copy with these components replaced. Raises ValueError."""
        return Timestamp(**{**self._parts(), **parts})

    @classmethod
    def parse(cls, text: str) -> Timestamp:
        """Parse Ion or SQL text: `2026T`, `2026-12-22`, `2026-12-22T18:00:00.5+01:00`.

        Raises ValueError.
        """
        found = _TEXT.fullmatch(text)
        if found is None:
            raise ValueError(f"{text!r} is not a valid time")
        year, month, day, hour, minute, second, fraction, zone = found.groups()
        precision: Precision = "year"
        for name, part in zip(_PRECISIONS[1:], (month, day, hour, second), strict=True):
            precision = name if part is not None else precision
        if hour is not None and second is None:
            precision = "minute"
        return cls(
            int(year),
            int(month or 1),
            int(day or 1),
            int(hour or 0),
            int(minute or 0),
            int(second or 0),
            int((fraction or "").ljust(9, "0")),
            parse_offset(zone),
            precision,
            fraction_digits=len(fraction or ""),
        )

    @classmethod
    def stored(cls, text: str) -> Timestamp:
        """Parse a timestamp and remember `text`, so that writing it back preserves its spelling."""
        found = cls.parse(text)
        found._text = text
        return found

    @classmethod
    def declared(cls, text: str) -> Timestamp:
        """Parse the stored string of a declared DATE or TIMESTAMP field."""
        at = datetime.fromisoformat(text)
        is_date, hour, minute, second = at.tzinfo is None, at.hour, at.minute, at.second
        seconds, nanosecond = (
            at.toordinal() * _DAY_S + hour * 3600 + minute * 60 + second,
            at.microsecond * 1000,
        )
        # Without the checks of __init__, because a scan does this for each document.
        found = cls.__new__(cls)
        found.__dict__ = {
            "year": at.year,
            "month": at.month,
            "day": at.day,
            "hour": hour,
            "minute": minute,
            "second": second,
            "nanosecond": nanosecond,
            "offset_min": None if is_date else 0,
            "precision": "day" if is_date else "second",
            "is_date": is_date,
            "fraction_digits": None if is_date else 6,
            "is_declared": True,
            "_text": text,
            "instant_ns": seconds * _NS_PER_S + nanosecond,
        }
        return found

    @property
    def declared_type(self) -> str | None:
        """The field type ("date" or "timestamp") of a schema-typed date or UTC time; otherwise None."""
        if not self.is_declared:
            return None
        return "date" if self.is_date else "timestamp" if self.offset_min == 0 else None

    @classmethod
    def of(cls, moment: datetime) -> Timestamp:
        """The time of `moment`, which is in UTC."""
        return cls(*moment.timetuple()[:6], moment.microsecond * 1000, 0)

    @classmethod
    def at(cls, at_us: int) -> Timestamp:
        """Convert microseconds since the Unix epoch to a timestamp in UTC."""
        return cls.of(_EPOCH + timedelta(microseconds=at_us))

    @cached_property
    def instant_ns(self) -> int:
        """Nanoseconds since the start of year 0, in UTC."""
        seconds = date(self.year, self.month, self.day).toordinal() * _DAY_S
        seconds += self.hour * 3600 + (self.minute - (self.offset_min or 0)) * 60 + self.second
        return seconds * _NS_PER_S + self.nanosecond

    @property
    def in_utc(self) -> str:
        """The shortest text in UTC, without a zone. The order of such texts is that of their instants."""
        if self.is_declared and self._text is not None:  # The stored form, in UTC.
            return self._text if self.is_date else shortest_utc(self._text)
        day, of_day_ns = divmod(self.instant_ns, DAY_NS)
        if day > _DAY_LAST:  # The offset moved it past the year 9999, so let the hours exceed 23.
            day, of_day_ns = _DAY_LAST, of_day_ns + DAY_NS
        text = date.fromordinal(day).isoformat() if day else "0000-12-31"
        if not of_day_ns:
            return text
        seconds, fraction = divmod(of_day_ns, _NS_PER_S)
        text = f"{text}T{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
        return f"{text}.{fraction:09}".rstrip("0") if fraction else text

    @property
    def in_json(self) -> str:
        """The string to store in JSON: the original text if known.

        Otherwise the timestamp is formatted, omitting `-00:00`, Ion's suffix for an unknown offset.
        """
        return self._text or str(self).removesuffix("-00:00")

    def __str__(self) -> str:
        if self._text is not None:
            return self._text
        if self.precision == "year":
            return f"{self.year:04}T"
        if self.precision == "month":
            return f"{self.year:04}-{self.month:02}T"
        text = f"{self.year:04}-{self.month:02}-{self.day:02}"
        if self.precision == "day":
            return text
        text += f"T{self.hour:02}:{self.minute:02}"
        if self.precision == "second":
            text += f":{self.second:02}"
            fraction = f"{self.nanosecond:09}"
            if self.fraction_digits is not None:
                fraction = fraction[: self.fraction_digits]
            elif self.nanosecond:
                fraction = fraction.removesuffix("000")
            else:
                fraction = ""
            text += f".{fraction}" if fraction else ""
        return text + offset_text(self.offset_min)

    def plus(self, part: str, count: int) -> Timestamp:
        """Add years, months, days, hours, minutes or seconds.

        The result is at least as precise as `part`. A day beyond the end of the month becomes its last day.
        Raises ValueError outside years 1 to 9999.
        """
        later = self._plus(part, count)
        if self.as_date is not None and part in ("year", "month", "day"):
            later.as_date = self.as_date.plus(part, count)
        return later

    def _plus(self, part: str, count: int) -> Timestamp:
        precision = self._at_least(part)
        if part in ("year", "month"):
            months = self.year * 12 + self.month - 1 + count * (12 if part == "year" else 1)
            year, month = divmod(months, 12)
            if not 1 <= year <= 9999:
                raise ValueError("years are 1 to 9999")
            day = min(self.day, monthrange(year, month + 1)[1])
            return self.replaced(year=year, month=month + 1, day=day, precision=precision)
        seconds = count * {"day": _DAY_S, "hour": 3600, "minute": 60, "second": 1}[part]
        days, of_day = divmod(self.hour * 3600 + self.minute * 60 + self.second + seconds, _DAY_S)
        try:
            moved = date.fromordinal(date(self.year, self.month, self.day).toordinal() + days)
        except OverflowError as error:
            raise ValueError("years are 1 to 9999") from error
        return self.replaced(
            year=moved.year,
            month=moved.month,
            day=moved.day,
            hour=of_day // 3600,
            minute=of_day // 60 % 60,
            second=of_day % 60,
            precision=precision,
            is_date=self.is_date and part == "day",
        )

    def _at_least(self, part: str) -> Precision:
        wanted: Precision = "minute" if part in ("hour", "minute") else part  # type: ignore[assignment]
        return wanted if _PRECISIONS.index(wanted) > _PRECISIONS.index(self.precision) else self.precision

    def until(self, other: Timestamp, part: str) -> int:
        """The number of whole years, months, days, hours, minutes or seconds to `other`."""
        if part in ("year", "month"):
            (first, first_ns), (last, last_ns) = self._months(), other._months()
            months, rest = last - first, last_ns - first_ns
            if months > 0 > rest:
                months -= 1
            elif months < 0 < rest:
                months += 1
            return int(months / 12) if part == "year" else months
        unit_ns = {"day": _DAY_S, "hour": 3600, "minute": 60, "second": 1}[part] * _NS_PER_S
        difference = other.instant_ns - self.instant_ns
        return difference // unit_ns if difference >= 0 else -(-difference // unit_ns)

    def _months(self) -> tuple[int, int]:
        """This time in UTC as (whole months since the start of year 0, nanoseconds into the month)."""
        day, of_day_ns = divmod(self.instant_ns, DAY_NS)
        # Python has only the years 1 to 9999. The first and the last day may be in another one in UTC.
        cycles = 1 if day < 1 else -1 if day > date.max.toordinal() else 0
        found = date.fromordinal(day + cycles * _CYCLE_DAYS)
        months = (found.year - cycles * _CYCLE_YEARS) * 12 + found.month - 1
        return months, (found.day - 1) * DAY_NS + of_day_ns


def shortest_utc(text: str) -> str:
    """Shorten a UTC time string with seconds and `Z` to the form of `Timestamp.in_utc`."""
    return (text[:19] + text[19:-1].rstrip("0").rstrip(".")).removesuffix("T00:00:00")


def parse_offset(text: str | None) -> int | None:
    """Parse `Z`, `+hh:mm`, `+hhmm` or `+hh` to minutes.

    `-00:00` is an unknown offset (RFC 3339, section 4.3).
    """
    if text is None or text == "-00:00":
        return None
    if text == "Z":
        return 0
    hours, rest = int(text[1:3]), int(text[3:].lstrip(":") or 0)
    if rest > 59:
        raise ValueError("no such offset from UTC")
    minutes = hours * 60 + rest
    return -minutes if text[0] == "-" else minutes


def offset_text(offset_min: int | None) -> str:
    if offset_min is None:
        return "-00:00"
    if offset_min == 0:
        return "Z"
    sign = "-" if offset_min < 0 else "+"
    return f"{sign}{abs(offset_min) // 60:02}:{abs(offset_min) % 60:02}"
