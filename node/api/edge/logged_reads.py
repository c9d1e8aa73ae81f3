"""Writes a request's reads to the read log before its response is sent.

`with_reads_logged` does so for whole responses, and `StreamedAnswer` for streamed ones. If a route needs the
permission `read` and its URL names a document, this module records that read. Other routes record their own.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from consensus.errors import NotLeader
from node.access.read_log import ReadLog
from node.access.read_notes import ReadNotes
from node.api.edge.answers import Response
from node.api.edge.route import Call


async def with_reads_logged(
    log: ReadLog, call: Call, handle: Callable[[Call], Awaitable[Response]]
) -> Response:
    """Handle a request. Raises Problem (read-log-failed) in place of a response that cannot be logged."""
    route = call.route
    notes = call.read_notes = ReadNotes(
        log,
        lambda: {
            "principal": call.principal.name,
            "operation": route.operation_id,
            "request_id": call.request_id,
        },
    )
    table, key = call.named("table"), call.named("key")
    if route.permission == "read" and table is not None and key is not None:
        attachment = call.named("attachment")
        notes.documents(call.names[0], table, [key], **({"attachment": attachment} if attachment else {}))
    try:
        response = await handle(call)
    except NotLeader:
        raise  # The leader serves the request, and logs it.
    except Exception:
        notes.show_nothing()
        await notes.flush()
        raise
    finally:
        call.read_notes = None
    if response.status >= 300 or call.method == "HEAD":
        notes.show_nothing()
    await notes.flush()
    return response
