"""Commands say when a signature or an approval does less than its author expects."""

import pytest

pytestmark = pytest.mark.system


def test_a_wrong_path_makes_no_key_and_signs_nothing(stele, ledger, tmp_path):
    path = tmp_path / "ada.pem"
    ada = "--sign-as", "ada", "--key-file", path
    assert (stele("approval", "sign", ledger, "0" * 32, *ada).code, path.exists()) == (1, False)
    put = "document", "put", ledger, "t", "k", "{}", *ada
    assert (stele(*put).code, path.exists()) == (1, False)
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele(*put).code == 0
    written = stele("document", "get", ledger, "t", "k", "-o", "json").json
    assert (written["version"], written["signers"]) == (0, [key])


def test_an_attachment_drops_a_signature_only_on_request(stele, ledger, tmp_path, monkeypatch):
    monkeypatch.setenv("STELE_SIGN_AS", "ada")
    monkeypatch.setenv("STELE_KEY_FILE", str(tmp_path / "ada.pem"))
    assert stele("approval", "key").code == 0
    (tmp_path / "scan").write_bytes(b"scan")
    attach = "attachment", "put", ledger, "t", "k", tmp_path / "scan"
    assert stele(*attach, "--data", "{}").code == 2
    assert stele("document", "put", ledger, "t", "k", "{}").code == 0
    assert stele(*attach).code == 2
    assert stele("document", "get", ledger, "t", "k", "-o", "json").json["signers"]
    assert stele(*attach, "--unsigned").code == 0


def test_an_approved_erasure_names_what_stays_and_then_its_outcome(stele, ledger, tmp_path):
    ada = "--sign-as", "ada", "--key-file", tmp_path / "ada.pem"
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    stele("approval", "require", ledger, "t", "erase", "--approver", key)
    erase = "approval", "erase", ledger, "t", "k", "--reason", "asked", "-o", "json"
    stele("document", "put", ledger, "t", "k", '{"iban":"DE1"}')
    request = stele(*erase).json["id"]
    stele("document", "put", ledger, "t", "k", '{"iban":"DE1","x":1}')
    stele("document", "delete", ledger, "t", "k")
    signed = stele("approval", "sign", ledger, request, "--yes", *ada, "-o", "json")
    assert (signed.json["state"], "readable: 1." in signed.err) == ("committed", True)
    for verb, *flags in (("withdraw",), ("sign", "--yes", *ada), ("refuse", "--reason", "no", *ada)):
        late = stele("approval", verb, ledger, request, *flags)
        assert (late.code, f"block {signed.json['seq']}" in late.err) == (3, True)
    rest = stele("approval", "sign", ledger, stele(*erase).json["id"], "--yes", *ada)
    assert (rest.code, rest.err) == (0, "")
