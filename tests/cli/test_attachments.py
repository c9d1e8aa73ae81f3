"""`stele attachment`, and the other commands on a ledger with files."""

import json
import random

import pytest

from stele.cli.process.exits import Exit
from storage.check import fsck
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, python, tree_of

pytestmark = pytest.mark.system

CONTENT = random.Random(1).randbytes(600_000)


@pytest.fixture
def scan(stele, ledger, tmp_path, monkeypatch):
    """A file that is attached to version 1 of the document "p"."""
    monkeypatch.chdir(tmp_path)
    path = tmp_path / "scan.pdf"
    path.write_bytes(CONTENT)
    assert stele("document", "put", ledger, "t", "p", '{"diagnosis":"private"}').code == 0
    put = stele("attachment", "put", ledger, "t", "p", path, "--context", "why=x-ray")
    assert put.code == 0, put.err
    return path


def test_a_file_is_listed_and_downloaded(stele, ledger, scan):
    (listed,) = stele("attachment", "list", ledger, "t", "p", "-o", "json").json
    assert (listed["name"], listed["size_bytes"], listed["version"]) == ("scan.pdf", len(CONTENT), 1)
    get = ("attachment", "get", ledger, "t", "p")
    assert stele(*get, "scan.pdf").code == Exit.USAGE
    scan.unlink()
    assert stele(*get, "scan.pdf").code == 0
    assert scan.read_bytes() == CONTENT
    assert stele(*get, "other.pdf").code == Exit.NOT_FOUND
    assert stele("attachment", "put", ledger, "t", "p", "missing.pdf").code == Exit.ERROR
    assert stele("attachment", "put", ledger, "t", "nobody", scan).code == Exit.NOT_FOUND


def test_a_receipt_proves_the_file_and_its_owner_offline(stele, ledger, scan, policy, tmp_path, monkeypatch):
    receipt, copy = tmp_path / "scan.receipt", tmp_path / "copy"
    got = stele(
        "attachment",
        "get",
        ledger,
        "t",
        "p",
        "scan.pdf",
        "-o",
        copy,
        "--receipt",
        receipt,
        "--policy",
        policy,
    )
    assert got.code == 0, got.err
    text = stele("attachment", "receipt", ledger, "t", "p", "scan.pdf", "--policy", policy).out
    assert json.loads(text)["block"] == json.loads(receipt.read_text())["block"]
    assert "private" not in text
    assert "x-ray" not in text
    monkeypatch.delenv("STELE_ENDPOINTS")

    def verify():
        return stele("verify", receipt, "--attachment", copy, "--policy", policy, "-o", "json")

    proved = verify().json
    assert [proved[each] for each in ("table", "key", "version", "name")] == ["t", "p", 1, "scan.pdf"]
    for old, new in (
        ('"scan.pdf"', '"other.pdf"'),
        ('"key": "p"', '"key": "q"'),
        ('"version": 1', '"version": 2'),
    ):
        receipt.write_text(text.replace(old, new))
        assert verify().code == 6
    receipt.write_text(text)
    copy.write_bytes(CONTENT[:-1] + b"!")
    assert verify().code == 6


@pytest.mark.slow
def test_a_ledger_with_files_is_verified_audited_backed_up_and_moved(stele, ledger, scan, policy, tmp_path):
    export, receipt, trust = tmp_path / "export.ndjson", tmp_path / "scan.receipt", ("--policy", policy)
    with ServedNode(tmp_path, {"cluster": "other", "seal_interval_s": 0.05}) as other:
        for command in (
            ("attachment", "put", ledger, "t", "erased", scan, "--data", "{}"),
            ("erasure", "create", ledger, "t", "erased", "--all", "--reason", "asked"),
            ("attachment", "receipt", ledger, "t", "p", scan.name, "-o", receipt, *trust),
            ("verify", ledger, *trust),
            ("audit", ledger, "--copy", tmp_path / "audited", *trust),
            ("export", ledger, "-o", export, *trust),
            ("verify", "--file", export, *trust),
            ("backup", "create", tmp_path / "backups"),
            ("backup", "restore", tmp_path / "backups", tmp_path / "restored"),
            ("import", export, "--endpoints", other.url),
            ("attachment", "get", ledger, "t", "p", scan.name, "-o", "moved", "--endpoints", other.url),
        ):
            done = stele(*command)
            assert done.code == 0, (command, done.err)
    assert (tmp_path / "moved").read_bytes() == CONTENT
    for store in (tmp_path / "restored", other.config.data_dir):
        assert fsck.check(store).findings == []
    for what in (("--file", export), (receipt,)):
        assert "verified" in python(tree_of(PREVIOUS), "-m", "stele.cli", "verify", *what, *trust)
