"""A command replaces its own earlier output, but no file of another kind."""

import gzip
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.cli.process.exits import Exit
from stele.key_files.private_keys import encode_private_key

pytestmark = pytest.mark.system

COMMANDS = [
    "policy make {} -o",
    "policy update trust.policy -o",
    "receipt get {} t k -o",
    "receipt get {} t k --history -o",
    "receipt block {} 1 -o",
    "receipt query {} @query --cosigned --policy trust.policy -o",
    "attachment receipt {} t k query -o",
    "attachment get {} t k query -o - --receipt",
    "checkpoint cosign {} --policy trust.policy -o",
    "hold sign {} t HOLD --key-file ada.pem --name ada --yes -o",
    "erasure subject {} --table t --prefix k --reason asked --preview --plan-file",
    "cluster check --save",
]
OF_ANY_CONTENT = [
    "attachment get {} t k query -o",
    "verify answer.json --policy trust.policy --csv",
]


@pytest.fixture
def run(stele, ledger, policy, tmp_path, monkeypatch):
    """Runs a command line in a folder with files that must not be lost."""

    def run(line):
        return stele(*line.format(ledger).split())

    monkeypatch.chdir(tmp_path)
    Path("query").write_text("SELECT * FROM t")
    Path("key.pem").write_bytes(encode_private_key(Ed25519PrivateKey.generate()))
    for line in (
        'attachment put {} t k query --data {{"n":1}}',
        "receipt query {} @query --cosigned --policy trust.policy -o answer.json",
        "erasure export {} --list-file list.json",
        "export {} -o export.gz",
    ):
        done = run(line)
        assert done.code == 0, done.err
    return run


@pytest.mark.parametrize("command", COMMANDS + OF_ANY_CONTENT)
def test_an_output_replaces_only_its_own_kind(run, command):
    if "HOLD" in command:
        command = command.replace("HOLD", str(run("hold create {} t --reason case -o json").json["id"]))
    for name in ["key.pem", "list.json", "export.gz", *["query"] * (command not in OF_ANY_CONTENT)]:
        before = Path(name).read_bytes()
        refused = run(f"{command} {name}")
        assert (refused.code, Path(name).read_bytes()) == (Exit.ERROR, before), refused.err
        assert f"{name} exists and is" in refused.err
    Path("own").touch()
    for name in ("own", "own", "own.gz", "own.gz", "/dev/null"):
        done = run(f"{command} {name}")
        assert done.code == 0 or "not fit for production" in done.err, done.err
    assert Path("own").stat().st_size


def test_a_report_replaces_only_a_report(run):
    create = "report create {} --begin 2020-01-01 --signing-key-file ada.pem --file"
    before = Path("list.json").read_bytes()
    assert "is an erasure list" in run(f"{create} list").err
    assert (Path("list.json").read_bytes(), Path("list.html").exists()) == (before, False)
    assert [run(f"{create} own").code for _ in range(2)] == [0, 0]


def test_a_download_replaces_a_file_of_which_the_document_has_a_copy(run):
    Path("copy").write_bytes(Path("export.gz").read_bytes())
    assert run("attachment put {} t k export.gz").code == 0
    Path("export.gz").write_bytes(gzip.compress(b"newer"))
    assert run("attachment put {} t k export.gz").code == 0
    assert run("attachment get {} t k export.gz -o copy").code == 0
    assert gzip.decompress(Path("copy").read_bytes()) == b"newer"


@pytest.mark.extended
def test_a_policy_with_comments_is_updated_in_place(run, policy):
    policy.write_text(f"# Compared with the operators' keys.\n\n{policy.read_text()}")
    assert run("policy update trust.policy -o trust.policy").code == 0
