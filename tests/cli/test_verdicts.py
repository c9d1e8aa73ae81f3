"""Exit code 6 is for evidence of alteration, and its message names what was altered."""

import re
import shutil
import sqlite3

import pytest
from obstore.exceptions import GenericError

from stele.common.system import lock_file
from stele.common.temporary_database import file_errors
from stele.format.limits import JSON_DEPTH_MAX
from tests.client.log import Log

pytestmark = pytest.mark.system

DOCUMENT = "version 0 of 'I1' in table 't'"


@pytest.fixture
def export(stele, ledger, policy, tmp_path):
    assert stele("document", "put", ledger, "t", "I1", '{"n":1}', "--policy", policy).code == 0
    assert stele("export", ledger, "-o", tmp_path / "export", "--policy", policy).code == 0
    return tmp_path / "export"


def change(path, pattern, replacement):
    text, count = re.subn(pattern, replacement, path.read_text(), count=1)
    assert count
    path.write_text(text)


@pytest.mark.usefixtures("export")
def test_a_damaged_copy_does_not_accuse_the_cluster(stele, ledger, policy, tmp_path, caplog):
    def audit(folder, *more):
        return stele("audit", ledger, "--copy", folder, "--policy", policy, *more)

    good = tmp_path / "good"
    assert audit(good).code == 0
    with lock_file(good / "lock"):
        assert "another audit" in audit(good).err
    damages = [
        ("journal.ndjson", r"(.*\n){2}\Z", ""),
        ("journal.ndjson", r"\n.*", ""),
        ("journal.ndjson", '"n":1', '"n":7'),
        ("checkpoint.note", "(?s).*", ""),
        ("journal.ndjson", r',"salt":"\w+","data":{"n":1}', ""),
    ]
    for number, (name, *damage) in enumerate(damages):
        copy = shutil.copytree(good, tmp_path / f"copy{number}")
        change(copy / name, *damage)
        done = audit(copy)
        assert done.code == 6
        assert f"own copy in {copy}" in done.err
    assert DOCUMENT in audit(copy, "--from-start").err + caplog.text
    assert "warning" in audit(copy).err
    (tmp_path / "new").mkdir()
    shutil.copy(copy / "checkpoints.json", tmp_path / "new")
    assert audit(tmp_path / "new", "-o", "json").json["result"] == "holds"


def test_an_altered_file_is_named_with_its_document(stele, ledger, policy, export, tmp_path):
    receipt = tmp_path / "receipt.json"
    assert stele("receipt", "get", ledger, "t", "I1", "-o", receipt, "--policy", policy).code == 0
    for kind, *arguments in (("export", "--file", export), ("receipt", receipt)):
        change(arguments[-1], '"n": ?1', '"n":7')
        done = stele("verify", *arguments, "--policy", policy)
        assert done.code == 6
        assert f"the {kind} {arguments[-1]} was altered" in done.err
        assert DOCUMENT in done.err


def test_a_partial_export_is_not_a_forgery(stele, ledger, policy, export):
    for part in ("--to=1", "--from=2"):
        export.unlink()
        assert stele("export", ledger, part, "-o", export, "--policy", policy).code == 0
        done = stele("verify", "--file", export, "--policy", policy)
        assert (done.code, "altered" in done.err) == (1, False)


def test_an_export_of_other_keys_needs_the_policy_of_its_time(stele, export):
    done = stele("verify", "--file", export, "--key", Log().key.verifier_key())
    assert done.code == 6
    assert "when it was made" in done.err
    assert not re.search("policy update|altered", done.err)


def test_a_full_temporary_folder_does_not_blame_the_export(stele, export, monkeypatch):
    def full():
        with file_errors("the state"):
            raise sqlite3.OperationalError("database or disk is full")

    monkeypatch.setattr("stele.journal.verifying.spilled_store", full)
    done = stele("verify", "--file", export)
    assert (done.code, "TMPDIR" in done.err, "cannot read" in done.err) == (1, True, False)


def test_the_deepest_document_with_an_escape_is_genuine(stele, ledger, policy, export):
    document = '{"a":' * JSON_DEPTH_MAX + r'"\u0001"' + "}" * JSON_DEPTH_MAX
    assert stele("document", "put", ledger, "t", "deep", document).code == 0
    assert stele("verify", ledger, "--policy", policy).code == 0
    assert stele("export", ledger, "-o", export, "--policy", policy).code == 0
    assert stele("verify", "--file", export, "--policy", policy).code == 0
    change(export, '"data":{"a"', r'"d\\u0061ta":{},"data":{"a"')
    assert stele("verify", "--file", export, "--policy", policy).code == 6


def test_an_archived_backup_is_not_damaged(stele, tmp_path, monkeypatch):
    def archived(*_):
        raise GenericError("<Code>BlobArchived</Code>")

    assert stele("backup", "create", tmp_path / "place").code == 0
    monkeypatch.setattr("stele.backup.repository.read_pieces", archived)
    done = stele("backup", "verify", tmp_path / "place")
    assert (done.code, "archived" in done.err) == (1, True)
