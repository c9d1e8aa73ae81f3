"""Pipelined writes share requests, and get the answers that PostgreSQL gives."""

import asyncio
import json

import asyncpg
import psycopg
import pytest
from psycopg.conninfo import make_conninfo
from pygwire.messages import Bind, Describe, Execute, Flush, Parse, Query, Sync

from stele.client.transport.http import Request, Transport
from stele.gateway.transactions import Transactions
from stele.wire.transactions import BATCH_SIZE_BYTES, BATCH_STATEMENTS_MAX
from tests.gateway.frontend import Frontend, errors
from tests.gateway.test_savepoints import watched  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

STATEMENTS = {
    "add": "INSERT INTO t (id, v) VALUES ($1, 10) RETURNING id, n",
    "halve": "UPDATE t SET v = v / 2 WHERE id <= $1 RETURNING v * 0",
    "divide": "UPDATE t SET v = v / $1",
    "drop": "DELETE FROM t WHERE id = $1",
    "last": "INSERT INTO t VALUES ($1, lastval(), 0) RETURNING v",
    "sum": "SELECT sum(v) FROM t WHERE id <= $1",
}
ALL = [Query("SELECT id, v FROM t ORDER BY id")]


def each(name, *values, rows_max=0):
    sets = [[Bind("", name, [], [str(one).encode()]), Describe("P"), Execute("", rows_max)] for one in values]
    return [message for messages in sets for message in messages]


def dsn_of(connection, database):
    """The way to the gateway of the fixture `watched`."""
    return make_conninfo(database.dsn, port=connection._addr[1])


def parsed(name, *values):
    return [message for one in values for message in (Parse("", STATEMENTS[name]), *each("", one))]


def literal(*texts):
    return [message for text in texts for message in (Parse("", text), Bind(), Describe("P"), Execute())]


WRONG = ("DELETE FROM nowhere", "DELETE FROM t WHERE", "DELETE FROM t WHERE v = '", "DELETE FROM t; SELECT 1")
STEPS = [
    [Query("CREATE TABLE t (id int PRIMARY KEY, v int, n serial)")],
    [*[Parse(name, text) for name, text in STATEMENTS.items()], Sync()],
    [*each("add", 1, 2, 3), *each("halve", 0, 1, 3), *each("drop", 2, 2), *each("sum", 9), Sync()],
    [*each("add", 4, 5), *each("last", 6), *each("add", 7, 8, rows_max=1), Sync()],
    [*each("drop", 7, 8, 9), Execute(), Sync()],
    [*each("add", 10, 11, 12, 11, 13), Sync()],
    [*each("divide", 1, 1, "x", 1), Sync()],
    [*each("drop", 1, 3), Bind("", "drop"), Execute(), *each("drop", 4), Sync()],
    [*each("drop", 1, 3), *each("unknown", 4), Sync()],
    ALL,
    [Query("BEGIN; DELETE FROM t WHERE id = 1; SAVEPOINT a")],
    [*each("drop", 99, 3, 4), *each("divide", 2, 0, 2), Sync()],
    [*each("drop", 5, 6), Sync()],
    [Query("ROLLBACK TO a; COMMIT")],
    [Query("BEGIN READ ONLY")],
    [*each("drop", 5, 6, 7), Sync()],
    [Query("COMMIT")],
    ALL,
    [*literal("DELETE FROM t", "INSERT INTO t VALUES (1, 8)", " UPDATE t SET v = 6 RETURNING v", ""), Sync()],
    [*parsed("halve", 1, 0), *parsed("drop", 9), *each("", 8), *each("halve", 1), *each("", 7), Sync()],
    [*each("", 6), Describe("S"), Sync()],
    [*parsed("drop", 9, 8), Parse("", STATEMENTS["halve"]), *each("drop", 7), *each("", 0), Sync()],
    [*parsed("drop", 9, 8), Parse("", STATEMENTS["halve"]), *parsed("sum", 1), Sync()],
    [*parsed("drop", 9, 8), Parse("", STATEMENTS["drop"]), Bind("", "", [1], [bytes(4)]), Execute(), Sync()],
    [*parsed("drop", 9), Parse("", STATEMENTS["halve"]), Bind("", "", [], [b"0"], [0, 0]), Execute(), Sync()],
    [*parsed("add", 20, 21, 20, 22), Sync()],
    [*parsed("divide", 1, 1, "x", 1), Sync()],
    ALL,
    [Query("BEGIN; INSERT INTO t VALUES (2, 2); SAVEPOINT a")],
    [*parsed("drop", 9, 2), *parsed("divide", 0), *parsed("drop", 1), Sync()],
    [*parsed("drop", 1, 2), Sync()],
    [Query("ROLLBACK TO a; COMMIT")],
    *[[*parsed("drop", 9, 1), *literal(text), *parsed("drop", 2), Sync()] for text in WRONG],
    ALL,
]


def test_pipelines_get_the_answers_of_postgres(database, postgres):  # noqa: F811
    with Frontend(database.port) as ours, Frontend(postgres.port) as theirs:
        ours.log_in(database.name)
        theirs.log_in(postgres.database)
        for step in STEPS:
            found, wanted = ours.exchange(*step), theirs.exchange(*step)
            if errors(wanted):  # PostgreSQL finds some errors at Parse or Bind.
                found, wanted = ([one for one in side if one[0] not in "12Tn"] for side in (found, wanted))
            assert found == wanted, step


