"""A connection commits all writes of its transaction, or none."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import stele.sql
from chaos.calls.proxy import FAULTS, Proxy

INSERT = "INSERT INTO notes VALUE {'n': ?}"


@pytest.fixture
def proxy(node):
    with Proxy(node.url) as running:
        yield running


@pytest.fixture
def connection(proxy, books):
    with closing(stele.sql.connect(proxy.url, books.name, only_these=True)) as opened:
        yield opened


def stored(books):
    return sorted(each.data["n"] for each in books.scan("notes"))


@pytest.mark.system
@pytest.mark.parametrize(
    "fail",
    [
        lambda cursor: cursor.executemany(INSERT, [[2], {"n": 3}]),
        lambda cursor: cursor.executemany(INSERT, ([1 // n] for n in (1, 0))),
        lambda cursor: cursor.execute(INSERT, [b"bytes"]),
        lambda cursor: cursor.execute("UPDTE notes SET n = 2"),
        lambda cursor: cursor.execute("DELTE FROM notes"),
        lambda cursor: cursor.execute("PUT INTO notes VALUE {}"),
    ],
)
def test_a_failed_write_prevents_the_commit(connection, books, fail):
    cursor = connection.cursor().execute(INSERT, [1])
    with pytest.raises((stele.sql.Error, ZeroDivisionError)):
        fail(cursor)
    with pytest.raises(stele.sql.Error):
        connection.commit()
    cursor.execute(INSERT, [7])
    connection.commit()
    assert stored(books) == [7]


@pytest.mark.parametrize("statement", ["SELECT * FROM none", "SELCT 1", "SHOW TABLES", "DROP TABLE none"])
def test_other_failed_statements_do_not(connection, books, statement):
    cursor = connection.cursor().execute(INSERT, [1])
    with pytest.raises(stele.sql.Error):
        cursor.execute(statement)
    connection.commit()
    assert stored(books) == [1]


def test_a_write_may_fail_while_the_transaction_begins(proxy, connection, books):
    proxy.arm(FAULTS["500-unforwarded"], lambda request: request.path.endswith("/sessions"))
    for n in (1, 2):
        with pytest.raises(stele.sql.Error):
            connection.cursor().execute(INSERT, [n])
    with pytest.raises(stele.sql.Error):
        connection.commit()
    assert stored(books) == []


def test_a_refusal_after_a_lost_response_leaves_the_outcome_unknown(proxy, connection, books):
    connection.cursor().execute(INSERT, [1])
    for name in ("drop-response", "401-unforwarded"):
        proxy.arm(FAULTS[name], lambda request: request.path.endswith("/commit"))
    with pytest.raises(stele.sql.OperationalError) as raised:
        connection.commit()
    assert (raised.value.code, stored(books)) == ("outcome-unknown", [1])


def test_threads_share_one_transaction(connection, books):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda n: connection.cursor().execute(INSERT, [n]), range(4)))
    connection.commit()
    assert stored(books) == [0, 1, 2, 3]


def test_a_second_commit_gets_the_outcome_of_the_first(proxy, connection, books):
    connection.cursor().execute("SELECT * FROM notes").execute(INSERT, [1])
    books.add("notes", {"n": 2})
    proxy.arm(FAULTS["403-forwarded"], lambda request: request.path.endswith("/commit"))
    for code in ("outcome-unknown", "condition-failed", "condition-failed"):
        with pytest.raises(stele.sql.OperationalError) as raised:
            connection.commit()
        assert raised.value.code == code
    connection.rollback()
    connection.commit()
