"""COPY's protocol, its transactions and parts, and its drivers."""

import asyncio
import io
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import asyncpg
import psycopg
import psycopg2
import pytest
from pygwire.messages import Bind, CopyData, CopyDone, CopyFail, Describe, Execute, Flush, Parse, Query, Sync

from stele.client import BlockingClient, OutcomeUnknown
from stele.client.queries.postgres import PostgresTransaction
from stele.gateway import limits
from stele.gateway.copy import loading
from tests import postgres_server
from tests.cluster.cluster import Cluster
from tests.drivers.test_pgbench import leader_of_all
from tests.gateway.frontend import Frontend, errors, rows
from tests.gateway.test_connections import in_thread
from tests.waiting import eventually

pytestmark = pytest.mark.system

TABLE = "CREATE TABLE t (id int PRIMARY KEY, a varchar(9) UNIQUE, n int DEFAULT 7 CHECK (n > 0))"
IN_PARTS = "SET stele.commit_in_parts = on"


@pytest.fixture(scope="module")
def port(stele_endpoint):
    with in_thread(stele_endpoint) as found:
        yield found


@pytest.fixture
def dsn(port, stele_ledger_name):
    return f"postgresql://me@127.0.0.1:{port}/{stele_ledger_name}"


@pytest.fixture
def connection(dsn):
    with psycopg.connect(dsn, autocommit=True) as found:
        found.execute(TABLE)
        yield found


@pytest.fixture
def client(connection, port, stele_ledger_name):
    with Frontend(port) as found:
        found.log_in(stele_ledger_name)
        yield found


@pytest.fixture
def postgres_client():
    with postgres_server.running() as server, Frontend(server.port) as found:
        found.log_in("postgres")
        yield found


@pytest.fixture
def small_parts(monkeypatch):
    monkeypatch.setattr(loading, "PART_ROWS_MAX", 10)
    monkeypatch.setattr(loading, "TRANSACTION_ROWS_MAX", 10)


def lines(first, last):
    return "".join(f"{each},a{each},1\n" for each in range(first, last + 1))


def copy_in(connection, data, text="COPY t FROM STDIN CSV"):
    with connection.cursor() as cursor:
        with cursor.copy(text) as copy:
            copy.write(data)
        return cursor.rowcount


def refusal(connection, data, text="COPY t FROM STDIN CSV"):
    with pytest.raises(psycopg.Error) as raised:
        copy_in(connection, data, text)
    return raised.value.diag


def ids(connection):
    return [each for (each,) in connection.execute("SELECT id FROM t ORDER BY id")]


def test_the_messages_are_those_of_postgres(client, postgres_client):
    postgres_client.query(TABLE)
    begin = [Parse("", "COPY t (id, a) FROM STDIN"), Bind(), Describe("P", ""), Execute(), Sync()]
    for sent in (
        [*begin, CopyData(b"1\tx\n2"), Flush(), CopyData(b""), CopyData(b"\t\\N\n"), CopyDone(), Sync()],
        [*begin, CopyData(b"3\ty\n"), CopyFail("no more"), Parse("", "SELECT 1"), Sync()],
        [*begin, CopyData(b"3\ty\tz\n"), CopyData(b"4\tz\n"), CopyDone(), Sync()],
        [
            Query("COPY t FROM STDIN; COPY t TO STDOUT CSV HEADER; SELECT 1 / 0"),
            CopyData(b"5\tz\t1"),
            CopyDone(),
        ],
        [Parse("", "COPY t TO STDOUT BINARY"), Describe("S", ""), Bind(), Execute("", 1), Sync()],
        [Query("COPY (SELECT id FROM t WHERE false) TO STDOUT BINARY")],
        [Query("COPY (UPDATE t SET n = 8 WHERE id = 2 RETURNING a) TO STDOUT")],
        [Query("COPY (DELETE FROM t) TO STDOUT")],
        [Query("DELETE FROM t; COMMIT; COPY t FROM STDIN (FORMAT")],
        [Query("DELETE FROM t; COMMIT; COPY (SELECT 1 1) TO STDOUT")],
        [Query("COPY (SELECT $1) TO STDOUT")],
        [Query("COPY missing FROM STDIN")],
        [Query("COPY t (missing) FROM STDIN")],
        [Query("COPY t (id, id) TO STDOUT")],
        [Query("COPY t (id) TO STDOUT (FORMAT csv, FORCE_QUOTE (a))")],
        [Query("SET LOCAL search_path = ''; COPY public.t TO STDOUT; COPY t FROM STDIN")],
        [Query("SELECT * FROM unnest(ARRAY[1, 2], ARRAY['a'], NULL::date[]) u (n)")],
        [
            Query(
                "SELECT u.* FROM generate_series(0, 2) g, unnest(ARRAY[g], ARRAY[g, 7]) u (a, b) WHERE b > 0"
            )
        ],
        [Query("BEGIN READ ONLY; COPY t FROM STDIN")],
        [Query("COPY t TO STDOUT")],
        [Query("ROLLBACK; COPY t TO STDOUT")],
    ):
        assert client.exchange(*sent) == postgres_client.exchange(*sent), sent
    for each in ("t TO '/tmp/t'", "t FROM PROGRAM 'true'", "t FROM STDIN WHERE id > 1"):
        assert errors(client.query(f"COPY {each}")) == ["0A000"]
    assert client.exchange(Query("COPY t FROM STDIN"), Query("SELECT 1"))[1:] == [
        ("E", "FATAL", "08P01"),
        ("closed",),
    ]


