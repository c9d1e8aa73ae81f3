"""The response to a bulk load whose sender waits for the end, and may read only the status."""

from __future__ import annotations

from typing import Any, cast

from node.api.edge.answers import HELD_ANSWER_SIZE_BYTES_MAX, WholeAnswer
from node.api.edge.connection import Connection
from node.api.edge.route import NDJSON, Call

LATE_REFUSALS_SIZE_BYTES_MAX = 1 << 20
"""Room for refusals in a report that is too long for all outcomes."""


class Report:
    """Collects the outcomes of a load's lines, within a bound on memory."""

    def __init__(self, call: Call) -> None:
        self._connection = cast(Connection, call.request.protocol)
        self._parts: list[bytes] = []
        self._size_bytes = 0
        self.omitted = 0
        """The number of outcomes that the report has no room for."""

    async def write(self, outcomes: bytes) -> None:
        """Add outcomes, which are lines of JSON."""
        if self._size_bytes >= HELD_ANSWER_SIZE_BYTES_MAX:
            lines = outcomes.splitlines(keepends=True)
            has_room = self._size_bytes < HELD_ANSWER_SIZE_BYTES_MAX + LATE_REFUSALS_SIZE_BYTES_MAX
            kept = [each for each in lines if b',"error":{' in each] if has_room else []
            self.omitted += len(lines) - len(kept)
            outcomes = b"".join(kept)
        if outcomes:
            self._parts.append(outcomes)
            self._size_bytes += len(outcomes)
            self._connection.hold(self._size_bytes)

    def answer(self, last_line: bytes, *, is_stored: bool) -> WholeAnswer[Any]:
        self._connection.hold(0)
        body = b"".join([*self._parts, last_line])
        return WholeAnswer(body, 200 if is_stored else 422, {"Content-Type": NDJSON})
