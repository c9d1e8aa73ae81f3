"""Request parameters and headers for a query's timeout and progress reports."""

from __future__ import annotations

TIMEOUT = "timeout_s"
"""The request parameter with a query's timeout, in seconds."""

LONGEST = 0
"""The timeout that asks for as much time as the node allows."""

TIMEOUT_S_DEFAULT = 30.0
TIMEOUT_S_MAX = 86_400
"""The longest query timeout that any node allows."""

PROGRESS = "Stele-Progress"
"""The header that asks for lines with `documents_read`. Older nodes ignore it."""


def extra_wait_s(timeout_s: float | None) -> float:
    """How much longer than usual a client or proxy waits. A cosigned query may run twice."""
    return 0.0 if timeout_s is None else 2 * (timeout_s or TIMEOUT_S_MAX)


def stream_headers(*, reports: bool) -> dict[str, str]:
    """The headers that ask for a streamed answer. Reports of progress also keep proxies from timing out."""
    return {"Accept": "application/x-ndjson", **({PROGRESS: "true"} if reports else {})}
