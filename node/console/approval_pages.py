"""Pages of requests for approval: their list, a request that waits, and its outcome."""

from __future__ import annotations

import msgspec
from aiohttp import web
from msgspec import UNSET

from node.api.edge.route import Call, Routes
from node.console.approval_effects import Effects, Waiting, effects_on_document, effects_on_rules
from node.console.contents import Document, laid_out
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.console.protection import protection_of
from node.problems import CATALOGUE
from stele.wire.approvals import ApprovedChange
from stele.wire.transactions import TransactionStatus

ROUTES = Routes("console", ROOT)


class _Listed(msgspec.Struct):
    approvals: list[Waiting]


@ROUTES("GET", "/ledgers/{ledger}/approvals", "A page.", permission="public", content=HTML)
@page
async def show_approvals(call: Call, api: OwnApi) -> web.Response:
    """Show the requests of a ledger that wait for approval."""
    (ledger,) = call.names
    found = await api.get(call, "ledgers", ledger, "approvals", kind=_Listed)
    partial = not (await api.principal(call)).may("read", ledger)
    return await show_of_ledger(call, api, "approvals.html", approvals=found.approvals, partial=partial)


@ROUTES("GET", "/ledgers/{ledger}/approvals/{tx}", "A page.", permission="public", content=HTML)
@page
async def show_approval(call: Call, api: OwnApi) -> web.Response:
    """Show a request: its changes, its signatures, and its outcome."""
    ledger, tx = call.names
    try:
        request: Waiting = await api.get(call, "ledgers", ledger, "approvals", tx, kind=Waiting)
    except Refused as refused:
        if refused.slug != "approval-unknown":
            raise
        return await _outcome_page(call, api)
    may_read = (await api.principal(call)).may("read", ledger, request.table)
    content, effects = request.data, Effects()
    if request.rules is not UNSET:
        content, effects = request.rules, await effects_on_rules(call, api, request, request.rules)
    elif request.key is not None and may_read:
        effects = await effects_on_document(call, api, request, request.key)
    return await show_of_ledger(
        call,
        api,
        "approval.html",
        signed=True,
        approval=request,
        may_read=may_read,
        content=None if content is UNSET else laid_out(content),
        effects=effects,
        ended=laid_out(effects.current.data) if effects.current and effects.ends_current else None,
        protection=await protection_of(call, api, request.table, request.key) if request.key else None,
    )


async def _outcome_page(call: Call, api: OwnApi) -> web.Response:
    ledger, tx = call.names
    over: TransactionStatus = await api.get(
        call, "ledgers", ledger, "transactions", tx, kind=TransactionStatus
    )
    change = over.approved
    written = await _written(call, api, change, over.seq) if change and change.op == "put" else None
    return await show_of_ledger(
        call,
        api,
        "approval_over.html",
        over=over,
        change=change,
        may_audit=(await api.principal(call)).may("audit", ledger),
        why=over.detail or _cause(over.reason or ""),
        content=laid_out(written.data) if isinstance(written, Document) else None,
        missing=written if isinstance(written, Refused) else None,
        protection=await protection_of(call, api, change.table, change.key)
        if change and change.key
        else None,
    )


def _cause(reason: str) -> str:
    """Describe a refusal whose details the reader may not see."""
    if reason == "version-mismatch":
        return "its document or rules were changed or erased first"
    return CATALOGUE[reason].title if reason in CATALOGUE else reason


async def _written(call: Call, api: OwnApi, put: ApprovedChange, seq: int | None) -> Document | Refused:
    """The version that a request has written in block `seq`, or why the reader cannot see it."""
    path = ("ledgers", call.names[0], "tables", put.table, "documents", put.key or "")
    try:
        found: Document = await api.get(call, *path, kind=Document, version=put.versions[0][0], as_of_seq=seq)
    except Refused as refused:
        if refused.status not in (403, 404, 410):
            raise
        return refused
    return found
