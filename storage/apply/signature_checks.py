"""Verifies the signatures of commands, and asks `stele.rules` whether they suffice.

Deterministic, like all of apply: every replica comes to the same result.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Sequence

from stele.format.block import commitment
from stele.format.erasure import Erasure
from stele.format.errors import InvalidSignedWrite
from stele.format.names import table_name
from stele.format.signed_write import (
    Approvals,
    Signed,
    SignerKey,
    check_rules,
    rules_statement,
    signers_of,
    transaction_nonce,
    write_statement,
)
from stele.rules.erasure import Protection
from stele.rules.errors import RuleBroken
from stele.rules.writes import check_names, check_write
from storage import limits, rows
from storage.apply.transition import Transition
from storage.commands import ChangeApprovals, Operation, SetApprovals, SignedOperation, Transact
from storage.ledger_state import LedgerState, TableState
from storage.outcomes import Refused

_OVERLOADED = Refused("overloaded", "concurrent writes have too many signatures; repeat this one")
_NOT_ALONE = Refused("signature-invalid", "a signed write is the only one of its document in a transaction")


def write_refusal(
    state: LedgerState, transition: Transition, command: Transact, operations: Sequence[Operation]
) -> Refused | None:
    """The refusal of a transaction that has an invalid signature or lacks approvals."""
    count = sum(0 if each is None else len(each.signed.signatures) for each in command.signed)
    if count > limits.SIGNATURES_PER_ENTRY_MAX:
        detail = f"a transaction has at most {limits.SIGNATURES_PER_ENTRY_MAX} signatures, not {count}"
        return Refused("signature-invalid", detail)
    written = set()
    nonce = _nonce_of(state, command, operations) if command.signed else None
    for index, operation in enumerate(operations):
        table = state.tables[operation.table]
        signed = command.signed[index] if command.signed else None
        signers: tuple[SignerKey, ...] = ()
        if signed is not None:
            if (operation.table, operation.key) in written:
                return _NOT_ALONE
            checked = _checked(state, transition, table, operation, signed, nonce)
            if isinstance(checked, Refused):
                return checked
            signers = checked
        if command.signed:
            written.add((operation.table, operation.key))
        refused = _rule_refusal(table, operation, signers)
        if refused is not None:
            return refused
    return None


def lines_refused(
    state: LedgerState,
    transition: Transition,
    operations: Sequence[Operation],
    signed: Sequence[SignedOperation | None],
) -> dict[int, Refused] | Refused:
    """The refusals of bulk load lines that have invalid signatures or lack approvals, by index.

    `signed` is empty if no line is signed. All lines are refused if the entry has too many signatures.
    """
    if not signed and not any(
        state.tables[name].restricts_writes for name in {each.table for each in operations}
    ):
        return {}
    found = {}
    counts = Counter([(each.table, each.key) for each in operations]) if signed else Counter()
    for index, operation in enumerate(operations):
        table, line = state.tables[operation.table], signed[index] if signed else None
        if line is None and not table.restricts_writes:
            continue
        signers: tuple[SignerKey, ...] | Refused = ()
        if line is not None:
            # Another line of the document could be left out, and this one then make another version.
            signers = (
                _NOT_ALONE
                if counts[operation.table, operation.key] > 1
                else _checked(state, transition, table, operation, line)
            )
        if signers is _OVERLOADED:
            return _OVERLOADED
        refused = signers if isinstance(signers, Refused) else _rule_refusal(table, operation, signers)
        if refused is not None:
            found[index] = refused
    return found


def _nonce_of(state: LedgerState, command: Transact, operations: Sequence[Operation]) -> str | None:
    """Compute the nonce that binds a transaction's signed writes together, so that none is valid alone.

    Returns None if `operations` lacks some of the command's writes, as in bulk loads of earlier releases.
    """
    if len(operations) < len(command.signed):
        return None
    return transaction_nonce(
        [
            _statement(
                state, state.tables[operation.table], operation, signed.version, None, state.row.copy_id
            )
            for operation, signed in zip(operations, command.signed, strict=True)
            if signed is not None
        ]
    )


def _statement(
    state: LedgerState,
    table: TableState,
    operation: Operation,
    version: int,
    expires: str | None,
    nonce: str | None,
) -> bytes:
    committed = commitment(operation.salt, operation.payload).hex()
    ledger, key, op = state.row.id.hex(), operation.key, operation.op
    return write_statement(ledger, table.id, key, version, op, committed, expires, nonce)


def _checked(
    state: LedgerState,
    transition: Transition,
    table: TableState,
    operation: Operation,
    signed: SignedOperation,
    nonce: str | None = None,
) -> tuple[SignerKey, ...] | Refused:
    current = transition.current(table, table.current_prefix + operation.key.encode())
    version = 0 if current is None else current.version + 1
    if signed.version != version:
        detail = (
            f"version {signed.version} of document {operation.key!r} was signed, and the next one is "
            f"{version}: sign again"
        )
        return Refused(
            "version-mismatch", detail, current_version=None if current is None else current.version
        )
    statement = _statement(state, table, operation, version, signed.signed.expires, signed.signed.nonce)
    return _signers(state, transition, table, statement, signed.signed, nonce)


def _signers(
    state: LedgerState,
    transition: Transition,
    table: TableState | None,
    statement: bytes,
    signed: Signed,
    nonce: str | None = None,
) -> tuple[SignerKey, ...] | Refused:
    """Verify the signatures on a change for the next block, and return the signers.

    Refuses if a signature is invalid, or the Raft entry's budget of signature checks is used up. `nonce` is
    the nonce that binds signatures to the enclosing transaction, if any.
    """
    transition.signatures_left -= len(signed.signatures)
    if transition.signatures_left < 0:
        return _OVERLOADED
    try:
        if nonce is None or signed.nonce != nonce:
            _check_nonce(state, transition, statement, signed.nonce)
        found = signers_of(statement, signed, state.next_at(transition.at))
    except InvalidSignedWrite as error:
        return Refused("signature-invalid", f"{error}; sign again")
    return misnamed(transition, table, found) or found


def misnamed(
    transition: Transition, table: TableState | None, signers: Iterable[SignerKey]
) -> Refused | None:
    """Refuses if a signer's key is listed in the table's approval rules under a different name."""
    if table is None or transition.legacy.accepts_any_signer_name:
        return None
    try:
        check_names(table.entry, signers)
    except InvalidSignedWrite as error:
        return Refused("signature-invalid", str(error))
    return None


def _check_nonce(state: LedgerState, transition: Transition, statement: bytes, nonce: str | None) -> None:
    """Prevent the replay of signatures by checking their nonce. Raises InvalidSignedWrite.

    The nonce must be that of a pending approval request, or the ledger's `copy_id`, which changes with each
    import or recovery.
    """
    if state.phase != "live" or nonce == state.row.copy_id:
        return
    waiting = [each.statement_hash for each in state.approval_requests.values() if each.nonce == nonce]
    if not waiting:
        raise InvalidSignedWrite(
            "the signatures are of a request that has ended, of another transaction or another copy of the "
            "ledger"
        )
    # A node could show a change with the nonce of an unrelated request, which no refusal of the change ends.
    if (
        not transition.legacy.accepts_nonce_of_any_request
        and hashlib.sha256(statement).digest() not in waiting
    ):
        raise InvalidSignedWrite("the signatures have the nonce of a request for another change")


def _rule_refusal(table: TableState, operation: Operation, signers: Sequence[SignerKey]) -> Refused | None:
    try:
        check_write(table.entry, operation.op, operation.key, signers)
    except RuleBroken as error:
        return Refused(error.code, str(error))
    return None


def erasure_refusal(
    state: LedgerState,
    transition: Transition,
    erasure: Erasure,
    signed: Signed | None,
    at_us: int,
    written_at_us: int = 0,
) -> Refused | None:
    """The refusal of an erasure that has an invalid signature or lacks approvals.

    `written_at_us` is the latest timestamp of the erased revisions. It can exceed the timestamp of the
    document's newest revision if the ledger's clock was set back in between.
    """
    table = state.tables[table_name(erasure.table)]
    found: tuple[SignerKey, ...] | Refused = ()
    if signed is not None:
        statement = erasure.statement(state.row.id.hex(), signed)
        found = _signers(state, transition, table if table.id == erasure.table else None, statement, signed)
    if isinstance(found, Refused):
        return found
    protection = Protection.of(erasure.table, table.definition, None)
    if protection.rule is None:
        return None
    stem = table.revisions_prefix + erasure.key.encode() + b"\0"
    changed_at_us = rows.decode_revision(next(transition.revisions(stem, stem))[1]).at
    if not transition.legacy.expires_by_newest_revision:
        changed_at_us = max(changed_at_us, written_at_us)
    try:
        if protection.check_approved(erasure.key, found, changed_at_us, at_us):
            # A replica whose own clock disagrees stops here. This checks the entry's time, not `at_us`:
            # imported blocks may have any time, and erase only a copy.
            transition.check_time(transition.at)
    except RuleBroken as error:
        return Refused(error.code, str(error))
    return None


def rules_replaced(table: TableState, command: SetApprovals) -> Refused | None:
    """Refuse to change a table's approval rules if they changed after the client read them; else None."""
    since = 0 if table.entry.approvals is None else table.entry.approvals.since
    if not isinstance(command, ChangeApprovals) or command.replaced in (None, since):
        return None
    detail = (
        f"the approval rules of table {table.name!r} were changed in block {since}: read them again, and "
        "repeat the change"
    )
    return Refused("condition-failed", detail)


def changed_rules(
    state: LedgerState, transition: Transition, table: TableState, command: SetApprovals
) -> Approvals | Refused:
    """Builds the table's new approval rules; refuses if the Raft entry has too many signatures.

    Raises InvalidSignedWrite, for example for signatures of an ended request or of another copy of the
    ledger.
    """
    signed, present = command.signed, table.entry.approvals
    transition.signatures_left -= 0 if signed is None else len(signed.signatures)
    if transition.signatures_left < 0:
        return _OVERLOADED
    if signed is not None:
        check_rules(command.rules)  # Some invalid rules have no statement.
        ledger, since = state.row.id.hex(), None if present is None else present.since
        statement = rules_statement(ledger, table.id, since, command.rules, signed.expires, signed.nonce)
        _check_nonce(state, transition, statement, signed.nonce)
    return Approvals(state.size, command.rules, signed)
