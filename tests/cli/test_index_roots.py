"""A ledger with a provable index in audits, reports and backups, and with the previous release's client."""

import json

import pytest

from node.upkeep.recovery import recover
from stele.client import BlockingClient
from storage.check import fsck
from tests.node.served import ServedNode
from tests.releases import DATA, python, tree_of

pytestmark = pytest.mark.system


@pytest.fixture
def stele(alone):
    def succeed(*arguments):
        done = alone(*arguments)
        assert done.code == 0, done.err
        return done

    return succeed


@pytest.fixture
def node(stele, tmp_path, monkeypatch):
    """A node whose ledger has two roots. The first one covers a document that is erased."""
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        client.create_ledger("bank")
        bank = client.ledger("bank")
        monkeypatch.setenv("STELE_VERIFIER_KEY", bank.info().verifier_key)
        bank.create_table("postings", ["account STRING", "amount DECIMAL(12, 2)"])
        for key in "abc":
            post(stele, key)
        bank.create_index("postings", "by_account", ["account"], provable=True, sum="amount")
        stele("document", "get", "bank", "postings", "a")
        stele("erasure", "create", "bank", "postings", "c", "--all", "--reason", "asked")
        yield node


def post(stele, key):
    """Write a posting, and have it sealed."""
    stele("document", "put", "bank", "postings", key, '{"account":"ada","amount":"1.50"}')
    stele("document", "get", "bank", "postings", key)


def counts(result):
    return result["index_roots_recomputed"], result["index_roots_not_recomputed"]


def test_verify_audit_and_report_count_the_roots(node, stele, tmp_path):
    audit, export = ("audit", "bank", "--copy", tmp_path / "copy"), tmp_path / "bank.ndjson.gz"
    assert counts(stele(*audit, "-o", "json").json) == (1, 1)
    post(stele, "a")
    stele("export", "bank", "-o", export)
    for command in (audit, audit, ("verify", "bank"), ("verify", "--file", export)):
        assert counts(stele(*command, "-o", "json").json) == (2, 1)
    stele("report", "create", "bank", "--begin", "2026-01-01", "--file", tmp_path / "report")
    report = json.loads((tmp_path / "report.json").read_text())["journal"]
    assert counts(report) == (2, 1)
    assert [each["table"] for each in report["tables"] + report["system_tables"]] == ["$tables", "postings"]


def test_a_recovery_from_a_backup_keeps_the_root(node, stele, tmp_path, monkeypatch):
    listing = "document", "list", "bank", "_index_roots", "--unverified", "-o", "json"
    (root,), folder = stele(*listing).json, tmp_path / "restored"
    stele("backup", "create", tmp_path / "backups")
    stele("backup", "restore", tmp_path / "backups", folder)
    assert fsck.check(folder).findings == []
    restored = ServedNode(tmp_path, {"node_id": "n3", "data_dir": folder})
    recover(restored.config, "a fire", lambda: None)
    with restored:
        monkeypatch.setenv("STELE_ENDPOINTS", restored.url)
        assert stele(*listing).json == [root]
        post(stele, "d")
        assert counts(stele("verify", "bank", "-o", "json").json) == (2, 1)
    assert fsck.check(folder).findings == []


def test_the_released_client_verifies_it_and_its_audit_is_continued(node, stele, tmp_path):
    stele("query", "bank", "CREATE PROVABLE INDEX brief ON postings (amount)")
    post(stele, "d")
    stele("index", "drop", "bank", "postings", "brief")
    post(stele, "e")
    python(tree_of("25dc6615"), DATA.with_name("programs") / "reader.py", tmp_path)
    assert (tmp_path / "copy" / "replay.state").exists()
    post(stele, "f")
    audited = stele("audit", "bank", "--copy", tmp_path / "copy", "-o", "json").json
    assert audited["new_blocks"] == 3
    assert counts(audited) == counts(stele("verify", "bank", "-o", "json").json)
