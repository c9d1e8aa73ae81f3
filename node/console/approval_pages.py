"""Pages for requests that wait for approval, and signing with a passkey."""

from __future__ import annotations

from typing import Any

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.bodies import Bodies
from node.api.edge.problems import CONTENT_TYPE, problem_response
from node.api.edge.route import JSON, Call, Content, Routes
from node.console.contents import Changes, compare, laid_out
from node.console.own_api import OwnApi, Refused, address
from node.console.pages import HEADERS, HTML, ROOT, check_own_form, page, show, show_of_ledger
from node.problems import Problem

ROUTES = Routes("console", ROOT)

_SIGNATURE = Content(JSON, {"type": "object"})


class _Demanded(msgspec.Struct):
    """An approval rule: how many signatures an operation needs, and the public keys that may sign."""

    operation: str
    required: int
    approvers: list[str]


class _Approval(msgspec.Struct):
    """A change that waits for approval, as the API returns it. `data` and `rules` stay JSON text."""

    id: str
    op: str
    table: str
    table_id: str
    by: str
    at: str
    expires: str
    statement: str
    demanded: list[_Demanded]
    signers: list[str]
    missing: int
    key: str | None = None
    version: int | None = None
    salt: str | None = None
    data: msgspec.Raw | UnsetType = UNSET
    versions: list[tuple[int, int]] | None = None
    reason: str | None = None
    rules: msgspec.Raw | UnsetType = UNSET
    since: int | None = None
    nonce: str | None = None


class _Approvals(msgspec.Struct):
    approvals: list[_Approval]


class _Document(msgspec.Struct):
    version: int
    data: msgspec.Raw


class _Rules(msgspec.Struct):
    rules: msgspec.Raw


@ROUTES("GET", "/ledgers/{ledger}/approvals", "A page.", permission="public", content=HTML)
@page
async def show_approvals(call: Call, api: OwnApi) -> web.Response:
    """Show the requests of a ledger that wait for approval."""
    (ledger,) = call.names
    found = await api.get(call, "ledgers", ledger, "approvals", kind=_Approvals)
    return await show_of_ledger(call, api, "approvals.html", approvals=found.approvals)


@ROUTES("GET", "/ledgers/{ledger}/approvals/{tx}", "A page.", permission="public", content=HTML)
@page
async def show_approval(call: Call, api: OwnApi) -> web.Response:
    """Show a request: its changes, its signatures, and its outcome."""
    ledger, request = call.names
    try:
        approval: _Approval = await api.get(call, "ledgers", ledger, "approvals", request, kind=_Approval)
    except Refused as refused:
        if refused.slug != "approval-unknown":
            raise
        over = await api.get(call, "ledgers", ledger, "transactions", request)
        return await show_of_ledger(call, api, "approval_over.html", over=over)
    current, changes = await _current(call, api, ledger, approval)
    content = approval.data
    if not isinstance(approval.rules, UnsetType):
        content = approval.rules
        changes = await _changed_rules(call, api, ledger, approval.table, content)
    return await show_of_ledger(
        call,
        api,
        "approval.html",
        signed=True,
        approval=approval,
        content=None if isinstance(content, UnsetType) else laid_out(content),
        current=current,
        ended=laid_out(current.data) if current is not None and _ends(approval, current.version) else None,
        changes=changes,
    )


def _ends(approval: _Approval, version: int) -> bool:
    """Whether the request deletes or erases the document's present version."""
    if approval.versions is None:
        return approval.op == "delete"
    return any(first <= version <= last for first, last in approval.versions)


async def _changed_rules(
    call: Call, api: OwnApi, ledger: str, table: str, wanted: msgspec.Raw
) -> Changes | None:
    """Compare a table's current approval rules with `wanted`; None if they are too large to compare.

    Rules are matched by operation. A rule that `wanted` omits is shown as removed.
    """
    present = await api.get(call, "ledgers", ledger, "tables", table, "approval-rules", kind=_Rules)
    return compare(_by_operation(present.rules), _by_operation(wanted))


def _by_operation(rules: msgspec.Raw) -> msgspec.Raw:
    """Convert a JSON list of approval rules to `{operation: {"required": …, "approvers": …}}`."""
    found = msgspec.json.decode(rules, type=list[_Demanded])
    by_operation = {
        each.operation: {"required": each.required, "approvers": each.approvers} for each in found
    }
    return msgspec.Raw(msgspec.json.encode(by_operation, order="sorted"))


async def _current(
    call: Call, api: OwnApi, ledger: str, approval: _Approval
) -> tuple[_Document | None, Changes | None]:
    """The current document and the changes that the request would make.

    None for a missing document, or if there is nothing to compare.
    """
    if approval.key is None:
        return None, None
    path = ("ledgers", ledger, "tables", approval.table, "documents", approval.key)
    try:
        current: _Document = await api.get(call, *path, kind=_Document)
    except Refused as refused:
        if refused.slug not in ("not-found", "gone", "erased"):
            raise
        return None, None
    changes = None if isinstance(approval.data, UnsetType) else compare(current.data, approval.data)
    return current, changes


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
