"""`stele-verify`: what it loads, its options, and files from strangers."""

import gzip
import json
import subprocess
import sys
from base64 import b64decode, b64encode
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from stele.cli.main import run
from stele.cli.offline.main import main
from tests.typescript.vectors.signatures import ADA, EVE
from tests.vectors.receipts import FOLDER, index
from tests.verify.test_timestamp_tokens import ROOT, Token

pytestmark = pytest.mark.system

LINES_MAX = 12_000
POLICY = "--policy", str(FOLDER / "policies/majority.policy")
PLAIN, SIGNED, ANSWER, BLOCK, SUM = (
    str(FOLDER / f"valid/{name}.json")
    for name in (
        "current-plain",
        "current-signed-by-two-authors",
        "cosigned-postgres",
        "block-seal",
        "statement-sum",
    )
)

PROGRAM = """
import json, sys
from stele.cli.offline.main import main

def loaded(commands):
    assert {main(each) for each in commands} == {0}
    return {name: getattr(each, "__file__", None) for name, each in sys.modules.items()}

print(json.dumps([loaded(each) for each in json.loads(sys.argv[1])]))
"""


@pytest.fixture
def stamped(tmp_path):
    """The arguments for a receipt with a timestamp of 2021, and its authority."""
    receipt = json.loads(Path(PLAIN).read_text())
    note = receipt["proof"]["checkpoint"]
    _, size, root, *_ = note.split("\n")
    token = b64encode(Token(text=note).encoded()).decode()
    head = {"size": int(size), "root": b64decode(root).hex(), "path": [], "note": note, "token": token}
    (tmp_path / "stamped.json").write_text(json.dumps(receipt | {"timestamp": head}))
    (tmp_path / "ca.pem").write_bytes(ROOT.certificate.public_bytes(Encoding.PEM))
    return [str(tmp_path / "stamped.json"), "--timestamp-ca-file", str(tmp_path / "ca.pem")]


@pytest.fixture
def both(capsys):
    """Runs both commands, which must agree."""

    def verify(*arguments):
        found = main([*arguments, *POLICY]), *capsys.readouterr()
        assert (run(["verify", *arguments, *POLICY]), *capsys.readouterr()) == found
        return found

    return verify


def test_it_loads_little_and_the_engine_only_for_a_statement(stamped):
    commands = [
        [str(FOLDER / each["file"]), "--policy", str(FOLDER / each["policy"])]
        for each in index()
        if each["verdict"] == "valid" and each["kind"] != "statement"
    ]
    steps = json.dumps([[*commands, [*stamped, *POLICY]], [[SUM, *POLICY]]])
    done = subprocess.run([sys.executable, "-c", PROGRAM, steps], capture_output=True, text=True, check=True)
    others, with_statement = json.loads(done.stdout.splitlines()[-1])
    ours = [Path(path) for name, path in others.items() if name.partition(".")[0] == "stele"]
    assert sum(each.read_text().count("\n") for each in ours) < LINES_MAX
    assert "stele.query" in with_statement.keys() - others.keys()
    assert not {"stele.client", "aiohttp", "cyclopts"} & with_statement.keys()


def test_as_a_module():
    forged = str(FOLDER / "invalid/current-other-data.json")
    done = subprocess.run([sys.executable, "-m", "stele.verify", forged, *POLICY], capture_output=True)
    assert (done.returncode, done.stdout) == (6, b"")


def test_options_work_or_are_refused(both, stamped, tmp_path):
    ada, eve = ("--signer", ADA.verifier_key()), ("--signer", EVE.verifier_key())
    saved = tmp_path / "rows.csv"
    for code, *arguments in (
        (0, SIGNED, *ada, "-o", "json"),
        (6, SIGNED, *ada, *eve),
        (0, SIGNED, *ada, *eve, "--signers-required", "1"),
        (1, SIGNED, *ada, "--signers-required", "0"),
        (2, SIGNED, "--signers-required", "1"),
        (6, PLAIN, *ada),
        (1, ANSWER, *ada),
        (1, BLOCK, *ada),
        (0, *stamped, "--before", "2022-01-01T00:00:00Z"),
        (6, *stamped, "--before", "2020-01-01T00:00:00Z"),
        (1, *stamped, "--before", "today"),
        (6, PLAIN, *stamped[1:], "--before", "2022-01-01T00:00:00Z"),
        (1, ANSWER, *stamped[1:]),
        (2, PLAIN, "--before", "2022-01-01T00:00:00Z"),
        (2, PLAIN, "--accept-text-timestamp"),
        (1, PLAIN, "--attachment", PLAIN),
        (1, PLAIN, "--csv", str(saved)),
        (6, ANSWER, "--ledger", "other", "--csv", str(saved)),
    ):
        assert both(*arguments)[0] == code, arguments
    assert not saved.exists()
    assert both(ANSWER, "--ledger", "registry", "--csv", str(saved))[0] == 0
    assert "7.25" in saved.read_text()
    assert "no timestamp" in both(PLAIN, *stamped[1:])[2]
    assert {main([PLAIN]), main([PLAIN, *POLICY, *POLICY]), main([PLAIN, *POLICY, "--key", "k"])} == {2}


def test_compressed_files_and_other_encodings(both, tmp_path):
    text, path = Path(PLAIN).read_text(), tmp_path / "receipt.json"
    for data in (gzip.compress(text.encode()), text.encode("utf-16")):
        path.write_bytes(data)
        assert both(str(path))[0] == 0


def test_hostile_files(capsys, tmp_path, monkeypatch):
    monkeypatch.setattr("stele.cli.offline.checks.ANSWER_RECEIPT_SIZE_BYTES_MAX", 1 << 20)
    path, deep = tmp_path / "receipt.json", b"[" * 100_000 + b"]" * 100_000
    plain, answer, total = (Path(each).read_bytes() for each in (PLAIN, ANSWER, SUM))
    forged = rb"\u001b[2J\u202e\nresult verified"
    for data in (
        b"",
        b"\xff\x00",
        deep,
        plain + b" " * (1 << 20),
        gzip.compress(b" " * (2 << 20)),
        gzip.compress(plain)[:-9],
        plain.replace(b'"n":3', b'"n":' + deep),
        plain.replace(b'"n":3', b'"n":' + b"9" * 5_000),
        answer.replace(b'"7.25"', deep),
        total.replace(b'"6.75"', deep),
        total.replace(b'["eve"]', deep),
        plain.replace(b'"kind"', b'"' + forged + b'":1,"kind"', 1),
        plain.replace(b'"leaf":{', b'"leaf":{"' + forged + b'":1,', 1),
        plain.replace(b"cluster/registry", forged, 1),
        answer.replace(b"cluster/registry", rb"\ud800", 1),
    ):
        path.write_bytes(data)
        for arguments in ([str(path), *POLICY], [PLAIN, "--policy", str(path)]):
            code, (out, err) = main(arguments), capsys.readouterr()
            assert (code in (1, 6), out) == (True, ""), data[:80]
            assert err.removesuffix("\n").isprintable(), err
    assert main([str(tmp_path), *POLICY]) == 1
    for each in (ANSWER, str(FOLDER / "valid/current-unusual-json.json")):
        assert main([each, *POLICY]) == 0
        assert "\x1b" not in capsys.readouterr().out
