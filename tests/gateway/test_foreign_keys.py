"""Foreign keys that allow deletes, TRUNCATE and CASCADE, with PostgreSQL as the judge."""

# ruff: noqa: S608, F811

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from random import Random

import psycopg
import pytest

from tests.gateway.test_renames import outcome
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

PARENTS = "CREATE TABLE p (id int PRIMARY KEY, n int); INSERT INTO p VALUES (1, 0), (2, 0), (3, 0), (4, 0)"
SCRIPTS = {
    "actions": """
        CREATE TABLE c (id int PRIMARY KEY, p bigint REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE)
        CREATE TABLE g (c int REFERENCES c ON DELETE SET NULL, p int REFERENCES p ON UPDATE SET NULL)
        CREATE TABLE r (p int REFERENCES p ON DELETE RESTRICT ON UPDATE RESTRICT, m int CHECK (m > 0))
        CREATE TABLE k (p int NOT NULL REFERENCES p ON DELETE SET NULL); CREATE INDEX ON c (p)
        INSERT INTO c VALUES (10, 1), (11, 1), (12, 2), (13, NULL); INSERT INTO g VALUES (10, 2), (12, NULL)
        INSERT INTO r VALUES (3, 1); INSERT INTO k VALUES (4)
        DELETE FROM p WHERE id = 1 RETURNING *; DELETE FROM p WHERE id = 2; DELETE FROM p WHERE id = 3
        UPDATE p SET id = 5 WHERE id = 2; UPDATE p SET id = 6 WHERE id = 3; UPDATE p SET n = 1, id = id
        UPDATE c SET id = 14 WHERE id = 12; TABLE c; TABLE g
        INSERT INTO p VALUES (5, 0) ON CONFLICT (id) DO UPDATE SET id = 7; TABLE c; DELETE FROM p WHERE id = 7
        INSERT INTO c VALUES (20, 7); INSERT INTO p VALUES (1, 1); DELETE FROM p WHERE id = 1
    """,
    "keys of children": """
        CREATE TABLE q (a text, b date, c numeric(4, 1), d bool, PRIMARY KEY (a, b, c, d))
        CREATE TABLE i (a text, b date, c numeric(4, 1), d bool); CREATE INDEX ON i (c, b, d, a)
        CREATE TABLE k (a text, b date, c numeric(4, 1), d bool, n int, PRIMARY KEY (b, a, n))
        ALTER TABLE i ADD FOREIGN KEY (a, b, c, d) REFERENCES q ON DELETE CASCADE ON UPDATE CASCADE
        ALTER TABLE k ADD FOREIGN KEY (a, b, c, d) REFERENCES q ON DELETE CASCADE ON UPDATE CASCADE
        INSERT INTO q VALUES ('', '2020-01-01', 1, true), ('é,%2C/', '2020-01-01', -1.5, false)
        INSERT INTO i TABLE q; INSERT INTO k SELECT *, 1 FROM q; INSERT INTO i VALUES ('x', NULL, 1, true)
        UPDATE q SET a = a || '.', c = c + 1; TABLE i; TABLE k; DELETE FROM q WHERE NOT d
        CREATE TABLE one (id int2 PRIMARY KEY REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE)
        CREATE TABLE two (id int PRIMARY KEY REFERENCES one ON DELETE CASCADE ON UPDATE CASCADE)
        INSERT INTO one VALUES (1), (2); INSERT INTO two VALUES (1), (2); INSERT INTO p VALUES (99999)
        UPDATE p SET id = 9 WHERE id = 1; DELETE FROM p WHERE id IN (2, 99999)
        ALTER TABLE one ADD FOREIGN KEY (id) REFERENCES p DEFERRABLE INITIALLY DEFERRED
        ALTER TABLE one DROP CONSTRAINT one_id_fkey
    """,
    "cycles": """
        CREATE TABLE t (id int PRIMARY KEY, up int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE)
        INSERT INTO t SELECT g, nullif(g - 1, 0) FROM generate_series(1, 30) g; INSERT INTO t VALUES (40, 40)
        DELETE FROM t WHERE id = 20; UPDATE t SET up = 19 WHERE id = 1; UPDATE t SET id = id + 100; TABLE t
        DELETE FROM t WHERE id IN (105, 106)
        CREATE TABLE s (id int PRIMARY KEY, up int REFERENCES s ON DELETE RESTRICT)
        INSERT INTO s VALUES (1, 2), (2, 1); DELETE FROM s WHERE id = 1; DELETE FROM s
        ALTER TABLE p ADD t int REFERENCES t ON DELETE CASCADE
        ALTER TABLE t ADD p int REFERENCES p ON DELETE CASCADE
        UPDATE p SET t = 140 WHERE id < 3; UPDATE t SET p = 1; DELETE FROM t; TABLE p
        DROP TABLE t; DROP TABLE t, p
    """,
    "deferred": """
        CREATE TABLE d (p int REFERENCES p DEFERRABLE INITIALLY DEFERRED)
        CREATE TABLE i (p int REFERENCES p DEFERRABLE); CREATE TABLE n (p int REFERENCES p)
        INSERT INTO d VALUES (1), (4); INSERT INTO i VALUES (2); INSERT INTO n VALUES (3)
        DELETE FROM p WHERE id = 1; DELETE FROM p WHERE id = 2; INSERT INTO i VALUES (9)
        BEGIN; DELETE FROM p WHERE id = 1; COMMIT
        BEGIN; DELETE FROM p WHERE id = 1; INSERT INTO p VALUES (1, 1); COMMIT
        BEGIN; DELETE FROM p WHERE id = 1; DELETE FROM d WHERE p = 1; COMMIT
        BEGIN; INSERT INTO p VALUES (7); INSERT INTO d VALUES (7); DELETE FROM p WHERE id = 7; COMMIT
        BEGIN; INSERT INTO d VALUES (8); SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK
        BEGIN; DELETE FROM p WHERE id = 4; SET CONSTRAINTS i_p_fkey IMMEDIATE
        SET CONSTRAINTS public.d_p_fkey IMMEDIATE; ROLLBACK
        BEGIN; SET CONSTRAINTS d_p_fkey IMMEDIATE; INSERT INTO d VALUES (8); ROLLBACK
        BEGIN; SET CONSTRAINTS ALL DEFERRED; INSERT INTO i VALUES (8); INSERT INTO p VALUES (8); COMMIT
        BEGIN; SET CONSTRAINTS ALL DEFERRED; DELETE FROM p WHERE id = 3; ROLLBACK
        BEGIN; SAVEPOINT a; SET CONSTRAINTS ALL DEFERRED; ROLLBACK TO a; INSERT INTO i VALUES (9); ROLLBACK
        BEGIN; DELETE FROM p WHERE id = 4; SAVEPOINT a; DELETE FROM d; SET CONSTRAINTS ALL IMMEDIATE
        ROLLBACK TO a; COMMIT
        BEGIN; SET CONSTRAINTS n_p_fkey DEFERRED; ROLLBACK; BEGIN; SET CONSTRAINTS none IMMEDIATE; ROLLBACK
        BEGIN READ ONLY; SET CONSTRAINTS ALL IMMEDIATE; TRUNCATE d; ROLLBACK
        BEGIN; SET CONSTRAINTS d_p_fkey IMMEDIATE; ALTER TABLE d DROP CONSTRAINT d_p_fkey
        DELETE FROM p WHERE id = 4; COMMIT
    """,
    "migrations": """
        BEGIN; CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE)
        INSERT INTO c VALUES (1, 1), (2, 2), (3, 3); CREATE INDEX ON c (p); DELETE FROM p WHERE id = 1
        ALTER TABLE c ADD q int DEFAULT 4 REFERENCES p ON DELETE SET NULL; TABLE c; COMMIT
        ALTER TABLE c RENAME p TO parent; ALTER TABLE p RENAME TO r; DELETE FROM r WHERE id IN (2, 4)
        ALTER TABLE c ADD z int DEFAULT 9 REFERENCES r
        BEGIN; ALTER TABLE c DROP CONSTRAINT c_p_fkey; DELETE FROM r
        ALTER TABLE c ADD FOREIGN KEY (parent) REFERENCES r; ROLLBACK
        ALTER TABLE c DROP parent CASCADE; DELETE FROM r
    """,
    "truncate and drop": """
        CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p); CREATE TABLE g (c int REFERENCES c)
        INSERT INTO c VALUES (1, 1), (2, NULL); INSERT INTO g VALUES (1)
        TRUNCATE p; TRUNCATE p, c; TRUNCATE none; TRUNCATE
        BEGIN; DELETE FROM c WHERE id = 2; INSERT INTO g VALUES (2); ROLLBACK
        BEGIN; TRUNCATE TABLE ONLY p CASCADE; TABLE g; INSERT INTO p VALUES (1); ROLLBACK; TABLE g
        BEGIN; INSERT INTO g VALUES (2); TRUNCATE g, c, c RESTART IDENTITY RESTRICT; COMMIT
        INSERT INTO c VALUES (1, 1); DROP TABLE p; ALTER TABLE c DROP CONSTRAINT c_pkey
        BEGIN; ALTER TABLE c DROP CONSTRAINT c_pkey CASCADE; INSERT INTO g VALUES (5); ROLLBACK
        DROP TABLE p CASCADE; INSERT INTO c VALUES (2, 77)
    """,
}
KEYS = """
SELECT conname, confupdtype, confdeltype, condeferrable, condeferred FROM pg_constraint WHERE contype = 'f'
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f'
SELECT constraint_name, update_rule, delete_rule FROM information_schema.referential_constraints
"""


