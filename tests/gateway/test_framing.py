"""Messages that are too large, and messages between Execute and Sync."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import psycopg2
import pytest
from pygwire.messages import Bind, Close, CopyData, CopyDone, CopyFail, Execute, Flush, Parse, Query, Sync

from stele.gateway.limits import MESSAGE_SIZE_BYTES_MAX
from tests.gateway.frontend import Frontend, errors, rows

pytestmark = pytest.mark.system

LARGE = "x" * (MESSAGE_SIZE_BYTES_MAX + 1)
INSERT = "INSERT INTO t VALUES (2, 0, $1)"
COPY = Query("COPY t FROM STDIN")
INCREMENT = Parse("", "UPDATE t SET n = n + 1"), Bind(), Execute()
TOO_LARGE = {
    "query": lambda: [Query(INSERT.replace("$1", f"'{LARGE}'"))],
    "parse": lambda: [*INCREMENT, Parse("", f"SELECT '{LARGE}'"), Bind(), Execute(), Sync()],
    "bind": lambda: [*INCREMENT, Parse("", INSERT), Bind("", "", [], [LARGE.encode()]), Execute(), Sync()],
    "copy": lambda: [COPY, CopyData(f"2\t0\t{LARGE}\n".encode()), CopyDone()],
    "copy_fail": lambda: [COPY, CopyData(b"2\t0\tx\n"), CopyFail(LARGE)],
}


@pytest.fixture
def client(database):
    with Frontend(database.port) as client:
        client.log_in(database.name)
        client.query("CREATE TABLE t (id int PRIMARY KEY, n int, s text); INSERT INTO t VALUES (1, 0)")
        yield client


def stored(client):
    return rows(client.query("SELECT count(*), sum(n) FROM t"))


@pytest.mark.parametrize("kind", TOO_LARGE)
def test_a_message_that_is_too_large_fails_only_its_transaction(client, kind):
    assert client.exchange(*TOO_LARGE[kind]())[-2:] == [("E", "ERROR", "54000"), ("Z", b"I")]
    client.query("BEGIN; UPDATE t SET n = 7; SAVEPOINT s")
    assert client.exchange(*TOO_LARGE[kind]())[-2:] == [("E", "ERROR", "54000"), ("Z", b"E")]
    assert not errors(client.query("ROLLBACK TO s; COMMIT"))
    assert stored(client) == [(b"1", b"7")]


def test_the_previous_statement_does_not_run_in_place_of_one_that_is_too_large(client):
    client.exchange(*INCREMENT, Sync())
    assert errors(client.exchange(Parse("", LARGE), Sync())) == ["54000"]
    assert errors(client.exchange(Bind(), Execute(), Sync())) == ["26000"]


@pytest.mark.parametrize("driver", [psycopg, psycopg2])
def test_a_driver_reports_the_limit_and_goes_on(database, driver):
    with closing(driver.connect(database.dsn)) as connection, connection.cursor() as cursor:
        with pytest.raises(driver.errors.ProgramLimitExceeded, match=str(MESSAGE_SIZE_BYTES_MAX)):
            cursor.execute("SELECT length(%s)", [LARGE])
        connection.rollback()
        cursor.execute("SELECT length(%s)", [LARGE[:1000]])
        assert cursor.fetchone() == (1000,)


def test_a_refusal_that_closes_the_connection_is_logged(database, client):
    assert client.exchange(b"Q\x7f\xff\xff\xff") == [("E", "FATAL", "54000"), ("closed",)]
    [line] = [each for each in database.log().splitlines() if f":{client.socket.getsockname()[1]} " in each]
    assert "54000" in line


@pytest.mark.parametrize("between", [[Flush()], [Close("P", "")], [Close("P", ""), Close("S", ""), Flush()]])
def test_a_lone_write_has_no_conflict_whatever_precedes_sync(database, client, between):
    def increment(_):
        with Frontend(database.port) as own:
            own.log_in(database.name)
            return [each for _ in range(10) for each in errors(own.exchange(*INCREMENT, *between, Sync()))]

    with ThreadPoolExecutor(4) as pool:
        assert [*pool.map(increment, range(4))] == [[]] * 4
    assert stored(client) == [(b"1", b"40")]


def test_a_flush_is_answered_without_sync_and_commits_nothing(client):
    client.send(*INCREMENT, Close("P", ""), Flush())
    assert [client.receive()[0] for _ in range(4)] == ["1", "2", "C", "3"]
    assert errors(client.exchange(Parse("", "TABLE missing"), Sync())) == ["42P01"]
    assert stored(client) == [(b"1", b"0")]


@pytest.mark.parametrize("failing", [Execute("nothing"), Close("?", "")])
def test_an_error_before_sync_undoes_the_write(client, failing):
    assert errors(client.exchange(*INCREMENT, Flush(), Close("P", ""), failing, Sync()))
    assert stored(client) == [(b"1", b"0")]
