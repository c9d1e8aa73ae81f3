"""Remembers the numbers that a session has taken from counters, because nodes keep no sessions."""

from __future__ import annotations

from typing import Any

from stele.query.postgres.tokens import READING_COUNTERS, calls
from stele.wire.postgres import LastNumbers

COUNTERS_KEPT = 1_024
"""After a session has used this many other counters, currval of a counter is no longer defined."""


class SessionNumbers:
    """The state behind currval and lastval."""

    def __init__(self) -> None:
        self._current: dict[str, str] = {}
        self._last = ""

    def clear(self) -> None:
        self._current, self._last = {}, ""

    def note(self, taken: LastNumbers | None) -> None:
        """Add the numbers of a response."""
        if taken is None:
            return
        if not taken.current:  # The node does not know them, and an earlier number would be a wrong answer.
            self.clear()
        kept = [each for each in self._current.items() if each[0] not in taken.current]
        self._current = dict([*kept, *taken.current.items()][-COUNTERS_KEPT:])
        self._last = taken.last or self._last

    def members_for(self, statement: str) -> dict[str, Any]:
        """The members that a request needs to run the statement."""
        is_needed = self._current and calls(statement, READING_COUNTERS)
        return {"numbers": {"current": self._current, "last": self._last}} if is_needed else {}
