"""ADD COLUMN … DEFAULT gives existing rows a value without a new revision. PostgreSQL judges the rows."""

# ruff: noqa: S608

import psycopg
import pytest

from stele.client import SteleError
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

FILLED = [
    "CREATE TABLE t (id int PRIMARY KEY, n int)",
    "INSERT INTO t SELECT n, n FROM generate_series(1, 6) n",
]


@pytest.fixture
def sql(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        yield connection.execute


@pytest.fixture
def ledger(stele_blocking_ledger):
    return stele_blocking_ledger


@pytest.fixture
def judged(sql, postgres):  # noqa: F811
    """Run statements on both sides, and compare their rows or SQLSTATEs."""
    with psycopg.connect(postgres.dsn, autocommit=True) as judge:

        def run(*statements):
            for each in statements:
                assert outcome(sql, each) == outcome(judge.execute, each), each

        yield run


def outcome(execute, statement):
    try:
        cursor = execute(statement)
    except psycopg.Error as error:
        return error.sqlstate
    return cursor.fetchall() if cursor.description else cursor.statusmessage


def reads(column, value):
    return [
        "SELECT * FROM t ORDER BY id",
        f"SELECT {column} FROM t WHERE id = 6",
        f"SELECT id FROM t WHERE {column} = {value} ORDER BY id",
        f"SELECT count(*) FROM t WHERE {column} = {value}",
        f"SELECT id FROM t WHERE {column} IS NULL ORDER BY id",
        f"SELECT {column}, count(*) FROM t GROUP BY 1 ORDER BY 1",
        f"SELECT id FROM t ORDER BY {column} DESC, id LIMIT 3",
        f"SELECT count(*) FROM t a JOIN t b ON a.{column} = b.{column}",
    ]


@pytest.mark.parametrize(
    ("kind", "value", "other"),
    [
        ("text", "'it''s'", "'z'"),
        ("bigint", "-5", "10"),
        ("numeric(6, 2)", "1.5", "10"),
        ("boolean", "false", "true"),
        ("timestamptz", "'2026-03-31 12:00+02'", "'2027-01-01 00:00+00'"),
    ],
)
def test_rows_have_the_value_by_scan_and_by_index(judged, ledger, kind, value, other):
    judged(*FILLED, f"ALTER TABLE t ADD c {kind} DEFAULT {value}", "ALTER TABLE t ALTER c DROP DEFAULT")
    assert {each.version for each in ledger.scan("t")} == {0}
    judged(*reads("c", value), "CREATE INDEX ON t (c)", *reads("c", value))
    writes = [
        "INSERT INTO t (id) VALUES (7)",
        "UPDATE t SET c = NULL WHERE id = 1",
        f"UPDATE t SET c = {other} WHERE id = 2",
        "UPDATE t SET n = 0 WHERE id = 3 RETURNING c",
        "DELETE FROM t WHERE id = 4 RETURNING *",
        "INSERT INTO t VALUES (5) ON CONFLICT (id) DO UPDATE SET n = 0 RETURNING *",
    ]
    judged("BEGIN", *writes, *reads("c", value), "COMMIT", *reads("c", value))
    judged("ALTER TABLE t DROP c", f"ALTER TABLE t ADD c {kind} DEFAULT {other}", *reads("c", other))


def test_constraints_see_the_value(judged):
    judged(
        *FILLED,
        "CREATE TABLE p (id int PRIMARY KEY)",
        "ALTER TABLE t ADD c int NOT NULL",
        "ALTER TABLE t ADD c int NOT NULL DEFAULT NULL::int",
        "ALTER TABLE t ADD c int DEFAULT 1 UNIQUE",
        "ALTER TABLE t ADD c int DEFAULT 1 CHECK (c > n)",
        "ALTER TABLE t ADD c int DEFAULT 1 REFERENCES p",
        "ALTER TABLE t ADD c varchar(2) DEFAULT 'long'",
        "INSERT INTO p VALUES (1)",
        "ALTER TABLE t ADD c int NOT NULL DEFAULT 1 REFERENCES p CHECK (c IS NOT NULL AND c > 0)",
        "ALTER TABLE t ALTER c DROP DEFAULT",
        "SELECT is_nullable, column_default FROM information_schema.columns WHERE column_name = 'c'",
        "INSERT INTO t VALUES (7)",
        "DELETE FROM p",
        "ALTER TABLE t ADD UNIQUE (c, n)",
        "INSERT INTO t VALUES (7, 6, 1)",
        "INSERT INTO t VALUES (7, 6, 1) ON CONFLICT (c, n) DO UPDATE SET n = 60 RETURNING *",
        "ALTER TABLE t ADD d int DEFAULT 40000",
        "ALTER TABLE t ALTER d SET NOT NULL",
        "UPDATE t SET d = NULL WHERE id = 1",
        "ALTER TABLE t ALTER d DROP NOT NULL",
        "UPDATE t SET d = NULL WHERE id = 1",
        "ALTER TABLE t ALTER d SET NOT NULL",
        "CREATE INDEX ON t (d)",
        "ALTER TABLE t ALTER d TYPE numeric(9, 2)",
        *reads("d", "40000"),
        "ALTER TABLE t ALTER d TYPE numeric(10, 3)",
        "UPDATE t SET n = -n WHERE id < 4",
        *reads("d", "40000"),
    )


def test_a_transaction_sees_the_value_and_undoes_it(judged):
    added = "ALTER TABLE t ADD c text NOT NULL DEFAULT 'x', ADD j jsonb DEFAULT '{\"a\": [1]}'"
    judged(*FILLED, "BEGIN", "INSERT INTO t VALUES (7, 7)", added, *reads("c", "'x'"), "ROLLBACK")
    judged("SELECT * FROM t ORDER BY id", "BEGIN", "INSERT INTO t VALUES (7, 7)", added)
    judged("CREATE UNIQUE INDEX ON t (c, n)", "UPDATE t SET n = 8 WHERE id = 1", "SAVEPOINT s")
    judged("UPDATE t SET n = 7 WHERE id = 2", "ROLLBACK TO s", "COMMIT", *reads("c", "'x'"))


def test_a_stable_default_is_evaluated_once_and_a_volatile_one_for_each_row(judged):
    judged(
        *FILLED,
        "BEGIN",
        "ALTER TABLE t ADD at timestamptz NOT NULL DEFAULT now()",
        "SELECT count(*) FROM t WHERE at = now()",
        "COMMIT",
        "SELECT count(DISTINCT at) FROM t WHERE at < now()",
        "ALTER TABLE t ADD u uuid NOT NULL UNIQUE DEFAULT gen_random_uuid(), ADD k int DEFAULT 3",
        "ALTER TABLE t ADD s serial CHECK (s IS NOT NULL), ADD i bigint GENERATED ALWAYS AS IDENTITY",
        "INSERT INTO t (id) VALUES (7) RETURNING k",
        "SELECT count(DISTINCT u), count(DISTINCT s), count(DISTINCT i), sum(k) FROM t",
    )


def test_the_past_keeps_its_columns(sql, ledger):
    for each in FILLED:
        sql(each)
    before = ledger.table("t").read_seq
    sql("ALTER TABLE t ADD c int DEFAULT 5")
    added = ledger.table("t").read_seq
    sql("CREATE INDEX ON t (c)")
    sql("UPDATE t SET c = NULL WHERE id = 1")
    assert sql(f"SELECT * FROM t AS OF SEQ {before} WHERE id = 1").fetchall() == [(1, 1)]
    assert sql(f"SELECT count(*) FROM t AS OF SEQ {added} WHERE c = 5").fetchall() == [(6,)]
    history = "SELECT (h.data).c FROM history(t) h WHERE (h.data).id = 1 ORDER BY (h.metadata).version"
    assert sql(history).fetchall() == [(5,), (None,)]
    sql("ALTER TABLE t DROP c")
    assert sql(f"SELECT c FROM t AS OF SEQ {added} WHERE id = 2").fetchall() == [(5,)]


def test_partiql_reads_stored_documents_and_other_writers_obey_the_constraints(sql, ledger):
    for each in (*FILLED, "ALTER TABLE t ADD c int NOT NULL DEFAULT 5", "CREATE UNIQUE INDEX ON t (c, n)"):
        sql(each)
    assert ledger.query("SELECT VALUE COUNT(*) FROM t WHERE c = 5 AND c IS NOT MISSING") == [0]
    assert ledger.query("SELECT VALUE COUNT(*) FROM t WHERE c IS MISSING") == [6]
    for document, slug in (({"n": 1}, "unique-violation"), ({"c": None}, "constraint-violation")):
        with pytest.raises(SteleError) as raised:
            ledger.put("t", "7", {"id": 7} | document)
        assert raised.value.slug == slug
    for statement in ("CREATE PROVABLE INDEX ON t (c)", "ALTER TABLE t ALTER c SET NOT NULL"):
        with pytest.raises(SteleError, match="initial value"):
            ledger.query(statement)
    with pytest.raises(SteleError, match="drop the index"):
        ledger.query("ALTER TABLE t DROP c")
    sql("DROP INDEX t_c_n_idx")
    ledger.query("ALTER TABLE t DROP c")
    assert ledger.table("t").sql is None


def test_a_document_with_a_field_of_the_new_name_is_refused(sql, ledger):
    for each in FILLED:
        sql(each)
    for value in ("mine", None):
        ledger.put("t", "1", {"id": 1, "C": value})
        with pytest.raises(psycopg.errors.FeatureNotSupported, match="REMOVE"):
            sql("ALTER TABLE t ADD c text DEFAULT 'x'")
    ledger.query("UPDATE t REMOVE c")
    sql("ALTER TABLE t ADD c text DEFAULT 'x'")
    assert sql("SELECT DISTINCT c FROM t").fetchall() == [("x",)]


def test_a_write_once_table_gets_a_default_only_before_its_first_row(sql, ledger):
    sql("CREATE TABLE t (id int PRIMARY KEY) WITH (write_once)")
    sql("ALTER TABLE t ADD c int NOT NULL DEFAULT 1")
    assert ledger.table("t").sql is None
    sql("INSERT INTO t VALUES (1)")
    for column in ("d int DEFAULT 2", "d uuid DEFAULT gen_random_uuid()"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            sql(f"ALTER TABLE t ADD {column}")
    sql("ALTER TABLE t ADD d int")
    sql("ALTER TABLE t ALTER d SET DEFAULT 2")
    assert sql("SELECT * FROM t").fetchall() == [(1, 1, None)]


def test_a_column_with_an_initial_value_stays_in_a_table_that_becomes_write_once(sql):
    for each in (*FILLED, "ALTER TABLE t ADD c int DEFAULT 5", "ALTER TABLE t SET (write_once)"):
        sql(each)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        sql("ALTER TABLE t DROP c")


def test_an_update_of_an_initial_value_says_how_to_store_it(sql, ledger):
    sql("CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1)")
    sql("""ALTER TABLE p ADD balance int DEFAULT 100, ADD more jsonb DEFAULT '{"a": 1}'""")
    updates = (
        lambda: ledger.update("p", "1", add={"balance": 5}),
        lambda: ledger.transact(lambda tx: tx.update("p", "1", add={"balance": 5})),
        lambda: ledger.update("p", "1", set={"more.b": 2}),
        lambda: ledger.query("UPDATE p SET balance = balance + 5"),
        lambda: ledger.query("UPDATE p AS x SET x.balance = x.balance + 5"),
    )
    for update in updates:
        with pytest.raises(SteleError, match="SET column = column"):
            update()
    sql("UPDATE p SET balance = balance, more = more")
    for update in updates:
        update()
    assert sql("SELECT balance, more FROM p").fetchall() == [(120, {"a": 1, "b": 2})]


def test_comments_follow_their_objects(judged):
    shown = [
        "SELECT description, objsubid, classoid FROM pg_description WHERE objoid >= 16384 ORDER BY 1",
        "SELECT obj_description('t'::regclass), obj_description('t'::regclass, 'pg_class'), "
        "obj_description('t'::regclass, 'pg_type'), col_description('t'::regclass, 2)",
        "SELECT conname, obj_description(oid, 'pg_constraint') FROM pg_constraint "
        "WHERE conrelid = 't'::regclass ORDER BY 1",
    ]
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE REFERENCES t, n int CHECK (n > 0))",
        "INSERT INTO t VALUES (1, 1, 1)",
        "CREATE INDEX i ON t (n)",
        "COMMENT ON TABLE public.t IS 'it''s a table'",
        "COMMENT ON COLUMN t.a IS 'column a'",
        "COMMENT ON COLUMN public.t.n IS $$column n$$",
        *[f"COMMENT ON INDEX {each} IS 'index {each}'" for each in ("i", "t_pkey", "t_a_key")],
        *[
            f"COMMENT ON CONSTRAINT t_{each} ON t IS '{each}'"
            for each in ("pkey", "a_key", "a_fkey", "n_check")
        ],
        *shown,
        *[f"COMMENT ON {each} IS 'x'" for each in ("TABLE u", "TABLE i", "INDEX t", "INDEX u", "COLUMN t.u")],
        "COMMENT ON CONSTRAINT i ON t IS 'x'",
        "COMMENT ON TABLE t IS 1",
        *("BEGIN", "COMMENT ON TABLE t IS NULL", "COMMENT ON COLUMN t.a IS ''", *shown, "ROLLBACK", *shown),
        "ALTER TABLE t RENAME a TO b",
        "ALTER TABLE t RENAME CONSTRAINT t_a_fkey TO f",
        "ALTER TABLE t RENAME CONSTRAINT t_a_key TO k",
        *shown,
        "ALTER TABLE t DROP CONSTRAINT f, ADD CONSTRAINT f CHECK (b > 0)",
        "ALTER TABLE t DROP n",
        "ALTER TABLE t ADD n int CHECK (n > 0)",
        "CREATE INDEX i ON t (n)",
        *shown,
    )
