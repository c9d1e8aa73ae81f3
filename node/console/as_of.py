"""What a reader types into "As of", "From" and "Until": a block, a date or a time."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, tzinfo
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from node.problems import Problem

_MOMENT = re.compile(
    r"(?P<day>[0-9]{4}-[0-9]{2}-[0-9]{2})"
    r"(?:[T ] *(?P<time>[0-9]{2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]{1,6})?)?))?"
    r" *(?:(?P<offset>Z|[+-][0-9]{2}:[0-9]{2})|(?P<zone>[A-Za-z][A-Za-z0-9_/+-]{1,63}))?"
)
_FORMS = (
    "Enter a date such as 2026-03-31, a time such as 2026-03-31 17:00, or the number of a block. "
    "A zone such as Europe/Berlin or +02:00 may follow; the default is UTC."
)


class AsOf(NamedTuple):
    """The API's parameter `as_of_seq` or `as_of`, or neither for the present, and what it means in words."""

    seq: str | None = None
    at: str | None = None
    meaning: str = ""

    @property
    def is_past(self) -> bool:
        return self.seq is not None or self.at is not None


def parse_as_of(text: str, now: datetime) -> AsOf:
    """Parse the "As of" input: a block number, a date or a time. Raises Problem.

    A date means the end of that day. Today's date means now.
    """
    if not text:
        return AsOf()
    if re.fullmatch("[0-9]{1,15}", text):
        return AsOf(seq=str(int(text)))
    found = _MOMENT.fullmatch(text)
    if found is None:
        raise _unreadable(f"“{text[:64]}” is not a date, a time or a block")
    try:
        zone, day = _zone(found["offset"], found["zone"]), date.fromisoformat(found["day"])
        # In an hour that a zone repeats, a day ends with the second pass.
        clock = time.fromisoformat(found["time"]) if found["time"] else time.max.replace(fold=1)
        moment = datetime.combine(day, clock, zone).astimezone(UTC)
    except (ValueError, OverflowError) as error:
        raise _unreadable(f"“{text}” is not a valid date or time") from error
    if not found["time"] and day == now.astimezone(zone).date():
        return AsOf(meaning=f"now, because {day} has not ended in {zone}")
    in_utc = moment.replace(tzinfo=None)
    meaning = f"{day} {clock} in {zone}" if found["time"] else f"the end of {day} in {zone}"
    if zone is not UTC or not found["time"]:
        meaning += f" ({in_utc} UTC)"
    return AsOf(at=f"{in_utc.isoformat(timespec='microseconds')}Z", meaning=meaning)


def parse_bound(text: str, *, is_end: bool) -> datetime:
    """The first or last instant of a day, a minute, a second or a fraction. Raises ValueError."""
    found = _MOMENT.fullmatch(text)
    if found is None:
        raise ValueError(text)
    typed, filler = found["time"] or "", "23:59:59.999999" if is_end else "00:00:00.000000"
    clock = time.fromisoformat(typed + filler[len(typed) :]).replace(fold=int(is_end))
    try:
        zone = _zone(found["offset"], found["zone"])
        return datetime.combine(date.fromisoformat(found["day"]), clock, zone).astimezone(UTC)
    except (Problem, OverflowError) as error:
        raise ValueError(text) from error


def _zone(offset: str | None, name: str | None) -> tzinfo:
    """Parse a time zone. Raises Problem, and ValueError for an offset that is out of range."""
    if name is None or name.upper() == "UTC":
        return time.fromisoformat(f"00:00{offset or 'Z'}").tzinfo or UTC
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise _unreadable(f"“{name}” is not a known time zone") from error


def _unreadable(fact: str) -> Problem:
    return Problem("invalid-parameter", f"{fact}. {_FORMS}", field="as_of")
