"""Advice to move a damaged file away, or to trust another key."""

import shutil
from pathlib import Path

import pytest

from stele import open as open_folder
from tests.advice.following import advised, succeeds
from tests.local.conftest import books as folder
from tests.local.processes import end_node

__all__ = ["folder"]


def test_a_damaged_list_of_late_erasures_is_moved_away(stele, books):
    def audit(copy):
        return stele("audit", books.name, "--copy", copy, "--policy", "policy")

    books.put("t", "a", {"n": 1})
    succeeds(stele("policy", "make", books.name, "-o", "policy"))
    succeeds(audit("old"))
    Path("old/late-erasures.json").write_text("[")
    books.put("t", "b", {"n": 2})
    Path(*advised(r"cannot read (\S+): .*move it away", audit("old").err)).rename("away")
    succeeds(audit("old"))
    succeeds(audit("new"))
    old, new = (Path(each, "journal.ndjson").read_bytes().splitlines() for each in ("old", "new"))
    assert old == new


def test_damaged_checkpoints_are_moved_away(stele, books):
    books.put("t", "a", {"n": 1})
    succeeds(stele("policy", "make", books.name, "-o", "policy"))
    read = "document", "get", books.name, "t", "a", "--policy", "policy"
    before = succeeds(stele(*read)).out
    (memory,) = Path("state").rglob("*.json")
    remembered = memory.read_bytes()
    memory.write_text("{")
    Path(*advised(r"checkpoints in (\S+) .*move it away", stele(*read).err)).rename("away")
    assert succeeds(stele(*read)).out == before
    assert memory.read_bytes() == remembered


def test_a_ledger_that_was_created_again_is_trusted(stele, node, client, books):
    def read(key):
        return stele("document", "get", books.name, "t", "a", "--verifier-key", key, "-o", "json")

    books.put("t", "a", {"n": 1})
    key = books.info().verifier_key
    succeeds(read(key))
    client.create_ledger(books.name, deletion_protection=False)
    client.delete_ledger(books.name)
    node.ask("PUT", f"/v1/ledgers/{node.ledger(books.name, 't')}/tables/t/documents/a", {"n": 2})
    advice = read(key).err
    succeeds(stele(*advised("`stele (checkpoint forget .*?)`", advice)))
    shown = succeeds(stele(*advised("`stele (ledger show .*?)`", advice), "-o", "json"))
    assert succeeds(read(shown.json["verifier_key"])).json["data"] == {"n": 2}


def create(folder, data):
    with open_folder(folder) as ledger:
        ledger.create_table("t")
        ledger.put("t", "a", data)


READ = "document", "get", "books", "t", "a", "--policy", "policy", "--local", "books", "-o", "json"
MAKE_POLICY = "policy", "make", "books", "-o", "policy", "--local", "books"


@pytest.mark.extended
def test_a_folder_that_was_created_again_is_trusted(alone, folder, monkeypatch):
    create(folder, {"n": 1})
    succeeds(alone(*MAKE_POLICY))
    succeeds(alone(*READ))
    end_node(folder.parent)
    shutil.rmtree(folder)
    with monkeypatch.context() as elsewhere:
        elsewhere.setenv("STELE_STATE_DIR", "of-another-user")
        create(folder, {"n": 2})
    succeeds(alone(*advised("`stele (checkpoint forget .*?)`.* make its policy again", alone(*READ).err)))
    succeeds(alone(*MAKE_POLICY))
    assert succeeds(alone(*READ)).json["data"] == {"n": 2}


@pytest.mark.extended
def test_the_damaged_keys_of_a_folder_are_replaced(alone, folder):
    create(folder, {"n": 1})
    succeeds(alone(*MAKE_POLICY))
    end_node(folder.parent)
    shutil.copytree(folder / "keys", "saved")
    for each in (folder / "keys").glob("*.pem"):
        each.write_text("damaged")
    folder.joinpath(*advised(r"(\S+) is damaged .* set it aside", alone(*READ).err)).rename("aside")
    shutil.copytree("saved", folder / "keys")
    assert succeeds(alone(*READ)).json["data"] == {"n": 1}
