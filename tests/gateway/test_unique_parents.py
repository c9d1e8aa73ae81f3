"""Foreign keys to unique columns, with PostgreSQL as the judge."""

# ruff: noqa: F811

import psycopg
import pytest

from stele.client import SteleError
from tests.gateway.test_foreign_keys import judged, lines
from tests.gateway.test_other_writers import ledger, sql  # noqa: F401
from tests.gateway.test_renames import outcome
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

PARENTS = """
    CREATE TABLE p (id int PRIMARY KEY, code text UNIQUE, n int, m bigint); CREATE UNIQUE INDEX nm ON p (n, m)
    INSERT INTO p VALUES (1, 'a', 1, 1), (2, 'b', 2, 2), (3, 'c,%', 3, 3), (4, NULL, 4, NULL)
"""
SCRIPTS = {
    "actions": """
        CREATE TABLE c (id int PRIMARY KEY, code varchar(5) UNIQUE REFERENCES p (code) ON UPDATE CASCADE)
        CREATE TABLE g (code text REFERENCES c (code) ON UPDATE CASCADE ON DELETE SET NULL)
        CREATE TABLE d (m int, n bigint)
        ALTER TABLE d ADD FOREIGN KEY (m, n) REFERENCES p (m, n) ON DELETE CASCADE ON UPDATE CASCADE)
        CREATE TABLE r (code text REFERENCES p (code) ON UPDATE RESTRICT); CREATE INDEX ON d (n)
        INSERT INTO c VALUES (1, 'a'), (2, NULL); INSERT INTO c VALUES (3, 'x'); INSERT INTO g VALUES ('a')
        INSERT INTO d VALUES (2, 2), (3, 3), (NULL, 9); INSERT INTO d VALUES (1, 2)
        INSERT INTO r VALUES ('c,%')
        UPDATE p SET code = 'z', id = 9 WHERE id = 1; TABLE g; UPDATE p SET code = 'y' WHERE id = 3
        UPDATE p SET id = 7, code = code WHERE id = 3; UPDATE p SET n = n + 10; TABLE d
        UPDATE c SET code = 'q'
        UPDATE p SET m = NULL WHERE id = 7; DELETE FROM p WHERE id = 2; DELETE FROM p WHERE id = 9
        INSERT INTO p VALUES (9) ON CONFLICT (id) DO UPDATE SET code = 'k'; TABLE g; DELETE FROM c; TRUNCATE p
    """,
    "deferral": """
        CREATE TABLE c (code text REFERENCES p (code) DEFERRABLE INITIALLY DEFERRED)
        BEGIN; INSERT INTO c VALUES ('x'), ('a'); UPDATE p SET code = 'x' WHERE id = 4; COMMIT
        BEGIN; UPDATE p SET code = NULL WHERE id = 1; UPDATE p SET code = 'a' WHERE id = 2; COMMIT
        BEGIN; UPDATE p SET code = 'y' WHERE id = 2; COMMIT; DELETE FROM p WHERE id = 4
        BEGIN; SAVEPOINT s; DELETE FROM p; SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK TO s; COMMIT
        BEGIN; INSERT INTO c VALUES ('none'); COMMIT
    """,
    "own table": """
        CREATE TABLE t (up text REFERENCES t (code) ON DELETE CASCADE ON UPDATE CASCADE, code text UNIQUE)
        INSERT INTO t VALUES ('b', 'c'), ('a', 'b'), ('a', 'a'), (NULL, 'd'); INSERT INTO t VALUES ('x', 'y')
        UPDATE t SET code = code || '1'; TABLE t; DELETE FROM t WHERE code = 'b1'
        ALTER TABLE t DROP CONSTRAINT t_code_key; ALTER TABLE t DROP CONSTRAINT t_code_key CASCADE
        ALTER TABLE p ADD up text DEFAULT 'x'; ALTER TABLE p ADD FOREIGN KEY (up) REFERENCES p (code)
        UPDATE p SET up = 'a'; ALTER TABLE p ADD FOREIGN KEY (up) REFERENCES p (code)
        CREATE TABLE u (code int UNIQUE, up int REFERENCES u (code))
        ALTER TABLE u ADD n int, DROP up, DROP code
    """,
    "migrations": """
        CREATE TABLE c (code text, n int); INSERT INTO c VALUES ('a', 1), ('x', 5)
        ALTER TABLE c ADD FOREIGN KEY (n) REFERENCES p (n)
        ALTER TABLE c ADD FOREIGN KEY (n) REFERENCES p (no)
        ALTER TABLE c ADD FOREIGN KEY (code) REFERENCES p (code); ALTER TABLE p RENAME code TO tag
        BEGIN; CREATE UNIQUE INDEX n ON p (n); INSERT INTO p VALUES (5, 'x', 5)
        ALTER TABLE c ADD FOREIGN KEY (n) REFERENCES p (n), ADD FOREIGN KEY (code) REFERENCES p (tag)
        INSERT INTO c VALUES ('b', 5); COMMIT; ALTER TABLE p DROP CONSTRAINT p_pkey; DROP INDEX n
        DROP INDEX nm
        ALTER TABLE p DROP CONSTRAINT p_code_key; ALTER TABLE p DROP tag; DROP TABLE p; DROP INDEX n CASCADE
        CREATE UNIQUE INDEX ON p (n) WHERE n > 0; ALTER TABLE c ADD FOREIGN KEY (n) REFERENCES p (n)
        BEGIN; CREATE TABLE e (a int UNIQUE); CREATE TABLE f (a int REFERENCES e (a))
        ALTER TABLE e RENAME a TO b
        INSERT INTO e VALUES (1); INSERT INTO f VALUES (1); COMMIT; DELETE FROM e
    """,
}


