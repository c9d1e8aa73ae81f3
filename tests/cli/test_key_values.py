"""Holds, erasures and other commands that are given the values of a primary key."""

from datetime import date
from decimal import Decimal

import pytest

from stele.client import BlockingClient, Conflict, Forbidden, Invalid
from tests.client.conftest import url_of
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

ONE = ["a STRING PRIMARY KEY"]
TWO = ["a STRING", "b STRING", "PRIMARY KEY (a, b)"]
TYPED = ["a INT", "b DECIMAL(6, 2)", "c BOOL", "d DATE", "PRIMARY KEY (a, b, c, d)"]


@pytest.fixture
def books(single, ledger):
    with BlockingClient(url_of(single)) as client:
        yield client.ledger(ledger)


def filled(books, fields, *rows):
    """Create the table `inv`, and return the keys of its rows."""
    books.create_table("inv", fields)
    return [books.add("inv", dict(zip("abcd", row, strict=False))).key for row in rows]


def place(books, table="inv", **extent):
    warnings = []
    hold = books.place_hold(table, reason="case", warn=warnings.append, **extent)
    return hold.key or hold.prefix, len(warnings)


@pytest.mark.parametrize(
    ("fields", "row", "option", "text"),
    [
        (ONE, ["50% off"], "--key", "50% off"),
        (ONE, ["2026/17"], "--key", "2026/17"),
        (ONE, ["a%2Fb"], "--key", "a%2Fb"),
        (ONE, [".."], "--key", ".."),
        (ONE, [""], "--key", ""),
        (ONE, ["50% off"], "--prefix", "50% o"),
        (ONE, ["2026/17"], "--prefix", "2026/"),
        (["a TIMESTAMP PRIMARY KEY"], ["2026-03-01T12:00:00Z"], "--key", "2026-03-01T13:00:00+01:00"),
        (TWO, ["a/b", "c"], "--key", "a/b,c"),
        (TWO, ["King, Ada", "c"], "--key", "King, Ada,c"),
        (TWO, ["King, Ada", "c"], "--prefix", "King, A"),
        (TWO, ["a/b", "c"], "--prefix", "a/b,"),
        (TYPED, [7, "9.50", True, "2026-03-01"], "--key", "7,9.5,TRUE,2026-03-01"),
        (TYPED, [7, "9.50", True, "2026-03-01"], "--prefix", "7,9.5,"),
    ],
)
def test_a_hold_by_values_keeps_the_document(stele, books, fields, row, option, text):
    (key,) = filled(books, fields, row)
    placed = stele("hold", "create", books.name, "inv", option, text, "--reason", "case", "-o", "json")
    assert (placed.code, repr(placed.json[option[2:]]) in placed.err) == (0, True), placed.err
    with pytest.raises(Conflict) as refused:
        books.erase("inv", key, "all", reason="asked")
    assert refused.value.slug == "held"


def test_a_key_of_an_existing_document_means_that_document(books):
    first, second = filled(books, ONE, ["5%"], ["5%25"])
    assert place(books, key=second) == (second, 0)
    assert place(books, key=first) == (first, 1)  # It is also the value of the second.
    assert place(books, key=("5%25",)) == (second, 0)
    assert place(books, prefix="5%") == ("5%", 0)


def test_a_hold_before_its_document_gets_the_key_that_the_document_will_have(books):
    filled(books, ONE)
    assert place(books, key="50% off", future=True) == ("50%25 off", 1)
    assert place(books, key="2026%2F17", future=True) == ("2026%2F17", 0)
    assert place(books, prefix="2026/", future=True) == ("2026%2F", 1)


def test_typed_values_and_those_that_are_ambiguous(books):
    first, _ = filled(books, TWO, ["a,b", "c"], ["a", "b,c"])
    for key in ("a,b,c", ("a",), ("a", 1)):
        with pytest.raises(Invalid):
            place(books, key=key)
    assert books.retention("inv").holds == []
    assert place(books, key=("a,b", "c")) == (first, 0)
    books.create_table("typed", TYPED)
    values = 7, Decimal("9.5"), True, date(2026, 3, 1)
    assert place(books, "typed", key=values, future=True) == ("7,9.50,true,2026-03-01", 0)


