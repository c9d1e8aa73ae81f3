"""Commands that are given a policy: they verify what they show, or say that they cannot."""

from __future__ import annotations

import json
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client.transport.response import Answer
from stele.client.trust import making
from stele.format.cosignature import Cosigner
from stele.wire.cluster import ClusterKeys
from tests.cli.conftest import Stele
from tests.client.conftest import url_of
from tests.cluster.cluster import Cluster

pytestmark = pytest.mark.system

TRUTH, LIE = b"Ada", b"Eve"


@pytest.fixture
def liar(single: Cluster) -> Iterator[str]:
    """The address of a server that answers as the node does, with another name in its documents."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            try:
                with urllib.request.urlopen(url_of(single) + self.path, timeout=60) as answer:  # noqa: S310
                    status, headers, body = answer.status, answer.headers, answer.read()
            except urllib.error.HTTPError as error:
                status, headers, body = error.code, error.headers, error.read()
            body = body.replace(TRUTH, LIE)
            self.send_response(status)
            for name in ("Content-Type", "Stele-Ledger-Id"):
                if name in headers:
                    self.send_header(name, headers[name])
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    thread.join()
    server.server_close()


def test_a_lie_about_blocks_and_transactions_is_noticed(
    stele: Stele, ledger: str, policy: Path, liar: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    stele("document", "put", ledger, "t", "old", "{}")
    erasure = stele(
        "erasure", "create", ledger, "t", "old", "--all", "--reason", "for Ada", "-o", "json"
    ).json
    written = stele("document", "put", ledger, "t", "k", '{"owner":"Ada"}', "-o", "json").json
    seq, tx = written["seq"], written["tx"]
    commands = {
        "show": ("block", "show", ledger, seq),
        "list": ("block", "list", ledger, "-o", "json"),
        "tail": ("block", "list", ledger, "--from", seq, "--limit", 1, "-o", "json"),
        "erasure": ("erasure", "show", ledger, erasure["seq"]),
        "export": ("export", ledger),
        "part": ("export", ledger, "--from", seq, "--to", seq + 1),
    }
    for command in commands.values():
        told = stele(*command, "--policy", policy)
        assert (told.code, told.err) == (0, ""), told.err
        assert "Ada" in told.out
    listed = stele("block", "list", ledger, "-o", "json", "--policy", policy).json
    assert [block["header"]["seq"] for block in listed] == list(range(len(listed)))
    assert stele("transaction", "show", ledger, tx, "--policy", policy).code == 0

    monkeypatch.setenv("STELE_ENDPOINTS", liar)
    for command in commands.values():
        assert stele(*command).code == 0
        lied = stele(*command, "--policy", policy)
        assert lied.code == 6, (command, lied)
        assert "VERIFICATION FAILED" in lied.err


def test_what_cannot_be_proved_is_refused_when_proofs_are_asked_for(
    stele: Stele, ledger: str, policy: Path
) -> None:
    stele("document", "put", ledger, "t", "k", "{}")
    for command in (
        ("document", "list", ledger, "t"),
        ("table", "list", ledger),
        ("table", "show", ledger, "t"),
        ("transaction", "show", ledger, "0" * 32),
        ("approval", "show", ledger, "0" * 32),
    ):
        refused = stele(*command, "--policy", policy)
        assert (refused.code, refused.out) == (2, ""), command
        assert "--unverified" in refused.err
        accepted = stele(*command, "--policy", policy, "--unverified")
        assert accepted.code == 0, accepted.err
        assert accepted.out == stele(*command).out
    for shown in (["list"], ["show", ledger]):
        assert stele("ledger", *shown, "--policy", policy).code == 2
        assert stele("ledger", *shown, "--policy", policy, "--unverified").code == 0


def test_an_export_is_checked_against_the_policy(
    stele: Stele, ledger: str, policy: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stele("document", "put", ledger, "t", "k", '{"n":1}')
    export, unsigned = tmp_path / "x.ndjson", tmp_path / "unsigned.ndjson"
    assert stele("export", ledger, "-o", export, "--policy", policy).code == 0
    head, *blocks = export.read_text(encoding="utf-8").splitlines(keepends=True)
    without = json.loads(head)
    without["checkpoint"] = without["checkpoint"].partition("\u2014")[0]
    unsigned.write_text(json.dumps(without) + "\n" + "".join(blocks), encoding="utf-8")
    assert stele("verify", "--file", unsigned).code == 0

    verified = stele("verify", "--file", export, "--policy", policy, "-o", "json")
    assert (verified.code, verified.json["result"]) == (0, "verified"), verified.err
    assert stele("verify", "--file", unsigned, "--policy", policy).code == 6
    assert stele("verify", "--file", export, "--policy", tmp_path / "missing").code == 1
    key = stele("ledger", "show", ledger, "-o", "json").json["verifier_key"]
    both = stele("verify", "--file", export, "--policy", policy, "--key", key)
    assert (both.code, "either --policy or --key" in both.err) == (2, True)
    monkeypatch.setenv("STELE_POLICY", str(policy))
    assert stele("verify", "--file", export).code == 0
    assert stele("verify", "--file", unsigned).code == 6


def test_answers_to_queries_are_verified_unless_that_is_declined(
    stele: Stele, ledger: str, policy: Path, tmp_path: Path
) -> None:
    for key, name in (("a", "Ada"), ("b", "Alan")):
        stele("document", "put", ledger, "t", key, json.dumps({"name": name}))
    count = ("query", ledger, "SELECT COUNT(*) AS n FROM t", "-o", "json")
    for trust in (["--verify"], ["--policy", policy], ["--policy", policy, "--unverified"]):
        assert stele(*count, *trust).json == [{"n": 2}]
    past = "SELECT * FROM t AS OF SEQ 2"
    assert "cannot be verified" in stele("query", ledger, past, "--policy", policy).err
    assert stele("query", ledger, past, "--policy", policy, "--unverified").code == 0
    delete = ("query", ledger, "DELETE FROM t BY id WHERE id = 'a' RETURNING name", "--policy", policy)
    assert stele(*delete).code == 2
    assert len(stele(*delete, "--unverified", "-o", "json").json) == 1

    script = tmp_path / "s.sql"
    script.write_text("SELECT name FROM t;\nEXPLAIN SELECT name FROM t;\nBEGIN;")
    refused = stele("shell", ledger, "-f", script, "--policy", policy)
    assert (refused.code, refused.out.split()) == (2, ["name", "Alan", "step", "SCAN", "t"])
    assert "line 3: reads in a transaction have no proofs" in refused.err


def test_a_policy_waits_for_the_key_of_a_new_voter(
    stele: Stele, ledger: str, policy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    decode, asked = Answer.decode, []

    def recorded_late(answer: Answer, kind: type) -> object:
        found = decode(answer, kind)
        if kind is not ClusterKeys:
            return found
        asked.append(answer)
        return msgspec.structs.replace(found, replicas=[]) if len(asked) < 3 else found

    monkeypatch.setattr(Answer, "decode", recorded_late)
    monkeypatch.setattr(making, "FOLLOW_KEYS_PAUSE_S", 0.0)
    made = stele("policy", "make", ledger)
    assert (made.code, made.out) == (0, policy.read_text())
    monkeypatch.setattr(making, "FOLLOW_KEYS_TIMEOUT_S", 0.0)
    asked.clear()
    late = stele("policy", "make", ledger)
    assert (late.code, "n0: no key is recorded" in late.err) == (5, True)


def test_a_policy_whose_only_cosigner_is_no_replica_is_updated(
    stele: Stele, ledger: str, policy: Path
) -> None:
    log = policy.read_text().partition("\n")[0]
    witness = Cosigner("witness.example/w1", Ed25519PrivateKey.generate()).verifier_key()
    text = f"{log}\nwitness w1 {witness} http://127.0.0.1:9\nquorum w1\n"
    policy.write_text(text)
    updated = stele("policy", "update", policy)
    assert (updated.code, updated.out) == (0, text), updated.err


def test_what_a_policy_has_seen_elsewhere_can_be_forgotten(
    stele: Stele, ledger: str, policy: Path, single: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As of a cluster that was restored on other hosts, and has less than it once showed."""
    stele("document", "put", ledger, "t", "a", "{}")
    assert stele("document", "get", ledger, "t", "a", "--policy", policy).code == 0
    elsewhere = ("--endpoints", url_of(single).replace("127.0.0.1", "localhost"))
    assert stele("checkpoint", "forget", ledger, *elsewhere).code == 3
    assert stele("checkpoint", "forget", ledger, *elsewhere, "--policy", policy).code == 0
    assert stele("document", "get", ledger, "t", "a", "--policy", policy).code == 0
    key = policy.read_text().split()[1]
    monkeypatch.setenv("STELE_POLICY", str(policy))
    assert stele("checkpoint", "forget", ledger, *elsewhere, "--verifier-key", key).code == 0


def test_readable_output_names_what_was_trusted(
    stele: Stele, ledger: str, policy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stele("document", "put", ledger, "t", "a", "{}")
    get = ("document", "get", ledger, "t", "a")
    for read in get, ("document", "history", ledger, "t", "a"), ("query", ledger, "SELECT * FROM t"):
        plain, verified = stele(*read), stele(*read, "--policy", policy)
        assert "verified" not in plain.err + verified.out
        assert f"verified against the policy {policy}" in verified.err
    assert stele(*get, "--policy", policy, "-o", "json").err == ""
    piped = stele(*get, "--proof")
    assert ("first use" in piped.err, "policy" in piped.err, "proof" in piped.out) == (True, False, True)
    monkeypatch.setattr("stele.cli.terminal.output.Printer.is_narrow", True)
    assert "proof" not in stele(*get, "--proof").out
    assert stele("policy", "make", ledger, "--required", "9").code == 2
