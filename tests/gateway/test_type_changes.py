"""ALTER COLUMN … TYPE converts rows only where it must. PostgreSQL judges rows and SQLSTATEs."""

# ruff: noqa: S608, F811

import psycopg
import pytest

from tests.gateway.test_initial_values import judged, ledger, outcome, sql  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

ROWS = "SELECT *, c::text FROM t ORDER BY id"
TYPES = (
    "SELECT attname, format_type(atttypid, atttypmod), attnotnull FROM pg_attribute "
    "WHERE attrelid = 't'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
)


def alter(*actions):
    return [each for one in actions for each in (f"ALTER TABLE t {one}", ROWS)]


def versions(ledger):
    return {each.key: each.version for each in ledger.scan("t")}


def test_values_are_cast_or_refused(judged):
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, c int, d text DEFAULT 'd')",
        "CREATE INDEX ON t (c)",
        "INSERT INTO t VALUES (1, 70000), (2, -5), (3, NULL)",
        *alter("ALTER c TYPE smallint", "ALTER c TYPE numeric(3, 0)", "ALTER c TYPE varchar(2)"),
        *alter("ALTER c TYPE date", "ALTER c TYPE date USING c::date", "ALTER c TYPE int USING e"),
        *alter("ALTER c TYPE bigint", "ALTER c TYPE int", 'ALTER c SET DATA TYPE varchar(9) COLLATE "C"'),
        "SELECT id FROM t WHERE c = '-5'",
        *alter("ALTER c TYPE int", "ALTER c TYPE varchar(3)", "ALTER c TYPE varchar(3) USING c::varchar(3)"),
        *alter("ALTER c TYPE uuid USING c::uuid", "ALTER c TYPE jsonb USING c::jsonb", "ALTER c TYPE text"),
        *alter("ALTER c TYPE numeric(9, 3) USING c::int / 8.0 -- eighths", "ALTER c TYPE numeric(9, 1)"),
        *alter("ALTER c TYPE numeric", "ALTER c TYPE float8", "ALTER c TYPE int"),
        *alter("ALTER c TYPE int USING 1 / (id - 2)", "ALTER c TYPE int USING (SELECT 1)"),
        *alter("ALTER c TYPE int USING sum(c)", "ALTER c TYPE date USING DATE '2026-01-01' + c"),
        "SET TIME ZONE 'Asia/Tokyo'",
        *alter("ALTER c TYPE timestamptz", "ALTER c TYPE timestamp", "ALTER c TYPE text[] USING ARRAY[c, c]"),
        *alter("ALTER c TYPE date[] USING c::date[]", "ALTER c TYPE bool USING c IS NULL"),
        *alter("ALTER c TYPE text USING d, ALTER d TYPE text USING c, ADD e int DEFAULT 1"),
        *alter("ALTER c TYPE int USING e, DROP e, ALTER c SET NOT NULL", "ALTER c TYPE int USING NULL"),
        TYPES,
    )


def test_a_conversion_that_only_changes_the_scale_is_stored(judged):
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, c numeric)",
        "INSERT INTO t VALUES (1, 1.5)",
        *alter("ALTER c TYPE numeric USING round(c, 3)"),
    )


def test_defaults_and_initial_values_follow(judged):
    inserted = ["INSERT INTO t (id) SELECT max(id) + 1 FROM t", ROWS]
    judged(
        "CREATE TABLE t (id int PRIMARY KEY)",
        "INSERT INTO t VALUES (1), (2)",
        "ALTER TABLE t ADD c int NOT NULL DEFAULT '05'",
        "CREATE INDEX ON t (c)",
        *alter("ALTER c TYPE bigint USING c * id", "ALTER c TYPE text"),
        *inserted,
        *alter("ALTER c SET DEFAULT '7'", "ALTER c TYPE int USING c::int"),
        *alter("ALTER c TYPE int USING c::int, ALTER c DROP DEFAULT"),
        *inserted,
        *alter("ALTER c SET DEFAULT 'x', ALTER c TYPE varchar(4)", "ALTER c TYPE text"),
        *inserted,
        "SELECT id FROM t WHERE c = '5' ORDER BY id",
        "SELECT column_default FROM information_schema.columns WHERE column_name = 'c'",
        TYPES,
    )


