"""Approvals from the command line, against a real node."""

from __future__ import annotations

import io
import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from stele.client import Approval, ApprovalRules, BlockingLedger
from tests.cli.conftest import Stele
from tests.format.test_signed_write import Passkey

pytestmark = pytest.mark.system


def test_who_has_asked_is_told_why_it_was_refused(stele: Stele, ledger: str, tmp_path: Path) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("approval", "require", ledger, "t", "put", "--approver", key).code == 0
    refused, withdrawn = (
        stele("approval", "put", ledger, "t", "k", "{}", "-o", "json").json["id"] for _ in range(2)
    )
    done = stele("approval", "refuse", ledger, refused, "--reason", "too dear", *ada)
    assert (done.code, withdrawn in done.err) == (0, True)  # It asks for the same change.
    assert stele("approval", "withdraw", ledger, withdrawn).code == 0
    for request, fate in ((refused, "ada refused: too dear"), (withdrawn, "anonymous has withdrawn")):
        shown = stele("approval", "show", ledger, request, "-o", "json").json
        assert (shown["status"], shown["reason"]) == ("refused", "approval-refused")
        assert fate in shown["detail"]


def test_a_rule_that_one_lost_key_makes_permanent_is_reported(
    stele: Stele, ledger: str, tmp_path: Path
) -> None:
    approvers = []
    for name in ("ada", "ben"):
        made = stele(
            "approval", "key", "--sign-as", name, "--key-file", tmp_path / f"{name}.pem", "-o", "json"
        )
        approvers += ["--approver", made.json["key"]]
    enough = stele("approval", "require", ledger, "t", "put", *approvers, "--required", "1")
    assert (enough.code, enough.err) == (0, "")
    again = stele("approval", "require", ledger, "t", "put", *approvers, "--required", "1")
    assert (again.code, "nothing changed" in again.err) == (0, True)
    all_of_them = stele("approval", "require", ledger, "t", "delete", *approvers)
    assert all_of_them.code == 0
    assert "lost" in all_of_them.err


def test_a_rule_that_passkeys_alone_can_meet_is_reported(stele: Stele, ledger: str, tmp_path: Path) -> None:
    approvers = ["--approver", Passkey().key]
    for name in ("ben", "cem"):
        made = stele("approval", "key", "--sign-as", name, "--key-file", tmp_path / name, "-o", "json")
        approvers += ["--approver", made.json["key"]]
    for table, required in (("one", "1"), ("two", "2")):
        assert stele("table", "create", ledger, table).code == 0
        ruled = stele("approval", "require", ledger, table, *approvers, "--required", required)
        assert (ruled.code, "passkeys alone" in ruled.err) == (0, required == "1")


def test_an_expiry_that_erases_without_approvals_is_reported(
    stele: Stele, ledger: str, tmp_path: Path
) -> None:
    """A compromised leader can set it just before the first rule."""
    made = stele("approval", "key", "--sign-as", "ada", "--key-file", tmp_path / "ada", "-o", "json")
    assert (
        stele("retention", "set", ledger, "t", "--keep-days", "0", "--erase-after-days", "1", "--yes").code
        == 0
    )
    assert stele("policy", "make", ledger, "-o", tmp_path / "policy").code == 0
    for command in (("require", ledger, "t", "--approver", made.json["key"]), ("rules", ledger, "t")):
        shown = stele("approval", *command, "--policy", tmp_path / "policy")
        assert (shown.code, "erased without approvals" in shown.err) == (0, True)