def lines(*scripts):
    return [each.strip() for script in scripts for each in script.strip().replace("; ", "\n").splitlines()]


@contextmanager
def judged(database, postgres):
    """Yield a function that runs statements in both databases. At the end, compare the keys and all rows."""
    with (
        psycopg.connect(database.dsn, autocommit=True) as ours,
        psycopg.connect(postgres.dsn, autocommit=True) as judge,
    ):

        def compare(*scripts, only_codes=False):
            for each in lines(*scripts):
                found, wanted = outcome(ours, each), outcome(judge, each)
                assert found == wanted or (only_codes and len(wanted) == 4 and found[0] == wanted[0]), each

        yield compare
        tables = judge.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'public'").fetchall()
        compare(KEYS, *[f"TABLE {table}" for (table,) in tables])


@pytest.mark.parametrize("script", SCRIPTS)
def test_keys_give_the_answers_of_postgres(database, postgres, script):
    with judged(database, postgres) as compare:
        compare(PARENTS, SCRIPTS[script])
        if script == "actions":
            compare("DELETE FROM p WHERE id = 4", only_codes=True)


@pytest.mark.parametrize(
    "seed", [0, *[pytest.param(each, marks=pytest.mark.extended) for each in range(1, 12)]]
)
def test_random_writes_leave_the_rows_of_postgres(database, postgres, seed):
    """Each table has one key, because among several PostgreSQL's result depends on their order."""
    random, tables = Random(seed), range(4)
    actions = ["CASCADE"] * 3 + ["SET NULL", "NO ACTION", "NO ACTION", "RESTRICT"]

    def write():
        table, one, other = f"t{random.choice(tables)}", random.randrange(6), random.randrange(6)
        return random.choice(
            [
                *[f"INSERT INTO {table} VALUES ({one}, {random.choice([other, 'NULL'])})"] * 3,
                *[f"UPDATE {table} SET up = {other} WHERE id = {one}"] * 2,
                f"UPDATE {table} SET id = {other} WHERE id = {one}",
                f"DELETE FROM {table} WHERE id IN ({one}, {other})",
            ]
        )

    with judged(database, postgres) as compare:
        for each in tables:
            compare(f"CREATE TABLE t{each} (id int PRIMARY KEY, up int)")
            compare(f"INSERT INTO t{each} SELECT g, (g + {each}) % 4 FROM generate_series(0, 3) g")
        for each in tables:
            options = f"ON DELETE {random.choice(actions)} ON UPDATE {random.choice(actions)}"
            options += random.choice(["", " DEFERRABLE INITIALLY DEFERRED"])
            compare(
                f"ALTER TABLE t{each} ADD FOREIGN KEY (up) REFERENCES t{random.randint(0, each)} {options}"
            )
            compare(*[f"CREATE INDEX ON t{each} (up)"] * random.randrange(2))
        for _ in range(40):
            compare("BEGIN", *[write() for _ in range(random.randint(1, 3))], "COMMIT", only_codes=True)


