"""Requests that need approvals: create, list, sign, refuse, withdraw."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Raw

from node import limits
from node.access.registry import Registry
from node.access.roles import require
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies, document_too_large
from node.api.edge.gate import Gate
from node.api.edge.parameters import LedgerQuery, ReadQuery
from node.api.edge.route import Call, Routes
from node.api.edge.sender import stamp
from node.api.v1 import schemas
from node.api.v1.approval_rules import Rules, Since, replaced
from node.api.v1.approval_views import PERMISSIONS, described, limited_to, may_see, obstacle
from node.problems import Problem
from node.service.former_keys import check_former_keys
from node.service.stored_names import stored_name
from node.service.views import Views
from node.service.writer import Writer
from stele.format.errors import InvalidName
from stele.format.names import check_document_key, table_name
from stele.format.signed_write import ApprovalRule
from stele.wire.approvals import Approval, ApprovalList
from stele.wire.transactions import ApprovalState
from storage.approval_requests import ApprovalRequest, Wanted, table_of
from storage.commands import (
    ChangeApprovals,
    EndApproval,
    Erase,
    Operation,
    RequestApprovalOnce,
    SignApproval,
    Transact,
)
from storage.outcomes import Committed, Outcome, Refused

APPROVAL_EXPIRES_IN_S = 7 * 86_400
APPROVAL_EXPIRES_IN_S_MAX = 90 * 86_400
"""How long a request waits for approvals, by default and at most."""

ROUTES = Routes("approvals", "/v1/ledgers/{ledger}/approvals")

_Reason = Annotated[str, Meta(min_length=1, max_length=limits.ERASURE_REASON_LENGTH_MAX)]
_ExpiresIn = Annotated[int, Meta(ge=1, le=APPROVAL_EXPIRES_IN_S_MAX)]


class _Wanted(schemas.Strict, kw_only=True, frozen=True):
    table: schemas.Name
    expires_in_s: _ExpiresIn = APPROVAL_EXPIRES_IN_S


class PutWanted(_Wanted, kw_only=True, frozen=True, tag_field="op", tag="put"):
    key: schemas.Key
    data: Annotated[Raw, Meta(extra_json_schema={"type": "object"})]


class DeleteWanted(_Wanted, kw_only=True, frozen=True, tag_field="op", tag="delete"):
    key: schemas.Key


class EraseWanted(_Wanted, kw_only=True, frozen=True, tag_field="op", tag="erase"):
    table: Annotated[str, Meta(pattern=schemas.NAME_OR_ID_PATTERN, description="A table's name or id.")]
    key: schemas.Key
    versions: (
        Annotated[list[schemas.Count], Meta(min_length=1, max_length=limits.ERASURE_VERSIONS_MAX)]
        | Literal["all"]
    ) = "all"
    reason: _Reason


class RulesWanted(_Wanted, kw_only=True, frozen=True, tag_field="op", tag="rules"):
    """New approval rules for a table, to be set once they are approved.

    With `since`, the current rules must have been set in that block (null: the table never had any).
    """

    rules: Rules
    since: Since = UNSET


class ApprovalBody(schemas.Strict, kw_only=True, frozen=True):
    """The change to execute once it is approved, within `expires_in_s`."""

    wanted: PutWanted | DeleteWanted | EraseWanted | RulesWanted


class RefusalBody(schemas.Strict, kw_only=True, frozen=True):
    """An approver's refusal of a request that waits for approvals.

    `signature` is the approver's signature of the refusal statement (docs/reference/formats.md).
    """

    reason: _Reason
    signature: schemas.SignatureBody


@ROUTES(
    "POST",
    "",
    {201: "The request waits for approvals."},
    permission="verify",
    body=ApprovalBody,
    body_size_bytes_max=limits.DOCUMENT_SIZE_BYTES_MAX + limits.SETTINGS_SIZE_BYTES_MAX,
    problems=(
        "erasure-not-allowed",
        "table-unknown",
        "table-dropped",
        "not-found",
        "already-erased",
        "constraint-violation",
        "write-once",
        "approval-not-needed",
        "approval-limit",
        "condition-failed",
        "rule-refused",
    ),
)
async def post_approval(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, registry: Registry
) -> WholeAnswer[Approval]:
    """Request the approvals that a table's rules require.

    The change is executed with the last required signature.
    """
    (ledger,) = call.names
    body, _ = await bodies.parse(call, ApprovalBody, writes=True)
    tx, at = stamp(call, writer)
    command = _command(call, writer, body.wanted, tx, at)
    if isinstance(command, Erase):
        await check_former_keys(writer.store, writer.reads, command)
    await registry.record_groups(call.principal)
    expires_at = at + body.wanted.expires_in_s * 1_000_000
    await writer.submit(RequestApprovalOnce(ledger, command, expires_at, query.wanted_ledger))
    return answer_struct(described(writer, ledger, _waiting(writer, ledger, tx)), status=201)


def _command(
    call: Call,
    writer: Writer,
    wanted: PutWanted | DeleteWanted | EraseWanted | RulesWanted,
    tx: bytes,
    at: int,
) -> Wanted:
    """Build the write, erasure or rule change to execute once the request is approved.

    `tx` and `at` are its transaction id and time. Raises Problem if the sender lacks the permission.
    """
    (ledger,), by, salt, table = call.names, call.principal.name, writer.stamps.salt(), wanted.table
    if isinstance(wanted, RulesWanted):
        require(call.principal, "define", ledger, table)
        rules = tuple([ApprovalRule(each.operation, each.required, each.approvers) for each in wanted.rules])
        return ChangeApprovals(ledger, table, rules, None, tx, at, by, salt, replaced=replaced(wanted.since))
    try:
        check_document_key(wanted.key)
    except InvalidName as error:
        raise Problem("invalid-field", str(error), field="wanted.key") from error
    if isinstance(wanted, EraseWanted):
        require(call.principal, "erase", ledger, table_name(table))
        table = stored_name(writer.store.view(ledger), call.principal, table)
        versions = None if isinstance(wanted.versions, str) else tuple(wanted.versions)
        return Erase(ledger, table, wanted.key, versions, wanted.reason, tx, at, by, ignores_deletions=True)
    require(call.principal, "write", ledger, table)
    if isinstance(wanted, DeleteWanted):
        return Transact(ledger, tx, at, by, (Operation("delete", table, wanted.key, b"", salt),))
    payload = bytes(wanted.data)
    if not payload.startswith(b"{"):
        raise Problem("not-an-object", "a document is a JSON object", field="wanted.data")
    if len(payload) > limits.DOCUMENT_SIZE_BYTES_MAX:
        raise document_too_large("wanted.data")
    return Transact(ledger, tx, at, by, (Operation("put", table, wanted.key, payload, salt),))


@ROUTES("GET", "", "The requests.", permission="verify")
async def list_approvals(
    call: Call, query: ReadQuery, views: Views, writer: Writer
) -> WholeAnswer[ApprovalList]:
    """List requests that wait for approvals, for tables that the sender may read, and the sender's own."""
    (ledger,) = call.names
    await views.fresh(call.reading(query))
    found, size_bytes = [], 0
    for tx in writer.store.approval_requests(ledger):
        async with views.reads.slice():
            request = writer.store.approval_request(ledger, tx)
            if request is None or not may_see(call.principal, ledger, request.wanted):
                continue
            shown = limited_to(call.principal, ledger, described(writer, ledger, request))
        if isinstance(request.wanted, Transact) and shown.data is not None:
            size_bytes += len(request.wanted.operations[0].payload)
            if size_bytes > limits.PAGE_SIZE_BYTES_MAX:
                shown = msgspec.structs.replace(shown, data=None)
        found.append(_noted(call, shown))
    view = writer.store.view(ledger)
    call.shows(view.ledger_id, view.seq)
    return answer_struct(ApprovalList(found, view.seq, partial=not call.principal.may("read", ledger)))


