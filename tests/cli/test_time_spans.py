"""The one reader of times for forms and commands."""

from datetime import UTC, datetime

import pytest

from stele.cli.options.time_options import as_of_time, restore_point
from stele.common.time_spans import parse_span
from stele.format.errors import InvalidTime

NOW = datetime(2026, 4, 10, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "first", "last"),
    [
        ("2026-03-31", "2026-03-31T00:00", "2026-03-31T23:59:59.999999"),
        ("31 march 2026", "2026-03-31T00:00", "2026-03-31T23:59:59.999999"),
        ("2026-03-29 Europe/Berlin", "2026-03-28T23:00", "2026-03-29T21:59:59.999999"),
        ("2026-09-06 America/Santiago", "2026-09-06T04:00", "2026-09-07T02:59:59.999999"),
        ("2026-04-04 America/Santiago", "2026-04-04T03:00", "2026-04-05T03:59:59.999999"),
        ("2026-03-31 -05:00", "2026-03-31T05:00", "2026-04-01T04:59:59.999999"),
        (" 2026-03-31\u00a0 9:05 utc\n", "2026-03-31T09:05", "2026-03-31T09:05:59.999999"),
        ("2026-03-31T17:00Z", "2026-03-31T17:00", "2026-03-31T17:00:59.999999"),
        ("2026-03-31 17:00:09", "2026-03-31T17:00:09", "2026-03-31T17:00:09.999999"),
        ("2026-03-31 17:00:09.557", "2026-03-31T17:00:09.557", "2026-03-31T17:00:09.557999"),
        ("2026-03-31 17:00:09.123456789", "2026-03-31T17:00:09.123456", "2026-03-31T17:00:09.123456"),
        ("2026-10-25 02:30 +0100", "2026-10-25T01:30", "2026-10-25T01:30:59.999999"),
        ("2026-03-31T17:00:09Z", "2026-03-31T17:00:09", "2026-03-31T17:00:09"),
        ("2026-03-31 17:00:09.5+02:00", "2026-03-31T15:00:09.5", "2026-03-31T15:00:09.5"),
        ("2016-12-31t23:59:60z", "2016-12-31T23:59:59.999999", "2016-12-31T23:59:59.999999"),
        ("20260331T170009.000123Z", "2026-03-31T17:00:09.000123", "2026-03-31T17:00:09.000123"),
        ("7d", "2026-04-03T12:00", "2026-04-03T12:00"),
    ],
)
def test_a_time_has_a_first_and_a_last_instant(text: str, first: str, last: str) -> None:
    assert parse_span(text, NOW)[:2] == tuple(datetime.fromisoformat(f"{each}Z") for each in (first, last))


@pytest.mark.parametrize("text", ["2026-03-01", "2026-03-31 17:00 Asia/Tokyo", "2026-03-31 17:00:01.5 -0330"])
def test_the_words_of_a_time_mean_that_time(text: str) -> None:
    span = parse_span(text)
    assert parse_span(span.words) == span
    assert parse_span(span.first_words)[:3] == (span.first, span.first, span.first_words)
    assert parse_span(span.last_words.replace("the", "The")).first == span.last


@pytest.mark.parametrize(
    "text",
    [
        *("", "17", "yesterday", "31.03.2026", "03/04/2026", "2026-02-30", "2026-03-31 24:00", "7 d", "-7d"),
        *("2026-03-31 5:00 PM", "2026-03-31 Mars/Base", "2026-03-31 Europe", "2026-03-31 +24:00"),
        *("2026-03-31T17:00:00 02:00", "999999999w", "0001-01-01 +02:00", "2026-03-31T25:00:00Z"),
        *("2026-03-31-17", "2026-03-31-1700", "2026-03-31-17:00", "2026-03-31+02", "31 March 2026-17"),
        *("the end of", "the end of the end of 2026-03-31"),
        *("2026-03-29 02:30 Europe/Berlin", "2026-10-25 02:30 Europe/Berlin"),
    ],
)
def test_a_wrong_or_ambiguous_time_is_refused(text: str) -> None:
    with pytest.raises(InvalidTime):
        parse_span(text, NOW)


@pytest.mark.parametrize(
    ("text", "as_of", "restored"),
    [
        ("2026-03-31T17:00:09Z", "2026-03-31T17:00:09.000000Z", "2026-03-31T17:00:09.000000Z"),
        ("2026-03-31 17:00:09.557", "2026-03-31T17:00:09.557999Z", "2026-03-31T17:00:09.557999Z"),
        ("2026-03-31 17:00 Europe/Berlin", "2026-03-31T15:00:59.999999Z", "2026-03-31T15:00:59.999999Z"),
        ("the end of 31 March 2026, UTC", "2026-03-31T23:59:59.999999Z", "2026-03-31T23:59:59.999999Z"),
        ("the start of 2026-03-31 17:00", "2026-03-31T17:00:00.000000Z", "2026-03-31T17:00:00.000000Z"),
        ("2026-03-31", "2026-03-31T00:00:00.000000Z", "2026-03-31T23:59:59.999999Z"),
    ],
)
def test_an_option_means_one_instant(text: str, as_of: str, restored: str) -> None:
    assert (as_of_time("--as-of", text), restore_point("--until", text)) == (as_of, restored)


def test_the_current_minute_is_not_read_as_the_future() -> None:
    assert datetime.fromisoformat(as_of_time("--as-of", f"{datetime.now(UTC):%F %R}")) <= datetime.now(UTC)


def test_a_restore_names_its_instant_in_utc(capfd: pytest.CaptureFixture[str]) -> None:
    assert restore_point("--until", "2026-03-31 Etc/GMT+2") in capfd.readouterr().err
