"""stele erasure subject, approve, export and repeat, against real nodes."""

from __future__ import annotations

import io
import shutil
import sys
import time

import pytest

from chaos.checkers.traces import files_with
from node.upkeep.backdating import Backdating
from node.upkeep.clocks import Clocks
from node.upkeep.recovery import recover
from stele.cli.erasures import subjects
from stele.client import BlockingClient, Gone
from tests.client.conftest import url_of
from tests.cluster.files import unique_text
from tests.node.guarded import DAY_US, Guarded
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

ERIKA = ("--where", "patient = ?", "--parameter", "Erika", "--reason", "asked for", "-o", "json")
NOW = ("--yes", "--no-wait")


@pytest.fixture
def books(single, ledger):
    with BlockingClient(url_of(single)) as client:
        yield client.ledger(ledger)


def outcomes(done):
    return sorted((each["key"], each["versions"], each["outcome"]) for each in done.json)


def answer(monkeypatch, text):
    terminal = io.StringIO(text)
    terminal.isatty = lambda: True
    monkeypatch.setattr(sys, "stdin", terminal)


def test_preview_confirmation_hold_and_list(stele, books, policy, tmp_path, monkeypatch):
    for key in ("a", "held"):
        books.put("t", key, {"patient": "Erika"})
    books.delete("t", "a")
    hold = books.place_hold("t", key="held", reason="lawsuit")
    listed, pending = tmp_path / "erika.json", tmp_path / "erika.json.pending"
    command = "erasure", "subject", books.name, *ERIKA, "--list-file", listed, "--policy", policy

    assert outcomes(stele(*command, "--preview")) == [("a", "0-1", "erase"), ("held", "0", "keep: hold")]
    assert stele(*command).code == 2
    answer(monkeypatch, "n\n")
    assert stele(*command).code == 1
    assert books.erasure_list().erased == []
    assert not listed.exists()

    answer(monkeypatch, "y\n")
    done = stele(*command, "--no-wait")
    assert (done.code, outcomes(done)) == (8, [("a", "0-1", "erased"), ("held", "0", "kept: hold")])
    assert stele("verify", listed, "--policy", policy, "-o", "json").json == done.json
    assert b"Erika" not in listed.read_bytes() + pending.read_bytes()
    other = "erasure", "subject", books.name, "--reason", "r", "--prefix", "x", *NOW, "--list-file"
    assert stele(*other, listed).code == 4
    assert stele(*other, tmp_path / "x.json").code == 3

    books.release_hold("t", hold.id)
    for _ in range(2):
        done = stele(*command, *NOW)
        assert (done.code, outcomes(done)) == (0, [("a", "0-1", "erased"), ("held", "0", "erased")])
        assert not pending.exists()
    listed.write_bytes(listed.read_bytes().replace(b'"key":"a"', b'"key":"b"'))
    assert stele("verify", listed, "--policy", policy).code == 6
    assert stele("erasure", "repeat", books.name, listed, "--policy", policy, *NOW).code == 6


def test_a_write_during_the_question_is_shown_and_asked_for(stele, books, tmp_path, monkeypatch):
    books.put("t", "a", {"patient": "Erika"})
    shown = []

    def agree(lines, question, otherwise):
        shown.append(list(lines))
        if len(shown) == 1:
            books.put("t", "b", {"patient": "Erika"})
        return True

    monkeypatch.setattr(subjects, "is_agreed", agree)
    done = stele("erasure", "subject", books.name, *ERIKA, "--no-wait", "--list-file", tmp_path / "l.json")
    assert (done.code, outcomes(done)) == (0, [("a", "0", "erased"), ("b", "0", "erased")])
    assert [len(each) for each in shown] == [1, 2]


