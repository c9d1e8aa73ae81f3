"""Requests that wait for approvals: the last signature carries them out, once."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from stele.format.note import SigningKey
from stele.format.signed_write import refusal_statement, rules_statement
from stele.format.signing import sign_statement, signed_by
from storage import keys
from storage.approval_requests import Wanted
from storage.check import fsck
from storage.commands import (
    ChangeApprovals,
    EndApproval,
    Erase,
    RequestApproval,
    RequestApprovalOnce,
    RequireVersion,
    SignApproval,
    SignedOperation,
)
from storage.limits import (
    APPROVAL_REQUESTS_PER_LEDGER_MAX,
    APPROVAL_REQUESTS_PER_PRINCIPAL_MAX,
    ERASURE_ROWS_EACH,
    ERASURE_WALK_ROWS_MAX,
)
from storage.outcomes import LedgerChanged, Outcome, Refused
from storage.store import Store
from storage.versions.command_versions import OWN_STATEMENT_VERSION, STRICT_VERSION
from tests.storage.apply.signing import rule, set_rules, signers
from tests.storage.driver import LEDGER, Driver, committed, refused

ALICE, BOB, CAROL = signers("alice", "bob", "carol")
BOARD = [ALICE, BOB, CAROL]
HOUR_US = 3_600_000_000


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    made = Driver(tmp_path)
    made.create("cars")
    committed(made.one(made.transact(made.put("cars", "a", {"n": 1}))))
    committed(set_rules(made, rule("put", 2, BOARD), rule("erase", 1, BOARD)))
    yield made
    made.store.close()
    assert fsck.check(made.path).findings == []


def ask(driver: Driver, wanted: Wanted) -> Outcome:
    return driver.one(RequestApprovalOnce(LEDGER, wanted, driver.now + HOUR_US))


def ask_to_put(driver: Driver, n: int = 2, key: str = "a", by: str = "tester") -> bytes:
    wanted = msgspec.structs.replace(driver.transact(driver.put("cars", key, {"n": n})), by=by)
    assert ask(driver, wanted) == LedgerChanged(created=True)
    return wanted.tx


def sign(driver: Driver, request: bytes, key: SigningKey, statement: bytes | None = None) -> Outcome:
    if statement is None:
        waiting = driver.store.approval_request(LEDGER, request)
        statement = b"gone" if waiting is None else waiting.statement
    return driver.one(SignApproval(LEDGER, request, sign_statement(statement, key)))


def test_the_last_signature_writes_once(driver: Driver) -> None:
    request = ask_to_put(driver)
    assert sign(driver, request, ALICE) == LedgerChanged(created=False)
    assert sign(driver, request, ALICE) == LedgerChanged(created=False)
    (stranger,) = signers("mallory")
    assert refused(sign(driver, request, stranger)).reason == "signature-invalid"
    assert refused(sign(driver, request, BOB, b"something else")).reason == "signature-invalid"
    driver.reopen()
    outcome = committed(sign(driver, request, BOB))
    assert (outcome.tx, outcome.versions) == (request, (1,))
    assert refused(sign(driver, request, CAROL)).reason == "approval-unknown"
    assert driver.store.transaction(LEDGER, request) == msgspec.structs.replace(outcome, at=0, versions=())
    revision = driver.store.view(LEDGER).get("cars", "a")
    assert revision is not None
    assert len(driver.store.journal(LEDGER).signers(revision)) == 2


def test_approvals_outlast_a_moment_with_too_many_signatures(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    request = ask_to_put(driver)
    sign(driver, request, ALICE)
    with monkeypatch.context() as few:
        few.setattr("storage.limits.SIGNATURES_PER_ENTRY_MAX", 2)
        assert refused(sign(driver, request, BOB)).reason == "overloaded"
    committed(sign(driver, request, BOB))


def test_an_approver_signs_again_under_a_new_name(driver: Driver) -> None:
    """The request keeps waiting, with the other approvals."""
    driver.one(RequireVersion(STRICT_VERSION))
    request = ask_to_put(driver)
    sign(driver, request, ALICE)
    present = driver.store.table_rules(LEDGER, "cars").approvals
    assert present is not None
    renamed = SigningKey("alicia", ALICE.private_key)
    board = [renamed, BOB, CAROL]
    rules = rule("put", 2, board), rule("erase", 1, board)
    committed(set_rules(driver, *rules, keys=[ALICE, BOB], since=present.since))
    assert sign(driver, request, BOB) == LedgerChanged(created=False)
    committed(sign(driver, request, renamed))


def test_of_two_requests_for_one_version_the_second_is_void(driver: Driver) -> None:
    first, second = ask_to_put(driver, 2), ask_to_put(driver, 3)
    for key in (ALICE, BOB):
        made, void = sign(driver, first, key), sign(driver, second, key)
    committed(made)
    assert refused(void).reason == "version-mismatch"
    assert driver.store.transaction(LEDGER, second) == void
    assert driver.store.approval_requests(LEDGER) == []


def test_erasures_and_rules_wait_for_approvals_too(driver: Driver) -> None:
    erasure = Erase(LEDGER, "cars", "a", None, "asked for", driver.random_bytes(16), driver.tick(), "tester")
    ask(driver, erasure)
    assert committed(sign(driver, erasure.tx, CAROL)).versions == (0,)
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    change = ChangeApprovals(LEDGER, "cars", (rule("erase", 1, BOARD),), None, *stamps)
    ask(driver, change)
    assert sign(driver, change.tx, CAROL) == LedgerChanged(created=False)
    committed(sign(driver, change.tx, BOB))
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 2}))))
    assert refused(ask(driver, driver.transact(driver.put("cars", "a", {})))).reason == "approval-not-needed"


def test_requests_end(driver: Driver) -> None:
    """By an approver's refusal, when they are withdrawn, and in time."""
    info = driver.store.ledger(LEDGER)
    assert info is not None
    request = ask_to_put(driver)
    no = sign_statement(refusal_statement(info.id.hex(), request.hex(), "no"), ALICE)
    wrong = sign_statement(refusal_statement(info.id.hex(), request.hex(), "yes"), ALICE)
    assert refused(driver.one(EndApproval(LEDGER, request, "x", "no", wrong))).reason == "signature-invalid"
    assert refused(driver.one(EndApproval(LEDGER, request, "x", ""))).reason == "approval-not-yours"
    driver.one(EndApproval(LEDGER, request, "x", "no", no))
    fate = driver.store.transaction(LEDGER, request)
    assert isinstance(fate, Refused)
    assert (fate.reason, fate.detail) == ("approval-refused", "alice refused: no")

    driver.one(EndApproval(LEDGER, ask_to_put(driver), "tester", ""))
    late = ask_to_put(driver)
    sign(driver, late, ALICE)
    driver.now += HOUR_US + 1_000_000
    assert refused(sign(driver, late, BOB)).reason == "approval-unknown"
    driver.one(EndApproval(LEDGER, late, "stele", ""))
    assert driver.store.approval_requests(LEDGER) == []


