"""A nested transaction rolls back alone, or else its outer transaction fails."""

import json
import random
import sys
from contextlib import contextmanager
from dataclasses import replace
from urllib.request import urlopen

import asyncpg
import pytest
from pygwire.messages import Bind, Execute, Parse, Sync

from stele.client import Client
from stele.client.transport.http import Transport
from stele.gateway.cancellation import Cancellation
from stele.gateway.limits import SAVEPOINTS_MAX
from stele.gateway.server import Gateway
from tests.drivers.programs import CLIENTS, environment_of, run
from tests.gateway.frontend import Frontend, errors, rows
from tests.gateway.savepoint_judge import Judge
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.proxies.test_table import serving

pytestmark = pytest.mark.system

TABLE = "CREATE TABLE t (id int PRIMARY KEY, v text)"
DJANGOS = '"s140_x1"'


@contextmanager
def connected(port, name):
    with Frontend(port) as client:
        client.log_in(name)
        yield client


@pytest.fixture
def client(database):
    with connected(database.port, database.name) as frontend:
        assert not errors(frontend.query(TABLE))
        yield frontend


def export_of(database):
    with urlopen(f"{database.endpoint}/v1/ledgers/{database.name}/export", timeout=30) as response:  # noqa: S310
        return response.read().decode()


def ids(client):
    return [int(each) for (each,) in rows(client.query("SELECT id FROM t ORDER BY id"))]


def nested(program, dsn):
    return run(sys.executable, CLIENTS / "nested.py", program, env=environment_of(dsn)).stdout.splitlines()


@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.slow) for each in range(1, 30))])
def test_random_transactions_are_those_of_postgres(database, postgres, seed):  # noqa: F811
    with (
        connected(database.port, database.name) as ours,
        connected(database.port, database.name) as other,
        connected(postgres.port, postgres.database) as theirs,
    ):
        judge = Judge(ours, theirs, random.Random(seed))
        for number in range(40):
            judge.transaction(None if number % 8 else lambda: other.query("UPDATE guard SET n = n + 1"))
    assert judge.seen >= {"23505", "25P02", "40001", *([] if seed else ["23503"])}
    judge.check_journal(export_of(database))


@pytest.mark.parametrize(
    "program",
    [
        pytest.param("django", marks=pytest.mark.extended),
        "psycopg",
        pytest.param("sqlalchemy", marks=pytest.mark.extended),
    ],
)
def test_a_library_gets_the_result_of_postgres(database, postgres, program):  # noqa: F811
    wanted = nested(program, postgres.dsn)
    assert "outer" in wanted[0]
    assert nested(program, database.dsn) == wanted


def test_the_journal_lacks_the_statements_that_were_rolled_back(client, database):
    client.query("CREATE TABLE u (id int)")
    undone = "SAVEPOINT a; INSERT INTO u VALUES (1); DELETE FROM t WHERE id = 9; ROLLBACK TO a"
    unchanging = "SAVEPOINT b; UPDATE t SET v = 'x' WHERE id = 9; ROLLBACK TO b"
    assert not errors(client.query(f"BEGIN; {undone}; INSERT INTO t VALUES (1); {unchanging}; COMMIT"))  # noqa: S608
    export = export_of(database)
    assert (export.count("INSERT"), "DELETE" in export, "UPDATE" in export) == (1, False, False)
    assert not errors(client.query(f"BEGIN; {undone}; COMMIT"))
    assert export_of(database).count('"revisions"') == export.count('"revisions"')


def test_a_rollback_frees_the_limits_of_the_transaction(client):
    fill = "INSERT INTO t SELECT n, repeat('x', 300) FROM generate_series(1, 10000) n"
    assert not errors(client.query(f"BEGIN; SAVEPOINT a; {fill}; ROLLBACK TO a; {fill}; SAVEPOINT b"))
    assert errors(client.query("INSERT INTO t VALUES (0)")) == ["54000"]
    assert not errors(client.query("ROLLBACK TO b; COMMIT"))
    assert len(ids(client)) == 10_000


def test_a_transaction_with_many_reads_goes_on_after_an_unrelated_write(client, database):
    too_large_to_repeat = "INSERT INTO t SELECT n, repeat('x', 500) FROM generate_series(1, 5000) n"
    assert not errors(client.query(f"BEGIN; {too_large_to_repeat}"))
    with connected(database.port, database.name) as other:
        assert not errors(other.query("INSERT INTO t VALUES (-1)"))
    assert not errors(client.query("UPDATE t SET v = 'x' WHERE id = -1; COMMIT"))
    assert rows(client.query("SELECT count(*), count(v) FROM t")) == [(b"5001", b"5001")]


def test_a_rollback_undoes_a_definition(client):
    assert not errors(
        client.query("BEGIN; SAVEPOINT a; DROP TABLE t; ROLLBACK TO a; INSERT INTO t VALUES (1)")
    )
    assert not errors(
        client.query("COMMIT; BEGIN; CREATE TABLE u (id int); SAVEPOINT a; ROLLBACK TO a; COMMIT")
    )
    assert (ids(client), errors(client.query("TABLE u"))) == ([1], [])


def test_a_rollback_closes_the_portals_that_have_seen_its_writes(client):
    client.query("BEGIN; SAVEPOINT a; INSERT INTO t VALUES (1)")
    many = Parse("", "SELECT id, g FROM t, generate_series(1, 50000) g")
    assert len(rows(client.exchange(many, Bind("p", ""), Execute("p", 1), Sync()))) == 1
    assert not errors(client.exchange(Parse("", "ROLLBACK TO a"), Bind("r", ""), Execute("r"), Sync()))
    assert ids(client) == []
    assert errors(client.exchange(Execute("p", 1), Sync())) == ["34000"]