def test_approvers_sign_a_plan_with_one_command_each(stele, books, tmp_path):
    for key in "ab":
        books.put("t", key, {"patient": "Erika"})
    people = {name: ("--sign-as", name, "--key-file", tmp_path / f"{name}.pem") for name in ("ada", "bob")}
    keys = [
        f"--approver={stele('approval', 'key', *each, '-o', 'json').json['key']}" for each in people.values()
    ]
    assert stele("approval", "require", books.name, "t", "erase", *keys).code == 0
    command, plan = ("erasure", "subject", books.name, *ERIKA), tmp_path / "plan.json"
    assert {each["outcome"] for each in stele(*command, "--preview", "--plan-file", plan).json} == {
        "erase if approved"
    }
    command += (*NOW, "--list-file", tmp_path / "l.json")
    for name, author in people.items():
        assert stele(*command).code == 8
        assert (
            stele("erasure", "approve", plan, *author, "--yes", "--approval-file", tmp_path / name).code == 0
        )
        command += ("--approval", tmp_path / name)
    done = stele(*command)
    assert (done.code, outcomes(done)) == (0, [("a", "0", "erased"), ("b", "0", "erased")])
    assert stele("verify", books.name).code == 0


def test_a_missing_role_is_an_error_and_erases_nothing(alone, tmp_path, monkeypatch):
    with (
        Guarded(tmp_path, {"access_control": True}) as node,
        BlockingClient(node.url, token=node.admin) as client,
    ):
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        client.create_ledger("l")
        for table in "tu":
            client.ledger("l").create_table(table)
            client.ledger("l").put(table, "p-1", {"patient": "Erika"})

        def run(token, *selection):
            monkeypatch.setenv("STELE_TOKEN", token)
            return alone("erasure", "subject", "l", *selection, *NOW, "--list-file", tmp_path / "l.json")

        by_prefix = "--prefix", "p-", "--reason", "r", "-o", "json"
        assert run(node.token("narrow", "eraser", ledger="l", table="t"), *by_prefix).code == 7
        refused = run(node.token("narrow", "auditor", ledger="l"), *by_prefix)
        assert (refused.code, "u@" in refused.err) == (7, True)
        (tmp_path / "l.json.pending").unlink()
        node.token("wide", "reader", ledger="l", table="t")
        eraser = node.token("wide", "eraser", ledger="l")
        refused = run(eraser, *ERIKA)
        assert (refused.code, "u@" in refused.err) == (7, True)
        assert client.ledger("l").erasure_list().erased == []
        assert len(run(node.token("blind", "eraser", ledger="l"), *by_prefix).json) == 2


