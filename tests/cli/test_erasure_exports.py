"""Erasure lists without expiries, and the cost of extending a list."""

from __future__ import annotations

import json
import re
import shutil
import time

import pytest

from node.trust.keys.signing_keys import create_log_key
from node.upkeep.erasing_pause import PAUSE_FILE, PauseFile
from stele.client import BlockingClient, Conflict
from stele.client.session import LedgerSession
from tests.node.served import ServedNode
from tests.node.upkeep.test_retention_expiry import create_table, load, until_expired
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A node with three expiries, which wait for a pass in a day."""
    monkeypatch.setattr("node.upkeep.retention_expiry.EXPIRY_POLL_S", 0.02)
    monkeypatch.setattr(PauseFile, "left_s", lambda _: 86_400)
    with ServedNode(tmp_path) as served:
        create_table(served)
        load(served, "xyz")
        monkeypatch.setattr("node.upkeep.retention_expiry.DAY_US", 1)
        until_expired(served)
        yield served


@pytest.fixture
def books(node):
    with BlockingClient(node.url) as client:
        client.ledger("l").create_table("people")
        yield client.ledger("l")


@pytest.fixture
def export(alone, node, tmp_path):
    def run(*options, name="list"):
        place = "--list-file", tmp_path / name, "--endpoints", node.url
        return alone("erasure", "export", "l", *place, "-o", "json", *options)

    return run


def erase(books, keys):
    for key in keys:
        books.put("people", key, {})
        seq = books.erase("people", key, "all", reason="retention: not changed for 1 days").seq
    return seq


def keys(result):
    return "".join(sorted(each.key for each in result.erased))


def test_extending_costs_the_same_requests_and_searches_only_new_blocks(books, export, monkeypatch):
    get, asked, counts = LedgerSession.get, [], []
    monkeypatch.setattr(LedgerSession, "get", lambda *given: asked.append(given[1:]) or get(*given))
    for added, total in (("ab", 3), ("cdefghijklmnopq", 19)):
        seq = erase(books, added)
        export("--without-expiries")
        erase(books, [added])
        asked.clear()
        assert export("--without-expiries").json["erasures"] == total
        counts.append(len(asked))
        assert [int(each[2]["from"]) > seq for each in asked if each[0] == "/erasures"] == [True]
    assert counts[0] == counts[1]
    assert export().json["erasures"] == 22


def test_an_unfitting_position_and_damaged_proofs_lose_nothing(books):
    seq = erase(books, "abc")
    whole, late = (books.erasure_list(from_seq=each, expiries=False) for each in (0, seq))
    for position in (whole.position, late.position, b"\xff"):
        assert keys(books.erasure_list(extend=late.proof, position=position, expiries=False)) == "abc"
    assert keys(books.erasure_list(extend=whole.proof, position=whole.position)) == "abcxyz"
    damaged = json.loads(whole.proof)
    damaged["erasures"][0]["path"] = damaged["written"][0]["path"] = ""
    damaged["erasures"][1]["info"]["by"] = "nobody"
    assert books.erasure_list(extend=json.dumps(damaged).encode(), expiries=False).erased == whole.erased


def test_a_position_from_before_a_restore_hides_no_erasure(tmp_path):
    create_log_key(tmp_path / "log-key.pem")

    def run(folder, act):
        with (
            ServedNode(tmp_path, {"data_dir": tmp_path / folder}) as node,
            BlockingClient(node.url) as client,
        ):
            client.create_ledger("l")
            client.ledger("l").create_table("people")
            return act(client.ledger("l"))

    def before(books):
        for _ in range(6):
            books.add("people", {})
        first = books.erasure_list()
        erase(books, "z")
        return first, books.erasure_list()

    def after(books):
        erase(books, "bcdefg")
        assert keys(books.erasure_list(extend=first.proof, position=first.position)) == "abcdefg"
        with pytest.raises(Conflict):
            books.erasure_list(extend=lost.proof, position=lost.position)

    run("data", lambda books: erase(books, "a"))
    shutil.copytree(tmp_path / "data", tmp_path / "restored")
    first, lost = run("data", before)
    run("restored", after)


def test_a_list_that_is_too_long_is_split_or_leaves_out_expiries(books, export, monkeypatch):
    monkeypatch.setattr("stele.client.erasure.lists.LISTED_ERASURES_MAX", 4)
    erase(books, "ab")
    advice = re.findall(r"--[a-z-]+(?: \d+)?", export().err)
    assert [export(*each.split(), name=each[2:6]).json["erasures"] for each in advice] == [4, 1, 2]


def test_a_request_ends_the_pause_and_clears_the_earlier_expiries(books):
    seq = erase(books, "a")
    eventually(lambda: books.erasure(seq).complete, "the request is cleared")
    assert all(books.erasure(each.seq).complete for each in books.erasure_list().erased)


def test_the_advice_ends_the_wait_for_a_subject_that_has_expired(alone, tmp_path, monkeypatch):
    monkeypatch.setattr("node.upkeep.retention_expiry.EXPIRY_POLL_S", 0.02)
    create_log_key(tmp_path / "log-key.pem")
    settings = {"data_dir": tmp_path / "data"}

    def erase_subject(node, wait_s):
        options = "--yes", "--reason", "asked", "--list-file", tmp_path / "list", "--wait-s", wait_s
        return alone("erasure", "subject", "l", "--prefix", "x", *options, "--endpoints", node.url)

    with ServedNode(tmp_path, settings) as node:
        create_table(node)
        load(node, "x")
    pause = {"began_s": time.time() - 600, "length_s": 86_400}
    (tmp_path / "data" / PAUSE_FILE).write_text(json.dumps(pause))
    monkeypatch.setattr("node.upkeep.retention_expiry.DAY_US", 1)
    with ServedNode(tmp_path, settings) as node:
        until_expired(node)
        late = erase_subject(node, 0.1)
    assert late.code == 5
    name, value = re.search(r"the setting (\w+) = (\d+)", late.err).groups()
    with ServedNode(tmp_path, settings | {name: int(value)}) as node:
        assert erase_subject(node, 60).code == 0


def test_a_list_since_a_day_has_the_erasures_of_that_day(books, export):
    day = books.block(erase(books, "a"))["header"]["at"][:10]
    assert export("--without-expiries", "--since", day).json["erasures"] == 1
