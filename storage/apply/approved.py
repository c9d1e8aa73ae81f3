"""Checks signatures of writes and erasures against a table's approval rules (stele.format.signed_write).

Deterministic, like all of apply: every replica comes to the same result.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Sequence

from stele.format.block import commitment
from stele.format.erasure import Erasure
from stele.format.errors import InvalidSignedWrite
from stele.format.signed_write import (
    ApprovalRule,
    Approvals,
    Signed,
    SignerKey,
    disagreeing,
    erasure_statement,
    lacking,
    rules_statement,
    signers_of,
    transaction_nonce,
    write_statement,
)
from storage import limits, rows
from storage.apply.transition import Transition
from storage.approval_requests import demanded
from storage.command_versions import OWN_AGE_VERSION, OWN_STATEMENT_VERSION, STRICT_VERSION
from storage.commands import ChangeApprovals, Operation, SetApprovals, SignedOperation, Transact
from storage.ledger_state import LedgerState, TableState
from storage.outcomes import Refused
from storage.retention import DAY_US, expires_sooner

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
        refused = _rule_refusal(table, operation.op, signers, f"document {operation.key!r}")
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
    if not signed and all(
        state.tables[name].approvals is None for name in {each.table for each in operations}
    ):
        return {}
    found = {}
    counts = Counter([(each.table, each.key) for each in operations]) if signed else Counter()
    for index, operation in enumerate(operations):
        table, line = state.tables[operation.table], signed[index] if signed else None
        if table.approvals is None and line is None:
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
        refused = (
            signers
            if isinstance(signers, Refused)
            else _rule_refusal(table, operation.op, signers, f"document {operation.key!r}")
        )
        if refused is not None:
            found[index] = refused
    return found


def _nonce_of(state: LedgerState, command: Transact, operations: Sequence[Operation]) -> str | None:
    """The nonce of signatures that are valid only in this transaction.

    None if not all of its operations are to be committed, as in bulk loads of earlier versions.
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
    """The valid signers of a statement that the next block is to carry out.

    `nonce` is that of the transaction.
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
    """The refusal of signatures in which an approver takes another name than the table's rules give them.

    Signatures are counted by key. Journals, receipts and reports show the name that is stated with it.
    """
    if table is None or transition.required_version < STRICT_VERSION:
        return None
    try:
        check_names(table.name, table.approvals, signers)
    except InvalidSignedWrite as error:
        return Refused("signature-invalid", str(error))
    return None


def check_names(table: str, approvals: Approvals | None, signers: Iterable[SignerKey]) -> None:
    """Raises InvalidSignedWrite for an approver who takes another name than these rules give them."""
    rules = () if approvals is None else approvals.rules
    known = [SignerKey.parse(each) for rule in rules for each in rule.approvers]
    for signer in signers:
        names = [each.name for each in known if each.identity == signer.identity]
        if names and signer.name not in names:
            raise InvalidSignedWrite(
                f"{names[0]} has signed as {signer.name}, but the rules of table {table!r} name this key "
                f"{names[0]}: sign again as {names[0]}"
            )


def _check_nonce(state: LedgerState, transition: Transition, statement: bytes, nonce: str | None) -> None:
    """Raises InvalidSignedWrite for signatures of a request that has ended, or of another copy."""
    if state.row.importing or nonce == state.row.copy_id:
        return
    waiting = [each.statement_hash for each in state.approval_requests.values() if each.nonce == nonce]
    if not waiting:
        raise InvalidSignedWrite(
            "the signatures are of a request that has ended, of another transaction or another copy of the "
            "ledger"
        )
    # A node could show a change with the nonce of an unrelated request, which no refusal of the change ends.
    if (
        transition.required_version >= OWN_STATEMENT_VERSION
        and hashlib.sha256(statement).digest() not in waiting
    ):
        raise InvalidSignedWrite("the signatures have the nonce of a request for another change")


def _rule_refusal(
    table: TableState, operation: str, signers: Sequence[SignerKey], what: str
) -> Refused | None:
    rule = None if table.approvals is None else table.approvals.rule(operation)
    missing = 0 if rule is None else lacking(rule, signers)
    if rule is None or not missing:
        return None
    return _required(table, rule, missing, f"{operation} of {what}", operation)


def _required(table: TableState, rule: ApprovalRule, missing: int, what: str, ask: str) -> Refused:
    names = ", ".join(each.partition("+")[0] for each in rule.approvers)
    detail = (
        f"{what} in table {table.name!r} needs the signatures of {rule.required} of {names}, and {missing} "
        f"are missing: ask for them with `stele approval {ask}`"
    )
    return Refused("approval-required", detail)


def erasure_refusal(
    state: LedgerState,
    transition: Transition,
    number: int,
    erasure: Erasure,
    signed: Signed | None,
    at_us: int,
    written_at_us: int = 0,
) -> Refused | None:
    """The refusal of an erasure in table `number` that has an invalid signature or lacks approvals.

    Contents that have expired by the table's retention need no approval. `written_at_us` is the latest time
    of the erased revisions: after a correction of the time, the document's newest one may be dated earlier.
    """
    table = state.tables.get(erasure.table.partition("@")[0])
    if table is not None and table.number != number:
        table = None  # A table can be dropped only once its rules are removed.
    found: tuple[SignerKey, ...] | Refused = ()
    if signed is not None:
        key, versions = erasure.key, erasure.versions
        statement = erasure_statement(
            state.row.id.hex(), erasure.table, key, versions, erasure.reason, signed.expires, signed.nonce
        )
        found = _signers(state, transition, table, statement, signed)
    if isinstance(found, Refused):
        return found
    if table is None:
        return None
    refused = _rule_refusal(table, "erase", found, f"document {erasure.key!r}")
    if refused is None or _has_expired(transition, table, erasure.key, at_us, written_at_us):
        return None
    return refused


def _has_expired(transition: Transition, table: TableState, key: str, at_us: int, written_at_us: int) -> bool:
    if table.erase_after_days is None:
        return False
    stem = table.revisions_prefix + key.encode() + b"\0"
    _, newest = next(transition.revisions(stem, stem))
    changed_at_us = rows.decode_revision(newest).at
    if transition.required_version >= OWN_AGE_VERSION:
        changed_at_us = max(changed_at_us, written_at_us)
    if at_us < changed_at_us + table.erase_after_days * DAY_US:
        return False
    # A replica whose own clock disagrees stops here. This checks the entry's time, not `at_us`: imported
    # blocks may have any time, and erase only a copy.
    transition.check_time(transition.at)
    return True


def rules_replaced(table: TableState, command: SetApprovals) -> Refused | None:
    """The refusal of a change that is based on other rules than the present ones."""
    since = 0 if table.approvals is None else table.approvals.since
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
    """The table's new rules, if the approvers that the current ones require have signed them."""
    present = table.approvals
    after = Approvals(state.size, command.rules, command.signed)
    transition.signatures_left -= 0 if command.signed is None else len(command.signed.signatures)
    if transition.signatures_left < 0:
        return _OVERLOADED
    try:
        at_us = state.next_at(transition.at)
        agreeing = demanded(present, command)
        lacks = disagreeing(state.row.id.hex(), table.id, present, after, at_us, agreeing)
        # After `disagreeing`, which refuses rules that no statement can have.
        if (signed := command.signed) is not None:
            since = None if present is None else present.since
            statement = rules_statement(
                state.row.id.hex(), table.id, since, command.rules, signed.expires, signed.nonce
            )
            _check_nonce(state, transition, statement, signed.nonce)
    except InvalidSignedWrite as error:
        return Refused("rule-refused", str(error))
    if lacks is None:
        keys = () if command.signed is None else command.signed.signatures
        return misnamed(transition, table, [SignerKey.parse(each.key) for each in keys]) or after
    is_removed = present is not None and len(command.rules) < len(present.rules)
    return _required(table, *lacks, "a change of the rules", "unrequire" if is_removed else "require")


def rules_in_force(table: TableState, what: str) -> Refused | None:
    """The refusal of an action (`what`) that would remove a table's approval rules without its approvers."""
    if table.approvals is None or not table.approvals.rules:
        return None
    detail = (
        f"{what} would end the approval rules of table {table.name!r}: have them removed first, with "
        "`stele approval unrequire`"
    )
    return Refused("approval-required", detail)


def expiry_refusal(table: TableState, erase_after_days: int | None) -> Refused | None:
    """The refusal to let contents expire sooner if erasing them needs approvals: an expiry needs none."""
    if not expires_sooner(table.erase_after_days, erase_after_days):
        return None
    if table.approvals is None or table.approvals.rule("erase") is None:
        return None
    detail = (
        f"contents of table {table.name!r} would expire sooner, and erasing them needs approvals: have the "
        "rule for 'erase' removed first, with `stele approval unrequire`"
    )
    return Refused("approval-required", detail)
