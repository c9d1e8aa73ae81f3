"""Converts API errors (problem details, RFC 9457) to HTTP responses."""

from __future__ import annotations

from aiohttp import web

from node.problems import Problem

RETRY_AFTER_S = 1

CONTENT_TYPE = "application/problem+json"
SERVER = "stele"
"""Value of the header Server. The version is left out, because it would only help attackers."""


def problem_event(problem: Problem) -> bytes:
    """The problem as a server-sent event."""
    return b"event: problem\ndata: %b\n\n" % problem.encoded()


def problem_response_to(problem: Problem, request: web.BaseRequest, request_id: str) -> web.Response:
    """Build the error response to a request.

    A change stream gets a retryable problem as a server-sent event with the status 200, because a browser's
    EventSource does not reconnect after any other status.
    """
    is_stream = request.method == "GET" and request.path.endswith("/stream")
    if not (problem.kind.retryable and is_stream and request.headers.get("Accept") == "text/event-stream"):
        return problem_response(problem, request_id)
    body = b"retry: %d\n\n%b" % (RETRY_AFTER_S * 1000, problem_event(problem))
    response = web.Response(
        body=body, content_type="text/event-stream", headers={"Cache-Control": "no-store"}
    )
    response.force_close()
    return response


def problem_response(problem: Problem, request_id: str) -> web.Response:
    response = web.Response(
        status=problem.kind.status,
        body=problem.encoded(request_id),
        headers={"Content-Type": CONTENT_TYPE, **problem.headers},
    )
    if problem.kind.retryable:
        response.headers["Retry-After"] = str(RETRY_AFTER_S)
    if "Connection" in problem.headers:
        response.force_close()  # The rest of the request body is not read, so the connection must close.
    return response