@pytest.mark.parametrize("is_late", [False, True])
def test_an_expiry_is_reported_when_a_rule_for_erasures_is_added(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_late: bool
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada")
    approver = "--approver", stele("approval", "key", *ada, "-o", "json").json["key"]
    policy = "--policy", tmp_path / "policy"
    assert stele("approval", "require", ledger, "t", "put", *approver).code == 0
    assert stele("policy", "make", ledger, "-o", tmp_path / "policy").code == 0

    def expire(_session: object, reached: BlockingLedger, *_: object) -> bool:
        reached.set_retention("t", keep_days=0, erase_after_days=1)
        return True

    if is_late:
        monkeypatch.setattr("stele.cli.access.approvals.is_confirmed", expire)
    else:
        days = "--keep-days", "0", "--erase-after-days", "1"
        assert stele("retention", "set", ledger, "t", *days, "--yes").code == 0
    asked = stele("approval", "require", ledger, "t", "erase", *approver, *policy, "-o", "json")
    assert (asked.code, "erased without approvals" in asked.err) == (0, not is_late)
    signed = stele(
        "approval", "sign", ledger, asked.json["id"], *ada, *policy, *([] if is_late else ["--yes"])
    )
    assert (signed.code, signed.err.count("erased without approvals")) == (0, 1)


def test_a_change_of_rules_does_not_undo_another_one(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    read = BlockingLedger.approval_rules

    def read_before_another_change(self: BlockingLedger, table: str) -> ApprovalRules:
        found = read(self, table)
        monkeypatch.setattr(BlockingLedger, "approval_rules", read)
        assert stele("approval", "require", ledger, "t", "delete", "--approver", key).code == 0
        return found

    monkeypatch.setattr(BlockingLedger, "approval_rules", read_before_another_change)
    overtaken = stele("approval", "require", ledger, "t", "put", "--approver", key)
    assert overtaken.code != 0
    assert "read them again" in overtaken.err
    assert stele("approval", "list", ledger, "-o", "json").json == []


def test_a_rule_covers_all_operations_unless_some_are_named(
    stele: Stele, ledger: str, tmp_path: Path
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("table", "create", ledger, "u").code == 0
    for table, named, found in (
        ("t", (), ["put", "delete", "erase"]),
        ("u", ("put", "erase"), ["put", "erase"]),
    ):
        rules = stele("approval", "require", ledger, table, *named, "--approver", key, "-o", "json").json
        assert [each["operation"] for each in rules] == found


def test_what_was_read_is_signed(stele: Stele, ledger: str, tmp_path: Path) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("approval", "require", ledger, "t", "put", "--approver", key).code == 0
    request = stele("approval", "put", ledger, "t", "k", '{"n":1.5}', "-o", "json").json["id"]
    shown = tmp_path / "shown.json"
    text = stele("approval", "show", ledger, request, "-o", "json").out
    shown.write_text(text.replace('"n":1.5', '"n":2.5'), encoding="utf-8")
    assert stele("approval", "sign", ledger, f"@{shown}", *ada).code == 6
    shown.write_text(text.replace('"data":', '"data":{"n":2.5},"data":'), encoding="utf-8")
    assert stele("approval", "sign", ledger, f"@{shown}", *ada).code == 1
    shown.write_text(text, encoding="utf-8")
    signed = stele("approval", "sign", ledger, f"@{shown}", *ada, "-o", "json")
    assert (signed.code, signed.json["state"]) == (0, "committed")
    shown.write_text("{}", encoding="utf-8")
    assert stele("approval", "sign", ledger, f"@{shown}", *ada).code == 1


class _Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_an_approver_reads_and_confirms_what_is_signed(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("document", "put", ledger, "t", "k", '{"amount":1,"to":"x"}').code == 0
    assert stele("approval", "require", ledger, "t", "put", "erase", "--approver", key).code == 0
    request = stele("approval", "put", ledger, "t", "k", '{"amount":2,"to":"x"}', "-o", "json").json["id"]
    monkeypatch.setattr("sys.stdin", _Terminal("n\n"))
    declined = stele("approval", "sign", ledger, request, *ada)
    assert (declined.code, declined.out) == (1, "")
    changes = [line for line in declined.err.splitlines() if line.startswith(("-", "+"))]
    assert changes == ["- amount: 1", "+ amount: 2"]
    assert "without proof" in declined.err
    assert stele("approval", "show", ledger, request, "-o", "json").json["missing"] == 1
    monkeypatch.setattr("sys.stdin", _Terminal("y\n"))
    assert stele("approval", "sign", ledger, request, *ada, "-o", "json").json["state"] == "committed"

    monkeypatch.setattr("sys.stdin", io.StringIO())
    erasure = stele("approval", "erase", ledger, "t", "k", "--all", "--reason", "asked", "-o", "json").json[
        "id"
    ]
    unseen = stele("approval", "sign", ledger, erasure, *ada)
    assert unseen.code == 2
    assert "@FILE" in unseen.err
    monkeypatch.setattr("sys.stdin", _Terminal("y\n"))
    seen = stele("approval", "sign", ledger, erasure, *ada)
    assert (seen.code, "- amount: 2" in seen.err.splitlines()) == (0, True)
    change = stele("approval", "unrequire", ledger, "t", "put", "-o", "json").json["id"]
    monkeypatch.setattr("sys.stdin", _Terminal("y\n"))
    seen = stele("approval", "sign", ledger, change, *ada)
    assert (seen.code, "- put: " in seen.err) == (0, True)
    assert "erase: " not in seen.err, "this rule stays"
    # One more rule needs the approvers of the others.
    more = stele("approval", "require", ledger, "t", "delete", "--approver", key, "-o", "json").json["id"]
    assert stele("approval", "sign", ledger, more, *ada, "--yes").code == 0
    assert stele("document", "put", ledger, "t", "k", "{}").code == 0
    removal = stele("approval", "delete", ledger, "t", "k", "-o", "json").json["id"]
    assert stele("approval", "sign", ledger, removal, *ada, "--yes").code == 0


def test_an_approver_is_not_shown_changes_of_another_version(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    for amount in (1, 2):
        assert stele("document", "put", ledger, "t", "k", f'{{"amount":{amount}}}').code == 0
    assert stele("approval", "require", ledger, "t", "put", "--approver", key).code == 0
    request = stele("approval", "put", ledger, "t", "k", '{"amount":3}', "-o", "json").json["id"]
    get = BlockingLedger.get
    monkeypatch.setattr(BlockingLedger, "get", lambda own, table, key: get(own, table, key, version=0))
    monkeypatch.setattr("sys.stdin", _Terminal("y\n"))
    refused = stele("approval", "sign", ledger, request, *ada)
    assert (refused.code != 0, "nothing was signed" in refused.err) == (True, True)
    assert stele("approval", "show", ledger, request, "-o", "json").json["missing"] == 1


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("op", ["put", "erase"])
def test_an_approver_is_not_shown_an_absent_document_for_a_later_version(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, op: str, is_deleted: bool
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    if is_deleted:
        assert stele("document", "put", ledger, "t", "k", "{}").code == 0
        assert stele("document", "delete", ledger, "t", "k").code == 0
    assert stele("approval", "require", ledger, "t", "put", "--approver", key).code == 0
    assert stele("policy", "make", ledger, "-o", tmp_path / "policy").code == 0
    request = stele("approval", "put", ledger, "t", "k", '{"amount":3}', "-o", "json").json["id"]
    sign = ("approval", "sign", ledger, request, *ada, "--policy", tmp_path / "policy")
    approval = BlockingLedger.approval

    def later(own: BlockingLedger, id: str) -> Approval:
        found = approval(own, id)
        following = found.version or 0
        if op == "erase":
            return replace(found, op="erase", versions=((0, following),))
        return replace(found, version=following + 1)

    monkeypatch.setattr("sys.stdin", _Terminal("y\ny\n"))
    with monkeypatch.context() as lying:
        lying.setattr(BlockingLedger, "approval", later)
        refused = stele(*sign)
    assert (refused.code != 0, "nothing was signed" in refused.err) == (True, True)
    assert "Sign this" not in refused.err
    assert stele(*sign).code == 0


@pytest.mark.parametrize("lie", ["no document", "document in the salt", "later rules"])
def test_an_approver_signs_nothing_that_was_not_shown(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lie: str
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("approval", "require", ledger, "t", "put", "--approver", key).code == 0
    asked = (
        ("unrequire", ledger, "t", "put") if lie == "later rules" else ("put", ledger, "t", "k", '{"n":9}')
    )
    request = stele("approval", *asked, "-o", "json").json["id"]
    approval, lies = BlockingLedger.approval, iter([lie])

    def lying(own: BlockingLedger, id: str) -> Approval:
        found = approval(own, id)
        match next(lies, None):
            case "no document":
                return replace(found, data=None)
            case "document in the salt":
                return replace(found, data={}, salt=(found.salt or "") + b'{"n":9}'.hex())
            case "later rules":
                return replace(found, since=(found.since or 0) + 1)
            case _:
                return found

    monkeypatch.setattr("sys.stdin", _Terminal("y\ny\n"))
    monkeypatch.setattr(BlockingLedger, "approval", lying)
    refused = stele("approval", "sign", ledger, request, *ada)
    assert (refused.code != 0, "Sign this" in refused.err) == (True, False)
    assert stele("approval", "sign", ledger, request, *ada).code == 0


def test_an_approver_sees_invisible_characters(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("approval", "require", ledger, "t", "put", "--approver", key).code == 0
    document = {"iban": "CH93\u200b00", "to": "❤\ufe0f"}
    request = stele("approval", "put", ledger, "t", "k", json.dumps(document), "-o", "json").json["id"]
    shown = stele("approval", "show", ledger, request, "-o", "json")
    monkeypatch.setattr("sys.stdin", _Terminal("n\n"))
    for text in (shown.out, stele("approval", "sign", ledger, request, *ada).err):
        assert (r"CH93\u200b00" in text, r"❤\ufe0f" in text) == (True, True)
    assert shown.json["data"] == document


def test_a_signed_load_fills_a_table_with_approval_rules(stele: Stele, ledger: str, tmp_path: Path) -> None:
    ada = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("approval", "require", ledger, "t", "put", "--approver", key).code == 0
    records = tmp_path / "records.csv"
    records.write_text("id,n\na,1\nb,2\n", encoding="utf-8")
    load = ("bulk", ledger, "t", records, "--key", "id", "-o", "json")
    unsigned = stele(*load)
    assert (unsigned.code, unsigned.json["refused"]) == (4, 2)
    signed = stele(*load, *ada)
    assert (signed.code, signed.json["accepted"]) == (0, 2)
    assert stele("document", "get", ledger, "t", "b", "-o", "json").json["signers"] == [key]


def test_every_command_that_writes_signs_or_refuses_to(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STELE_SIGN_AS", "ada")
    monkeypatch.setenv("STELE_KEY_FILE", str(tmp_path / "ada.pem"))
    signers = [stele("approval", "key", "-o", "json").json["key"]]
    body = {"operations": [{"op": "put", "table": "t", "key": "a", "data": {"n": 1}}]}
    (tmp_path / "body.json").write_text(json.dumps(body), encoding="utf-8")
    assert stele("transact", ledger, tmp_path / "body.json").code == 0
    added = stele("document", "add", ledger, "t", "{}", "-o", "json").json["key"]
    for key in ("a", added):
        assert stele("document", "get", ledger, "t", key, "-o", "json").json["signers"] == signers
    assert len(stele("query", ledger, "SELECT n FROM t", "-o", "json").json) == 2
    assert len(stele("query", ledger, "UPDATE t SET n = 2", "-o", "json").json) == 2
    script = "BEGIN; UPDATE t SET n = 3 WHERE n = 2; UPDATE t SET n = n + 1; COMMIT;"
    (tmp_path / "script.sql").write_text(script, encoding="utf-8")
    assert stele("shell", ledger, "-f", tmp_path / "script.sql").code == 0
    written = stele("document", "get", ledger, "t", "a", "-o", "json").json
    assert (written["data"], written["signers"]) == ({"n": 4}, signers)
    assert stele("query", ledger, "CREATE TABLE u").code == 0