@pytest.mark.parametrize("index", ["", "CREATE INDEX ON c (p)"], ids=["scan", "index"])
@pytest.mark.parametrize("action", ["NO ACTION", "CASCADE"])
def test_a_delete_leaves_no_concurrent_child(database, action, index):
    with (
        psycopg.connect(database.dsn, autocommit=True) as first,
        psycopg.connect(database.dsn) as second,
    ):
        for each in lines(PARENTS, f"CREATE TABLE c (p int REFERENCES p ON DELETE {action})", index):
            first.execute(each)
        second.execute("DELETE FROM p WHERE id = 1")
        first.execute("INSERT INTO c VALUES (1)")
        if action == "CASCADE":  # The delete runs again, and takes the child with it.
            second.commit()
            assert first.execute("TABLE c").fetchall() == []
            first.execute("INSERT INTO p VALUES (1)")
        else:
            with pytest.raises(psycopg.errors.SerializationFailure):
                second.commit()
        second.execute("INSERT INTO c VALUES (2)")
        first.execute("DELETE FROM p WHERE id = 2")
        with pytest.raises((psycopg.errors.SerializationFailure, psycopg.errors.ForeignKeyViolation)):
            second.commit()
        if index:  # Neither other children nor other definitions conflict.
            second.execute("DELETE FROM p WHERE id = 3")
            first.execute("INSERT INTO c VALUES (1)")
            first.execute("CREATE TABLE other (n int)")
            second.commit()
        second.execute("DELETE FROM p WHERE id = 4")
        first.execute("CREATE TABLE late (p int REFERENCES p)")
        first.execute("INSERT INTO late VALUES (4)")
        with pytest.raises(psycopg.errors.SerializationFailure):
            second.commit()
        assert outcome(second, "DELETE FROM p WHERE id = 4")[0] == "23503"


