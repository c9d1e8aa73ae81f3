"""Signatures are valid in one copy of a ledger, not in others that were imported or recovered."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import pytest

from stele.format.block import commitment
from stele.format.hold import release_key, release_text
from stele.format.signed_write import (
    Signed,
    erasure_statement,
    rules_statement,
    transaction_nonce,
    write_statement,
)
from stele.format.signing import signed_by
from stele.rules.erasure import DAY_US
from storage.commands import (
    ChangeApprovals,
    Command,
    Erase,
    Import,
    PlaceHold,
    RequestApprovalOnce,
    SeparateCopies,
    SignedOperation,
    SignedRelease,
)
from storage.outcomes import Committed, LedgerChanged, Outcome, Refused
from tests.storage.apply.signing import rule, signers
from tests.storage.index.replica import LEDGER, TABLE, Replica

(ADA,) = signers("ada")
RULES = tuple([rule(each, 1, [ADA]) for each in ("put", "erase")])


def write(replica: Replica, ledger: str, table: str, copy: str | None) -> Command:
    plain = replica.write(("a", {"n": 2}))
    (each,) = plain.operations
    committed = commitment(each.salt, each.payload).hex()
    statement = write_statement(ledger, table, "a", 1, "put", committed, None, copy)
    return type(plain)(
        LEDGER,
        plain.tx,
        plain.at,
        plain.by,
        plain.operations,
        signed=(SignedOperation(1, signed(statement, copy)),),
    )


def erase(replica: Replica, ledger: str, table: str, copy: str | None) -> Command:
    statement = erasure_statement(ledger, table, "a", [(0, 0)], "asked for", None, copy)
    tx = replica.random.randbytes(16)
    return Erase(LEDGER, TABLE, "a", (0,), "asked for", tx, 0, "ann", signed=signed(statement, copy))


def unrequire(replica: Replica, ledger: str, table: str, copy: str | None) -> Command:
    approvals = replica.state.tables[TABLE].entry.approvals
    assert approvals is not None
    statement = rules_statement(ledger, table, approvals.since, (), None, copy)
    stamps = replica.random.randbytes(16), 0, "ann", replica.random.randbytes(32)
    return ChangeApprovals(LEDGER, TABLE, (), signed(statement, copy), *stamps)


def release(replica: Replica, ledger: str, table: str, copy: str | None) -> Command:
    (hold,) = replica.state.tables[TABLE].entry.holds
    signature = ADA.sign_bytes(release_text(ledger, table, hold.id, copy).encode())
    stamps = replica.random.randbytes(16), 0, "ann", replica.random.randbytes(32)
    return SignedRelease(LEDGER, TABLE, hold.id, ((release_key(ADA.verifier_key()), signature),), *stamps)


def signed(statement: bytes, copy: str | None) -> Signed:
    return Signed(signed_by(statement, [ADA], None).signatures, nonce=copy)


def original() -> Replica:
    """A ledger with approval rules, a hold on another document, and a request for approval."""
    made = Replica()
    stamps = made.now, "tester", bytes(32)
    key = ADA.verifier_key()
    outcomes = made.apply(
        made.write(("a", {"n": 1})),
        ChangeApprovals(LEDGER, TABLE, RULES, None, b"r" * 16, *stamps),
        PlaceHold(LEDGER, TABLE, "b", None, "lawsuit", (key,), 1, b"h" * 16, *stamps),
    )
    assert all(isinstance(each, Committed) for each in outcomes)
    return made


def imported() -> Replica:
    made = Replica(seed=2, source=original())
    assert made.apply(Import(LEDGER, (), finish=True, copy_nonce=b"n" * 32))
    return made


def recovered() -> Replica:
    made = original()
    request = RequestApprovalOnce(LEDGER, made.write(("a", {"n": 3})), made.now + DAY_US)
    assert made.apply(request) == [LedgerChanged(created=True)]
    made.apply(SeparateCopies(b"n" * 32))
    assert made.state.approval_requests == {}, "they would wait in both copies, for the same signatures"
    return made


@pytest.mark.parametrize("act", [write, erase, unrequire, release])
@pytest.mark.parametrize("make_copy", [imported, recovered])
def test_a_signature_is_valid_in_one_copy(
    make_copy: Callable[[], Replica], act: Callable[[Replica, str, str, str | None], Command]
) -> None:
    source, copy = original(), make_copy()
    copy.restart()
    copy_id, ledger, table = copy.state.row.copy_id, copy.state.row.id.hex(), copy.state.tables[TABLE].id
    assert copy_id is not None
    for replica, own, other in ((source, None, copy_id), (copy, copy_id, None)):
        (refused,) = replica.apply(act(replica, ledger, table, other))
        assert isinstance(refused, Refused), "the signature was given for the other copy"
        (done,) = replica.apply(act(replica, ledger, table, own))
        assert isinstance(done, Committed), done
        again = Replica(source=replica)
        assert isinstance(again.imported, Committed), "the journal can still be verified"


@pytest.mark.parametrize("make", [original, imported])
def test_the_signatures_of_a_transaction_are_valid_together(make: Callable[[], Replica]) -> None:
    """A credit is not committed without its debit."""
    replica = make()
    ledger, copy, table = (
        replica.state.row.id.hex(),
        replica.state.row.copy_id,
        replica.state.tables[TABLE].id,
    )
    plain = replica.write(("a", {"n": 2}), ("c", {"n": 3}), ("d", {"n": 4}))
    versions = [1, 0, 0]

    def statement(place: int, nonce: str | None) -> bytes:
        each = plain.operations[place]
        committed = commitment(each.salt, each.payload).hex()
        return write_statement(ledger, table, each.key, versions[place], each.op, committed, None, nonce)

    nonce = transaction_nonce([statement(place, copy) for place in (2, 0, 1)])
    signatures = [SignedOperation(versions[n], signed(statement(n, nonce), nonce)) for n in range(3)]

    def commit(*places: int) -> Outcome:
        operations = tuple([plain.operations[n] for n in places])
        chosen = tuple([signatures[n] for n in places])
        command = msgspec.structs.replace(
            plain, tx=replica.random.randbytes(16), operations=operations, signed=chosen
        )
        return replica.apply(command)[0]

    for part in ((0,), (0, 1), (2, 1)):
        refused = commit(*part)
        assert isinstance(refused, Refused)
        assert refused.reason == "signature-invalid"
    assert isinstance(commit(2, 0, 1), Committed)
    assert isinstance(Replica(source=replica).imported, Committed)


def test_two_imports_are_two_copies() -> None:
    first, second = Replica(source=original()), Replica(source=original())
    for nonce, each in ((b"1", first), (b"2", second)):
        each.apply(Import(LEDGER, (), finish=True, copy_nonce=nonce))
    assert first.state.row.copy_id != second.state.row.copy_id