def test_a_message_may_have_any_size_but_a_row_may_not(client, monkeypatch):
    large = limits.MESSAGE_SIZE_BYTES_MAX + 1
    begin = Query("COPY t (id) FROM STDIN (FREEZE)")
    assert ("C", b"COPY 1\0") in client.exchange(begin, CopyData(b"1\n\\.\n" + bytes(large)), CopyDone())
    assert errors(client.exchange(begin, CopyData(b"1" * 2 * large), CopyDone())) == ["54000"]
    monkeypatch.setattr(limits, "MEMORY_BYTES_MAX", 0)
    assert errors(client.exchange(begin, CopyData(b"1" * large), CopyDone())) == ["53200"]
    assert rows(client.query("SELECT id, n FROM t")) == [(b"1", b"7")]


@pytest.mark.extended
def test_a_copy_is_atomic_unless_it_may_commit_in_parts(connection):
    refused = refusal(connection, lines(1, 10_001))
    assert refused.sqlstate == "54000"
    assert "stele.commit_in_parts" in refused.message_primary
    assert refusal(connection, lines(1, 20) + "21,x,0\n").context == "COPY t, line 21"
    connection.execute(IN_PARTS)
    with connection.transaction(force_rollback=True):
        assert copy_in(connection, lines(1, 20)) == 20
    assert ids(connection) == []
    assert copy_in(connection, lines(1, 10_001)) == 10_001
    assert ids(connection) == [*range(1, 10_002)]


@pytest.mark.parametrize(
    ("bad", "sqlstate", "place"),
    [
        ('x,"b\nc",1\n', "22P02", 'line 37, column id: "x"'),
        ("35,a very long text,1\n", "22001", 'line 36, column a: "a very long text"'),
        ("29,b,1\n", "23505", "line 36"),
        ("35,a29,1\n", "23505", "line 36"),
        ("35,b,0\n", "23514", "line 36"),
        ("35,b\n", "22P04", "line 36"),
    ],
)
def test_the_lines_before_a_bad_row_are_committed(connection, small_parts, bad, sqlstate, place):
    connection.execute(IN_PARTS)
    refused = refusal(connection, lines(1, 33) + '34,"two\nlines",1\n' + bad + lines(36, 70))
    assert (refused.sqlstate, refused.context) == (sqlstate, f"COPY t, {place}")
    assert refused.message_detail.startswith("Lines 1 to 35 are committed, with 34 rows. No later")
    assert ids(connection) == [*range(1, 35)]


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_the_committed_lines_include_every_line_break_within_a_value(connection, small_parts, end):
    connection.execute(IN_PARTS)
    text = "".join(f'{n},"{n}\n\n",1{end}' for n in range(1, 25)) + f"x,x,1{end}"
    assert refusal(connection, text).message_detail.startswith("Lines 1 to 72 are committed, with 24 rows")


def test_a_part_that_fails_at_its_commit_ends_the_copy(connection, small_parts):
    connection.execute(
        "CREATE TABLE child (id int PRIMARY KEY, t int REFERENCES t DEFERRABLE INITIALLY DEFERRED)"
    )
    connection.execute(IN_PARTS)
    connection.execute("BEGIN; INSERT INTO child VALUES (1, 50)")
    refused = refusal(connection, lines(1, 50))
    connection.execute("COMMIT")
    assert (refused.sqlstate, refused.message_detail, ids(connection)) == (
        "23503",
        "No line is committed.",
        [],
    )


def test_a_row_may_reference_a_later_one(connection):
    connection.execute("CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree)")
    text = "COPY tree FROM STDIN CSV"
    assert refusal(connection, "1,4\n2,1\n2,1\n4,\n", text).context == "COPY tree, line 3"
    refused = refusal(connection, "1,4\n2,1\n", text)
    assert (refused.sqlstate, refused.context) == ("23503", "COPY tree, lines 1 to 2")
    assert copy_in(connection, "1,4\n2,1\n4,\n", text) == 3


def test_an_unknown_outcome_names_its_lines(connection, small_parts, monkeypatch):
    async def lost(_):
        raise OutcomeUnknown("no answer in time")

    connection.execute(IN_PARTS)
    monkeypatch.setattr(PostgresTransaction, "commit", lost)
    refused = refusal(connection, lines(1, 50))
    assert refused.sqlstate == "08007"
    assert "Lines 1 to 10 are committed" in refused.message_detail
    assert "lines 11 to 20 is unknown" in refused.message_detail


