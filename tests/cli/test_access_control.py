"""Tokens and grants from the command line, and what an auditor can do without reading contents."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.cli.main import app as steled
from tests.cli.conftest import Stele
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

SECRET = "what only readers may see"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for path in ("", "/tables/t", "/tables/t/documents/a"):
        body = {"text": SECRET} if "documents" in path else None
        assert served.send(served.admin, "PUT", f"/v1/ledgers/cars{path}", body).status == 201
    yield served
    served.stop()


def token_on_host(node: Guarded, file: Path) -> object:
    """Run `steled token`, and return its exit code."""
    config = node.config
    settings = {
        "node-id": config.node_id,
        "data-dir": config.data_dir,
        "log-key-file": config.log_key_file,
        "http-port": config.http_port,
    }
    options = [f"--{name}={value}" for name, value in settings.items()]
    return steled(["token", *options, "--insecure", f"--output={file}"])


@pytest.fixture
def stele(node: Guarded, alone: Stele, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Stele:
    """An administrator's command, whose token was made on the node's host."""
    file = tmp_path / "admin.token"
    assert token_on_host(node, file) == 0
    assert file.stat().st_mode & 0o777 == 0o600
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("STELE_TOKEN_FILE", str(file))
    return alone


def test_a_principal_is_let_in_and_out(stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made = stele("token", "create", "loader")
    assert made.code == 0
    assert "stele grant add loader" in made.err
    granted = stele("grant", "add", "loader", "writer", "--ledger", "cars", "-o", "json")
    assert granted.json == {"principal": "loader", "role": "writer", "ledger": "cars"}
    (listed,) = [each for each in stele("token", "list", "-o", "json").json if each["principal"] == "loader"]
    assert listed["id"] in made.out
    assert made.out.strip() not in json.dumps(listed)

    admin = tmp_path / "admin.token"
    monkeypatch.delenv("STELE_TOKEN_FILE")
    denied = stele("whoami")
    assert denied.code == 7
    assert "send a valid API token" in denied.err
    monkeypatch.setenv("STELE_TOKEN", made.out)
    assert stele("whoami", "-o", "json").json["grants"] == [granted.json]
    assert stele("document", "put", "cars", "t", "b", "{}").code == 0
    denied = stele("document", "get", "cars", "t", "b")
    assert denied.code == 7
    assert "'read'" in denied.err

    assert stele("token", "revoke", listed["id"], "--token-file", admin).code == 0
    assert stele("whoami").code == 7
    assert stele("grant", "remove", "loader", "writer", "--ledger", "cars", "--token-file", admin).code == 0
    assert stele("grant", "remove", "loader", "writer", "--ledger", "cars", "--token-file", admin).code == 3


def test_a_token_is_taken_from_private_files_only(stele: Stele, tmp_path: Path) -> None:
    secret = (tmp_path / "admin.token").read_text()
    (tmp_path / "open.token").write_text(secret)
    (tmp_path / "open.token").chmod(0o644)
    refused = stele("whoami", "--token-file", tmp_path / "open.token")
    assert (refused.code, refused.out) == (1, "")
    assert "chmod 600" in refused.err
    (tmp_path / "open.token").write_text(secret, encoding="utf-16")  # As PowerShell's > does.
    (tmp_path / "open.token").chmod(0o600)
    assert stele("whoami", "--token-file", tmp_path / "open.token").code == 0
    (tmp_path / "admin.token").write_text(f"{secret[:-9]}\n")
    refused = stele("whoami")
    assert refused.code == 1
    assert secret[25:40] not in refused.err


def test_an_auditor_proves_what_it_may_not_read(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STELE_OUTPUT", "json")
    assert stele("token", "create", "auditor", "-o", tmp_path / "auditor.token").code == 0
    assert stele("grant", "add", "auditor", "auditor", "--ledger", "cars").code == 0
    monkeypatch.setenv("STELE_TOKEN_FILE", str(tmp_path / "auditor.token"))

    policy, receipt = tmp_path / "trust.policy", tmp_path / "receipt.json"
    made = stele("policy", "make", "cars", "--output", policy)
    assert made.code == 0, made.err
    verified = stele("verify", "cars", "--policy", policy)
    assert verified.code == 0, verified.err
    withheld = verified.json["withheld"]
    assert verified.json["result"] == f"verified, except for the contents of {withheld} revisions"
    audited = stele("audit", "cars", "--copy", tmp_path / "copy", "--policy", policy)
    assert audited.code == 0, audited.err
    assert audited.json["result"] == f"holds, except for the contents of {withheld} revisions"
    reported = stele("report", "create", "cars", "--begin", "2026-01-01", "--file", tmp_path / "report")
    assert (reported.code, "except for the contents" in reported.err) == (0, True)
    assert "<strong>Verified, without reading contents" in (tmp_path / "report.html").read_text()
    assert "warning: the contents" not in verified.err
    export = tmp_path / "export"
    refused = stele("export", "cars", "-o", export)
    assert (refused.code, "--without-contents" in refused.err, export.exists()) == (7, True, False)
    assert stele("export", "cars", "--to", verified.json["size"]).code == 7
    exported = stele("export", "cars", "-o", export, "--without-contents")
    assert (exported.code, "warning" in exported.err) == (0, False), exported.err
    check = "verify", "--file", export, "--policy", policy
    assert (stele(*check).code, stele(*check, "--without-contents").json["withheld"]) == (1, withheld)

    assert stele("receipt", "get", "cars", "t", "a", "--policy", policy).code == 7
    for arguments in (["get", "cars", "t", "a", "--without-data"], ["block", "cars", 2]):
        got = stele("receipt", *arguments, "--policy", policy, "--output", receipt)
        assert got.code == 0, got.err
        assert SECRET not in receipt.read_text()
        checked = stele("verify", receipt, "--policy", policy)
        assert checked.json["result"] == "verified"
    got = stele("receipt", "get", "cars", "t", "nothing", "--without-data", "--policy", policy)
    assert json.loads(got.out)["kind"] == "absence"


def test_a_new_token_replaces_only_one_of_its_principal(stele: Stele, tmp_path: Path) -> None:
    file, other = tmp_path / "mover.token", tmp_path / "ca.pem"
    other.write_text("a certificate")
    assert stele("token", "create", "mover", "-o", other).code == 2
    assert other.read_text() == "a certificate"
    assert [stele("token", "create", each, "-o", file).code for each in ("mover", "mover", "else")] == [
        0,
        0,
        2,
    ]


@pytest.mark.parametrize("name", ["absent/a.token", "."])
def test_no_token_is_made_for_a_file_that_cannot_be_written(
    stele: Stele, node: Guarded, tmp_path: Path, name: str
) -> None:
    before = stele("token", "list").out
    assert stele("token", "create", "nobody", "-o", tmp_path / name).code == 1
    assert token_on_host(node, tmp_path / name) == 1
    assert stele("token", "list").out == before


def test_a_command_that_may_not_prove_its_change_makes_none(stele: Stele, tmp_path: Path) -> None:
    assert stele("table", "create", "cars", "own").code == 0
    assert stele("document", "put", "cars", "own", "a", "{}").code == 0
    key = stele("ledger", "show", "cars", "-o", "json").json["verifier_key"]
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text(stele("token", "create", "owner").out)
    assert stele("grant", "add", "owner", "admin", "--ledger", "cars", "--table", "own").code == 0
    owner = "--token-file", tmp_path / "token", "--verifier-key", key, "-o", "json"
    held = stele("hold", "create", "cars", "own", "--reason", "a case", *owner)
    assert held.code == 0, held.err
    for command in (
        ("hold", "release", "cars", "own", held.json["id"], "--yes"),
        ("retention", "set", "cars", "own", "--keep-days", "0", "--erase-after-days", "9", "--yes"),
    ):
        done = stele(*command, *owner)
        assert done.code == 0, done.err
    erase = "erasure", "create", "cars", "own", "a", "--all", "--reason", "asked for", *owner
    assert stele(*erase).code == 7
    assert stele("document", "get", "cars", "own", "a").code == 0
    assert stele("grant", "add", "owner", "auditor", "--ledger", "cars").code == 0
    assert stele(*erase).code == 0
    assert stele("document", "get", "cars", "own", "a").code == 3
