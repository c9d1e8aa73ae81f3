"""Signatures of writes, and rules that demand them: nothing but the approvers' keys gets past a rule."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from stele.format.erasure import signatures_of_erasure
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule, Signed, erasure_statement
from stele.format.signing import sign_statement, signed_by
from stele.format.times import format_time
from stele.rules.erasure import DAY_US
from storage.check import fsck
from storage.commands import (
    ChangeApprovals,
    CorrectTime,
    DropLedger,
    Erase,
    Load,
    Operation,
    ReleaseHold,
    RequestApproval,
    RequestApprovalOnce,
    RequireVersion,
    SetApprovals,
    SetLedger,
    SetRetention,
    SignApproval,
    SignedLoad,
    SignedOperation,
    StreamPart,
)
from storage.journal.blocks import decode_leaf
from storage.outcomes import LedgerChanged, Outcome
from storage.versions.command_versions import LATEST_VERSION, STRICT_VERSION
from tests.storage.apply.signing import rule, set_rules, signed_operation, signers, write
from tests.storage.driver import LEDGER, Driver, committed, refused

ALICE, BOB, CAROL = signers("alice", "bob", "carol")
BOARD = [ALICE, BOB, CAROL]


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    made = Driver(tmp_path)
    made.create("cars")
    committed(made.one(made.transact(made.put("cars", "a", {"n": 1}))))
    yield made
    made.store.close()
    assert fsck.check(made.path).findings == []


@pytest.fixture
def guarded(driver: Driver) -> Driver:
    """Puts need two of three."""
    committed(set_rules(driver, rule("put", 2, BOARD)))
    return driver


def why(outcome: Outcome) -> str:
    return refused(outcome).reason


def test_an_author_s_signature_is_kept_with_the_revision(driver: Driver) -> None:
    operation = driver.put("cars", "a", {"n": 2})
    outcome = committed(write(driver, operation, signed_operation(driver, operation, [ALICE], 1)))
    journal = driver.store.journal(LEDGER)
    ((leaf, _),) = journal.changes(outcome.seq, journal.block(outcome.seq), lambda leaf: True)
    assert leaf.signed is not None
    assert [each.key for each in leaf.signed.signatures] == [ALICE.verifier_key()]
    revision = driver.store.view(LEDGER).get("cars", "a")
    assert revision is not None
    assert revision.is_signed
    assert revision.payload == b'{"n":2}'


def test_scans_show_signed_documents(driver: Driver) -> None:
    committed(driver.one(driver.create_index("cars", "by_n", "n")))
    put = driver.put("cars", "b", {"n": 2})
    committed(write(driver, put, signed_operation(driver, put, [ALICE], 0)))
    view = driver.store.view(LEDGER)
    assert [each.key for each in view.scan("cars").revisions] == ["a", "b"]
    assert [key for key, _ in view.contents("cars", "", "", 10, 1_000)[0]] == ["a", "b"]
    assert [each.key for each in view.index_range("cars", "by_n").revisions] == ["a", "b"]
    delete = driver.delete("cars", "b")
    committed(write(driver, delete, signed_operation(driver, delete, [ALICE], 1)))
    assert [each.key for each in driver.store.view(LEDGER).scan("cars").revisions] == ["a"]


def test_a_write_needs_enough_approvers(guarded: Driver) -> None:
    operation = guarded.put("cars", "a", {"n": 2})
    assert why(write(guarded, operation)) == "approval-required"
    assert (
        why(write(guarded, operation, signed_operation(guarded, operation, [ALICE], 1)))
        == "approval-required"
    )
    (stranger,) = signers("mallory")
    foreign = signed_operation(guarded, operation, [ALICE, stranger], 1)
    assert why(write(guarded, operation, foreign)) == "approval-required"
    guarded.reopen()
    committed(write(guarded, operation, signed_operation(guarded, operation, [CAROL, ALICE], 1)))


def test_a_signature_counts_once_and_for_one_write(guarded: Driver) -> None:
    operation, other = guarded.put("cars", "a", {"n": 2}), guarded.put("cars", "a", {"n": 3})
    signed = signed_operation(guarded, operation, [ALICE, BOB], 1)
    (first, second) = signed.signed.signatures
    renamed = signers("bob")[0]
    renamed.name = "bobby"
    twice = signed_operation(guarded, operation, [BOB, renamed], 1)
    forged = msgspec.structs.replace(second, signature=first.signature)
    for wrong in (
        msgspec.structs.replace(signed, signed=Signed((first, first))),
        msgspec.structs.replace(signed, signed=Signed((first, forged))),
        msgspec.structs.replace(signed, signed=Signed(())),
        twice,
        signed_operation(guarded, operation, [ALICE, BOB], 1, ledger="00" * 16),
        signed_operation(guarded, other, [ALICE, BOB], 1),
    ):
        assert why(write(guarded, operation, wrong)) == "signature-invalid"
    committed(write(guarded, operation, signed))
    assert why(write(guarded, operation, signed)) == "version-mismatch"
    assert why(write(guarded, operation, msgspec.structs.replace(signed, version=2))) == "signature-invalid"


def test_signatures_expire(guarded: Driver) -> None:
    operation = guarded.put("cars", "a", {"n": 2})
    expires = format_time(guarded.now + 60_000_000)
    signed = signed_operation(guarded, operation, BOARD, 1, expires)
    extended = msgspec.structs.replace(
        signed, signed=msgspec.structs.replace(signed.signed, expires=format_time(guarded.now + DAY_US))
    )
    guarded.now += 61_000_000
    assert why(write(guarded, operation, signed)) == "signature-invalid"
    assert why(write(guarded, operation, extended)) == "signature-invalid"
    guarded.now -= 60_000_000
    committed(write(guarded, operation, signed))


def test_no_other_way_writes(guarded: Driver) -> None:
    """Beside one signed write, in a bulk load, and by dropping the table or deleting the ledger."""
    signed, beside = guarded.put("cars", "a", {"n": 2}), guarded.put("cars", "b", {"n": 2})
    both = guarded.transact(signed, beside)
    one_signed = (signed_operation(guarded, signed, [ALICE, BOB], 1), None)
    assert why(guarded.one(msgspec.structs.replace(both, signed=one_signed))) == "approval-required"
    assert why(guarded.one(msgspec.structs.replace(both, signed=one_signed[:1]))) == "signature-invalid"
    load = guarded.transact(beside, idempotency_key="load", stream=StreamPart(0))
    assert why(guarded.one(load)) == "approval-required"
    assert why(guarded.one(guarded.drop_table("cars"))) == "approval-required"
    guarded.one(SetLedger(LEDGER, deletion_protection=False))
    assert why(guarded.one(DropLedger(LEDGER))) == "approval-required"
    committed(guarded.one(guarded.transact(guarded.delete("cars", "a"))))  # The rule is for puts.


def test_lines_of_a_load_are_refused_one_by_one(guarded: Driver) -> None:
    plain = guarded.transact(guarded.put("cars", "b", {}), guarded.delete("cars", "a"))
    load = committed(guarded.one(Load(LEDGER, plain.tx, plain.at, "tester", plain.operations)))
    assert [(index, each.reason) for index, each in load.forbidden] == [(0, "approval-required")]
    assert load.versions == (1,)


def _signed_load(driver: Driver, *lines: tuple[Operation, SignedOperation | None]) -> SignedLoad:
    """The first part of a stream with these lines."""
    plain = driver.transact(*[operation for operation, _ in lines])
    return SignedLoad(
        LEDGER,
        plain.tx,
        plain.at,
        "tester",
        plain.operations,
        idempotency_key="load",
        stream=StreamPart(1),
        signed=tuple([signed for _, signed in lines]),
    )


def test_lines_keep_their_signatures_after_a_delete_that_is_left_out(guarded: Driver) -> None:
    guarded.one(RequireVersion(STRICT_VERSION))
    put = guarded.put("cars", "b", {"n": 2})
    signed = signed_operation(guarded, put, [ALICE, BOB], 0)
    load = _signed_load(guarded, (guarded.delete("cars", "none"), None), (put, signed))
    outcome = committed(guarded.one(load))
    assert [each.index for each in outcome.missing] == [0]
    (leaf,) = guarded.store.journal(LEDGER).block(outcome.seq).leaves
    assert decode_leaf(leaf).signed == signed.signed


def test_signed_lines_of_a_load_are_written_with_their_signatures(guarded: Driver) -> None:
    good, stale, single = (guarded.put("cars", key, {"n": 2}) for key in ("b", "a", "c"))
    first, second = guarded.put("cars", "d", {}), guarded.put("cars", "d", {"n": 1})
    signed = signed_operation(guarded, good, [ALICE, BOB], 0)
    load = _signed_load(
        guarded,
        (good, signed),
        (stale, signed_operation(guarded, stale, [ALICE, BOB], 0)),
        (single, signed_operation(guarded, single, [ALICE], 0)),
        (first, signed_operation(guarded, first, [ALICE, BOB], 0)),
        (second, signed_operation(guarded, second, [ALICE, BOB], 1)),
        (guarded.delete("cars", "e"), None),
    )
    outcome = committed(guarded.one(load))
    assert [(index, each.reason) for index, each in outcome.forbidden] == [
        (1, "version-mismatch"),
        (2, "approval-required"),
        (3, "signature-invalid"),
        (4, "signature-invalid"),
    ]
    assert [each.index for each in outcome.missing] == [5]
    assert outcome.versions == (0,)
    journal = guarded.store.journal(LEDGER)
    leaves = [leaf for leaf, _ in journal.changes(outcome.seq, journal.block(outcome.seq), lambda leaf: True)]
    assert [(leaf.key, leaf.signed) for leaf in leaves] == [("b", signed.signed)]


def test_a_repeated_line_must_have_the_same_signers(driver: Driver) -> None:
    put = driver.put("cars", "b", {})
    assert committed(driver.one(_signed_load(driver, (put, signed_operation(driver, put, [ALICE], 0))))).seq
    # The sender signs the document's next version again.
    again = driver.put("cars", "b", {})
    repeated = _signed_load(driver, (again, signed_operation(driver, again, [ALICE], 1)))
    assert committed(driver.one(repeated)).duplicates == (0,)
    for signed in (None, signed_operation(driver, again, [BOB], 1)):
        assert why(driver.one(_signed_load(driver, (again, signed)))) == "idempotency-key-reused"


def test_rules_change_with_their_approvers_alone(guarded: Driver) -> None:
    approvals = guarded.store.machine.ledgers[LEDGER].tables["cars"].entry.approvals
    assert approvals is not None
    assert why(set_rules(guarded)) == "approval-required"
    assert why(set_rules(guarded, keys=[ALICE], since=approvals.since)) == "approval-required"
    assert why(set_rules(guarded, keys=BOARD, since=None)) == "rule-refused"
    assert why(set_rules(guarded, rule("put", 1, signers("mallory")))) == "approval-required"
    # Else one administrator could take over the operations without a rule.
    more = [rule("put", 2, BOARD), rule("delete", 1, BOARD)]
    assert why(set_rules(guarded, *more, keys=[ALICE], since=approvals.since)) == "approval-required"
    committed(set_rules(guarded, *more, keys=[ALICE, CAROL], since=approvals.since))
    since = committed(
        set_rules(guarded, rule("delete", 1, BOARD), keys=[ALICE, BOB], since=approvals.since + 1)
    )
    guarded.reopen()
    committed(guarded.one(guarded.transact(guarded.put("cars", "a", {"n": 2}))))
    assert why(guarded.one(guarded.transact(guarded.delete("cars", "a")))) == "approval-required"
    committed(set_rules(guarded, keys=[CAROL], since=since.seq))
    committed(guarded.one(guarded.drop_table("cars")))


def test_a_change_of_rules_is_based_on_the_present_ones(driver: Driver) -> None:
    put, delete = rule("put", 1, BOARD), rule("delete", 1, BOARD)

    def change(replaced: int, *rules: ApprovalRule) -> ChangeApprovals:
        stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
        return ChangeApprovals(LEDGER, "cars", rules, None, *stamps, replaced=replaced)

    since = committed(driver.one(change(0, put))).seq
    assert why(driver.one(change(0, delete))) == "condition-failed"
    assert driver.one(change(0, put)) == LedgerChanged(created=False), "a repeated request"
    assert why(driver.one(change(since, put, delete))) == "approval-required"
    for replaced, reason in ((0, "condition-failed"), (since, None)):
        request = RequestApprovalOnce(LEDGER, change(replaced, delete), driver.now + DAY_US)
        assert getattr(driver.one(request), "reason", None) == reason


def test_logs_of_earlier_versions_add_rules_without_approvals(guarded: Driver) -> None:
    more = [rule("put", 2, BOARD), rule("delete", 1, BOARD)]
    committed(set_rules(guarded, *more, command=SetApprovals))
    assert why(set_rules(guarded, more[1], command=SetApprovals)) == "approval-required"


@pytest.mark.parametrize("is_restarted", [False, True])
def test_replicas_that_are_all_upgraded_refuse_what_a_leader_proposes_as_an_older_one(
    guarded: Driver, is_restarted: bool
) -> None:
    more = rule("put", 2, BOARD), rule("delete", 1, signers("mallory"))
    stamps = guarded.random_bytes(16), guarded.tick(), "tester", guarded.random_bytes(32)
    guarded.one(RequireVersion(STRICT_VERSION))
    if is_restarted:
        guarded.reopen()
    wanted = guarded.transact(guarded.put("cars", "a", {"n": 2}))
    for command in (
        SetApprovals(LEDGER, "cars", more, None, *stamps),
        RequestApproval(LEDGER, wanted, guarded.now + DAY_US),
        RequestApprovalOnce(LEDGER, SetApprovals(LEDGER, "cars", (), None, *stamps), guarded.now + DAY_US),
        ReleaseHold(LEDGER, "cars", 1, (), *stamps),
    ):
        assert "none is left" in refused(guarded.one(command)).detail
    assert guarded.one(RequestApprovalOnce(LEDGER, wanted, guarded.now + DAY_US)) == LedgerChanged(
        created=True
    )


def test_an_approver_signs_under_the_name_in_the_rules(guarded: Driver) -> None:
    """A compromised leader could otherwise attribute an approval to another approver."""
    as_carol = SigningKey("carol", BOB.private_key)
    written = 0

    def sign(*keys: SigningKey) -> Outcome:
        operation = guarded.put("cars", "a", {"n": 2})
        return write(guarded, operation, signed_operation(guarded, operation, list(keys), written + 1))

    committed(sign(ALICE, as_carol))  # Older replicas compare only the keys.
    written += 1
    guarded.one(RequireVersion(STRICT_VERSION))
    assert "bob has signed as carol" in refused(sign(ALICE, as_carol)).detail
    since = guarded.store.table_rules(LEDGER, "cars").approvals
    assert since is not None
    changed = set_rules(guarded, rule("put", 1, BOARD), keys=[ALICE, as_carol], since=since.since)
    assert "bob has signed as carol" in refused(changed).detail
    wanted = guarded.transact(guarded.put("cars", "a", {"n": 3}))
    guarded.one(RequestApprovalOnce(LEDGER, wanted, guarded.now + DAY_US))
    request = guarded.store.approval_request(LEDGER, wanted.tx)
    assert request is not None
    signature = sign_statement(request.statement, as_carol)
    assert (
        "bob has signed as carol" in refused(guarded.one(SignApproval(LEDGER, wanted.tx, signature))).detail
    )
    committed(sign(ALICE, BOB))


def test_rules_that_nobody_can_fulfil_are_refused(driver: Driver) -> None:
    for wrong in (
        [rule("put", 0, BOARD)],
        [rule("put", 4, BOARD)],
        [rule("put", 1, [ALICE, ALICE])],
        [rule("put", 1, BOARD), rule("put", 2, BOARD)],
        [msgspec.structs.replace(rule("put", 1, BOARD), approvers=("alice",))],
    ):
        assert why(set_rules(driver, *wrong)) == "rule-refused"


def erase(driver: Driver, versions: tuple[int, ...] | None = None, signed: Signed | None = None) -> Outcome:
    tx, at = driver.random_bytes(16), driver.tick()
    return driver.one(Erase(LEDGER, "cars", "a", versions, "asked for", tx, at, "tester", signed=signed))


def test_an_erasure_needs_approvers_unless_the_contents_have_expired(driver: Driver) -> None:
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 2}))))
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    committed(driver.one(SetRetention(LEDGER, "cars", 0, 30, *stamps)))
    committed(set_rules(driver, rule("erase", 1, BOARD)))
    assert why(erase(driver)) == "approval-required"
    sooner = SetRetention(LEDGER, "cars", 0, 1, driver.random_bytes(16), *stamps[1:])
    assert why(driver.one(sooner)) == "approval-required"

    info, table = driver.store.ledger(LEDGER), driver.store.view(LEDGER).table("cars")
    assert info is not None
    assert table is not None
    statement = erasure_statement(info.id.hex(), table.id, "a", [(0, 0)], "asked for", None)
    signed = signed_by(statement, [BOB])
    assert why(erase(driver, (0, 1), signed)) == "signature-invalid"
    outcome = committed(erase(driver, (0,), signed))
    block = driver.store.journal(LEDGER).block(outcome.seq)
    assert signatures_of_erasure(block.information) == signed
    driver.now += 29 * DAY_US
    assert why(erase(driver)) == "approval-required"
    driver.now += DAY_US
    committed(erase(driver))


def test_a_backdated_revision_does_not_let_newer_contents_expire(driver: Driver) -> None:
    driver.one(RequireVersion(LATEST_VERSION))
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    committed(driver.one(SetRetention(LEDGER, "cars", 0, 30, *stamps)))
    committed(set_rules(driver, rule("erase", 1, BOARD)))
    driver.now -= 31 * DAY_US
    committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "mallory", "an attack")))
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 2}))))
    driver.now += 31 * DAY_US
    assert why(erase(driver)) == "approval-required"
    driver.now += 31 * DAY_US
    committed(erase(driver))
