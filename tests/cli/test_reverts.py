"""stele document revert"""

import json
import os

import pytest

from stele.cli.data import reverts
from stele.client import BlockingClient, Delete, Put
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system


@pytest.fixture
def books(stele, ledger):
    with BlockingClient(os.environ["STELE_ENDPOINTS"], typed=False) as client:
        yield client.ledger(ledger)


def write(books, table="t", **documents):
    operations = [Delete(table, key) if d is None else Put(table, key, d) for key, d in documents.items()]
    return books.write(operations).seq


def contents(books, table="t"):
    return {each.key: json.dumps(each.data) for each in books.scan(table)}


def revert(stele, books, *arguments, table="t"):
    done = stele("document", "revert", books.name, table, *arguments, "-o", "json")
    return done.code, *(done.json[each] for each in ("reverted", "unchanged", "skipped"))


def test_deletes_updates_and_inserts_are_undone_in_several_transactions(stele, books, monkeypatch):
    monkeypatch.setattr(reverts, "_WRITES_MAX", 2)
    books.create_table("typed", ["total DECIMAL(20, 2)"])
    ion = {"$ion": {"due": "timestamp"}, "due": "2031-05-09", "fee": 1e21, "none": None}
    write(books, "typed", a={"total": "123456789012345678.50"}, b=ion, c={"on": True}, d={"n": 1})
    before = contents(books, "typed")
    first = write(books, "typed", a=None, c={"on": 1}, d={"n": 2}, new={})
    write(books, other_table={})
    last = write(books, "typed", b=None, d={"n": 3})
    mistaken, blocks = contents(books, "typed"), f"{first}-{last}"
    assert revert(stele, books, blocks, "--dry-run", table="typed") == (0, 5, 0, 0)
    assert contents(books, "typed") == mistaken
    assert revert(stele, books, blocks, first, "--context", "reason=oops", table="typed") == (0, 5, 0, 0)
    assert (contents(books, "typed"), list(contents(books))) == (before, ["other_table"])
    assert next(books.history("typed", "a")).context == {"reason": "oops"}
    assert revert(stele, books, blocks, table="typed") == (0, 0, 5, 0)


def test_other_writes_stay_also_if_they_race(stele, books, monkeypatch):
    keys = ["plain", "between", "later", "much_later", "deleted_again", "racing"]
    write(books, **{key: {"n": 0} for key in keys})
    first = write(books, **dict.fromkeys(keys))
    write(books, between={"n": 1}, later={"n": 1}, much_later={"n": 1}, deleted_again={"n": 1})
    write(books, much_later={"n": 2}, deleted_again=None)
    second, undo_of = write(books, between=None), reverts._undo_of

    def racing(ledger, table, omitted, key, versions):
        planned = undo_of(ledger, table, omitted, key, versions)
        if key == "racing":
            write(books, racing={"n": 1})
            write(books, racing=None)
        return planned

    monkeypatch.setattr(reverts, "_undo_of", racing)
    assert revert(stele, books, first, second) == (4, 2, 0, 4)
    found = {each.key: each.data["n"] for each in books.scan("t")}
    assert found == {"plain": 0, "between": 1, "later": 1, "much_later": 2}


def test_erasures_and_rules_are_kept_under_a_policy(stele, books, tmp_path):
    books.create_index("t", "by_n", ["n"], unique=True)
    write(books, old={"n": 1}, new={"n": 2}, taken={"n": 3}, fine={"n": 4})
    mistake = write(books, old=None, new={"n": 5}, taken=None, fine=None)
    write(books, taker={"n": 3})
    for key, version in (("old", 0), ("new", 1)):
        erased = stele("erasure", "create", books.name, "t", key, "--versions", version, "--reason", "asked")
        assert erased.code == 0, erased.err
    assert stele("policy", "make", books.name, "-o", tmp_path / "policy").code == 0
    assert revert(stele, books, mistake, "--policy", tmp_path / "policy") == (4, 1, 0, 3)
    assert {each.key for each in books.scan("t") if each.data} == {"fine", "taker"}


def test_files_of_a_deleted_document_stay_as_superseded(stele, books):
    file = books.attach("t", "a", b"signed", name="lease.pdf", data={"n": 0})
    assert revert(stele, books, write(books, a={"n": 1})) == (0, 1, 0, 0)
    assert [each.id for each in books.attachments("t", "a")] == [file.id]
    done = stele("document", "revert", books.name, "t", write(books, a=None), "-o", "json")
    assert (done.code, done.json["reverted"], done.json["without_files"]) == (4, 1, 1)
    assert "lease.pdf" in done.err
    assert books.attachments("t", "a") == []
    assert file.id in stele("attachment", "list", books.name, "t", "a", "--superseded").out
    assert stele("attachment", "get", books.name, "t", "a", file.id, "-o", "-").out == "signed"


