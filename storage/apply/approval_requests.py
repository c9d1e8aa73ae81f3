"""Apply approval requests: store a proposed change, and execute it once it has enough signatures.

Deterministic, like all of apply.
"""

from __future__ import annotations

import hashlib

import msgspec

from stele.format.block import commitment
from stele.format.erasure import version_ranges
from stele.format.errors import InvalidSignedWrite
from stele.format.signed_write import (
    Signature,
    Signed,
    SignerKey,
    check_rules,
    erasure_statement,
    lacking,
    refusal_statement,
    rules_statement,
    write_statement,
)
from stele.format.times import format_time
from storage import keys, limits, rows
from storage.apply.declaration_checks import violations
from storage.apply.erasure import chosen_revisions, find_table
from storage.apply.signature_checks import misnamed, rules_replaced
from storage.apply.transition import Transition
from storage.approval_requests import (
    ApprovalRequest,
    Pending,
    Wanted,
    decode_request,
    demanded,
    encode_request,
    nonce_prefix,
    pending,
    table_of,
)
from storage.commands import (
    EndApproval,
    Erase,
    RequestApproval,
    SetApprovals,
    SignApproval,
    SignedOperation,
    Transact,
)
from storage.errors import no_branch_for
from storage.ledger_state import LedgerState, TableState
from storage.outcomes import LedgerChanged, Outcome, Refused
from storage.versions.legacy import is_twin

_NONCE_LENGTH = 32
_OVERLOADED = Refused("overloaded", "concurrent writes have too many signatures; repeat this one")
_OUTDATED = Refused(
    "version-mismatch", "what the request is about has changed since: ask for approvals again"
)

ApprovalCommand = RequestApproval | SignApproval | EndApproval


def change_request(
    state: LedgerState, transition: Transition, command: ApprovalCommand, index: int
) -> Wanted | LedgerChanged | Refused:
    """Creates, signs or ends an approval request. Returns its command once all have signed.

    The caller applies that command, and passes its outcome to `end_request`. `index` is that of the Raft
    entry.
    """
    if isinstance(command, RequestApproval):
        nonce = None if is_twin(command) else _nonce(state, transition, command, index)
        return _request(state, transition, command, nonce)
    request = _stored_request(state, transition, command.request)
    if request is None:
        return Refused("approval-unknown", f"no request {command.request.hex()} waits for approvals")
    if isinstance(command, EndApproval):
        return _end(state, transition, command, request)
    if isinstance(command, SignApproval):
        return _sign(state, transition, command, request)
    no_branch_for(command)


def _nonce(state: LedgerState, transition: Transition, command: RequestApproval, index: int) -> str:
    """A unique nonce that binds signatures to one approval request.

    The Raft `index` distinguishes it from a later request with the same id. The copy id and the journal's
    head distinguish it from a request in another copy of the ledger.
    """
    copy = (state.row.copy_id or "").encode()
    made = hashlib.sha256(copy + state.head + command.wanted.tx + index.to_bytes(8))
    return transition.legacy.nonce(nonce_prefix(state.row.copy_id), made.hexdigest()[:_NONCE_LENGTH])


def _request(
    state: LedgerState, transition: Transition, command: RequestApproval, nonce: str | None
) -> LedgerChanged | Refused:
    # Sorted, because the order in memory changes with a restart.
    for tx, request in sorted(state.approval_requests.items()):
        if request.expires_at < transition.at:
            _remove(state, transition, tx, Refused("approval-refused", "the request has expired"))
    wanted = command.wanted
    if wanted.tx in state.approval_requests:
        return LedgerChanged(created=False)
    if _limit_refusal(state, wanted.by) is not None:
        for tx, request in sorted(state.approval_requests.items()):
            if is_outdated(state, transition, request):
                _remove(state, transition, tx, _OUTDATED)
    refused = _limit_refusal(state, wanted.by)
    if refused is not None:
        return refused
    table = state.tables.get(table_of(wanted))
    if table is None:
        return Refused("table-unknown", f"there is no table {table_of(wanted)!r}")
    if not table.active:
        return Refused("table-dropped", f"table {table.name!r} was dropped")
    replaced = rules_replaced(table, wanted) if isinstance(wanted, SetApprovals) else None
    if replaced is not None:
        return replaced
    if not demanded(table.entry.approvals, wanted):
        detail = f"no rule of table {table.name!r} asks for approvals of this: it can be done at once"
        return Refused("approval-not-needed", detail)
    stated = _stated(state, transition, table, wanted, command.expires_at, nonce)
    if isinstance(stated, Refused):
        return stated
    _put(state, transition, stated)
    return LedgerChanged(created=True)