@ROUTES("GET", "/{tx}", "The request.", permission="verify", problems=("approval-unknown",))
async def get_approval(call: Call, query: ReadQuery, views: Views, writer: Writer) -> WholeAnswer[Approval]:
    """Get a request that waits for approvals.

    Once the request no longer waits, GET …/transactions/{tx} returns its outcome.
    """
    ledger, tx = call.names
    await views.fresh(call.reading(query))
    request = _waiting(writer, ledger, bytes.fromhex(tx))
    if not may_see(call.principal, ledger, request.wanted):
        require(call.principal, "read", ledger, table_of(request.wanted))
    shown = limited_to(call.principal, ledger, described(writer, ledger, request))
    shown = msgspec.structs.replace(shown, obstacle=obstacle(writer, ledger, request))
    return answer_struct(_noted(call, shown))


@ROUTES(
    "POST",
    "/{tx}/signatures",
    "The state of the request.",
    permission="verify",
    body=schemas.SignatureBody,
    problems=(
        "erasure-not-allowed",
        "approval-unknown",
        "approval-not-needed",
        "approval-required",
        "signature-invalid",
        "condition-failed",
        "already-erased",
        "retained",
        "held",
        "quota-exceeded",
        "unique-violation",
    ),
)
async def post_signature(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, gate: Gate
) -> WholeAnswer[ApprovalState]:
    """Approve a request by signing its statement.

    The last required signature executes it, if the request's sender still has the permission for it.
    """
    ledger, text = call.names
    signed, _ = await bodies.parse(call, schemas.SignatureBody)
    tx = bytes.fromhex(text)
    await writer.reads.strong()  # A new leader may not have applied the request, or a change of grants.
    request = writer.store.approval_request(ledger, tx)
    if request is not None:
        _check_author(gate, ledger, request.wanted)
    command = SignApproval(ledger, tx, signed.signature_of(), query.wanted_ledger)
    outcome = await writer.committer.submit(command)
    made = writer.store.transaction(ledger, tx)
    if isinstance(made, Committed):  # Also for a repeated signature.
        return answer_struct(ApprovalState(id=text, state="committed", seq=made.seq))
    if isinstance(outcome, Refused) and outcome.reason == "version-mismatch":
        # 412 is for conditions in headers. Here, the document was written meanwhile.
        outcome = msgspec.structs.replace(outcome, reason="condition-failed")
    _check_accepted(writer, command, outcome)
    waiting = described(writer, ledger, _waiting(writer, ledger, tx))
    return answer_struct(ApprovalState(id=text, state="waiting", missing=waiting.missing))


