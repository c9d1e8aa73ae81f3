"""The keys of log records, which begin with their time, so that a range of keys is a range of time."""

from __future__ import annotations

import re
from datetime import UTC, datetime

UNTIMED_PREFIX = "untimed-"
"""Begins the key of a record with an id but without a time. It sorts after every time."""

has_time = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\.[0-9]{6}Z").match


def is_event_key(key: str) -> bool:
    return key.startswith(UNTIMED_PREFIX) or has_time(key) is not None


def time_prefix(time: datetime) -> str:
    """The beginning of a key, such as `2027-02-14T08:15:00.000000Z`. `time` must have a zone."""
    return time.astimezone(UTC).isoformat("T", "microseconds").removesuffix("+00:00") + "Z"
