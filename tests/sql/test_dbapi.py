"""Connections and cursors behave as PEP 249 says, and their transactions are serializable."""

from contextlib import closing
from decimal import Decimal

import pytest

from node import limits
from stele import sql

INSERT = "INSERT INTO postings (account, amount) VALUES (?, ?)"
ACCOUNTS = "SELECT VALUE account FROM postings ORDER BY account"


@pytest.fixture
def cursor(node, books):
    with closing(sql.connect(node.url, books.name)) as connection:
        yield connection.cursor()


def test_rows_are_tuples_in_the_order_of_the_description(cursor):
    cursor.executemany(INSERT, [("a", Decimal("0.10")), ("b'?", None), ("c", 3)])
    assert (cursor.rowcount, cursor.description) == (3, None)
    cursor.execute("SELECT due, amount, account FROM postings ORDER BY account")
    assert [each[1] for each in cursor.description] == [sql.DATETIME, sql.NUMBER, sql.STRING]
    assert cursor.description[1] == ("amount", "DECIMAL", None, None, 30, 2, None)
    assert cursor.fetchone() == (None, Decimal("0.10"), "a")
    assert cursor.fetchmany() == [(None, None, "b'?")]
    assert (cursor.fetchall(), cursor.fetchone()) == ([(None, 3, "c")], None)
    assert cursor.execute("DELETE FROM postings WHERE amount = 3 RETURNING account").fetchall() == [("c",)]


@pytest.mark.parametrize("count", [0, 1])
def test_an_array_of_any_values_is_described_as_an_array(cursor, count):
    cursor.executemany(INSERT, [("a", 1)] * count)
    cursor.execute("SELECT VALUE [account, amount] FROM postings")
    assert ([each[1] for each in cursor.description], cursor.fetchall()) == (["ARRAY"], [(["a", 1],)] * count)


def test_only_a_commit_writes(cursor, books):
    cursor.execute(INSERT, ("a", 1))
    cursor.connection.rollback()
    key = cursor.execute(INSERT, ("b", 1)).lastrowid
    assert books.query(ACCOUNTS) == []
    cursor.connection.commit()
    assert books.get("postings", key).data["account"] == "b"
    cursor.execute(INSERT, ("c", 1))
    cursor.connection.close()
    assert books.query(ACCOUNTS) == ["b"]
    with pytest.raises(sql.InterfaceError):
        cursor.execute(ACCOUNTS)


def test_autocommit_writes_at_once(cursor, books):
    cursor.connection.autocommit = True
    cursor.execute(INSERT, ("a", 1))
    assert books.query(ACCOUNTS) == ["a"]


def test_a_write_after_a_stale_read_is_not_committed(cursor, books):
    cursor.execute(ACCOUNTS)
    books.query(INSERT, "a", 1)
    cursor.execute(INSERT, ("b", 1))
    with pytest.raises(sql.TransactionRollbackError):
        cursor.connection.commit()
    assert cursor.execute(ACCOUNTS).fetchall() == [("a",)]


def test_a_large_read_keeps_the_snapshot_and_refuses_later_writes(cursor, books, monkeypatch):
    monkeypatch.setattr(limits, "QUERY_ROWS_MAX", 2)
    for account in "abc":
        books.query(INSERT, account, 1)
    cursor.execute("SELECT 1")
    books.query(INSERT, "d", 1)
    assert cursor.execute(ACCOUNTS).fetchall() == [("a",), ("b",), ("c",)]
    with pytest.raises(sql.NotSupportedError):
        cursor.execute(INSERT, ("e", 1))


def test_an_expired_transaction_reads_on_unless_it_has_written(node, cursor, books):
    cursor.execute(ACCOUNTS)
    node.advance(120)
    assert cursor.execute(ACCOUNTS).fetchall() == []
    cursor.connection.commit()
    cursor.execute(INSERT, ("a", 1))
    node.advance(120)
    with pytest.raises(sql.TransactionRollbackError):
        cursor.execute(ACCOUNTS)
    with pytest.raises(sql.TransactionRollbackError):
        cursor.connection.commit()
    assert books.query(ACCOUNTS) == []


@pytest.mark.parametrize(
    ("statement", "parameters", "kind"),
    [
        (INSERT, ("a", 0), sql.IntegrityError),
        (INSERT, ("a", Decimal("0.001")), sql.DataError),
        (INSERT, ("a",), sql.ProgrammingError),
        (INSERT, "ab", sql.ProgrammingError),
        (INSERT, {"a": 1, "b": 2}, sql.ProgrammingError),
        (INSERT, (object(), 1), sql.ProgrammingError),
        ("SELECT * FROM absent", (), sql.ProgrammingError),
        ("SELECT '", (), sql.ProgrammingError),
    ],
)
def test_errors_have_their_class(cursor, statement, parameters, kind):
    with pytest.raises(kind), cursor.connection:
        cursor.execute(statement, parameters)
