"""The keys of log records, which begin with their time, so that a range of keys is a range of time."""

from __future__ import annotations

from datetime import UTC, datetime

UNTIMED_PREFIX = "untimed-"
"""Begins the key of a record with an id but without a time. It sorts after every time."""


def time_prefix(time: datetime) -> str:
    """The beginning of a key, such as `2027-02-14T08:15:00.000000Z`. `time` must have a zone."""
    return time.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="microseconds") + "Z"
