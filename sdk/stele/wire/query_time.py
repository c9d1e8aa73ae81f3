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
"""The request header that adds progress lines, `{"documents_read": n}`, to a streamed query response."""


def extra_wait_s(timeout_s: float | None) -> float:
    """The extra seconds that a client or proxy waits for the response to a query with this timeout.

    The timeout counts double, because a query whose result replicas cosign may run twice.
    """
    return 0.0 if timeout_s is None else 2 * (timeout_s or TIMEOUT_S_MAX)


def stream_headers(*, reports: bool) -> dict[str, str]:
    """The headers that ask for a streamed answer. Reports of progress also keep proxies from timing out."""
    return {"Accept": "application/x-ndjson", **({PROGRESS: "true"} if reports else {})}
