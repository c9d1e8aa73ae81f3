"""The page that makes a passkey, and the routes that forward its signatures to the API."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from node import limits
from node.api.edge.bodies import Bodies
from node.api.edge.problems import CONTENT_TYPE, problem_response
from node.api.edge.route import JSON, Call, Content, Routes
from node.console.own_api import OwnApi, Refused, address
from node.console.pages import HEADERS, HTML, ROOT, check_own_form, page, show
from node.problems import Problem

ROUTES = Routes("console", ROOT)

_SIGNATURE = Content(JSON, {"type": "object"})


@ROUTES("GET", "/passkey", "A page.", permission="public", content=HTML)
@page
async def show_passkey(call: Call, api: OwnApi) -> web.Response:
    """Show the page that creates a passkey.

    The browser creates it; the node stores nothing.
    """
    return await show(call, api, "passkey.html")


@ROUTES(
    "POST",
    "/ledgers/{ledger}/approvals/{tx}/signatures",
    "The state of the request.",
    permission="public",
    content=_SIGNATURE,
    body=_SIGNATURE,
    body_size_bytes_max=limits.SETTINGS_SIZE_BYTES_MAX,
)
async def add_signature(call: Call, api: OwnApi, bodies: Bodies) -> web.Response:
    """Forward a signature by the reader's passkey."""
    return await _passed_on(call, api, bodies, "signatures")


@ROUTES(
    "POST",
    "/ledgers/{ledger}/approvals/{tx}/refusal",
    "The request is refused.",
    permission="public",
    content=_SIGNATURE,
    body=_SIGNATURE,
    body_size_bytes_max=limits.SETTINGS_SIZE_BYTES_MAX,
)
async def refuse_approval(call: Call, api: OwnApi, bodies: Bodies) -> web.Response:
    """Forward a refusal signed with the reader's passkey."""
    return await _passed_on(call, api, bodies, "refusal")


async def _passed_on(call: Call, api: OwnApi, bodies: Bodies, what: str) -> web.Response:
    ledger, request = call.names
    status, kind = 200, JSON
    try:
        check_own_form(call)
        target = address("ledgers", ledger, "approvals", request, what)
        body: Any = await api.ask(call, "POST", target, await bodies.read(call))
    except Refused as refused:
        status, kind, body = refused.status, CONTENT_TYPE, refused.body
    except Problem as problem:
        answer = problem_response(problem, call.request_id)
        answer.headers.update(HEADERS)
        return answer
    headers = {**HEADERS, "Content-Type": kind, "Cache-Control": "no-store"}
    return web.Response(body=body, status=status, headers=headers)
