"""Reads a transaction's context: JSON metadata from the application, such as the end user.

The context comes from the header Stele-Context, or from the field `context` of a transaction in a batch.
"""

from __future__ import annotations

from node.api.edge.route import Call, Header
from node.problems import Problem
from stele.format.canonical import parse_object
from stele.format.errors import CanonicalError
from stele.format.limits import CONTEXT_SIZE_BYTES_MAX

CONTEXT = Header(
    "Stele-Context",
    f"A JSON object of up to {CONTEXT_SIZE_BYTES_MAX} bytes, such as the end user and a reason. It is "
    "committed in the same block, shown in histories, and can be erased.",
    r"^\{.*\}$",
    '{"user":"u-17","reason":"address changed"}',
)


def check_context_is_taken(call: Call) -> None:
    """Raise Problem (invalid-header) if a write sends Stele-Context to a route that ignores it."""
    if call.method != "GET" and CONTEXT.name in call.request.headers and CONTEXT not in call.route.headers:
        detail = (
            "this request takes no context: only writes of documents, statements, batches and the commit of "
            "a transaction do"
        )
        raise Problem("invalid-header", detail, field=CONTEXT.name)


def sent_context(call: Call) -> bytes:
    """The canonical JSON of a request's context; empty if it has none. Raises Problem (invalid-header)."""
    values = call.request.headers.getall(CONTEXT.name, None)
    if values is None:
        return b""
    try:
        # Several headers are one with commas (RFC 9110, section 5.3), which is not JSON.
        canonical = parse_object(",".join(values).encode("utf-8", "surrogateescape"))[1]
    except CanonicalError as error:
        detail = f"{CONTEXT.name} must be sent once, with a JSON object ({error.code})"
        raise Problem("invalid-header", detail, field=CONTEXT.name) from None
    return _within_limit(canonical, "invalid-header", CONTEXT.name)


def member_context(canonical: bytes) -> bytes:
    """Return a transaction's JSON field `context`. Raises Problem (invalid-field) if it is too large."""
    return _within_limit(canonical, "invalid-field", "context")


def _within_limit(canonical: bytes, slug: str, field: str) -> bytes:
    if len(canonical) > CONTEXT_SIZE_BYTES_MAX:
        detail = f"a context has at most {CONTEXT_SIZE_BYTES_MAX} bytes, not {len(canonical)}"
        raise Problem(slug, detail, field=field, limit=CONTEXT_SIZE_BYTES_MAX)
    return canonical