@pytest.mark.extended
def test_concurrent_deletes_and_inserts_leave_no_orphan(database):
    def work(seed):
        random = Random(seed)
        with psycopg.connect(database.dsn, autocommit=True) as connection:
            for _ in range(40):
                key = random.randrange(3)
                statement = random.choice(
                    [
                        f"DELETE FROM p WHERE id = {key}",
                        f"INSERT INTO p VALUES ({key}) ON CONFLICT DO NOTHING",
                        f"INSERT INTO c VALUES ({key})",
                    ]
                )
                with suppress(psycopg.errors.SerializationFailure, psycopg.errors.ForeignKeyViolation):
                    connection.execute(statement)
                assert not connection.execute("SELECT p FROM c WHERE p NOT IN (SELECT id FROM p)").fetchall()

    with psycopg.connect(database.dsn, autocommit=True) as connection:
        for each in lines(
            PARENTS, "CREATE TABLE c (p int REFERENCES p ON DELETE CASCADE); CREATE INDEX ON c (p)"
        ):
            connection.execute(each)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))


def test_what_is_not_built_is_refused_when_it_would_act(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        for each in lines(PARENTS, "CREATE TABLE c (p int DEFAULT 2 REFERENCES p ON DELETE SET DEFAULT)"):
            connection.execute(each)
        connection.execute("INSERT INTO c VALUES (1)")
        assert outcome(connection, "DELETE FROM p WHERE id = 1")[0] == "0A000"
        connection.execute("UPDATE c SET p = DEFAULT")
        assert outcome(connection, "DELETE FROM p WHERE id = 1") == "DELETE 1"


@pytest.mark.extended
def test_too_large_a_cascade_is_refused_until_the_children_are_deleted(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        for each in lines(
            PARENTS, "CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE)"
        ):
            connection.execute(each)
        connection.execute("INSERT INTO c SELECT g, 1 FROM generate_series(1, 10000) g")
        for statement in ("DELETE FROM p", "TRUNCATE p CASCADE"):
            assert outcome(connection, statement)[0] == "54000"
        connection.execute("DELETE FROM c WHERE id > 100")
        assert outcome(connection, "DELETE FROM p") == "DELETE 4"
        assert outcome(connection, "TABLE c")[1] == []