def test_a_savepoint_that_has_kept_too_much_is_forgotten_and_fails_the_commit(client):
    rewrites = "; ".join(f"SAVEPOINT s{n}; UPDATE t SET v = repeat('{n}', 990000)" for n in range(10))  # noqa: S608
    begin = f"BEGIN; INSERT INTO t VALUES (1, repeat('x', 990000)); {rewrites}"  # noqa: S608
    assert not errors(client.query(begin))
    assert errors(client.query("ROLLBACK TO s0")) == errors(client.query("COMMIT")) == ["0A000"]
    assert not errors(client.query(f"{begin}; ROLLBACK TO s5; COMMIT"))
    assert rows(client.query("SELECT left(v, 1) FROM t")) == [(b"4",)]


def test_a_refused_savepoint_fails_the_commit_unless_a_rollback_revives_the_transaction(client):
    failed = "; ".join(f"SAVEPOINT s{n}; ROLLBACK TO s{n}" for n in range(SAVEPOINTS_MAX))
    for name, wanted in (("last", []), ("s0", [1])):
        assert not errors(client.query(f"BEGIN; INSERT INTO t VALUES (1); {failed}"))  # noqa: S608
        assert errors(client.query("SAVEPOINT last")) == ["54000"]
        client.query(f"ROLLBACK TO {name}")
        assert (errors(client.query("COMMIT")), ids(client)) == ([] if wanted else ["54000"], wanted)


def wide_rows(first):
    """Two such statements exceed a transaction."""
    return f"INSERT INTO t SELECT n, repeat('x', 800000) FROM generate_series({first}, {first + 2}) n"  # noqa: S608


def test_django_gets_a_refused_rollback_at_its_next_statement(client):
    begin = f"SET stele.commit_in_parts = on; BEGIN; SAVEPOINT {DJANGOS}; {wide_rows(1)}; {wide_rows(4)}"
    assert not errors(client.query(f"{begin}; ROLLBACK TO {DJANGOS}; RELEASE {DJANGOS}"))
    assert errors(client.query("INSERT INTO t VALUES (9)")) == errors(client.query("COMMIT")) == ["0A000"]
    assert ids(client) == [1, 2, 3]


def test_a_savepoint_at_the_start_of_a_part_undoes_its_writes(client):
    client.query(f"SET stele.commit_in_parts = on; BEGIN; {wide_rows(1)}")
    client.query(f"SAVEPOINT a; DELETE FROM t WHERE id = 0; {wide_rows(4)}")  # noqa: S608
    assert not errors(client.query("ROLLBACK TO a; INSERT INTO t VALUES (9); COMMIT"))
    assert ids(client) == [1, 2, 3, 9]


@pytest.fixture
async def watched(database, monkeypatch):
    """A connection through a gateway in this process, and the requests that the gateway sends."""
    sent, call = [], Transport.call

    async def noting(self, request):
        sent.append(request)
        return await call(self, request)

    monkeypatch.setattr(Transport, "call", noting)
    async with serving(Gateway(lambda _, headers: Client(database.endpoint, headers=headers))) as port:
        connection = await asyncpg.connect(
            f"postgresql://any@{database.host}:{port}/{database.name}", ssl=False
        )
        await connection.execute(TABLE)
        sent.clear()
        yield connection, sent
        await connection.close()


async def test_a_savepoint_costs_no_request_unless_it_undoes_a_write(watched):
    connection, sent = watched
    steps = "; ".join(f"SAVEPOINT a; SAVEPOINT b; INSERT INTO t VALUES ({n}); RELEASE a" for n in range(3))  # noqa: S608
    await connection.execute(f"BEGIN; {steps}; SAVEPOINT c; ROLLBACK TO c; COMMIT")
    assert [each.path.rpartition("/")[2] for each in sent] == ["sessions", "query", "query", "commit"]
    assert [json.loads(each.body)["savepoint"] for each in sent[:3]] == [0, 0, 0]


async def test_a_cancellation_does_not_interrupt_a_rollback(watched, monkeypatch):
    (connection, _), call = watched, Transport.call
    await connection.execute("BEGIN; INSERT INTO t VALUES (1); SAVEPOINT a; INSERT INTO t VALUES (2)")
    cancellations = []
    statement = Cancellation.statement

    def noting(self, *arguments):
        cancellations.append(self)
        return statement(self, *arguments)

    async def interrupted(self, request):
        cancellations[-1].cancel()
        return await call(self, request)

    with monkeypatch.context() as patch:
        patch.setattr(Cancellation, "statement", noting)
        patch.setattr(Transport, "call", interrupted)
        await connection.execute("ROLLBACK TO a")
    await connection.execute("COMMIT")
    assert await connection.fetchval("SELECT array_agg(id) FROM t") == [1]


async def test_a_rollback_that_a_node_refuses_fails_the_commit(watched, monkeypatch):
    (connection, _), call = watched, Transport.call

    async def unknown(self, request):
        if request.path.endswith("/rollback"):
            request = replace(request, path=f"{request.path}-unknown")
        return await call(self, request)

    monkeypatch.setattr(Transport, "call", unknown)
    await connection.execute("BEGIN; INSERT INTO t VALUES (1); SAVEPOINT a; INSERT INTO t VALUES (2)")
    await connection.execute("ROLLBACK TO a")
    with pytest.raises(asyncpg.SerializationError):
        await connection.execute("COMMIT")
    assert await connection.fetchval("SELECT count(*) FROM t") == 0
