"""Renames, with PostgreSQL as the judge."""

# ruff: noqa: S608

import random
from contextlib import nullcontext

import psycopg
import pytest
from psycopg.pq import TransactionStatus

from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

TABLES = """
CREATE TABLE a (id serial PRIMARY KEY, mail text UNIQUE, n int NOT NULL DEFAULT 1 CHECK (n > 0), m int)
CREATE TABLE b (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, a int REFERENCES a, up int REFERENCES b)
CREATE INDEX by_n ON a (n, m)
"""
ROWS = """
INSERT INTO a (mail, n, m) VALUES ('x', 1, 10), ('y', 2, 20)
INSERT INTO b (a) VALUES (1)
"""
SCRIPTS = {
    "columns": """
        SELECT mail FROM a WHERE id = 1
        SELECT mail FROM a WHERE id = 1
        ALTER TABLE a RENAME mail TO email
        SELECT mail FROM a WHERE id = 1
        ALTER TABLE a RENAME COLUMN id TO "No"
        ALTER TABLE a RENAME n TO swap; ALTER TABLE a RENAME m TO n; ALTER TABLE a RENAME swap TO m
        ALTER TABLE b RENAME a TO parent
        ALTER TABLE a RENAME m TO n
        ALTER TABLE a RENAME mail TO other
        ALTER TABLE a ADD mail text UNIQUE
        INSERT INTO a (email, mail, n) VALUES ('z', 'x', 30) RETURNING *
        INSERT INTO a (email) VALUES ('z')
        INSERT INTO a (email, m) VALUES ('w', NULL)
        INSERT INTO a (email, m) VALUES ('w', 0)
        INSERT INTO a (email, n) VALUES ('z', 5) ON CONFLICT (email) DO UPDATE SET n = excluded.n + a.n
        INSERT INTO b (parent) VALUES (99)
        UPDATE a SET email = 'z' WHERE "No" = 1
        UPDATE a SET m = m + 1, mail = email || '!' WHERE m = 1 RETURNING m, mail
        SELECT email, m FROM a WHERE m = 2 AND n > 0
        SELECT * FROM a JOIN b ON parent = "No"
        ALTER TABLE a ADD CHECK (n < 100)
        ALTER TABLE a RENAME TO people; INSERT INTO people (email) VALUES ('v'), ('u')
        ALTER TABLE people ADD UNIQUE (m)
        CREATE UNIQUE INDEX ON people (m)
        ALTER TABLE people RENAME TO a
        ALTER TABLE a ALTER email SET NOT NULL
        ALTER TABLE a ALTER "No" DROP NOT NULL
        CREATE INDEX ON a (email, n)
        CREATE TABLE c (a int REFERENCES a ("No"))
        ALTER TABLE a ADD last int; ALTER TABLE a RENAME last TO gone; ALTER TABLE a DROP gone
    """,
    "tables": """
        SELECT n FROM a WHERE id = 1
        SELECT n FROM a WHERE id = 1
        ALTER TABLE a RENAME TO old
        SELECT n FROM a WHERE id = 1
        ALTER TABLE a RENAME TO other
        ALTER TABLE IF EXISTS a RENAME TO other
        ALTER TABLE old RENAME TO b
        ALTER TABLE old RENAME TO by_n
        CREATE TABLE old (id int)
        CREATE TABLE IF NOT EXISTS old (id int)
        CREATE TABLE a (id serial PRIMARY KEY, n int)
        INSERT INTO a (n) VALUES (7) RETURNING a.*
        INSERT INTO a VALUES (1)
        SELECT n FROM a WHERE id = 1
        INSERT INTO old (mail) VALUES ('z') RETURNING old.id
        INSERT INTO old (mail) VALUES ('z')
        INSERT INTO b (a) VALUES (99)
        CREATE TABLE c (old int REFERENCES old, a int REFERENCES a)
        ALTER TABLE a RENAME TO swap; ALTER TABLE old RENAME TO a; ALTER TABLE swap RENAME TO old
        SELECT n FROM a WHERE id = 1
        ALTER TABLE b RENAME TO child
        INSERT INTO child (up) VALUES (99)
        DELETE FROM a
        DROP TABLE a
        TRUNCATE a CASCADE
        DROP TABLE c, old
        CREATE TABLE old (id int)
    """,
    "indexes and constraints": """
        ALTER INDEX by_n RENAME TO by_both
        ALTER INDEX IF EXISTS by_n RENAME TO other
        ALTER INDEX by_both RENAME TO a_pkey
        CREATE INDEX by_n ON a (m)
        ALTER INDEX a_pkey RENAME TO a_key
        ALTER TABLE a RENAME CONSTRAINT a_mail_key TO one_mail
        ALTER TABLE a RENAME CONSTRAINT a_n_check TO positive
        ALTER TABLE b RENAME CONSTRAINT b_a_fkey TO of_a
        ALTER TABLE b RENAME CONSTRAINT of_a TO b_up_fkey
        ALTER TABLE b RENAME CONSTRAINT b_a_fkey TO other
        ALTER TABLE a_id_seq RENAME TO numbers
        ALTER SEQUENCE b_id_seq RENAME TO others
        ALTER SEQUENCE a RENAME TO other
        ALTER SEQUENCE numbers RESTART WITH 50
        INSERT INTO a (mail) VALUES ('z') RETURNING id
        INSERT INTO a (id) VALUES (50)
        INSERT INTO a (mail) VALUES ('z')
        INSERT INTO a (mail) VALUES ('z') ON CONFLICT ON CONSTRAINT one_mail DO NOTHING
        INSERT INTO a (mail) VALUES ('z') ON CONFLICT ON CONSTRAINT a_mail_key DO NOTHING
        INSERT INTO a (n) VALUES (0)
        INSERT INTO b (a) VALUES (99)
        DROP INDEX one_mail
        DROP INDEX by_both
        CREATE INDEX by_both ON b (up)
        ALTER TABLE a DROP CONSTRAINT one_mail
        ALTER TABLE a RENAME n TO x, ADD y int
    """,
}
CATALOGUE = """
SELECT relname, relkind FROM pg_class WHERE relnamespace = 'public'::regnamespace
SELECT indexdef FROM pg_indexes WHERE schemaname = 'public'
SELECT conrelid::regclass::text, conname, conkey, confkey FROM pg_constraint WHERE connamespace = 2200
SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = 2200 AND contype <> 'c'
SELECT table_name, column_name, column_default FROM information_schema.columns WHERE table_schema = 'public'
"""


