"""A definition is an ordinary statement of a transaction, and its connection sees it in the catalogue."""

import psycopg
import pytest
from pygwire.messages import Bind, Close, Execute, Flush, Parse, Sync

from tests.gateway.frontend import Frontend, errors
from tests.gateway.test_split_writes import outcome
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

CATALOGUE = """SELECT table_name::text, column_name::text, data_type::text FROM information_schema.columns
        WHERE table_schema = 'public'
    UNION ALL SELECT tablename::text, indexname::text, '' FROM pg_indexes WHERE schemaname = 'public'
    UNION ALL SELECT to_regclass('u')::text, '', ''"""


@pytest.fixture
def ours(database):
    with psycopg.connect(database.dsn, autocommit=True) as found:
        yield found


@pytest.fixture
def both(ours, postgres):  # noqa: F811
    """Runs a statement in Stele and in PostgreSQL, which must agree."""
    with psycopg.connect(postgres.dsn, autocommit=True) as theirs:

        def run(statement, parameters=None):
            found = outcome(ours, statement, parameters)
            assert found == outcome(theirs, statement, parameters), statement
            return found

        yield run


def test_the_catalogue_follows_the_transaction_and_only_for_its_connection(both, database):
    both("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a')")
    before = both(CATALOGUE)
    with psycopg.connect(database.dsn, autocommit=True) as other:
        for end in ("ROLLBACK", "COMMIT"):
            for statement in (
                "BEGIN; CREATE TABLE u (id serial PRIMARY KEY, t int REFERENCES t)",
                "SAVEPOINT a; CREATE UNIQUE INDEX ON t (v); ALTER TABLE t ADD n bigint",
                "SAVEPOINT b; DROP TABLE u",
                "ROLLBACK TO b",
                "INSERT INTO t VALUES (2, 'a'); SELECT 1",
                "ROLLBACK TO a; INSERT INTO u (t) VALUES (1)",
            ):
                both(statement)
                both(CATALOGUE)
            assert outcome(other, CATALOGUE) == before
            both(end)
            assert outcome(other, CATALOGUE) == both(CATALOGUE)


def test_prepared_statements_and_copy_follow_the_definitions(ours):
    ours.execute("BEGIN; CREATE TABLE t (id int PRIMARY KEY)")
    with ours.cursor().copy("COPY t FROM STDIN") as copy:
        copy.write("1\n")
    ours.execute("SAVEPOINT a; ALTER TABLE t ADD v date")
    assert ours.execute("SELECT v FROM t WHERE id = %s", [1], prepare=True).fetchall() == [(None,)]
    ours.pgconn.prepare(b"all", b"SELECT * FROM t")
    assert ours.pgconn.describe_prepared(b"all").nfields == 2
    ours.pgconn.exec_(b"ROLLBACK TO a")
    assert ours.pgconn.exec_prepared(b"all", []).error_field(ord("C")) == b"0A000"
    ours.pgconn.exec_(b"ROLLBACK")
    assert ours.pgconn.exec_prepared(b"all", []).error_field(ord("C")) == b"42P01"


def test_a_failed_query_leaves_none_of_its_definitions(both):
    assert both("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1), (1)") == "23505"
    both(CATALOGUE)


def test_concurrently_stays_outside_transactions(both):
    both("CREATE TABLE t (id int, v text)")
    for statement in ("CREATE UNIQUE INDEX CONCURRENTLY i ON t (v)", "drop index /* ! */ concurrently i"):
        assert both(f"{statement}; SELECT 1") == "25001"
        both("BEGIN")
        assert both(statement) == "25001"
        both("ROLLBACK")
        both(statement)
        both(CATALOGUE)


@pytest.mark.parametrize("between", [Flush(), Close("P", "")], ids=["flush", "close"])
def test_a_message_may_come_between_a_definition_and_sync(database, ours, between):
    with Frontend(database.port) as client:
        client.log_in(database.name)
        for text in ("CREATE TABLE t (id int)", "CREATE INDEX CONCURRENTLY i ON t (id)"):
            assert not errors(client.exchange(Parse("", text), Bind(), Execute(), between, Sync()))
        assert not errors(client.exchange(Parse("later", "ALTER TABLE later ADD n int"), Sync()))
        assert errors(client.exchange(Parse("wrong", "CREATE TABLE ("), Sync())) == ["42601"]
    assert ours.execute("SELECT indexname FROM pg_indexes WHERE tablename = 't'").fetchall() == [("i",)]


def test_only_drizzles_list_of_migrations_may_have_its_schema(ours):
    ours.execute(
        'CREATE SCHEMA IF NOT EXISTS "drizzle"; CREATE TABLE "drizzle"."__drizzle_migrations" (id int)'
    )
    ours.execute("INSERT INTO drizzle.__drizzle_migrations VALUES (1)")
    assert ours.execute("TABLE public.__drizzle_migrations").fetchall() == [(1,)]
    assert outcome(ours, "CREATE TABLE drizzle.other (id int)") == "42P01"
    assert outcome(ours, "TABLE drizzle.") == "42601"