def statement_of(driver: Driver, request: bytes) -> bytes:
    waiting = driver.store.approval_request(LEDGER, request)
    assert waiting is not None
    return waiting.statement


def test_signatures_end_with_their_request(driver: Driver) -> None:
    """No node can write with them what was withdrawn, not even if it makes the same request again."""
    write = driver.transact(driver.put("cars", "a", {"n": 2}))
    ask(driver, write)
    statement = statement_of(driver, write.tx)
    signed = signed_by(statement, (ALICE, BOB), json.loads(statement)["expires"])
    signed = msgspec.structs.replace(signed, nonce=json.loads(statement)["nonce"])
    without_request = msgspec.structs.replace(
        write, tx=driver.random_bytes(16), signed=(SignedOperation(1, signed),)
    )
    expires_at = driver.now + HOUR_US
    driver.one(EndApproval(LEDGER, write.tx, "tester", ""))
    outcome = refused(driver.one(without_request))
    assert (outcome.reason, "has ended" in outcome.detail) == ("signature-invalid", True)
    driver.one(RequestApprovalOnce(LEDGER, write, expires_at))
    assert refused(sign(driver, write.tx, ALICE, statement)).reason == "signature-invalid"
    assert refused(driver.one(without_request)).reason == "signature-invalid"

    # Earlier versions made requests whose signatures are valid until they expire.
    former = driver.transact(driver.put("cars", "a", {"n": 3}))
    driver.one(RequestApproval(LEDGER, former, driver.now + HOUR_US))
    sign(driver, former.tx, ALICE)
    committed(sign(driver, former.tx, BOB))


