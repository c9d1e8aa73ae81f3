"""The times in commands' options, and which of their instants an option means."""

from __future__ import annotations

from datetime import UTC, datetime

from stele.cli.process.exits import UsageError, complain
from stele.client.times import time_text
from stele.common.time_spans import Span, is_rfc_3339, parse_span
from stele.format.errors import InvalidTime


def span_of(option: str, text: str) -> Span:
    """Parse an option's time. Raises UsageError."""
    try:
        return parse_span(text)
    except InvalidTime as error:
        raise UsageError(f"{option}: {error}") from error


def as_of_time(option: str, text: str) -> str:
    """The instant as of which to read: the start of a date, as in AS OF TIME, or the end of a time.

    Raises UsageError.
    """
    span = span_of(option, text)
    # The current minute has not ended, and a node refuses to read the future.
    instant = time_text(span.first if span.is_day else max(span.first, min(span.last, datetime.now(UTC))))
    if not is_rfc_3339(text):
        complain(f"reading as of {instant}")
    return instant


def restore_point(option: str, text: str) -> str:
    """The last instant to restore: the end of a date or time, which undoes the fewest writes.

    Raises UsageError.
    """
    span = span_of(option, text)
    instant = time_text(span.last)
    if not is_rfc_3339(text):
        complain(f"{option} means {span.last_words}: {instant}")
    return instant
