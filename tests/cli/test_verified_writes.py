"""--verify and --receipt on the commands that write."""

import json

import pytest

from stele.client import BlockingLedger, Unavailable


@pytest.mark.parametrize(
    "words", [("put", "k", '{"n":2}'), ("add", "{}"), ("update", "k", "--add", "n=1"), ("delete", "k")]
)
def test_a_write_saves_a_receipt_that_verifies(words, stele, ledger, policy, tmp_path):
    file = tmp_path / "receipt.json"
    stele("document", "put", ledger, "t", "k", '{"n":1}')
    done = stele(
        "document", words[0], ledger, "t", *words[1:], "--policy", policy, "--receipt", file, "-o", "json"
    )
    assert done.code == 0, done.err
    assert json.loads(file.read_bytes())["version"] == done.json["version"]
    assert stele("verify", file, "--policy", policy).code == 0


def test_a_transaction_is_verified_on_first_use(stele, ledger, tmp_path):
    file = tmp_path / "transaction.json"
    file.write_text('{"operations": [{"op": "put", "table": "t", "key": "k", "data": {}}]}')
    done = stele("transact", ledger, file, "--verify")
    assert (done.code, "verified against" in done.err) == (0, True)


def test_a_receipt_that_cannot_be_saved(stele, ledger, tmp_path):
    other = tmp_path / "notes.txt"
    other.write_text("mine")
    assert stele("document", "put", ledger, "t", "k", "{}", "--receipt", other).code == 1
    assert stele("document", "get", ledger, "t", "k").code == 3
    done = stele("document", "put", ledger, "t", "k", "{}", "--receipt", tmp_path / "no" / "such")
    assert (done.code, "committed" in done.err) == (1, True)


def test_an_outage_after_the_commit_invites_no_new_write(stele, ledger, monkeypatch):
    async def fail(*_):
        raise Unavailable("no leader")

    with monkeypatch.context() as patch:
        patch.setattr("stele.client.proofs.reads.ProvedReads.admit_covering", fail)
        done = stele("document", "put", ledger, "t", "k", "{}", "--verify")
    assert done.code == 1
    key = done.err.partition("idempotency key ")[2].partition(". ")[0]
    again = stele(
        "document", "put", ledger, "t", "k", "{}", "--verify", "--idempotency-key", key, "-o", "json"
    )
    assert (again.code, again.json["version"]) == (0, 0)


def test_an_interruption_after_the_commit_is_not_silent(stele, ledger, monkeypatch):
    def interrupted(*given, **options):
        put(*given, **options)
        raise KeyboardInterrupt

    put, said = BlockingLedger.put, []
    monkeypatch.setattr(BlockingLedger, "put", interrupted)
    monkeypatch.setattr("stele.cli.data.verified_writes.complain", said.append)
    with pytest.raises(KeyboardInterrupt):
        stele("document", "put", ledger, "t", "k", "{}", "--verify")
    assert len(said) == 1
    assert stele("document", "history", ledger, "t", "k").code == 0