@pytest.mark.parametrize("op", ["put", "erase", "rules"])
def test_the_nonce_of_a_request_is_invalid_for_other_changes(driver: Driver, op: str) -> None:
    """A node could have a change signed with it, and the refusal of that change would end nothing."""
    driver.one(RequireVersion(OWN_STATEMENT_VERSION))
    unrelated = json.loads(statement_of(driver, ask_to_put(driver, key="b")))
    tx, salt = driver.random_bytes(16), driver.random_bytes(32)
    changes: dict[str, Wanted] = {
        "put": driver.transact(driver.put("cars", "a", {"n": 2})),
        "erase": Erase(LEDGER, "cars", "a", (0,), "asked for", tx, driver.now, "tester"),
        "rules": ChangeApprovals(LEDGER, "cars", (), None, tx, driver.now, "tester", salt),
    }
    wanted = changes[op]
    ask(driver, wanted)
    real = statement_of(driver, wanted.tx)

    def send(nonce: str) -> Outcome:
        stated = json.loads(real)
        statement = real.replace(stated["nonce"].encode(), nonce.encode())
        signed = msgspec.structs.replace(signed_by(statement, (ALICE, BOB), stated["expires"]), nonce=nonce)
        signatures = (SignedOperation(1, signed),) if op == "put" else signed
        return driver.one(msgspec.structs.replace(wanted, tx=driver.random_bytes(16), signed=signatures))

    assert "another change" in refused(send(unrelated["nonce"])).detail
    committed(send(json.loads(real)["nonce"]))


def test_signatures_for_a_copy_are_invalid_in_the_original(driver: Driver, tmp_path: Path) -> None:
    driver.store.close()
    shutil.copytree(driver.path, tmp_path / "copy")
    driver.store = Store.open(driver.path)
    copy = Driver(tmp_path / "copy", seed=2)
    copy.now = driver.now
    request = RequestApprovalOnce(LEDGER, driver.transact(driver.put("cars", "a", {})), driver.now + HOUR_US)
    for each in (driver, copy):
        committed(each.one(each.create_table("boats")))
        each.one(request)
    signed_in_copy = statement_of(copy, request.wanted.tx)
    copy.store.close()
    assert refused(sign(driver, request.wanted.tx, ALICE, signed_in_copy)).reason == "signature-invalid"
    assert sign(driver, request.wanted.tx, ALICE) == LedgerChanged(created=False)


def test_there_is_a_bound_on_requests_that_wait(driver: Driver) -> None:
    for number in range(APPROVAL_REQUESTS_PER_LEDGER_MAX):
        ask_to_put(driver, by=f"tester{number % 5}")
    more = driver.transact(driver.put("cars", "a", {}))
    assert refused(ask(driver, more)).reason == "approval-limit"
    driver.now += HOUR_US + 1_000_000
    assert ask(driver, more) == LedgerChanged(created=True)
    assert driver.store.approval_requests(LEDGER) == [more.tx]


def test_one_principal_does_not_keep_others_from_asking(driver: Driver) -> None:
    first, *_ = [ask_to_put(driver, by="busy") for _ in range(APPROVAL_REQUESTS_PER_PRINCIPAL_MAX)]
    more = msgspec.structs.replace(driver.transact(driver.put("cars", "b", {})), by="busy")
    assert refused(ask(driver, more)).reason == "approval-limit"
    other = ask_to_put(driver)
    assert refused(driver.one(EndApproval(LEDGER, first, "x", ""))).reason == "approval-not-yours"
    driver.one(EndApproval(LEDGER, first, "x", "", any_author=True))
    assert ask(driver, more) == LedgerChanged(created=True)

    driver.reopen()
    for key in (ALICE, BOB):
        sign(driver, other, key)  # This makes all others for the same version void.
    last = ask_to_put(driver, by="busy")
    assert {*driver.store.approval_requests(LEDGER)} == {more.tx, last}


def test_rules_are_not_signed_by_those_of_other_rules(driver: Driver) -> None:
    """What approvers sign for one change of the rules does for no other."""
    info, table = driver.store.ledger(LEDGER), driver.store.view(LEDGER).table("cars")
    assert info is not None
    assert table is not None
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    change = ChangeApprovals(LEDGER, "cars", (), None, *stamps)
    ask(driver, change)
    other = rules_statement(info.id.hex(), table.id, 3, (rule("put", 1, BOARD),), None)
    assert refused(sign(driver, change.tx, ALICE, other)).reason == "signature-invalid"