def test_deleted_erased_and_dropped_documents(books):
    deleted, erased = filled(books, ONE, ["a/1"], ["b"])
    books.delete("inv", deleted)
    books.erase("inv", erased, "all", reason="asked")
    former = books.drop_table("inv").id
    books.create_table("inv")
    assert place(books, former, key="a/1") == (deleted, 1)
    assert place(books, former, prefix="a") == ("a", 0)
    with pytest.raises(Invalid, match="are erased"):
        place(books, former, key=erased)
    with pytest.raises(Invalid):
        place(books, key="a/1")


def test_a_writer_learns_nothing_of_keys_by_asking_for_holds(tmp_path):
    with (
        Guarded(tmp_path, {"access_control": True}) as node,
        BlockingClient(node.url, token=node.admin) as admin,
        BlockingClient(node.url, token=node.token("w", "writer")) as writer,
    ):
        admin.create_ledger("l")
        filled(admin.ledger("l"), TWO, ["a,b", "c"], ["a", "b,c"])
        for key in ("a,b,c", "x,y,z", ("a", "b,c")):
            with pytest.raises(Forbidden):
                place(writer.ledger("l"), key=key)


@pytest.mark.parametrize("value", ["50% off", "2026/17"])
def test_other_commands_name_the_key(stele, books, value):
    (key,) = filled(books, ONE, [value])
    for group, command, *rest in (
        ("document", "get"),
        ("document", "history"),
        ("document", "delete"),
        ("document", "update", "--set", "n=1"),
        ("attachment", "list"),
        ("attachment", "get", "a.pdf", "-o", "-"),
        ("erasure", "create", "--all", "--reason", "asked"),
        ("erasure", "create", "--all", "--reason", "asked", "--preview"),
    ):
        done = stele(group, command, books.name, "inv", value, *rest)
        assert (done.code != 0, repr(key) in done.err) == (True, True), (command, done.err)
    assert repr(key) in stele("document", "list", books.name, "inv", "--prefix", value).err
    assert repr(key) in stele("receipt", "get", books.name, "inv", value).err
    assert "warning" not in stele("receipt", "get", books.name, "inv", key).err
    assert books.get("inv", key).version == 0


@pytest.mark.parametrize(
    ("selection", "is_kept"),
    [
        ({"where": "a = ?", "parameters": ["079/1"]}, True),
        ({"where": "doc['a'] LIKE '0%'"}, True),
        ({"where": "c = '079/1'"}, True),
        ({"prefix": "079"}, True),
        ({"where": "b = ?", "parameters": ["Ada"]}, False),
        ({"where": "a = ?", "parameters": ["nobody"]}, False),
    ],
)
def test_an_erasure_warns_if_keys_keep_what_it_selects_by(books, selection, is_kept):
    filled(books, ONE, ["079/1", "Ada", "079/1"])
    plan = books.plan_erasure(reason="asked", **selection)
    assert [books.table("inv").id in each for each in plan.warnings] == [True] * is_kept
    assert books.erase_subject(plan, wait_s=None).warnings == plan.warnings


def test_the_command_warns_in_the_preview_and_when_it_erases(stele, books, tmp_path):
    filled(books, ["phone STRING PRIMARY KEY"])
    books.add("inv", {"phone": "50% off"})
    command = "erasure", "subject", books.name, "--reason", "asked"
    missed = stele(*command, "--prefix", "50% o", "--preview")
    assert (missed.code, "'50%25 o'" in missed.err) == (1, True)
    for step in (["--preview"], ["--yes", "--no-wait", "--list-file", tmp_path / "list"]):
        done = stele(*command, "--where", "phone = ?", "--parameter", "50% off", *step)
        assert (done.code, done.err.count("warning"), "phone" in done.err) == (0, 1, True)