def test_after_a_restore_one_command_repeats_the_erasures(alone, tmp_path, monkeypatch):
    secret, staying = unique_text(), unique_text()
    first, second = tmp_path / "first", tmp_path / "second"
    first.mkdir()
    second.mkdir()
    lists = tmp_path / "subject.json", tmp_path / "period.json"
    with ServedNode(first) as node, BlockingClient(node.url) as client:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        client.create_ledger("l")
        books = client.ledger("l")
        books.create_table("t")
        for key in ("deleted", "changed"):
            books.with_context({"for": secret}).put("t", key, {"patient": "Erika", "text": secret})
        books.delete("t", "deleted")
        books.attach("t", "scanned", io.BytesIO(secret.encode()), name="scan", data={"patient": "Erika"})
        books.put("t", "single", {"text": secret})
        books.put("t", "other", {"text": staying})
        assert alone("policy", "make", "l", "-o", tmp_path / "old.policy").code == 0
        assert alone("backup", "create", tmp_path / "backups").code == 0

        books.put("t", "changed", {"patient": "Erika", "lost": True})
        books.create_table("later")
        for table in ("t", "later"):
            books.put(table, "new", {"patient": "Erika"})
        single = books.erase("t", "single", "all", reason="by itself")
        assert alone("erasure", "export", "l", "--from-seq", single.seq, "--list-file", lists[1]).code == 0
        preview = alone("erasure", "subject", "l", *ERIKA, "--preview").json
        assert [each["key"] for each in preview if each["attachments"]] == ["scanned"]
        assert alone("erasure", "subject", "l", *ERIKA, "--yes", "--list-file", lists[0]).code == 0
        assert files_with(node.config.data_dir, secret.encode()) == []

    restored = alone("backup", "restore", tmp_path / "backups", second / "data")
    assert "stele erasure repeat" in restored.err
    assert files_with(second / "data", secret.encode())
    shutil.copy(first / "log-key.pem", second)
    node = ServedNode(second, {"node_id": "n1"})
    recover(node.config, "a drill", lambda: None)
    with node, BlockingClient(node.url) as client:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        books = client.ledger("l")
        for key in ("changed", "new"):
            books.put("t", key, {"patient": "Max"})
        assert "stele erasure repeat" in alone("erasure", "export", "l", "--list-file", lists[1]).err
        command = "erasure", "repeat", "l", *lists, "--yes"
        assert alone(*command).code == 2
        assert books.query("SELECT * FROM _stele_attachments")
        for _ in range(2):
            done = alone(*command, "--list-policy", tmp_path / "old.policy")
            assert done.code == 0, done.err
            assert "2 listed versions stay" in done.err
        assert alone("erasure", "export", "l", "--list-file", tmp_path / "another.json").code == 0
        assert files_with(second / "data", secret.encode()) == []
        assert files_with(second / "data", staying.encode())
        assert books.query("SELECT * FROM _stele_attachments") == []
        assert [books.get("t", key).data for key in ("changed", "new")] == [{"patient": "Max"}] * 2
        with pytest.raises(Gone):
            books.get("t", "changed", version=0)


def test_an_imported_ledger_takes_the_lists_of_its_original(stele, books, policy, tmp_path, monkeypatch):
    books.put("t", "a", {"patient": "Erika"})
    export, listed = tmp_path / "export.ndjson", tmp_path / "l.json"
    assert stele("export", books.name, "-o", export).code == 0
    assert stele("erasure", "subject", books.name, *ERIKA, *NOW, "--list-file", listed).code == 0
    with ServedNode(tmp_path, {"cluster": "other"}) as node:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        assert f"stele erasure repeat {books.name}" in stele("import", export).err
        done = stele("erasure", "repeat", books.name, listed, "--list-policy", policy, *NOW, "-o", "json")
        assert (done.code, outcomes(done)) == (0, [("a", "0", "erased")])


def test_the_retention_of_a_table_whose_name_an_earlier_version_reused(alone, tmp_path, monkeypatch):
    for module in ("storage.store", "node.service.schema.steps"):
        monkeypatch.setattr(f"{module}.check_name_free", lambda *_: None)
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        client.create_ledger("l")
        books = client.ledger("l")
        books.create_table("t")
        books.put("t", "a", {"patient": "Erika"})
        books.set_retention("t", keep_days=9)
        books.drop_table("t")
        books.create_table("t")
        done = alone("erasure", "subject", "l", *ERIKA, *NOW, "--list-file", tmp_path / "l.json")
        assert (done.code, [each["why"] for each in done.json]) == (8, ["retention of 9 days"])


def test_versions_whose_retention_has_ended_go_and_later_ones_stay(alone, tmp_path, monkeypatch):
    behind_us = [10 * DAY_US]
    monkeypatch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 - behind_us[0])
    monkeypatch.setattr(Backdating, "earliest_us", lambda *_: 0)
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        client.create_ledger("l")
        books = client.ledger("l")
        books.create_table("t")
        books.set_retention("t", keep_days=9)
        books.put("t", "a", {"patient": "Erika"})
        behind_us[0] = 0
        books.put("t", "a", {"patient": "unknown"})
        books.delete("t", "a")
        for _ in range(2):
            done = alone("erasure", "subject", "l", *ERIKA, *NOW, "--list-file", tmp_path / "l.json")
            assert (done.code, outcomes(done)) == (8, [("a", "0", "erased"), ("a", "1-2", "kept: retention")])