@pytest.mark.parametrize("script", SCRIPTS)
def test_keys_give_the_answers_of_postgres(database, postgres, script):
    with judged(database, postgres) as compare:
        compare(PARENTS, SCRIPTS[script])


@pytest.fixture
def child(sql):
    table = (
        "CREATE TABLE c (id int PRIMARY KEY, code text REFERENCES p (code), n int); CREATE INDEX ON c (code)"
    )
    for each in lines(PARENTS, table, "INSERT INTO c VALUES (1, 'a')"):
        sql(each)


@pytest.mark.usefixtures("child")
@pytest.mark.parametrize("change", ["DELETE FROM p", "UPDATE p SET code = 'new' || id"])
def test_either_a_change_or_a_concurrent_child_fails(database, sql, change):
    with psycopg.connect(database.dsn) as other:
        other.execute(f"{change} WHERE id = 2")
        sql("INSERT INTO c VALUES (2, 'b')")
        assert outcome(other, "COMMIT")[0] == "40001"
        other.execute("INSERT INTO c VALUES (3, 'c,' || chr(37))")
        sql(f"{change} WHERE id = 3")
        assert outcome(other, "COMMIT")[0] in ("23503", "40001")
        other.execute("INSERT INTO c VALUES (4, 'a')")
        sql("UPDATE p SET n = 7 WHERE id = 1")
        assert outcome(other, "COMMIT") == "COMMIT"


@pytest.mark.usefixtures("child")
def test_a_change_of_a_value_conflicts_with_a_new_key_to_it(database, sql):
    with psycopg.connect(database.dsn) as other:
        other.execute("UPDATE p SET code = 'new' WHERE id = 2")
        sql("CREATE TABLE late (code text REFERENCES p (code))")
        sql("INSERT INTO late VALUES ('b')")
        assert outcome(other, "COMMIT")[0] == "40001"


@pytest.mark.usefixtures("child")
def test_other_writers_obey_the_key(sql, ledger):
    with pytest.raises(SteleError, match="references no document"):
        ledger.put("c", "2", {"id": 2, "code": "x"})
    ledger.put("c", "2", {"id": 2, "code": "b"})
    ledger.put("p", "2", {"id": 2, "code": "b"})
    with pytest.raises(SteleError, match="use UPDATE"):
        ledger.put("p", "3", {"id": 3, "code": "x"})
    ledger.query("UPDATE p SET code = 'x' WHERE id = 3")
    with pytest.raises(SteleError, match="foreign key"):
        ledger.transact(lambda tx: tx.put("p", "2", {"id": 2, "code": "y"}))
    with pytest.raises(SteleError, match="references it"):
        ledger.drop_index("p", "p_code_key")


@pytest.mark.usefixtures("child")
def test_children_of_an_erased_parent_can_change_but_none_is_added(sql, ledger):
    ledger.erase("p", "1", "all", reason="request")
    sql("UPDATE c SET n = 1")
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        sql("INSERT INTO c VALUES (2, 'a')")


def test_undrop_restores_a_key_to_the_own_table(sql, ledger):
    sql("CREATE TABLE t (code text UNIQUE, up text REFERENCES t (code))")
    sql("INSERT INTO t VALUES ('a', 'a')")
    sql("DROP TABLE t")
    ledger.query(f'UNDROP TABLE "{ledger.tables()[0].id}"')
    sql("INSERT INTO t VALUES ('b', 'a')")
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        sql("INSERT INTO t VALUES ('c', 'x')")