def test_an_unsupported_parameter_fails_in_its_turn(database):
    with Frontend(database.port) as client:
        client.log_in(database.name)
        client.query("CREATE TABLE t (id int PRIMARY KEY)")
        of_point = [Parse("", STATEMENTS["drop"], [600]), *each("", "(1,1)")]
        found = client.exchange(*parsed("drop", 1, 2, 3), *of_point, Sync())
        assert [one[0] for one in found if one[0] in "CE"] == [*"CCCE"]


def test_a_flush_is_answered_before_a_later_write_waits(database):
    with Frontend(database.port) as client, Frontend(database.port) as holder:
        client.log_in(database.name)
        holder.log_in(database.name)
        client.query("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3), (4)")
        holder.query("BEGIN; DELETE FROM t WHERE id = 4")
        client.exchange(Parse("drop", STATEMENTS["drop"]), Sync())
        incomplete = Bind("", "drop", [], [b"5"]).to_wire()
        client.send(*each("drop", 1, 2, 3), Flush(), *each("drop", 4), incomplete[:7])
        assert [client.receive()[0] for _ in range(9)] == ["2", "n", "C"] * 3
        holder.query("COMMIT")
        found = client.exchange(incomplete[7:], Execute(), Sync())
        assert [one[1] for one in found if one[0] == "C"] == [b"DELETE 0\0"] * 2


@pytest.mark.parametrize(("count", "length"), [(BATCH_STATEMENTS_MAX + 20, 1), (60, BATCH_SIZE_BYTES // 40)])
async def test_executemany_shares_bounded_requests(watched, count, length):  # noqa: F811
    connection, sent = watched
    await connection.executemany("INSERT INTO t VALUES ($1, $2)", [(n, "x" * length) for n in range(count)])
    batches = [json.loads(one.body)["statements"] for one in sent if one.path.endswith("/statements")]
    assert 1 < len(batches) < len(sent) < count / 2
    assert max(map(len, batches)) <= min(BATCH_STATEMENTS_MAX, BATCH_SIZE_BYTES // length)
    assert await connection.fetchval("SELECT count(*) FROM t") == count


@pytest.mark.parametrize("cursor", [psycopg.AsyncCursor, psycopg.AsyncClientCursor])
async def test_sets_with_their_own_parse_share_requests(watched, database, cursor):  # noqa: F811
    connection, sent = watched
    connecting = psycopg.AsyncConnection.connect(dsn_of(connection, database), prepare_threshold=None)
    async with await connecting as other:
        await cursor(other).executemany("INSERT INTO t VALUES (%s, %s)", [(n, "x") for n in range(100)])
    assert len(sent) < 50
    assert await connection.fetchval("SELECT count(*) FROM t") == 100


async def test_a_pipelined_write_that_locks_rows_keeps_its_transaction_open(watched, database, monkeypatch):  # noqa: F811
    (connection, sent), kept = watched, []
    monkeypatch.setattr(Transactions, "keep_open", lambda self: kept.append(self))
    take = "DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE)"
    writes = literal(*[f"INSERT INTO t VALUES ({n})" for n in range(5)], take, take)  # noqa: S608

    def pipeline():
        with Frontend(connection._addr[1]) as client:
            client.log_in(database.name)
            return client.exchange(*writes, Sync())

    assert not errors(await asyncio.to_thread(pipeline))
    assert any(one.path.endswith("/statements") for one in sent)
    assert len(kept) == 2
    assert await connection.fetchval("SELECT min(id) FROM t") == 2


async def test_a_node_without_batches_is_called_too_old(watched, monkeypatch):  # noqa: F811
    (connection, _), call = watched, Transport.call

    def of_old_node(self, request):
        is_new = request.path.endswith("/statements")
        return call(self, Request("POST", f"{request.path}-unknown") if is_new else request)

    monkeypatch.setattr(Transport, "call", of_old_node)
    await connection.execute("BEGIN")
    with pytest.raises(asyncpg.PostgresError, match="too old"):
        await connection.executemany("INSERT INTO t VALUES ($1)", [(1,), (2,), (3,)])
    assert await connection.execute("COMMIT") == "ROLLBACK"
    assert await connection.fetchval("SELECT count(*) FROM t") == 0


async def test_a_timeout_interrupts_a_batch_that_waits(watched, database):  # noqa: F811
    connection, _ = watched
    await connection.execute("INSERT INTO t VALUES (1), (2), (3)")
    await connection.execute("SET statement_timeout = 200")
    with Frontend(database.port) as holder:
        holder.log_in(database.name)
        holder.query("BEGIN; DELETE FROM t WHERE id = 3")
        with pytest.raises(asyncpg.QueryCanceledError):
            await connection.executemany("DELETE FROM t WHERE id = $1", [(1,), (2,), (3,)])
    await connection.execute("RESET statement_timeout")
    assert await connection.fetchval("SELECT count(*) FROM t") == 3
