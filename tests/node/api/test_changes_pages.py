"""`changes()` at the end of a turn, and with the contexts of a source."""

from datetime import UTC, datetime

import pytest

from stele.client import BlockingClient, Put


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
