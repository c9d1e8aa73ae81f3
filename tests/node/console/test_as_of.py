"""The instant that a date, a time or a block in "As of" stands for."""

from datetime import UTC, datetime

import pytest

from node.console.as_of import parse_as_of
from node.problems import Problem

NOW = datetime(2026, 6, 30, 23, 30, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "seq", "at"),
    [
        ("", None, None),
        ("017", "17", None),
        ("2026-03-31", None, "2026-03-31T23:59:59.999999Z"),
        ("2026-03-31 Europe/Berlin", None, "2026-03-31T21:59:59.999999Z"),
        ("2026-03-31 17:00", None, "2026-03-31T17:00:59.999999Z"),
        ("2026-03-31T17:00:01.5-05:00", None, "2026-03-31T22:00:01.500000Z"),
        ("2026-03-31T17:00:01Z", None, "2026-03-31T17:00:01.000000Z"),
        ("2026-06-30", None, None),
        ("2026-06-30 23:30", None, None),
        ("7d", None, "2026-06-23T23:30:00.000000Z"),
        ("2026-06-30 Europe/Berlin", None, "2026-06-30T21:59:59.999999Z"),
    ],
)
def test_a_date_is_the_end_of_its_day_and_today_is_now(text, seq, at):
    assert parse_as_of(text, NOW)[:2] == (seq, at)


@pytest.mark.parametrize(
    "text",
    [
        *("31.03.2026", "2026-02-30", "2026-03-31 25:00", "-1", "9" * 30, "9999-12-31 -05:00"),
        *("2026-03-31 Mars/Base", "2026-03-31 Europe", "2026-03-31 +99:00", "0000-01-01"),
    ],
)
def test_anything_else_is_refused(text):
    with pytest.raises(Problem):
        parse_as_of(text, NOW)