def test_constraints_hold_for_the_new_values(judged):
    judged(
        "CREATE TABLE p (id int PRIMARY KEY)",
        "INSERT INTO p VALUES (1), (2), (3)",
        "CREATE TABLE t (id int PRIMARY KEY, c int UNIQUE CHECK (c > 0), p int REFERENCES p)",
        "INSERT INTO t VALUES (1, 1, 1), (2, 2, 2)",
        *alter("ALTER c TYPE int USING c - 1", "ALTER c TYPE int USING 1", "ALTER c TYPE int USING 3 - c"),
        *alter("ALTER c TYPE text", "ALTER c TYPE text, DROP CONSTRAINT t_c_check"),
        "ALTER TABLE t ADD CHECK (c > '0')",
        "INSERT INTO t VALUES (3, '1')",
        *alter("ALTER p TYPE int USING p + 2", "ALTER p TYPE int USING p + 1", "ALTER p TYPE text"),
        "ALTER TABLE p ALTER id TYPE text",
        "ALTER TABLE p ALTER id TYPE bigint USING id::bigint",
        "DELETE FROM p WHERE id = 2",
        *alter("ALTER p TYPE bigint", "ALTER p TYPE int", "ALTER id TYPE bigint", "ALTER id TYPE int"),
        "ALTER TABLE p ALTER id TYPE int",
        "DELETE FROM p WHERE id = 3",
        *alter("DROP CONSTRAINT t_pkey, ALTER id SET DATA TYPE text, ADD CONSTRAINT t_pkey PRIMARY KEY (id)"),
        "SELECT c FROM t WHERE id = '2'",
        "SELECT indexdef FROM pg_indexes WHERE tablename = 't' ORDER BY 1",
    )


@pytest.mark.parametrize("kind", ["serial", "int GENERATED ALWAYS AS IDENTITY"])
def test_a_counter_gets_more_numbers(judged, kind):
    inserted = "INSERT INTO t DEFAULT VALUES RETURNING id"
    judged(
        f"CREATE TABLE t (id {kind} PRIMARY KEY, c int)",
        inserted,
        *alter("ALTER id TYPE bigint USING id::bigint", "ALTER id TYPE int", "ALTER id TYPE bigint"),
        'ALTER SEQUENCE IF EXISTS "t_id_seq" AS bigint',
        "ALTER SEQUENCE IF EXISTS other AS bigint",
        "ALTER SEQUENCE t_id_seq AS text",
        "ALTER SEQUENCE t_id_seq RESTART 2147483647",
        inserted,
        inserted,
    )


def test_a_transaction_sees_the_conversion_and_undoes_it(judged):
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, b int)",
        "INSERT INTO t VALUES (1, 1)",
        "ALTER TABLE t RENAME b TO c",
        "BEGIN",
        "INSERT INTO t VALUES (2, 2)",
        "CREATE UNIQUE INDEX ON t (c)",
        "SAVEPOINT s",
        *alter("ALTER c TYPE bool USING c > 1"),
        "ROLLBACK TO s",
        *alter("ALTER c TYPE text", "ALTER c TYPE jsonb USING to_jsonb(c)"),
        "INSERT INTO t VALUES (3, '[]')",
        "COMMIT",
        ROWS,
        "INSERT INTO t VALUES (4, '\"1\"')",
    )


def test_the_past_keeps_its_types(sql, ledger):
    sql("CREATE TABLE t (id int PRIMARY KEY, c text)")
    sql("INSERT INTO t VALUES (1, '[1]'), (2, NULL)")
    sql("ALTER TABLE t ALTER c TYPE jsonb USING c::jsonb")
    assert versions(ledger) == {"1": 1, "2": 0}
    first = ledger.get("t", "1").seq - 2
    past = [outcome(sql, f"SELECT c FROM t AS OF SEQ {first + n} WHERE id = 1") for n in range(4)]
    assert past == [[("[1]",)], "55000", "55000", [([1],)]]
    revisions = "SELECT data -> 'c' FROM history(t) h WHERE h.metadata.id = '1' ORDER BY h.metadata.version"
    assert outcome(sql, revisions) == [("[1]",), ([1],)]