def test_a_rollback_does_not_deny_a_part_whose_outcome_is_unknown(client, monkeypatch):
    async def lost(_):
        raise OutcomeUnknown("no answer in time")

    client.query(IN_PARTS)
    client.query("BEGIN; INSERT INTO t VALUES (1)")
    monkeypatch.setattr(PostgresTransaction, "commit", lost)
    assert errors(client.query("INSERT INTO t SELECT n FROM generate_series(2, 10002) n")) == ["08007"]
    assert errors(client.query("ROLLBACK")) == ["08007"]


def test_an_interruption_waits_for_the_commit_of_a_part(client, connection, small_parts, monkeypatch):
    begin, commit = Query("COPY t FROM STDIN CSV"), PostgresTransaction.commit
    timed = Query("SET LOCAL statement_timeout = 50; COPY t FROM STDIN CSV")
    assert errors(client.exchange(timed, CopyData(b"1,a,1\n"))) == ["57014"]
    client.query(IN_PARTS)
    has_begun, may_end = threading.Event(), threading.Event()

    async def slow(transaction):
        has_begun.set()
        await asyncio.to_thread(may_end.wait, 30)
        await commit(transaction)

    monkeypatch.setattr(PostgresTransaction, "commit", slow)
    client.send(begin, CopyData(lines(1, 90).encode()), CopyDone())
    assert has_begun.wait(30)
    client.cancel()
    may_end.set()
    assert errors(client.exchange()) == ["57014"]
    assert ids(connection) == [*range(1, 21)]


async def test_drivers_copy_both_ways(dsn):
    records = [(1, Decimal("1.50"), datetime(2026, 1, 3, tzinfo=UTC), ["a\tb", None]), (2, None, None, [])]
    connection = await asyncpg.connect(dsn)
    try:
        await connection.execute(
            "CREATE TABLE r (id int PRIMARY KEY, n numeric, at timestamptz, tags text[])"
        )
        assert await connection.copy_records_to_table("r", records=records) == "COPY 2"
        with closing(psycopg2.connect(dsn)) as older, older, older.cursor() as cursor:
            cursor.copy_to(text := io.StringIO(), "r")
            cursor.execute("DELETE FROM r")
            cursor.copy_from(io.StringIO(text.getvalue()), "r")
        assert [*map(tuple, await connection.fetch("SELECT * FROM r ORDER BY id"))] == records
    finally:
        await connection.close()


def test_roles_apply_also_to_a_table_without_a_declaration(start_for_module):
    cluster = start_for_module(access_control=True)
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        admin.create_ledger("bank")
        token = admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
        for table, role in (("read", "reader"), ("written", "writer")):
            admin.ledger("bank").create_table(table)
            admin.add_grant("ann", role, ledger="bank", table=table)
    with (
        in_thread(cluster.endpoints[0]) as port,
        psycopg.connect(f"postgresql://ann@127.0.0.1:{port}/bank", password=token, autocommit=True) as ann,
    ):
        row = 'k\t{"a": 1}\n'
        assert refusal(ann, row, "COPY read FROM STDIN").sqlstate == "42501"
        assert copy_in(ann, row, "COPY written FROM STDIN") == 1
        assert refusal(ann, "", "COPY written TO STDOUT").sqlstate == "42501"
        with psycopg.connect(ann.info.dsn, password=cluster.token) as admin:
            assert admin.execute("SELECT * FROM written").fetchall() == [("k", {"a": 1})]


@pytest.mark.slow
def test_leader_kills_lose_and_double_no_row(tmp_path):
    count, kills = 60_000, 3
    with Cluster(tmp_path, 3, "--no-sample").running() as cluster:
        dsn = f"postgresql://bank@{cluster.nodes()[0].postgres}/sample"
        with (
            psycopg.connect(dsn, autocommit=True) as loading_one,
            psycopg.connect(dsn, autocommit=True) as other,
        ):
            other.execute("CREATE TABLE t (id int, a text, n int)")  # No key would refuse a doubled row.
            loading_one.execute(IN_PARTS)
            with ThreadPoolExecutor() as threads:
                copied = threads.submit(copy_in, loading_one, lines(1, count))
                for kill in range(1, kills + 1):
                    wanted = f"SELECT count(*) >= {kill * 5_000} FROM t"  # noqa: S608
                    eventually(lambda wanted=wanted: other.execute(wanted).fetchone()[0], "the load goes on")
                    leader = eventually(lambda: leader_of_all(cluster), "all nodes follow one leader")
                    assert not copied.done()
                    cluster.kill(leader)
                assert copied.result() == count
            assert ids(other) == [*range(1, count + 1)]