def test_a_request_is_void_once_what_it_is_about_has_changed(driver: Driver) -> None:
    """The next approver is told, not the last one."""
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    change = ChangeApprovals(LEDGER, "cars", (rule("erase", 1, BOARD),), None, *stamps)
    ask(driver, change)
    rules = rule("put", 2, BOARD), rule("erase", 1, BOARD), rule("delete", 1, BOARD)
    request = ask_to_put(driver)
    assert driver.store.approval_requests(LEDGER) == sorted([change.tx, request])
    committed(set_rules(driver, *rules, keys=BOARD, since=3))
    assert driver.store.approval_requests(LEDGER) == [request]
    assert refused(sign(driver, change.tx, ALICE)).reason == "version-mismatch"
    for key in (ALICE, BOB):
        outcome = sign(driver, request, key)
    committed(outcome)
    assert driver.store.approval_requests(LEDGER) == []
    impossible = msgspec.structs.replace(change, tx=driver.random_bytes(16), rules=(rule("put", 4, BOARD),))
    assert refused(ask(driver, impossible)).reason == "rule-refused"


def test_approvals_outlast_a_moment_with_too_many_erasures(driver: Driver) -> None:
    def erasure() -> Erase:
        return Erase(LEDGER, "cars", "a", None, "x", driver.random_bytes(16), driver.tick(), "tester")

    request = erasure()
    ask(driver, request)
    waiting = driver.store.approval_request(LEDGER, request.tx)
    assert waiting is not None
    last = SignApproval(LEDGER, request.tx, sign_statement(waiting.statement, ALICE))
    *_, outcome = driver.apply(*[erasure() for _ in range(ERASURE_WALK_ROWS_MAX // ERASURE_ROWS_EACH)], last)
    assert refused(outcome).reason == "overloaded"
    committed(driver.one(last))


def test_requests_that_end_together_do_so_in_one_order_on_all_replicas(tmp_path: Path) -> None:
    """Also on one that has read them from its disk."""
    found = []
    for restarted in (False, True):
        made = Driver(tmp_path / str(restarted))
        made.create("cars")
        committed(set_rules(made, rule("put", 2, BOARD)))
        for _ in range(6):
            ask_to_put(made)
        if restarted:
            made.reopen()
        made.now += HOUR_US + 1_000_000
        ask_to_put(made)
        found.append([made.store.engine.get(keys.refusal_ring(1, number)) for number in range(6)])
        made.store.close()
    assert found[0] == found[1]
    assert None not in found[0]


def test_an_erasure_ends_requests_that_may_repeat_the_contents(driver: Driver) -> None:
    ended, other = [ask_to_put(driver), ask_to_put(driver, 3)], ask_to_put(driver, key="b")
    stamps = driver.random_bytes(16), driver.tick(), "tester"
    erasure = Erase(LEDGER, "cars", "a", None, "asked for", *stamps, ignores_deletions=True)
    ask(driver, erasure)
    committed(sign(driver, erasure.tx, CAROL))
    assert driver.store.approval_requests(LEDGER) == [other]
    for request in ended:
        outcome = driver.store.transaction(LEDGER, request)
        assert outcome is not None
        assert "erased in block" in refused(outcome).detail


def test_an_erasure_clears_the_files_of_the_request_too(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    written = ask_to_put(driver)
    for key in (ALICE, BOB):
        sign(driver, written, key)
    erasure = Erase(LEDGER, "cars", "a", None, "asked for", driver.random_bytes(16), driver.tick(), "tester")
    ask(driver, erasure)
    committed(sign(driver, erasure.tx, CAROL))
    ranges: list[tuple[bytes, bytes]] = []
    monkeypatch.setattr(driver.store.engine, "rewrite", ranges.extend)
    driver.store.clearing.rewriting(driver.store.clearing.pending())()
    row = keys.approval_request(1, written)
    assert any(start <= row < end for start, end in ranges)


def test_signatures_are_enough_once_the_rules_ask_for_fewer(driver: Driver) -> None:
    request = ask_to_put(driver)
    sign(driver, request, ALICE)
    approvals = driver.store.machine.ledgers[LEDGER].tables["cars"].entry.approvals
    assert approvals is not None
    rules = rule("put", 1, [ALICE]), rule("erase", 1, BOARD)
    committed(set_rules(driver, *rules, keys=[BOB, CAROL], since=approvals.since))
    committed(sign(driver, request, ALICE))