@pytest.mark.parametrize(("old", "new"), [("timestamp", "timestamptz"), ("timestamptz", "timestamp")])
def test_a_history_does_not_guess_the_zone_of_older_times(sql, old, new):
    sql("SET TIME ZONE 'Europe/Berlin'")
    sql(f"CREATE TABLE t (id int PRIMARY KEY, c {old}, d {old})")
    sql("INSERT INTO t VALUES (1, '2026-07-01 12:00', '2026-07-01 12:00')")
    sql(f"ALTER TABLE t ALTER c TYPE {new}, ALTER d TYPE {old}(3)")
    assert outcome(sql, "SELECT h.data.c FROM history(t) h") == "42703"
    assert outcome(sql, "SELECT DISTINCT h.data.d FROM history(t) h") == outcome(sql, "SELECT d FROM t")


def test_an_erased_row_stays_erased_and_a_held_one_keeps_its_revisions(sql, ledger):
    sql("CREATE TABLE t (id int PRIMARY KEY, c text)")
    sql("INSERT INTO t VALUES (1, '1'), (2, 'no number')")
    ledger.erase("t", "2", "all", reason="asked")
    ledger.place_hold("t", key="1", reason="audit")
    sql("ALTER TABLE t ALTER c TYPE int USING c::int")
    assert outcome(sql, "SELECT * FROM t") == [(1, 1)]
    revisions = "SELECT data -> 'c' FROM history(t) h ORDER BY h.metadata.id, h.metadata.version"
    assert outcome(sql, revisions) == [("1",), (1,), (None,)]


def test_an_index_must_take_the_new_type(judged):
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, c varchar(9))",
        "CREATE INDEX of_prefixes ON t (c varchar_pattern_ops)",
        *alter("ALTER c TYPE text", "ALTER c TYPE int USING c::int"),
        "DROP INDEX of_prefixes",
        "CREATE INDEX ON t (c DESC)",
        *alter("ALTER c TYPE json USING c::json", "ALTER c TYPE int USING c::int"),
    )


def test_write_once_rows_and_keys_stay(sql):
    sql("CREATE TABLE t (id int PRIMARY KEY, c int, d int) WITH (write_once = true)")
    sql("INSERT INTO t VALUES (1, 1)")
    assert outcome(sql, "ALTER TABLE t ALTER c TYPE text") == "42501"
    sql("ALTER TABLE t ALTER c TYPE bigint, ALTER d TYPE text")
    assert outcome(sql, "ALTER TABLE t ALTER id TYPE int USING id + 1") == "0A000"
    sql("CREATE TABLE copy (id int PRIMARY KEY, c int)")
    sql("INSERT INTO copy SELECT id + 1, c FROM t")
    assert outcome(sql, "SELECT * FROM t, copy") == [(1, 1, None, 2, 1)]


@pytest.mark.slow
def test_a_large_table_changes_freely_or_in_steps(sql, ledger):
    sql("CREATE TABLE t (id int PRIMARY KEY, c int, s varchar(9), unset text)")
    starts = range(0, 11_000, 1_000)
    for start in starts:
        sql(f"INSERT INTO t SELECT n, n, 's' FROM generate_series({start}, {start + 999}) n")
    sql(
        "ALTER TABLE t ALTER id TYPE bigint, ALTER s TYPE varchar(2), ALTER unset TYPE date USING unset::date"
    )
    sql("ALTER TABLE t ALTER s TYPE text USING lower(s), ALTER unset TYPE int USING unset - current_date")
    assert {*versions(ledger).values()} == {0}
    with pytest.raises(psycopg.errors.ProgramLimitExceeded, match="Add a column"):
        sql("ALTER TABLE t ALTER c TYPE text")
    sql("ALTER TABLE t ADD new text")
    for start in starts:
        sql(f"UPDATE t SET new = c WHERE id BETWEEN {start} AND {start + 999}")
    sql("ALTER TABLE t DROP c")
    sql("ALTER TABLE t RENAME new TO c")
    assert outcome(sql, "SELECT c FROM t ORDER BY id") == [(str(n),) for n in range(11_000)]
