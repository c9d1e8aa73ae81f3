"""Reports startup progress to probes, operators and systemd while the store opens.

That takes seconds, the installation of a snapshot longer, and the conversion of a previous version's data
minutes. Without an answer, a liveness probe would have the node killed, and the work would start again.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import structlog
from aiohttp import web

from node.api.edge.problems import problem_response_to
from node.api.edge.request import Request
from node.problems import Problem

_log = structlog.get_logger("node")

REPORT_INTERVAL_S = 10.0
START_TIMEOUT_S = 60.0
"""Each report of startup progress asks systemd to wait this much longer for the node to start."""


class Opening:
    """Reports a node's startup progress to its log, to systemd and to HTTP clients."""

    def __init__(self, doing: str = "opening its store") -> None:
        self._doing = doing
        self._logged_s = 0.0

    def converted(self, rows: int, rows_max: int) -> None:
        """Report the progress of a store format upgrade: `rows` of at most about `rows_max`.

        Called on the storage thread.
        """
        self._doing = (
            f"converting its data to the format of this version, {rows:,} of at most {rows_max:,} rows done"
        )
        if time.monotonic() - self._logged_s >= REPORT_INTERVAL_S:
            self._logged_s = time.monotonic()
            _log.info("converting the data to the format of this version", rows=rows, rows_max=rows_max)

    def done(self) -> None:
        """Log the end of the store's format upgrade, if there was one. Call once the store is open."""
        if self._logged_s:
            _log.info("converted the data to the format of this version")

    async def run(self, tell_systemd: Callable[[str], None]) -> None:
        """Extend systemd's timeout for the start, as a background task."""
        while True:
            tell_systemd(f"EXTEND_TIMEOUT_USEC={START_TIMEOUT_S * 1e6:.0f}\nSTATUS={self._doing}")
            await asyncio.sleep(REPORT_INTERVAL_S)

    async def answer(self, request: Request) -> web.StreamResponse:
        """Answer /livez, and 503 `starting` to all other requests."""
        if request.full.path == "/livez":
            return web.json_response({"status": "ok"})
        problem = Problem("starting", f"the node is {self._doing}; retry in a moment")
        return problem_response_to(problem, request.full, "")