def _limit_refusal(state: LedgerState, by: str) -> Refused | None:
    """Refuse a new approval request if principal `by` or the ledger has too many pending; else None."""
    waiting = state.approval_requests.values()
    if sum(each.by == by for each in waiting) >= limits.APPROVAL_REQUESTS_PER_PRINCIPAL_MAX:
        count, whose = limits.APPROVAL_REQUESTS_PER_PRINCIPAL_MAX, f" of {by!r}"
    elif len(waiting) >= limits.APPROVAL_REQUESTS_PER_LEDGER_MAX:
        count, whose = limits.APPROVAL_REQUESTS_PER_LEDGER_MAX, ""
    else:
        return None
    detail = (
        f"{count} requests{whose} wait for approvals in ledger {state.name!r}, the most there can be: "
        "withdraw one with `stele approval withdraw`"
    )
    return Refused("approval-limit", detail)


def is_outdated(state: LedgerState, transition: Transition, request: Pending) -> bool:
    """Whether an approval request is stale: its table, document or rules were replaced since it was made.

    Gives the same verdict as the full check in `_void`, but without reading the proposed document.
    """
    table = state.tables[request.table]
    if table.id != request.table_id:
        return True
    if request.key is not None:
        current = transition.current(table, table.current_prefix + request.key.encode())
        return request.basis != (0 if current is None else current.version + 1)
    since = None if table.entry.approvals is None else table.entry.approvals.since
    return request.basis is not None and request.basis != since


def _stated(
    state: LedgerState,
    transition: Transition,
    table: TableState,
    wanted: Wanted,
    expires_at: int,
    nonce: str | None,
) -> ApprovalRequest | Refused:
    """Builds the approval request for `wanted`, with the statement that its approvers sign."""
    ledger, expires, version = state.row.id.hex(), format_time(expires_at), 0
    if isinstance(wanted, SetApprovals):
        try:
            check_rules(wanted.rules)
        except InvalidSignedWrite as error:
            return Refused("rule-refused", str(error))
        since = None if table.entry.approvals is None else table.entry.approvals.since
        statement = rules_statement(ledger, table.id, since, wanted.rules, expires, nonce)
    elif isinstance(wanted, Erase):
        chosen = chosen_revisions(state, transition, wanted)
        if isinstance(chosen, Refused):
            return chosen
        versions = tuple(sorted(rows.decode_revision(row).version for _, row in chosen[2]))
        wanted = msgspec.structs.replace(wanted, versions=versions)
        ranges = version_ranges(versions)
        statement = erasure_statement(ledger, table.id, wanted.key, ranges, wanted.reason, expires, nonce)
    else:
        (operation,) = wanted.operations
        for _, violated in violations(state, transition, wanted.operations):
            return violated
        current = transition.current(table, table.current_prefix + operation.key.encode())
        version = 0 if current is None else current.version + 1
        committed = commitment(operation.salt, operation.payload).hex()
        statement = write_statement(
            ledger, table.id, operation.key, version, operation.op, committed, expires, nonce
        )
    return ApprovalRequest(wanted, table.id, version, statement, expires_at)


def _sign(
    state: LedgerState, transition: Transition, command: SignApproval, request: ApprovalRequest
) -> Wanted | LedgerChanged | Refused:
    table = state.tables[table_of(request.wanted)]
    signer = _approver(transition, table, request, command.signature, request.statement)
    if isinstance(signer, Refused):
        return signer
    void = _void(state, transition, table, request)
    if void is not None:
        end_request(state, transition, request.id, void)
        return void
    # An approver whom the rules now name differently must sign again. Otherwise the last signature would be
    # refused, and end the request.
    signatures = tuple(
        [
            each
            for each in request.signatures
            if misnamed(transition, table, [SignerKey.parse(each.key)]) is None
        ]
    )
    signers = [SignerKey.parse(each.key) for each in signatures]
    # An approver may sign again: if the rules have changed, the signatures may be enough now.
    if signer.identity not in {each.identity for each in signers}:
        signatures = *signatures, command.signature
        signers.append(signer)
    if any(lacking(rule, signers) for rule in demanded(table.entry.approvals, request.wanted)):
        _put(state, transition, msgspec.structs.replace(request, signatures=signatures))
        return LedgerChanged(created=False)
    signed = Signed(signatures, format_time(request.expires_at), request.nonce)
    if isinstance(request.wanted, Transact):
        return msgspec.structs.replace(request.wanted, signed=(SignedOperation(request.version, signed),))
    return msgspec.structs.replace(request.wanted, signed=signed)


