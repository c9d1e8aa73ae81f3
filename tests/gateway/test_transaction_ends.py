"""What a transaction leaves of indexes, counters and cancelled definitions, with PostgreSQL as the judge."""

# ruff: noqa: S608

import psycopg
import pytest

from storage.limits import INDEX_BUILD_DOCUMENTS
from tests.gateway.test_renames import lines, outcome
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

LONG = "repeat('x', 2500)"
SCRIPTS = {
    "definitions that cancel out": """
        CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE o (id int PRIMARY KEY)
        BEGIN; ALTER TABLE t ALTER v SET NOT NULL; ALTER TABLE t ALTER v DROP NOT NULL; TABLE o
        COMMIT
        BEGIN; ALTER TABLE t ADD a int; ALTER TABLE t DROP a
        COMMIT
        ALTER TABLE t ADD a int; ALTER TABLE t DROP a
        TABLE t
    """,
    "counter of a new table": """
        BEGIN; CREATE TABLE z (id serial PRIMARY KEY)
        SAVEPOINT a; INSERT INTO z DEFAULT VALUES; ROLLBACK TO a
        INSERT INTO z DEFAULT VALUES RETURNING id
        SAVEPOINT b; ALTER SEQUENCE z_id_seq RESTART WITH 1; SELECT nextval('z_id_seq'); ROLLBACK TO b
        SAVEPOINT c; TRUNCATE z RESTART IDENTITY; ROLLBACK TO c
        COMMIT
        INSERT INTO z DEFAULT VALUES RETURNING id
    """,
    "restart identity": """
        CREATE TABLE p (id serial PRIMARY KEY)
        CREATE TABLE c (id int GENERATED ALWAYS AS IDENTITY (START 5) PRIMARY KEY, p int REFERENCES p)
        INSERT INTO p VALUES (DEFAULT), (DEFAULT); INSERT INTO c (p) VALUES (1)
        BEGIN; TRUNCATE p RESTART IDENTITY CASCADE
        INSERT INTO p DEFAULT VALUES RETURNING id
        ROLLBACK
        BEGIN; SAVEPOINT a; TRUNCATE p, c RESTART IDENTITY; ROLLBACK TO a
        INSERT INTO p DEFAULT VALUES RETURNING id
        COMMIT
        TRUNCATE p RESTART IDENTITY CASCADE
        INSERT INTO p DEFAULT VALUES RETURNING id
        INSERT INTO c (p) VALUES (1) RETURNING id
        BEGIN; TRUNCATE p, c RESTART IDENTITY; INSERT INTO p VALUES (DEFAULT), (DEFAULT); COMMIT
        INSERT INTO p DEFAULT VALUES RETURNING id
        TRUNCATE p, c
        INSERT INTO p DEFAULT VALUES RETURNING id
        DELETE FROM p
        TRUNCATE p, c RESTART IDENTITY
        SELECT nextval('p_id_seq')
        BEGIN; TRUNCATE p, c RESTART IDENTITY; COMMIT
        SELECT nextval('p_id_seq')
        BEGIN; TRUNCATE p, c RESTART IDENTITY; ALTER TABLE p ADD v int; COMMIT
        INSERT INTO p DEFAULT VALUES RETURNING *
    """,
}


@pytest.fixture
def sql(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        yield connection


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_script_gives_the_answers_of_postgres(sql, postgres, script):  # noqa: F811
    with psycopg.connect(postgres.dsn, autocommit=True) as judge:
        for each in lines(SCRIPTS[script]):
            assert outcome(sql, each) == outcome(judge, each), each


@pytest.mark.parametrize("index", ["ALTER TABLE t ADD UNIQUE (v, w)", "CREATE INDEX ON t (v)"])
def test_a_value_that_is_too_long_refuses_an_index(database, sql, stele_blocking_ledger, index):
    # The commit itself builds only the start of the index.
    rows = f"SELECT g, 'v' || g FROM generate_series(1, {INDEX_BUILD_DOCUMENTS + 10}) g"
    lengthen, shorten = (f"UPDATE t SET v = {value} WHERE id = 99" for value in (LONG, "'short'"))
    sql.execute(f"CREATE TABLE t (id int PRIMARY KEY, v text, w int); INSERT INTO t {rows}")
    with psycopg.connect(database.dsn) as migration:
        migration.execute(index)
        sql.execute(lengthen)
        with pytest.raises(psycopg.errors.ProgramLimitExceeded):
            migration.commit()
        with pytest.raises(psycopg.errors.ProgramLimitExceeded):
            migration.execute(index)
        migration.rollback()
        sql.execute(shorten)
        migration.execute(index)
    assert [each.state for each in stele_blocking_ledger.indexes("t")] == ["ready"]
