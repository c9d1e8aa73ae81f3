"""Pipelined writes share requests, and get the answers that PostgreSQL gives."""

import json

import asyncpg
import pytest
from pygwire.messages import Bind, Describe, Execute, Flush, Parse, Query, Sync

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
]


def test_pipelines_get_the_answers_of_postgres(database, postgres):  # noqa: F811
    with Frontend(database.port) as ours, Frontend(postgres.port) as theirs:
        ours.log_in(database.name)
        theirs.log_in(postgres.database)
        for step in STEPS:
            found, wanted = ours.exchange(*step), theirs.exchange(*step)
            if errors(wanted):  # PostgreSQL finds some errors at Bind.
                found, wanted = ([one for one in side if one[0] not in "2Tn"] for side in (found, wanted))
            assert found == wanted, step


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
