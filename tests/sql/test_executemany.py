"""`executemany` sends its parameter sets together."""

from contextlib import closing
from decimal import Decimal

import pytest

import stele.sql
from node.api.v1 import statement_batches
from stele.client.transport.http import Request, Transport
from stele.wire.transactions import BATCH_STATEMENTS_MAX

INSERT = "INSERT INTO postings VALUE {'account': 'a', 'n': ?, 'amount': ?}"


@pytest.fixture
def cursor(node, books):
    with closing(stele.sql.connect(node.url, books.name)) as opened:
        yield opened.cursor()


@pytest.fixture
def sent(monkeypatch):
    found, call = [], Transport.call

    async def noting(self, request):
        found.append(request.path.rpartition("/")[2])
        return await call(self, request)

    monkeypatch.setattr(Transport, "call", noting)
    monkeypatch.setattr(statement_batches, "BATCH_S", 3_600)
    return found


def test_sets_share_requests(cursor, books, sent):
    count, reused = BATCH_STATEMENTS_MAX + 5, [0, Decimal("12345678901234567890.25")]

    def sets():
        for reused[0] in range(count):
            yield reused

    assert cursor.executemany(INSERT, sets()).rowcount == count
    assert sent == ["sessions", "query", "statements", "statements"]
    cursor.connection.commit()
    found = books.query("SELECT n, amount FROM postings ORDER BY n")
    assert [*found] == [{"n": n, "amount": reused[1]} for n in range(count)]


@pytest.mark.parametrize("limit", ["BATCH_S", "BATCH_SIZE_BYTES"])
def test_a_node_that_stops_early_gets_the_rest_again(cursor, sent, monkeypatch, limit):
    cursor.execute(INSERT, [0, 1])
    monkeypatch.setattr(statement_batches, limit, 0)
    cursor.executemany("UPDATE postings SET n = n + 1 WHERE n = ?", [[0], [1], [1], [2]])
    assert (cursor.rowcount, sent.count("statements")) == (3, 3)
    assert cursor.execute("SELECT n FROM postings").fetchall() == [(3,)]


@pytest.mark.parametrize("place", [1, 2, 3])
def test_a_failed_set_raises_its_own_error_and_prevents_the_commit(cursor, books, place):
    with pytest.raises(stele.sql.Error) as alone:
        cursor.execute(INSERT, ["x", 1])
    cursor.connection.rollback()
    with pytest.raises(type(alone.value)) as together:
        cursor.executemany(INSERT, [["x" if n == place else n, 1] for n in range(4)])
    assert str(together.value) == str(alone.value)
    with pytest.raises(stele.sql.Error):
        cursor.connection.commit()
    assert not [*books.scan("postings")]


def test_a_node_without_batches_is_called_too_old(cursor, books, monkeypatch):
    call = Transport.call

    def of_old_node(self, request):
        is_new = request.path.endswith("/statements")
        return call(self, Request("POST", f"{request.path}-unknown") if is_new else request)

    monkeypatch.setattr(Transport, "call", of_old_node)
    with pytest.raises(stele.sql.Error, match="too old"):
        cursor.executemany(INSERT, [[n, 1] for n in range(3)])
    with pytest.raises(stele.sql.Error):
        cursor.connection.commit()
    assert not [*books.scan("postings")]


def test_a_repeated_batch_writes_nothing(cursor, books, monkeypatch):
    call = Transport.call

    async def twice(self, request):
        if request.path.endswith("/statements"):
            await call(self, request)
        return await call(self, request)

    monkeypatch.setattr(Transport, "call", twice)
    with pytest.raises(stele.sql.TransactionRollbackError):
        cursor.executemany(INSERT, [[n, 1] for n in range(3)])
    with pytest.raises(stele.sql.Error):
        cursor.connection.commit()
    assert not [*books.scan("postings")]


def test_a_generator_of_sets_reads_the_earlier_sets(cursor):
    other = cursor.connection.cursor()

    def sets():
        for n in range(9):
            yield [other.execute("SELECT COUNT(*) FROM postings").fetchone()[0] if n % 3 == 2 else n, 1]

    assert cursor.executemany(INSERT, sets()).rowcount == 9
    assert other.execute("SELECT n FROM postings ORDER BY n").fetchall() == [(n,) for n in range(9)]


@pytest.mark.parametrize("count", [8, 10])
def test_a_generator_of_sets_commits_in_parts(cursor, books, count):
    def sets():
        for n in range(count):
            yield [n, 1]
            if n % 4 == 3:
                cursor.connection.commit()
                assert len([*books.scan("postings")]) == n + 1

    assert cursor.executemany(INSERT, sets()).rowcount == count
    cursor.connection.commit()
    assert len([*books.scan("postings")]) == count


def test_a_failed_set_prevents_the_commit_of_a_generator(cursor, books):
    def sets():
        yield from ([0, 1], [1, 1], ["x", 1])
        cursor.connection.commit()

    with pytest.raises(stele.sql.Error, match="INT"):
        cursor.executemany(INSERT, sets())
    assert not [*books.scan("postings")]