def lines(*scripts):
    return [each.strip() for script in scripts for each in script.strip().splitlines()]


def outcome(connection, statement):
    try:
        cursor = connection.execute(statement)
    except psycopg.Error as error:
        found = error.diag
        return error.sqlstate, found.table_name, found.column_name, found.constraint_name
    if cursor.description is None:
        return cursor.statusmessage
    return [each.name for each in cursor.description], sorted(cursor, key=repr)


@pytest.mark.parametrize(
    "rows", [ROWS, pytest.param("", marks=pytest.mark.extended)], ids=["filled", "empty"]
)
@pytest.mark.parametrize("script", SCRIPTS)
def test_renames_give_the_answers_of_postgres(database, postgres, script, rows):  # noqa: F811
    with (
        psycopg.connect(database.dsn, autocommit=True) as ours,
        psycopg.connect(postgres.dsn, autocommit=True) as judge,
    ):
        for each in lines(TABLES, rows, SCRIPTS[script], CATALOGUE):
            assert outcome(ours, each) == outcome(judge, each), each
        for (table,) in judge.execute(
            "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"
        ).fetchall():
            assert outcome(ours, f"TABLE {table}") == outcome(judge, f"TABLE {table}")


def random_statement(chance):
    table, other = chance.sample("tuvw", 2)
    column, second = chance.sample("pqrs", 2)
    index, renamed = chance.sample(["i", "j", f"{table}_pkey", f"{table}_{column}_key", f"{table}_p_seq"], 2)
    number = chance.randrange(1, 4)
    return chance.choice(
        [
            f"CREATE TABLE {table} (p serial PRIMARY KEY, q int UNIQUE, r int CHECK (r < 3))",
            f"CREATE TABLE {table} (p int PRIMARY KEY, q int REFERENCES {other} ON DELETE CASCADE, r int)",
            *[f"ALTER TABLE {table} RENAME TO {other}"] * 2,
            *[f"ALTER TABLE {table} RENAME {column} TO {second}"] * 3,
            f"ALTER TABLE {index} RENAME TO {renamed}",
            f"ALTER TABLE {table} ADD {column} int DEFAULT {number}",
            f"CREATE INDEX {index} ON {table} ({column})",
            f"DROP INDEX {index}",
            f"INSERT INTO {table} VALUES ({number}, {chance.choice([number, 'NULL'])}) RETURNING *",
            f"DELETE FROM {table} WHERE {column} = {number} RETURNING *",
            f"SELECT * FROM {table} WHERE {column} = {number}",
            f"DROP TABLE {table} CASCADE",
        ]
    )


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.extended
def test_random_renames_give_the_answers_of_postgres(database, postgres, seed):  # noqa: F811
    chance, done = random.Random(seed), []
    with (
        psycopg.connect(database.dsn, autocommit=True) as ours,
        psycopg.connect(postgres.dsn, autocommit=True) as judge,
    ):
        for _ in range(5):
            statements = [random_statement(chance) for _ in range(30)]
            if chance.random() < 0.5:
                statements = ["BEGIN", *statements, chance.choice(["COMMIT", "ROLLBACK"])]
            for each in (*statements, *lines(CATALOGUE)):
                is_guarded = judge.info.transaction_status and each not in ("COMMIT", "ROLLBACK")
                found = []
                for connection in (ours, judge):
                    with connection.transaction() if is_guarded else nullcontext() as savepoint:
                        found.append(outcome(connection, each))
                        if connection.info.transaction_status == TransactionStatus.INERROR:
                            raise psycopg.Rollback(savepoint)
                assert found[0] == found[1], "\n".join([*done, each])
                done += [each] * isinstance(found[0], str)
