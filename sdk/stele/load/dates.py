"""Read dates and times in the form of --date-format, or in the one form that fits a column. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timezone, tzinfo
from itertools import filterfalse

from stele.common.errors import InputError, UsageError
from stele.load.cells import is_iso_time

_EXAMPLE = datetime(2026, 3, 29, 18, tzinfo=UTC)
_ZONE_WORDS_MAX = 8
_words = re.compile("[A-Za-z]+").findall
_USUAL_DAYS = (
    *(
        mark.join(order)
        for mark in "./-"
        for order in (("%d", "%m", "%Y"), ("%m", "%d", "%Y"), ("%Y", "%m", "%d"))
    ),
    *("%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%b %d, %Y", "%B %d, %Y"),
)
_USUAL_FORMS = [day + time for day in _USUAL_DAYS for time in ("", " %H:%M", " %H:%M:%S")]
"""The forms that need no --date-format. A year of two digits is not among them: it may be the day."""


class DateFormat:
    """Parses dates by a strptime format. Unlike strptime, it applies PM to %H, and applies zone names."""

    def __init__(self, form: str, zone: tzinfo | None) -> None:
        """Check the strptime format `form`.

        Raises UsageError unless it determines a whole date and, if it has a time, the hour.
        """
        self.form, self._zone = form, zone
        self._has_time = re.search("%[HIcX]", form) is not None
        # With %H, strptime ignores PM. The format itself remains for 18:50 PM.
        self._forms = [form.replace("%H", "%I"), form] if "%H" in form and "%p" in form else [form]
        try:
            found = self.parsed(_EXAMPLE.strftime(form))
        except re.error:  # A directive is repeated.
            found = None
        if found is None or found.date() != _EXAMPLE.date():
            raise UsageError(f"--date-format needs year, month and day, as in %d.%m.%Y, and is {form!r}")
        if self._has_time and found.hour != _EXAMPLE.hour:
            raise UsageError(f"--date-format {form!r} needs %p for AM and PM, or %H for hours up to 23")

    def iso_text(self, cell: str) -> str:
        """Convert a cell to ISO 8601, if needed. Raises ValueError, worded to follow "the cell "."""
        found = self.parsed(cell.strip())
        if found is not None:
            return found.isoformat() if self._has_time else found.date().isoformat()
        if is_iso_time(cell.strip()):
            return cell
        hint = (
            "; %Z takes UTC, GMT and the names that --timezone has on that day" if "%Z" in self.form else ""
        )
        raise ValueError(f"does not fit --date-format {self.form!r}{hint}")

    def has_form(self, cell: str) -> bool:
        return self.parsed(cell.strip()) is not None

    def parsed(self, text: str) -> datetime | None:
        for form in self._forms:
            # strptime drops the zone of %Z, and takes only the zones of this machine.
            for name in _words(text)[-_ZONE_WORDS_MAX:] if "%Z" in form else [""]:
                with suppress(ValueError):
                    found = datetime.strptime(text, form.replace("%Z", name))
                    return found if found.tzinfo or not name else next(self._zoned(found, name.upper()), None)
        return None

    def _zoned(self, wall: datetime, name: str) -> Iterator[datetime]:
        if name in ("UTC", "GMT", "Z"):
            yield wall.replace(tzinfo=UTC)
        for fold in (0, 1):
            local = wall.replace(tzinfo=self._zone, fold=fold)
            if local.tzname() == name and (offset := local.utcoffset()) is not None:
                yield wall.replace(tzinfo=timezone(offset))


class DateCells:
    """Tracks whether the cells of one column match --date-format."""

    def __init__(self, form: DateFormat) -> None:
        self._form = form
        self.are_found = False
        self.misfit: str | None = None
        """The first cell that matches neither --date-format nor ISO 8601."""

    def add(self, column: Sequence[str], cells: set[str]) -> None:
        """Check more cells against the date format. `cells` are the distinct non-empty ones in `column`."""
        for cell in filter(cells.__contains__, dict.fromkeys(column)):
            if self.are_found and self.misfit is not None:
                return
            if self._form.has_form(cell):
                self.are_found = True
            elif self.misfit is None and not is_iso_time(cell.strip()):
                self.misfit = cell


class DateReadings:
    """Finds the usual forms that fit all cells of a column that is declared as dates or times."""

    def __init__(self) -> None:
        self._forms: dict[DateFormat, int] | None = None
        """The forms that fit so far, each with a hash of the dates that it has given."""
        self._has_misfit = False

    def add(self, column: Sequence[str], cells: set[str]) -> None:
        """Try more cells. `cells` are the distinct non-empty ones in `column`."""
        local = {cell for cell in filterfalse(is_iso_time, cells) if not is_iso_time(cell.strip())}
        for cell in filter(local.__contains__, dict.fromkeys(column)) if local else ():
            if self._has_misfit:
                return
            forms = self._forms or {DateFormat(each, None): 0 for each in _USUAL_FORMS}
            fitting = {
                form: hash((dates, found))
                for form, dates in forms.items()
                if (found := form.parsed(cell.strip())) is not None
            }
            self._forms, self._has_misfit = fitting or self._forms, not fitting

    def form(self, file: str, column: str) -> DateFormat | None:
        """The form of the cells; None for ISO 8601. Raises InputError if forms fit that give other dates.

        If a cell fits no form, this is a form of the cells above it, so that the conversion names that cell.
        """
        forms = self._forms or {}
        if len(set(forms.values())) > 1 and not self._has_misfit:
            flags = " or ".join(f"--date-format '{each.form}'" for each in forms)
            raise InputError(
                f"{file}: day and month in column {column!r} may be in either order; give {flags}"
            )
        return next(iter(forms), None)