def _void(
    state: LedgerState, transition: Transition, table: TableState, request: ApprovalRequest
) -> Refused | None:
    """The refusal of a request that can no longer be carried out, if so."""
    if isinstance(request.wanted, Erase):
        return None  # Reading the revisions twice could exceed the limits of an entry.
    now = _stated(state, transition, table, request.wanted, request.expires_at, request.nonce)
    if isinstance(now, Refused):
        return now
    if now.statement == request.statement:
        return None
    return _OUTDATED


def _end(
    state: LedgerState, transition: Transition, command: EndApproval, request: ApprovalRequest
) -> LedgerChanged | Refused:
    """Ends a request: an approver refuses, its author withdraws it, or it has expired."""
    detail = "the request has expired"
    if command.signature is not None:
        table = state.tables[table_of(request.wanted)]
        statement = refusal_statement(state.row.id.hex(), request.id.hex(), command.reason)
        signer = _approver(transition, table, request, command.signature, statement)
        if isinstance(signer, Refused):
            return signer
        detail = f"{signer.name} refused: {command.reason}"
    elif request.expires_at >= transition.at:
        if command.by != request.wanted.by and not command.any_author:
            detail = f"the request is {request.wanted.by}'s: only they or an administrator can withdraw it"
            return Refused("approval-not-yours", detail)
        detail = f"{command.by} has withdrawn the request"
    _remove(state, transition, request.id, Refused("approval-refused", detail))
    return LedgerChanged(created=False)


def end_request(state: LedgerState, transition: Transition, tx: bytes, outcome: Outcome) -> Outcome:
    """Removes an approval request that was carried out or refused, and returns `outcome` unchanged.

    A request that was refused as "overloaded" is kept, with its approvals.
    """
    if not isinstance(outcome, Refused):
        _remove(state, transition, tx)
    elif outcome.reason != "overloaded":
        _remove(state, transition, tx, outcome)
    return outcome


def _approver(
    transition: Transition,
    table: TableState,
    request: ApprovalRequest,
    signature: Signature,
    statement: bytes,
) -> SignerKey | Refused:
    """The approver who signed a statement, or the refusal of the signature."""
    if request.expires_at < transition.at:
        return Refused("approval-unknown", "the request has expired")
    transition.signatures_left -= 1
    if transition.signatures_left < 0:
        return _OVERLOADED
    try:
        signer = SignerKey.parse(signature.key)
        named = [each for rule in demanded(table.entry.approvals, request.wanted) for each in rule.approvers]
        if not named:
            detail = (
                f"no rule of table {table.name!r} asks for approvals of this any more: it can be done at once"
            )
            return Refused("approval-not-needed", detail)
        if signer.identity not in {SignerKey.parse(each).identity for each in named}:
            return Refused("signature-invalid", f"{signer.name} is no approver of this")
        signer.check(statement, signature)
    except InvalidSignedWrite as error:
        return Refused("signature-invalid", str(error))
    return misnamed(transition, table, [signer]) or signer


def end_requests(state: LedgerState, transition: Transition, why: Refused) -> None:
    """Removes all pending approval requests of a ledger, with the refusal `why` as their outcome."""
    for tx in sorted(state.approval_requests):
        _remove(state, transition, tx, why)


def end_requests_to_write(state: LedgerState, transition: Transition, erasure: Erase, seq: int) -> None:
    """Refuses the writes that await approval for a document erased in block `seq`.

    Such a write may contain a copy of the erased contents.
    """
    found = find_table(state, transition, erasure.table)
    why = Refused(
        "version-mismatch",
        f"contents of document {erasure.key!r} were erased in block {seq}: ask for approvals again, without "
        "them",
    )
    for tx, request in sorted(state.approval_requests.items()):
        if found is not None and (request.table_id, request.key) == (found[0], erasure.key):
            _remove(state, transition, tx, why)


def _stored_request(state: LedgerState, transition: Transition, tx: bytes) -> ApprovalRequest | None:
    if tx not in state.approval_requests:
        return None
    key = keys.approval_request(state.number, tx)
    row = transition.approval_requests.get(key) or transition.disk.get(key)
    return None if row is None else decode_request(row)


def _put(state: LedgerState, transition: Transition, request: ApprovalRequest) -> None:
    key = keys.approval_request(state.number, request.id)
    transition.approval_requests[key] = row = encode_request(request)
    transition.put(key, row)
    state.approval_requests[request.id] = pending(request)


def _remove(state: LedgerState, transition: Transition, tx: bytes, why: Refused | None = None) -> None:
    """Deletes an approval request, and records `why`, if given, as its outcome."""
    transition.batch.delete(keys.approval_request(state.number, tx))
    del state.approval_requests[tx]
    if why is not None:
        transition.record_unwritten(state, tx, why)
