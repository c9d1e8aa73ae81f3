"""Partial indexes, and indexes on lower() and upper(), with PostgreSQL as the judge."""

# ruff: noqa: S608, F811

import psycopg
import pytest

from stele.client import SteleError
from tests.gateway.test_foreign_keys import judged, lines
from tests.gateway.test_other_writers import ledger, sql  # noqa: F401
from tests.gateway.test_renames import outcome
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

TABLE = """
    CREATE TABLE t (id int PRIMARY KEY, mail varchar(50), name text, n int, live bool, gone timestamptz)
    INSERT INTO t VALUES (1, 'Ada', 'x', 1, true, NULL), (2, 'ADA', 'x', 1, false, '2020-01-01')
"""
CATALOGUE = (
    "SELECT pg_get_indexdef(indexrelid), pg_get_indexdef(indexrelid, 0, true), indkey::text, indnatts, "
    "pg_get_indexdef(indexrelid, 1, true), pg_get_expr(indpred, indrelid), pg_get_expr(indexprs, indrelid), "
    "indisunique, indoption::text FROM pg_index WHERE indrelid = 't'::regclass"
)
SCRIPTS = {
    "partial": """
        CREATE UNIQUE INDEX a ON t (name) WHERE n > 0; CREATE UNIQUE INDEX a ON t (name) WHERE gone IS NULL
        CREATE UNIQUE INDEX b ON "t" ("n") WHERE "live"; CREATE UNIQUE INDEX ON t (n, name) WHERE NOT live
        INSERT INTO t VALUES (3, '', 'x', 2, true); INSERT INTO t VALUES (3, '', 'y', 1, true)
        INSERT INTO t VALUES (3, '', 'x', 1, NULL, '2020-01-01'), (4, '', NULL, NULL, true, NULL)
        INSERT INTO t VALUES (5, '', 'z', 5, true), (6, '', 'z', 6, true); UPDATE t SET gone = NULL
        UPDATE t SET live = true WHERE id = 3; UPDATE t SET live = nullif(id = 3, false) WHERE id IN (1, 3)
        SELECT id FROM t WHERE name = 'x'; SELECT count(*) FROM t WHERE n = 1; SELECT max(name) FROM t
        SELECT id FROM t WHERE name = 'x' ORDER BY id LIMIT 2; SELECT n, count(*) FROM t GROUP BY n
        DELETE FROM t WHERE id = 1; UPDATE t SET gone = NULL WHERE id = 2
    """,
    "spellings": """
        CREATE UNIQUE INDEX a ON t (n) WHERE ("live" AND "gone" IS NULL AND NOT ("name" = ''))
        CREATE INDEX b ON t (n DESC) WHERE mail IN ('a', 'b') AND (name = ANY (ARRAY['c'::text, 'd']))
        CREATE UNIQUE INDEX c ON t (n) WHERE (live = true); CREATE INDEX d ON t (n) WHERE name IS NOT NULL
        CREATE INDEX f ON t (n) WHERE n IN (1, 2)
        CREATE INDEX ON t ((LOWER("name")) DESC, ("n")); CREATE INDEX g ON t (lower((mail)::text))
        CREATE INDEX h ON t ((UPPER("mail")) text_pattern_ops, mail); CREATE INDEX IF NOT EXISTS g ON t (n)
        CREATE INDEX ON t (lower(no)); CREATE INDEX ON t (n) WHERE no; CREATE INDEX ON t (n) WHERE n
    """,
    "cases": """
        CREATE UNIQUE INDEX a ON t (lower(mail)); CREATE UNIQUE INDEX a ON t (lower(mail), live)
        CREATE UNIQUE INDEX b ON t (upper(name)) WHERE live; INSERT INTO t VALUES (3, 'adA', 'y', 1, true)
        INSERT INTO t VALUES (3, 'İΣ', 'é', 1, true); INSERT INTO t VALUES (4, 'iσ', 'y', 1, true)
        UPDATE t SET name = 'É' WHERE id = 1; UPDATE t SET mail = 'aDA', name = 'X' WHERE id = 1
        INSERT INTO t (id, mail, live) VALUES (5, '2020-01-01T00:00Z', true), (6, '1.0', true), (7, '1', true)
        INSERT INTO t (id, mail, live) VALUES (8, '2020-01-01t00:00z', true); SELECT min(lower(mail)) FROM t
        SELECT id FROM t WHERE lower(mail) = lower('ADA'); SELECT count(*) FROM t WHERE 'X' = upper(name)
        SELECT id FROM t WHERE lower(mail) = '1'; SELECT id FROM t WHERE lower(mail) = '2020-01-01t00:00z'
        SELECT id FROM t WHERE upper(mail) = 'ADA'; SELECT id FROM t WHERE mail = 'ADA' AND NOT live
        SELECT a.id, b.id FROM t a JOIN t b ON lower(a.mail) = lower(b.mail) AND a.live = b.live
    """,
    "conflicts": """
        CREATE UNIQUE INDEX a ON t (n) WHERE live AND gone IS NULL; UPDATE t SET mail = 'Bo' WHERE id = 2
        CREATE UNIQUE INDEX b ON t (lower(mail)); INSERT INTO t VALUES (3, 'bO') ON CONFLICT DO NOTHING
        INSERT INTO t VALUES (3, 'bO') ON CONFLICT (mail) DO NOTHING
        INSERT INTO t VALUES (3, 'bO') ON CONFLICT (lower(mail)) DO UPDATE SET mail = excluded.mail
        INSERT INTO t VALUES (3, 'c'), (4, 'C') ON CONFLICT ((lower(mail::text))) DO UPDATE SET n = 0
        INSERT INTO t (id, n, live) VALUES (3, 1, true) ON CONFLICT (n) DO NOTHING
        INSERT INTO t (id, n, live) VALUES (3, 1, true) ON CONFLICT (n) WHERE live DO NOTHING
        INSERT INTO t VALUES (3, '', '', 1, true) ON CONFLICT (n) WHERE gone IS NULL AND live=true DO NOTHING
        INSERT INTO t VALUES (3, '', '', 1) ON CONFLICT (n) WHERE t.live AND gone IS NULL DO UPDATE SET n = 7
        INSERT INTO t VALUES (1) ON CONFLICT (id) WHERE live DO UPDATE SET name = 'new'
    """,
    "migrations": """
        BEGIN; ALTER TABLE t ADD kind text DEFAULT 'K'; SAVEPOINT s; CREATE UNIQUE INDEX a ON t (lower(kind))
        ROLLBACK TO s; CREATE UNIQUE INDEX a ON t (lower(kind)) WHERE live; SAVEPOINT s
        INSERT INTO t (id, live, kind) VALUES (3, true, 'k'); ROLLBACK TO s; INSERT INTO t VALUES (3); COMMIT
        ALTER TABLE t RENAME live TO alive; ALTER TABLE t RENAME kind TO live; ALTER INDEX a RENAME TO z
        UPDATE t SET alive = true; CREATE UNIQUE INDEX a ON t (n) WHERE alive
        CREATE INDEX b ON t (lower(mail))
        ALTER TABLE t ALTER mail TYPE text; ALTER TABLE t DROP live; ALTER TABLE t ADD live text DEFAULT 'K'
        UPDATE t SET alive = true; CREATE INDEX c ON t (n) WHERE gone IS NULL; ALTER TABLE t DROP gone
        BEGIN; DROP INDEX a; CREATE UNIQUE INDEX a ON t (n) WHERE NOT alive; UPDATE t SET alive = true; COMMIT
    """,
    "types": """
        CREATE UNIQUE INDEX a ON t (lower(mail)) WHERE n IS NOT NULL AND live
        ALTER TABLE t ALTER n TYPE bigint
        ALTER TABLE t ALTER live TYPE bool USING true; CREATE INDEX ON t (upper(name))
        ALTER TABLE t ALTER name TYPE int USING 1
        ALTER TABLE t ALTER mail TYPE text USING name; INSERT INTO t VALUES (3, 'X', '', 1, true)
    """,
    "empty tables": """
        DROP TABLE t; CREATE TABLE u (a text, b bool); CREATE UNIQUE INDEX i ON u (lower(a)) WHERE b
        ALTER TABLE u RENAME a TO c; ALTER TABLE u RENAME b TO a; ALTER TABLE u RENAME TO t
        INSERT INTO t VALUES ('a', true), ('A', false); INSERT INTO t VALUES ('A', true)
    """,
}


