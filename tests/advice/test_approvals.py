"""Signatures and approvals that are given again, as a refusal says, write once."""

from unittest.mock import patch

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from stele.client import ApprovalRule, BlockingLedger, Conflict
from tests.advice.following import advised, succeeds, written
from tests.advice.test_exports import PATIENT, ROWS, copy, move, target
from tests.cli.test_approvals import _Terminal
from tests.format.test_signed_write import Passkey
from tests.storage.apply.signing import rule, signers

__all__ = ["copy", "move", "target"]

(BEN,) = signers("ben")
AS_ADA = "--sign-as", "ada", "--key-file", "ada.pem"


def before(method, act):
    """Call `act` before each call of a ledger's method."""
    original = getattr(BlockingLedger, method)

    def late(*arguments, **options):
        act()
        return original(*arguments, **options)

    return patch.object(BlockingLedger, method, late)


@pytest.fixture
def review(stele, books, monkeypatch):
    """Lets Ada or Ben approve puts. Returns a function with which Ada reads a request and signs it."""
    key = stele("approval", "key", *AS_ADA, "-o", "json").json["key"]
    books.set_approval_rules("t", [ApprovalRule("put", 1, (key, BEN.verifier_key()))])
    monkeypatch.setattr("sys.stdin", _Terminal("y\n"))
    return lambda request: stele("approval", "sign", books.name, request.id, *AS_ADA)


@pytest.mark.parametrize("read", ["get", "next_version"])
def test_a_document_is_written_during_a_review(books, review, read):
    other, request = (books.request_put("t", "a", {"n": n}) for n in (1, 2))
    with before(read, lambda: books.approve(other, BEN)):
        failed = review(request)
    if read == "next_version":
        advised("(repeat the command)", failed.err)
        failed = review(request)
    advised("(ask for approvals again)", failed.err)
    succeeds(review(books.request_put("t", "a", {"n": 2})))
    assert written(books) == [{"n": 1}, {"n": 2}]


def test_the_rules_are_changed_during_a_review(books, review):
    def require(operation):
        return books.set_approval_rules("t", [*books.approval_rules("t").rules, rule(operation, 1, [BEN])])

    other, request = require("delete"), require("erase")
    with before("approval_rules", lambda: books.approve(other, BEN)):
        advised("replaces the rules.*(ask for approvals again)", review(request).err)
    request = require("erase")
    succeeds(review(request))
    books.approve(request, BEN)
    assert sorted(each.operation for each in books.approval_rules("t").rules) == ["delete", "erase", "put"]


def test_a_change_of_outdated_rules_is_repeated(books):
    def add_to(read):
        return books.set_approval_rules("t", [*read.rules, rule("erase", 1, [BEN])], since=read.since)

    outdated = books.approval_rules("t")
    books.set_approval_rules("t", [rule("put", 1, [BEN])])
    with pytest.raises(Conflict, match="read them again, and repeat the change"):
        add_to(outdated)
    books.approve(add_to(books.approval_rules("t")), BEN)
    assert sorted(each.operation for each in books.approval_rules("t").rules) == ["erase", "put"]


def test_an_expired_plan_is_previewed_again(books):
    for key in ("gone", "kept"):
        books.put("t", key, {"key": key})
    books.set_approval_rules("t", [rule("erase", 1, [BEN])])
    old = books.plan_erasure(reason="asked", prefix="gone")
    with pytest.raises(Conflict, match="preview it again"):
        books.approve_plan(replace(old, expires="2020-01-01T00:00:00.000000Z"), BEN)
    plan = books.plan_erasure(reason="asked", prefix="gone")
    books.erase_subject(plan, approvals=[books.approve_plan(plan, BEN)], wait_s=None)
    assert written(books) == [None, {"key": "kept"}]


def test_a_passkey_signs_again_outside_the_frame(node, books):
    passkey = Passkey()
    books.set_approval_rules("t", [ApprovalRule("put", 1, (passkey.key,))])
    path = f"/v1/ledgers/{books.name}/approvals/{books.request_put('t', 'a', {'n': 1}).id}"
    statement = node.ask("GET", path).json["statement"].encode()

    def sign(*, cross_origin):
        signature = passkey.sign(statement, origin="https://console.example", cross_origin=cross_origin)
        return node.ask("POST", f"{path}/signatures", to_builtins(signature)).json

    advised("tab of its own, and (sign again)", sign(cross_origin=True)["detail"])
    assert sign(cross_origin=False)["state"] == "committed"
    assert written(books) == [{"n": 1}]


def test_a_request_is_made_again_in_the_target_of_a_move(books, copy, move):
    books.set_approval_rules("t", [rule("put", 1, [BEN])])
    books.request_put("t", "a", {"n": 9})
    moved = succeeds(move(*PATIENT, "--keep-source"))
    request = books.approval(*advised(r"again in the target: (\w+)", moved.err))
    copy.approve(copy.request_put(request.table, request.key, request.data), BEN)
    with pytest.raises(Conflict):
        books.approve(request, BEN)
    assert written(copy) == [*ROWS, {"n": 9}]
