"""The log of denied requests, for audits.

Its rate is limited, so that an attacker cannot fill the disk.
"""

from __future__ import annotations

import time

import structlog

from node.api.edge.route import Call

_log = structlog.get_logger("node.access")

LINES_PER_S_MAX = 10


class Denials:
    """Logs at most LINES_PER_S_MAX denials a second.

    The next line has the number of omitted ones.
    """

    def __init__(self) -> None:
        self._second = 0
        self._lines = 0
        self._left_out = 0

    def note(self, call: Call, reason: str) -> None:
        second = int(time.monotonic())
        if second != self._second:
            self._second, self._lines = second, 0
        if self._lines == LINES_PER_S_MAX:
            self._left_out += 1
            return
        self._lines += 1
        left_out, self._left_out = self._left_out, 0
        _log.warning(
            "request denied",
            reason=reason,
            principal=call.principal.name,
            method=call.method,
            path=call.raw_path.partition("?")[0],
            client=call.request.full.remote,
            request_id=call.request_id,
            **({"others_left_out": left_out} if left_out else {}),
        )
