"""Receipts, policies, audits and witnesses from the command line, against a real node."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from stele.audit.auditor import Auditor
from stele.audit.journal_copy import Incoming
from stele.verify.note import VerifierKey
from tests.cli.conftest import Stele
from tests.witness_process import stele_witness


@pytest.fixture
def filled(stele: Stele, ledger: str) -> str:
    for n in range(3):
        assert stele("document", "put", ledger, "t", "a", json.dumps({"n": n})).code == 0
    assert stele("document", "delete", ledger, "t", "a").code == 0
    assert stele("document", "put", ledger, "t", "b", '{"b":1}').code == 0
    return ledger


@pytest.mark.system
def test_receipts_are_checked_offline(
    stele: Stele, filled: str, policy: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = {
        "current": ["b"],
        "absence": ["a"],
        "revision": ["a", "--version", "1"],
        "as-of": ["a", "--as-of-seq", "3"],
        "history": ["a", "--history"],
    }
    for kind, arguments in asked.items():
        file = tmp_path / f"{kind}.json"
        got = stele("receipt", "get", filled, "t", *arguments, "-o", file, "--policy", policy)
        assert (got.code, got.out) == (0, ""), got.err
    assert stele("receipt", "block", filled, 3, "-o", tmp_path / "block.json", "--policy", policy).code == 0
    monkeypatch.setenv("STELE_ENDPOINTS", "http://127.0.0.1:9")
    shown = {}
    for kind in [*asked, "block"]:
        checked = stele("verify", tmp_path / f"{kind}.json", "--policy", policy, "-o", "json")
        assert checked.code == 0, checked.err
        assert (checked.json["result"], checked.json["kind"]) == ("verified", kind)
        shown[kind] = checked.json
    assert shown["current"]["data"] == {"b": 1}
    assert shown["absence"]["op"] == "delete"
    assert shown["as-of"]["data"] == {"n": 1}
    assert [each["version"] for each in shown["history"]["revisions"]] == [3, 2, 1, 0]
    assert len(shown["current"]["signed_by"].split(", ")) == 2

    text = (tmp_path / "current.json").read_text(encoding="utf-8")
    (tmp_path / "forged.json").write_text(text.replace('"b": 1', '"b": 2'), encoding="utf-8")
    forged = stele("verify", tmp_path / "forged.json", "--policy", policy)
    assert (forged.code, forged.out) == (6, "")
    assert "commitment" in forged.err


@pytest.mark.parametrize(
    ("command", "missing"),
    [
        ("verify r.json --policy p --signers-required 2", "--signer:"),
        ("verify cars --timestamp-ca-file ca.pem", "for receipts"),
        ("report create cars --begin 2026-01-01 --signer ada", "--signing-key-file"),
    ],
)
def test_no_option_is_ignored_because_another_is_missing(alone: Stele, command: str, missing: str) -> None:
    refused = alone(*command.split())
    assert (refused.code, missing in refused.err) == (2, True)


SAVED = {
    "windows": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "mail": lambda text: (text.rstrip("\n") + "\r\n\r\n").encode(),
    "no-last-line-end": lambda text: text.rstrip("\n").encode(),
}


@pytest.mark.system
@pytest.mark.parametrize("how", SAVED)
def test_files_that_were_saved_again_verify_as_before(
    stele: Stele, filled: str, policy: Path, tmp_path: Path, how: str
) -> None:
    receipt, export = tmp_path / "r.json", tmp_path / "x.ndjson"
    key = stele("ledger", "show", filled, "-o", "json").json["verifier_key"]
    assert stele("receipt", "get", filled, "t", "b", "-o", receipt, "--policy", policy).code == 0
    assert stele("export", filled, "-o", export).code == 0
    for file in (receipt, export, policy):
        file.write_bytes(SAVED[how](file.read_text(encoding="utf-8")))
    for checked in (
        stele("verify", receipt, "--policy", policy),
        stele("verify", "--file", export, "--key", "\ufeff" + key + "\r"),
        stele("document", "get", filled, "t", "b", "--policy", policy),
    ):
        assert checked.code == 0, checked.err


@pytest.mark.system
def test_only_what_was_verified_fails_verification(
    stele: Stele, filled: str, policy: Path, tmp_path: Path
) -> None:
    """A file that cannot be read is bad input: exit code 1, with the file and the line."""
    receipt, broken = tmp_path / "r.json", tmp_path / "broken.txt"
    assert stele("receipt", "get", filled, "t", "b", "-o", receipt, "--policy", policy).code == 0
    for content in (b"", b"hello\n", receipt.read_bytes()[:-9], b"\xff\xfe\xff"):
        broken.write_bytes(content)
        for arguments in (
            ["verify", broken, "--policy", policy],
            ["verify", "--file", broken],
            ["verify", receipt, "--policy", broken],
            ["document", "get", filled, "t", "b", "--policy", broken],
        ):
            ended = stele(*arguments)
            assert (ended.code, ended.out) == (1, ""), (arguments, ended.err)
            assert "broken.txt" in ended.err
    policy.write_text(policy.read_text(encoding="utf-8").replace("\nquorum", "\nquorom"), encoding="utf-8")
    assert (
        f"{policy} is not a trust policy: policy, line 4" in stele("verify", receipt, "--policy", policy).err
    )


def test_a_policy_that_is_not_fulfilled(stele: Stele, filled: str, policy: Path, tmp_path: Path) -> None:
    demanding = tmp_path / "demanding.policy"
    text = policy.read_text(encoding="utf-8").replace("group replicas 1 n0", "group replicas all n0 w")
    stranger = VerifierKey("w", 4, bytes(31) + b"\x01")
    demanding.write_text(text.replace("group", f"witness w {stranger}\ngroup", 1), encoding="utf-8")
    assert stele("receipt", "get", filled, "t", "b", "-o", tmp_path / "r.json", "--policy", policy).code == 0
    refused = stele("verify", tmp_path / "r.json", "--policy", demanding)
    assert refused.code == 6
    assert "2 of n0, w" in refused.err
    broken = tmp_path / "broken.policy"
    broken.write_text("quorum nobody\n", encoding="utf-8")
    assert "line 1" in stele("verify", tmp_path / "r.json", "--policy", broken).err


def test_ctrl_c_stops_a_replay_and_leaves_no_damage(
    stele: Stele, filled: str, policy: Path, tmp_path: Path, monkeypatch
) -> None:
    audit, read = ("audit", filled, "--copy", tmp_path / "copy", "--policy", policy), []
    assert stele(*audit).code == 0
    with monkeypatch.context() as patch:
        patch.setattr(Auditor, "_append", lambda *_: read.append(asyncio.current_task().cancel()))
        with pytest.raises(asyncio.CancelledError):
            stele(*audit, "--from-start")
    assert len(read) == 1
    (tmp_path / "copy" / "state.sqlite").touch()
    again = stele(*audit)
    assert (again.code, "damaged" in again.err) == (0, False)


def test_an_audit_writes_private_files(stele: Stele, filled: str, policy: Path, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    copy.mkdir()
    umask = os.umask(0o022)
    try:
        assert stele("audit", filled, "--copy", copy, "--policy", policy).code == 0
        incoming = Incoming(copy / "incoming.ndjson")
        incoming.add(b"{}")
        incoming.close()
    finally:
        os.umask(umask)
    assert {each.stat().st_mode & 0o777 for each in copy.iterdir() if each.stat().st_size} == {0o600}


@pytest.mark.system
def test_an_audit_follows_and_resumes(stele: Stele, filled: str, policy: Path, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    first = stele("audit", filled, "--copy", copy, "--policy", policy, "-o", "json")
    assert first.code == 0, first.err
    assert first.json["result"] == "holds"
    assert first.json["new_blocks"] == first.json["size"]
    assert first.json["state_root"] is not None
    again = stele("audit", filled, "--copy", copy, "--policy", policy, "-o", "json")
    assert (again.code, again.json["new_blocks"], again.json["root"]) == (0, 0, first.json["root"])
    stele("document", "put", filled, "t", "c", "{}")
    grown = stele("audit", filled, "--copy", copy, "--policy", policy, "-o", "json")
    assert grown.json["size"] == first.json["size"] + grown.json["new_blocks"]

    journal = copy / "journal.ndjson"
    whole = journal.read_bytes()
    journal.write_bytes(whole[:-20])  # as a crash leaves it: the torn line is fetched again
    assert stele("audit", filled, "--copy", copy, "--policy", policy).code == 6  # shorter than its checkpoint
    journal.write_bytes(whole.replace(b'"n":1', b'"n":7'))
    tampered = stele("audit", filled, "--copy", copy, "--policy", policy)
    assert tampered.code == 6
    assert "blocks of the copy" in tampered.err
    replayed = stele("audit", filled, "--copy", copy, "--policy", policy, "--from-start")
    assert (replayed.code, "commitment" in replayed.err) == (6, True)
    journal.write_bytes(whole)
    kept = copy / "state.sqlite"
    assert stele("audit", filled, "--copy", copy, "--policy", policy).code == 0
    state = kept.read_bytes()
    kept.write_bytes(state[:100])
    assert stele("audit", filled, "--copy", copy, "--policy", policy).code == 0  # It is rebuilt.
    kept.unlink()
    whole_again = stele("audit", filled, "--copy", copy, "--policy", policy, "--replica", "-o", "json")
    assert whole_again.json["root"] == grown.json["root"]
    assert kept.exists()
    other = stele("audit", "elsewhere", "--copy", copy, "--policy", policy)
    assert other.code == 3


@pytest.fixture
def witness(policy: Path, tmp_path: Path) -> Iterator[tuple[str, str]]:
    with stele_witness(policy, tmp_path / "witness") as running:
        yield running


def test_a_policy_of_ml_dsa_keys_needs_them(stele: Stele, filled: str) -> None:
    refused = stele("policy", "make", filled, "--ml-dsa")
    assert (refused.code, "rotate-replica --ml-dsa" in refused.err) == (2, True)


@pytest.mark.system
def test_outside_witnesses_cosign(
    stele: Stele, filled: str, policy: Path, witness: tuple[str, str], tmp_path: Path
) -> None:
    key, url = witness
    text = policy.read_text(encoding="utf-8")
    text = text.replace("group replicas 1 n0", f"witness w1 {key} {url}\ngroup replicas all n0 w1")
    policy.write_text(text, encoding="utf-8")
    for number in range(2):  # from nothing, and then from what the witness has
        stele("document", "put", filled, "t", f"w{number}", "{}")
        cosigned = stele("checkpoint", "cosign", filled, "--policy", policy)
        assert cosigned.code == 0, cosigned.err
        assert "witness.example/w1" in cosigned.out


def test_files_of_another_ledger_do_not_pass_unnoticed(
    stele: Stele, filled: str, policy: Path, tmp_path: Path
) -> None:
    other, receipt, export = f"{filled}-other", tmp_path / "receipt.json", tmp_path / "export.ndjson"
    assert stele("ledger", "create", other).code == 0
    assert stele("receipt", "block", other, 0, "-o", receipt, "--policy", policy).code == 0
    assert stele("export", other, "-o", export).code == 0
    for file in ([receipt], ["--file", export]):
        verify = "verify", *file, "--policy", policy
        assert "--ledger" in stele(*verify).err
        assert stele(*verify, "--ledger", filled).code == 6
        named = stele(*verify, "--ledger", other)
        assert (named.code, "warning" in named.err) == (0, False)


def test_a_receipt_without_a_revision_has_no_signer(
    stele: Stele, filled: str, policy: Path, tmp_path: Path
) -> None:
    file, key_file = tmp_path / "absence.json", tmp_path / "ada.pem"
    key = stele("approval", "key", "--sign-as", "ada", "--key-file", key_file, "-o", "json").json["key"]
    assert stele("receipt", "get", filled, "t", "never", "-o", file, "--policy", policy).code == 0
    assert stele("verify", file, "--policy", policy, "--signer", key).code == 6