@pytest.mark.parametrize("script", SCRIPTS)
def test_indexes_give_the_answers_of_postgres(database, postgres, script):
    with judged(database, postgres) as compare:
        compare(TABLE, SCRIPTS[script], CATALOGUE)


@pytest.fixture
def indexed(sql):
    for each in lines(TABLE, "CREATE UNIQUE INDEX a ON t (lower(mail)) WHERE live"):
        sql(each)


@pytest.mark.usefixtures("indexed")
def test_every_writer_obeys_the_index_also_after_undrop(sql, ledger):
    ledger.query("DROP TABLE t")
    ledger.query(f'UNDROP TABLE "{ledger.tables()[0].id}"')
    row = {"id": 3, "mail": "aDa", "live": True, "lower(mail)": "other", "where(a)": None}
    with pytest.raises(SteleError, match="unique"):
        ledger.put("t", "3", row)
    with pytest.raises(SteleError, match="unique"):
        ledger.query("UPDATE t SET live = true")
    ledger.put("t", "3", row | {"live": False})
    assert [*ledger.query("""SELECT VALUE id FROM t WHERE "lower(mail)" = 'other'""")] == [3]
    with pytest.raises(psycopg.errors.UniqueViolation) as raised:
        sql("UPDATE t SET live = true WHERE id = 3")
    assert raised.value.diag.message_detail == "Key (lower(mail::text))=(ada) already exists."


