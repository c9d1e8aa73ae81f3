"""Requests for approvals: what the model says of them."""

from __future__ import annotations

from chaos.simulation.declared import declared_refusal
from chaos.simulation.reviewers import FORGED
from chaos.simulation.rules import Request, identity
from chaos.simulation.state import Ledger, table_refusal
from stele.format.signed_write import Signature
from storage import limits
from storage.commands import EndApproval, Erase, RequestApproval, SignApproval, Transact


def request(ledger: Ledger, command: RequestApproval, now: int) -> str:
    """The model's answer to a request. `now` is the time of its entry."""
    waiting, wanted = ledger.requests, command.wanted
    ledger.requests = waiting = {tx: each for tx, each in waiting.items() if each.expires_at >= now}
    if wanted.tx in waiting:
        return "unchanged"
    # All simulated requests are by the same principal.
    if len(waiting) >= limits.APPROVAL_REQUESTS_PER_PRINCIPAL_MAX:
        ledger.requests = waiting = {tx: each for tx, each in waiting.items() if not _is_void(ledger, each)}
    if len(waiting) >= limits.APPROVAL_REQUESTS_PER_PRINCIPAL_MAX:
        return "approval-limit"
    made = Request(wanted, 0, None, command.expires_at)
    refused = table_refusal(ledger, made.table)
    if refused:
        return refused
    table = ledger.tables[made.table]
    if table.rules.are_newer_than(wanted):
        return "condition-failed"
    if not table.rules.demanded(wanted):
        return "approval-not-needed"
    made.table_seq, made.basis = table.created_seq, _basis(ledger, made)
    if isinstance(wanted, Erase):
        document = table.documents.get(wanted.key)
        refused, made.versions = (
            ("revision-unknown", ()) if document is None else document.fresh(wanted.versions)
        )
    elif isinstance(wanted, Transact):
        refused = declared_refusal(ledger, wanted.operations)
    if refused:
        return refused
    waiting[wanted.tx] = made
    return "created"


def _basis(ledger: Ledger, request: Request) -> int | None:
    """What the request's `basis` would be now; an erasure has none that changes."""
    table = ledger.tables[request.table]
    if isinstance(request.wanted, Transact):
        document = table.documents.get(request.wanted.operations[0].key)
        return 0 if document is None else document.version + 1
    return None if isinstance(request.wanted, Erase) else table.rules.since


def _is_void(ledger: Ledger, request: Request) -> bool:
    if ledger.tables[request.table].created_seq != request.table_seq:
        return True
    return not isinstance(request.wanted, Erase) and request.basis != _basis(ledger, request)


def _approver_refusal(
    ledger: Ledger, request: Request, signature: Signature, now: int, *, is_strict: bool
) -> str:
    if request.expires_at < now:
        return "approval-unknown"
    rules = ledger.tables[request.table].rules
    demanded = rules.demanded(request.wanted)
    if not demanded:
        return "approval-not-needed"
    approvers = {identity(key) for rule in demanded for key in rule.approvers}
    is_valid = identity(signature.key) in approvers and signature.signature != FORGED
    return "signature-invalid" if not is_valid or (is_strict and rules.misname([signature.key])) else ""


def sign(ledger: Ledger, command: SignApproval, now: int, *, is_strict: bool) -> str | Request:
    """The model's answer to a signature, or the request that has all its signatures now."""
    request = ledger.requests.get(command.request)
    if request is None:
        return "approval-unknown"
    refused = _approver_refusal(ledger, request, command.signature, now, is_strict=is_strict)
    if refused:
        return refused
    if not isinstance(request.wanted, Erase) and _is_void(ledger, request):
        del ledger.requests[command.request]
        return "version-mismatch"
    rules = ledger.tables[request.table].rules
    if is_strict:
        request.signers = {each: key for each, key in request.signers.items() if not rules.misname([key])}
    request.signers.setdefault(identity(command.signature.key), command.signature.key)
    if request.lacks(rules.demanded(request.wanted)):
        return "unchanged"
    del ledger.requests[command.request]
    return request


def end(ledger: Ledger, command: EndApproval, now: int, *, is_strict: bool) -> str:
    """The model's answer to a refusal or a withdrawal."""
    request = ledger.requests.get(command.request)
    if request is None:
        return "approval-unknown"
    if command.signature is not None:
        refused = _approver_refusal(ledger, request, command.signature, now, is_strict=is_strict)
        if refused:
            return refused
    elif request.expires_at >= now and command.by != request.wanted.by and not command.any_author:
        return "approval-not-yours"
    del ledger.requests[command.request]
    return "unchanged"


def end_writes(ledger: Ledger, table_seq: int, key: str) -> None:
    """End the requests to write a document whose contents are erased."""
    ledger.requests = {
        tx: each
        for tx, each in ledger.requests.items()
        if each.table_seq != table_seq
        or not isinstance(each.wanted, Transact)
        or each.wanted.operations[0].key != key
    }
