"""--date-format converts whole columns, and drops no part of a time."""

import pytest

from stele.load import InputError, LoadOptions, UsageError
from stele.rules.declaration import Declaration, Field
from tests.load.files import first_line, loaded, refusal, saved

TIMES = Declaration((Field("TIMESTAMP", "at"),))


def test_a_column_is_converted_whole_or_not_at_all(tmp_path):
    rows = "03-04-26,10-11-12,10-11-12\n" * 2500 + "2026-04-04,99-88-77,10-11-12\n"
    path = saved(tmp_path, "day,branch,Sort Code\n" + rows)
    assert "--text branch" in refusal(path, date_format="%d-%m-%y")
    found, _ = loaded(path, date_format="%d-%m-%y", text="branch")
    assert found[0] == {"day": "2026-04-03", "branch": "10-11-12", "Sort Code": "10-11-12"}


def test_a_format_that_fits_only_some_dates_refuses_the_file(tmp_path):
    with pytest.raises(InputError, match="'25/04/2026' in column 'day'"):
        first_line(saved(tmp_path, "day\n03/04/2026\n25/04/2026\n"), date_format="%m/%d/%Y")


@pytest.mark.parametrize(
    ("form", "cell", "utc"),
    [
        ("%H:%M %Z", "10:00 UTC", "10:00"),
        ("%H:%M %Z", "10:00 CET", "09:00"),
        ("%H:%M %Z", "10:00 CEST", None),
        ("%H:%M %Z", "10:00 EST", None),
        ("%H:%M %Z%z", "10:00 GMT+0300", "07:00"),
        ("%H:%M %p", "06:50 PM", "17:50"),
        ("%H:%M %p", "18:50 PM", "17:50"),
        ("%I:%M %p", "06:50 am", "05:50"),
    ],
)
def test_zone_and_half_of_the_day_count(tmp_path, form, cell, utc):
    path = saved(tmp_path, f"at\n04.03.2026 {cell}\n")
    flags = {"date_format": f"%d.%m.%Y {form}", "timezone": "Europe/Berlin"}
    if utc is None:
        with pytest.raises(InputError, match=r"line 2: .*%Z"):
            first_line(path, TIMES, **flags)
    else:
        assert loaded(path, TIMES, **flags)[0] == [{"at": f"2026-03-04T{utc}:00.000000Z"}]


def test_twelve_hours_need_the_half_of_the_day():
    with pytest.raises(UsageError, match="%p"):
        LoadOptions(date_format="%d.%m.%Y %I:%M")
