"""`changes()` at the end of a turn, and with the contexts of a source."""

# ruff: noqa: S608

import random
from datetime import UTC, datetime

import pytest

from stele.client import BlockingClient, Invalid, Put

pytestmark = pytest.mark.filterwarnings("ignore::stele.client.QueryWarning")


@pytest.fixture
def books(node, ledger):
    with BlockingClient(node.url) as connected:
        yield connected.ledger(ledger)


def write_as_source(books, table, context):
    return books.with_context(context).write([Put("_postgres", "position", {}), Put(table, "k", {})])


def test_a_turn_that_ends_between_blocks_loses_no_change(books, monkeypatch):
    monkeypatch.setattr("node.service.journal_changes.PAGE_COST_MAX", 0)
    for keys in ("abc", "def", "ghi"):
        books.write([Put("cars", key, {}) for key in keys])
    listed = "SELECT VALUE key FROM changes() ORDER BY "
    assert books.query(listed + "block, ordinal") == [*"abcdefghi"]
    assert books.query(listed + "block DESC, ordinal DESC") == [*"ihgfedcba"]


def test_a_time_that_an_origin_states_hides_no_change(books):
    books.create_table("_postgres")
    before = datetime.now(UTC).isoformat()
    write_as_source(books, "cars", {"committed_at": "2020-01-01T00:00:00Z", "origin": "elsewhere"})
    assert books.query("SELECT VALUE time_from FROM changes(?)", before) == ["origin"]


def test_a_context_names_only_readable_tables(books, monkeypatch):
    books.create_table("_postgres")
    write_as_source(books, "cars", {"unreconciled": ["closed", "cars"]})
    may_read = "node.service.statement_reads.StatementReads._may_read"
    monkeypatch.setattr(may_read, lambda _, name: name == "cars")
    assert books.query("SELECT VALUE context FROM changes()") == [{"unreconciled": ["cars"]}]


BY = '? IN (c.principal, c.claimed_user, c.context."user")'


@pytest.mark.system
def test_skipping_blocks_changes_no_answer(books, monkeypatch):
    draw, start = random.Random(1), datetime.now(UTC).isoformat()
    monkeypatch.setattr("node.service.journal_changes.PAGE_COST_MAX", 40)
    for table in ("_postgres", "vans"):
        books.create_table(table)
    contexts = [{"user": each} for each in ("ada", "bob", 7, "7", None, ["ada"])]
    contexts += [
        {"USER": "ada"},
        {"claimed": {"user": "ada"}},
        {"committed_at": "2020-01-01T00:00:00Z"},
        None,
    ]
    for context in draw.sample(contexts, len(contexts)):
        for position in ([], [Put("_postgres", "position", {})]):
            put = Put(draw.choice(["cars", "vans"]), draw.choice("a7"), {"n": draw.randrange(2)})
            (books.with_context(context) if context else books).write([put, *position])
    names = ["ada", "7", 7, "nobody", books.query("SELECT VALUE principal FROM changes()")[0]]
    conditions = [BY, BY, "principal = ?", "c.context.user = ?", "(claimed_user = ? OR principal = 'x')"]
    others = ["", "", "table_name = 'vans' AND", "block > 9 AND", "1 / c.after.n = 1 AND", "key = 7 AND"]
    cases = [
        (
            f"SELECT * FROM changes(?) c WHERE {draw.choice(others)} {draw.choice(conditions)} "
            f"ORDER BY block {order}",
            draw.choice([None, start]),
            draw.choice(names),
        )
        for order in ["ASC", "DESC"] * 40
    ]

    def answer(case):
        try:
            rows = books.query(*case)
        except Invalid as error:
            return str(error)
        return [*rows], sorted(rows.warnings)

    filtered = [*map(answer, cases)]
    monkeypatch.setattr("node.service.journal_changes.JournalChanges._filtered", lambda _, seqs, *rest: seqs)
    assert filtered == [*map(answer, cases)]


def test_no_revision_of_another_author_is_read(books, monkeypatch):
    books.with_context({"user": "bob"}).put("cars", "k", {})
    monkeypatch.delattr("storage.journal.blocks.Journal.with_previous")
    assert books.query(f"SELECT * FROM changes() c WHERE block < 99 AND {BY}", "ada") == []


def test_backdated_changes_are_counted_with_their_blocks(books):
    books.create_table("_postgres")
    start = datetime.now(UTC).isoformat()
    first, last = (write_as_source(books, "cars", {"committed_at": "2020-01-01T00:00:00Z"}).seq for _ in "ab")
    assert f"2 in blocks {first} to {last}" in books.query("SELECT * FROM changes(?)", start).warnings[0]


def test_keys_that_are_times_are_found(books):
    time = "2027-02-14T07:15:00Z"
    books.write([Put("cars", key, {}) for key in (time, "2026-03-01", "7")])
    for value in (f"'{time}'", "DATE '2026-03-01'", "'2026-03-01'", "'7'"):
        for test in ("= {0}", ">= {0}", "<= {0}", "IN ({0})", "BETWEEN {0} AND {0}"):
            text = "/*+ permissive */ SELECT VALUE key FROM changes() WHERE {} " + test.format(value)
            assert books.query(text.format("key")) == books.query(text.format("key || ''")) != []


def test_a_new_type_is_not_the_writers_change(books):
    books.query("CREATE TABLE prices (p STRING, x INT)")
    books.put("prices", "k", {"p": "9.50", "x": 1})
    books.query("ALTER TABLE prices ALTER COLUMN p TYPE DECIMAL(9,2)")
    books.query("UPDATE prices SET x = 2")
    assert books.query("SELECT VALUE changed FROM changes()") == [["p", "x"], ["x"]]
