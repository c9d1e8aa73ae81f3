"""What the commands show before an erasure, and to whom."""

from __future__ import annotations

import pytest

from stele.client import BlockingClient
from tests.cli.test_subjects import ERIKA, NOW, answer, outcomes
from tests.client.conftest import url_of
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

NAMES = ("first.pdf", "second.pdf")
OLDEST = ("t", "k", "--versions", "0", "--reason", "r", "-o", "json")


def attach_two(books):
    for name, patient in zip(NAMES, ("Erika", "Max"), strict=True):
        books.attach("t", "k", b"scan", name=name, data={"patient": patient})


@pytest.fixture
def books(single, ledger):
    with BlockingClient(url_of(single)) as client:
        attach_two(client.ledger(ledger))
        yield client.ledger(ledger)


def named(done):
    return [each for each in NAMES if each in done.out + done.err]


def test_create_names_the_files_of_its_versions(stele, books):
    command = "erasure", "create", books.name
    preview = stele(*command, *OLDEST, "--preview")
    assert (outcomes(preview), preview.json[0]["files"]) == ([("k", "0", "erase")], ["first.pdf"])
    for missing in (
        ("t", "k", "--versions", "1-2"),
        ("t", "x", "--all"),
        ("u", "k", "--all"),
        ("t@99", "k", "--all"),
    ):
        assert stele(*command, *missing, "--reason", "r", "--preview").code == 3
    hold = books.place_hold("t", key="k", reason="lawsuit")
    held = stele(*command, *OLDEST, "--preview")
    assert (outcomes(held), named(held)) == ([("k", "0", "keep: hold")], [])
    books.release_hold("t", hold.id)
    assert books.erasure_list().erased == []
    assert [each.name for each in books.erasure_effects("t", "k", [1]).files] == ["second.pdf"]

    done = stele(*command, *OLDEST, "--no-wait")
    assert (done.code, named(done)) == (0, ["first.pdf"])
    assert [each.name for each in books.attachments("t", "k")] == ["second.pdf"]


def test_superseded_files_and_those_of_former_documents_and_tables_are_named(stele, books):
    books.attach("t", "k", b"corrected", name="first.pdf")
    books.delete("t", "k")
    books.put("t", "k", {})
    former = books.table("t").id
    books.drop_table("t")
    books.create_table("t")
    command = "erasure", "create", books.name, former, "k", "--all", "--reason", "r", "-o", "json"
    for preview in (
        stele(*command, "--preview"),
        stele("erasure", "subject", books.name, *ERIKA, "--preview"),
    ):
        assert preview.json[0]["files"] == ["first.pdf", *NAMES]
    assert named(stele(*command, "--no-wait")) == [*NAMES]


def test_write_once_tables_are_named(stele, books):
    books.create_table("invoices", write_once=True)
    books.put("invoices", "1", {"patient": "Erika"})
    create = "erasure", "create", books.name, "invoices", "1", "--all", "--reason", "r", "--no-wait"
    for command in (("erasure", "subject", books.name, *ERIKA, "--preview"), (*create, "--preview"), create):
        (line,) = (each for each in stele(*command).err.splitlines() if "write-once" in each)
        assert "invoices" in line


def test_requesters_and_approvers_see_the_files_and_no_file_stores_them(stele, books, tmp_path, monkeypatch):
    ada = "--sign-as", "ada", "--key-file", tmp_path / "ada.pem"
    key = stele("approval", "key", *ada, "-o", "json").json["key"]
    assert stele("approval", "require", books.name, "t", "erase", "--approver", key).code == 0
    request = stele("approval", "erase", books.name, *OLDEST)
    answer(monkeypatch, "n\ny\ny\n")
    review = stele("approval", "sign", books.name, request.json["id"], *ada)

    plan, approval, listed = (tmp_path / each for each in ("plan", "approval", "list"))
    command = "erasure", "subject", books.name, *ERIKA, "--list-file", listed
    preview = stele(*command, "--keep-newer", "--preview", "--plan-file", plan)
    assert outcomes(preview) == [("k", "0", "erase if approved"), ("k", "1", "keep: newer")]
    signed = stele("erasure", "approve", plan, *ada, "--approval-file", approval)
    assert stele(*command, "--keep-newer", *NOW).code == 8
    assert b".pdf" not in (tmp_path / "list.pending").read_bytes()
    done = stele(*command, "--approval", approval, "--no-wait")
    assert (done.code, outcomes(done)) == (0, [("k", "0", "erased")])
    assert [named(each) for each in (request, review, preview, signed, done)] == [["first.pdf"]] * 5
    assert not any(b".pdf" in each.read_bytes() for each in (plan, approval, listed))


def test_only_readers_see_the_names_of_files(alone, tmp_path, monkeypatch):
    with (
        Guarded(tmp_path, {"access_control": True}) as node,
        BlockingClient(node.url, token=node.admin) as client,
    ):
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        client.create_ledger("l")
        client.ledger("l").create_table("t")
        attach_two(client.ledger("l"))

        def run(token, *command):
            monkeypatch.setenv("STELE_TOKEN", token)
            done = alone("erasure", *command)
            assert done.code == 0, done.err
            return named(done), "role reader" in done.err

        wide, narrow = (
            node.token("wide", "eraser", ledger="l"),
            node.token("narrow", "eraser", ledger="l", table="t"),
        )
        node.token("both", "reader", ledger="l", table="t")
        both = node.token("both", "eraser", ledger="l", table="t")
        assert run(both, "create", "l", *OLDEST, "--preview") == (["first.pdf"], False)
        assert run(wide, "subject", "l", "--prefix", "k", "--reason", "r", "--preview") == ([], True)
        for token, option in ((wide, "--preview"), (narrow, "--preview"), (narrow, "--no-wait")):
            assert run(token, "create", "l", *OLDEST, option) == ([], True)


def test_the_preview_of_versions_has_the_context_that_goes_with_them(stele, ledger):
    put = "document", "put", ledger, "t", "k", "{}", "--context", "user=u-4", "-o", "json"
    first, _ = (stele(*put).json["tx"] for _ in range(2))
    erasure = "erasure", "create", ledger, "t", "k", "--versions", 0, "--reason", "asked"
    shown = stele(*erasure, "--preview", "-o", "json").json
    assert [(each["key"], each["outcome"]) for each in shown] == [("k", "erase"), (first, "erase")]