@pytest.mark.usefixtures("indexed")
@pytest.mark.parametrize("change", ["DROP COLUMN live", 'ADD COLUMN "lower(mail)" INT'])
def test_partiql_changes_the_columns_of_an_index_only_after_dropping_it(ledger, change):
    with pytest.raises(SteleError, match=r"drop the index first|choose another name"):
        ledger.query(f"ALTER TABLE t {change}")
    ledger.drop_index("t", "a")
    ledger.query(f"ALTER TABLE t {change}")


@pytest.mark.usefixtures("indexed")
def test_one_of_two_concurrent_duplicates_fails(database, ledger):
    with psycopg.connect(database.dsn) as other:
        other.execute("INSERT INTO t (id, mail, live) VALUES (3, 'bo', true)")
        ledger.put("t", "4", {"id": 4, "mail": "BO", "live": True})  # It does not wait for the lock.
        assert outcome(other, "COMMIT")[0] in ("40001", "23505")


@pytest.mark.usefixtures("indexed")
def test_queries_read_the_indexes(sql):
    sql("CREATE INDEX b ON t (n) WHERE live")
    for condition, plan in ("lower(mail) = 'ada'", "INDEX a"), ("n = 1", "INDEX b"), ("mail = 'ada'", "SCAN"):
        assert plan in str(sql(f"EXPLAIN SELECT * FROM t WHERE {condition}").fetchall())
    assert sql("SELECT id FROM t WHERE lower(mail) = %s ORDER BY id", ["ada"]).fetchall() == [(1,), (2,)]


def test_tests_of_truth_treat_null_as_postgres_does(database, postgres):
    with judged(database, postgres) as compare:
        compare("CREATE TABLE t (n int, live bool)")
        for test in ("TRUE", "FALSE", "NOT TRUE", "NOT FALSE"):
            compare(f"CREATE UNIQUE INDEX a ON t (n) WHERE live IS {test}")
            compare(*[f"INSERT INTO t VALUES (1, {each})" for each in ("true", "false", "NULL") * 2])
            compare("DROP INDEX a; DELETE FROM t")


def test_not_valid_checks_the_rows_at_once(sql):
    add = "ALTER TABLE t ADD CONSTRAINT k FOREIGN KEY (n) REFERENCES t NOT VALID, ADD CHECK (n < 2) NOT VALID"
    for each in lines(TABLE, "UPDATE t SET n = id"):
        sql(each)
    with pytest.raises(psycopg.errors.CheckViolation, match="correct them first"):
        sql(add)
    for each in ("UPDATE t SET n = 1", add, "ALTER TABLE t VALIDATE CONSTRAINT k"):
        sql(each)
    with pytest.raises(psycopg.errors.UndefinedObject):
        sql("ALTER TABLE t VALIDATE CONSTRAINT none")


async def test_lower_of_a_documents_key_needs_no_index(database, stele_ledger):
    await stele_ledger.create_table("raw")
    await stele_ledger.put("raw", "Ab", {"x": 1})
    with psycopg.connect(database.dsn) as connection:
        assert connection.execute("SELECT key FROM raw WHERE lower(key) = 'ab'").fetchall() == [("Ab",)]
        past = "SELECT h.metadata.id FROM history(raw) h WHERE upper(h.metadata.id) = 'AB'"
        assert connection.execute(past).fetchall() == [("Ab",)]