@ROUTES(
    "POST",
    "/{tx}/refusal",
    "The request is refused.",
    permission="verify",
    body=RefusalBody,
    problems=("approval-unknown", "signature-invalid"),
)
async def post_refusal(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer
) -> WholeAnswer[ApprovalState]:
    """Refuse a request as one of its approvers, which ends it."""
    ledger, text = call.names
    body, _ = await bodies.parse(call, RefusalBody)
    by, signature = call.principal.name, body.signature.signature_of()
    command = EndApproval(ledger, bytes.fromhex(text), by, body.reason, signature, query.wanted_ledger)
    _check_accepted(writer, command, await writer.committer.submit(command))
    return answer_struct(ApprovalState(id=text, state="refused"))


@ROUTES(
    "DELETE",
    "/{tx}",
    {204: "The request is withdrawn."},
    permission="verify",
    problems=("approval-unknown", "approval-not-yours"),
)
async def delete_approval(call: Call, query: LedgerQuery, writer: Writer) -> web.Response:
    """Withdraw a request, as its sender or as an administrator of the ledger."""
    ledger, text = call.names
    by, any_author = call.principal.name, call.principal.may("define", ledger)
    command = EndApproval(
        ledger, bytes.fromhex(text), by, "", ledger_id=query.wanted_ledger, any_author=any_author
    )
    _check_accepted(writer, command, await writer.committer.submit(command))
    return web.Response(status=204)


def _check_author(gate: Gate, ledger: str, wanted: Wanted) -> None:
    """Raise Problem (forbidden) if the author of a request has lost the permission for it."""
    table, permission = table_of(wanted), PERMISSIONS[type(wanted)]
    if not gate.allows(wanted.by, permission, ledger, table):
        raise Problem(
            "forbidden",
            f"{wanted.by!r}, who made this request, no longer has the permission {permission!r} on table "
            f"{table!r} of ledger {ledger!r}: let a principal with this permission make a new request",
            permission=permission,
        )


def _noted(call: Call, shown: Approval) -> Approval:
    """Queue an approval request's document for the read log, and return `shown`."""
    if shown.data is not None and shown.key is not None:
        call.note_read(shown.table, [shown.key])
    return shown


def _check_accepted(writer: Writer, command: SignApproval | EndApproval, outcome: Outcome) -> None:
    """Raise Problem if the command was refused. If the approval request has ended, the error says how."""
    if isinstance(outcome, Refused) and outcome.reason == "approval-unknown":
        _waiting(writer, command.ledger, command.request)
    writer.accepted(command, outcome)


def _waiting(writer: Writer, ledger: str, tx: bytes) -> ApprovalRequest:
    found = writer.store.approval_request(ledger, tx)
    if found is not None:
        return found
    detail, ended = f"no request {tx.hex()} waits for approvals", writer.store.transaction(ledger, tx)
    if isinstance(ended, Committed):
        detail += f": it was committed as block {ended.seq}"
    elif ended is not None and ended.reason == "approval-refused":
        detail += f": {ended.detail}"
    elif ended is not None:  # The detail can name a document that this principal may not read.
        detail += ": it has ended without a write, and `stele approval show` says why"
    raise Problem("approval-unknown", detail, tx=tx.hex())