def test_a_block_that_another_write_has_followed_is_named_on_every_run(stele, books):
    write(books, a={"bal": 100}, b={"bal": 100})
    first = write(books, a={"bal": 1000}, b={"bal": 1000})
    write(books, a={"bal": 1000, "mail": "x"})
    last = write(books, a={"bal": 10000, "mail": "x"}, b={"bal": 10000})
    for options, reverted in ((["--dry-run"], 2), ([], 2), ([], 0)):
        done = stele("document", "revert", books.name, "t", first, last, *options, "-o", "json")
        assert (done.code, done.json["reverted"], done.json["partly"]) == (4, reverted, 1)
        assert ("'a'" in done.err, f"block {first}," in done.err, "'b'" in done.err) == (True, True, False)
    assert {each.key: each.data["bal"] for each in books.scan("t")} == {"a": 1000, "b": 100}


@pytest.mark.parametrize(("who", "is_deleted_again"), [("B", False), ("A", False), ("B", True)])
def test_files_are_compared_after_a_delete_and_a_new_document(stele, books, who, is_deleted_again):
    draft = books.attach("t", "g", b"draft", name="a.pdf", data={"who": "A"})
    own = books.attach("t", "g", b"signed", name="a.pdf")
    first = write(books, g=None)
    other = books.attach("t", "g", b"other", name="b.pdf", data={"who": who})
    last = write(books, g=None) if is_deleted_again else other.seq
    stays = not is_deleted_again
    for _ in range(2):
        done = stele("document", "revert", books.name, "t", f"{first}-{last}", "-o", "json")
        assert (done.code, done.json["without_files"], done.json["partly"]) == (4, 1, stays)
        assert [each.id in done.err for each in (draft, own, other)] == [False, True, stays]
    assert contents(books) == {"g": '{"who": "A"}'}


def test_a_file_that_the_blocks_have_attached_is_named(stele, books):
    kept = books.attach("t", "a", b"kept", name="plan.pdf", data={})
    right, wrong = (books.attach("t", "a", each, name="lease.pdf") for each in (b"right", b"wrong"))
    done = stele("document", "revert", books.name, "t", wrong.seq, "-o", "json")
    assert (done.code, done.json["unchanged"], done.json["without_files"], done.json["partly"]) == (
        4,
        1,
        1,
        1,
    )
    assert [each.id in done.err for each in (kept, right, wrong)] == [False, True, True]
    books.attach("t", "a", b"right", name="lease.pdf")
    assert revert(stele, books, wrong.seq) == (0, 0, 1, 0)
    assert revert(stele, books, books.attach("t", "new", b"", name="a", data={}).seq) == (0, 1, 0, 0)


def test_an_erasure_of_an_older_version_does_not_stop_a_revert(stele, books):
    books.attach("t", "a", b"erased", name="old.pdf", data={"n": 0})
    write(books, a={"n": 1})
    books.erase("t", "a", [0], reason="asked")
    assert revert(stele, books, write(books, a=None)) == (0, 1, 0, 0)
    assert contents(books) == {"a": '{"n": 1}'}


def test_the_roles_of_one_table_are_enough(alone, tmp_path, monkeypatch):
    with (
        Guarded(tmp_path, {"access_control": True}) as node,
        BlockingClient(node.url, token=node.admin) as client,
    ):
        client.create_ledger("l")
        (books := client.ledger("l")).create_table("t")
        write(books, a={"n": 0}, b={"n": 0})
        first = write(books, a=None, b={"n": 1}, new={})
        write(books, between={})
        last = write(books, b={"n": 2})
        node.token("owner", "reader", ledger="l", table="t")
        monkeypatch.setenv("STELE_TOKEN", node.token("owner", "writer", ledger="l", table="t"))
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        assert revert(alone, books, first, last) == (0, 3, 0, 0)
        assert contents(books) == {"a": '{"n": 0}', "b": '{"n": 0}', "between": "{}"}


def test_wrong_blocks_write_nothing(stele, books):
    seq = write(books, a={})
    for blocks in ([], ["x"], ["3-2"], [0], [seq, "0-999999999999"]):
        assert stele("document", "revert", books.name, "t", *blocks).code == 2
    assert list(contents(books)) == ["a"]
    books.drop_table("t")
    books.create_table("t")
    write(books, a={})
    assert stele("document", "revert", books.name, "t", seq).code == 2
    assert list(contents(books)) == ["a"]
