"""With stele.commit_in_parts, a write that exceeds a transaction has PostgreSQL's result, or is refused."""

# ruff: noqa: S608

from contextlib import ExitStack

import psycopg
import pytest

from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.gateway.split_inserts import InsertText
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

WIDE = "repeat('x', 150000)"
"""Thirty rows with this text exceed a transaction."""
CONTENTS = "SELECT id, length(v), n FROM t ORDER BY 1, 2, 3"


def outcome(connection, statement, parameters=None):
    try:
        cursor = connection.execute(statement, parameters)
    except psycopg.Error as error:
        return error.sqlstate
    return cursor.statusmessage, sorted(cursor.fetchall(), key=repr) if cursor.description else None


@pytest.fixture
def ours(database):
    with psycopg.connect(database.dsn, options="-c stele.commit_in_parts=on", autocommit=True) as found:
        yield found


@pytest.fixture
def both(ours, postgres):  # noqa: F811
    """Runs a statement in Stele and in PostgreSQL, which must agree."""
    with ExitStack() as stack:
        theirs = stack.enter_context(psycopg.connect(postgres.dsn, autocommit=True))

        def run(statement, parameters=None):
            found = outcome(ours, statement, parameters)
            assert found == outcome(theirs, statement, parameters), statement
            return found

        yield run


@pytest.mark.parametrize("key", ["", pytest.param(", PRIMARY KEY (k, id)", marks=pytest.mark.extended)])
def test_each_row_changes_once_whatever_its_key(both, key):
    both(f"CREATE TABLE t (id int, v text, n int, k date DEFAULT '2026-01-01' {key})")
    both("CREATE TABLE u (id int)")
    both("INSERT INTO u SELECT n / 2 FROM generate_series(4, 70) n")
    for statement, parameters in (
        (f"INSERT INTO t SELECT n, {WIDE}, '0' FROM generate_series(1, %s::int) n RETURNING id", [36]),
        ("UPDATE t SET n = n + %s WHERE id IS DISTINCT FROM %s OR n < 0 RETURNING id, n", [1, 7]),
        ("UPDATE ONLY public.t AS a SET n = a.n + 1 FROM u WHERE u.id = a.id", None),
        ("WITH w AS (SELECT id FROM u) UPDATE t SET id = id + 100 WHERE id IN (TABLE w)", None),
    ):
        assert len(both(statement, parameters)) == 2
        both(CONTENTS)


@pytest.mark.extended
def test_an_insert_reads_its_own_table_once(both):
    both("CREATE TABLE t (id int PRIMARY KEY, v text, n numeric, at timestamptz, tags text[], j jsonb)")
    both(f"""INSERT INTO t SELECT n, {WIDE}, n / 3.0, '2026-01-01', '{{"a''b",NULL}}', '[1]'
        FROM generate_series(1, 30) n""")
    both("INSERT INTO t (SELECT id + (SELECT max(id) FROM t), v, n, at, tags, j FROM t)")
    assert len(both("SELECT id, length(v), n, at, tags, j FROM t")[1]) == 60


def test_an_upsert_of_a_query_refuses_a_repeated_key_before_its_first_part(both):
    both("CREATE TABLE old (key int PRIMARY KEY, v text, n int)")
    for statement in ("INSERT INTO old VALUES (1)", "DELETE FROM old", "ALTER TABLE old RENAME key TO id"):
        both(statement)
    both("ALTER TABLE old RENAME TO t")
    upsert = f"""INSERT INTO t SELECT n %% %s::int, {WIDE}, n FROM generate_series(1, 31) n
        ON CONFLICT (id) DO UPDATE SET n = excluded.n"""
    assert both(upsert, [30]) == "21000"
    assert both(CONTENTS)[1] == []
    both(upsert, [31])
    both(CONTENTS)


@pytest.mark.extended
def test_an_upsert_in_parts_finds_repeated_values_of_a_partial_index(both):
    both("CREATE TABLE t (id int, v text, n int)")
    both("CREATE UNIQUE INDEX ON t (id) WHERE n > 0")
    upsert = f"""INSERT INTO t SELECT n %% 30, {WIDE}, n - %s::int FROM generate_series(1, 31) n
        ON CONFLICT (id) WHERE n > 0 DO UPDATE SET n = excluded.n"""
    assert both(upsert, [0]) == "21000"
    both(upsert, [1])


@pytest.mark.extended
def test_an_upsert_in_parts_compares_keys_in_the_style_of_the_session(both):
    both("CREATE TABLE t (id text PRIMARY KEY, v text, n int)")
    keys = ["'P1D'", *[f"'{number}'" for number in range(30)], "interval '1 day'::text"]
    rows = ", ".join([f"({key}, {WIDE})" for key in keys])
    upsert = f"INSERT INTO t VALUES {rows} ON CONFLICT (id) DO UPDATE SET n = 1"
    both("SET IntervalStyle = iso_8601")
    assert both(upsert) == "21000"
    both("RESET IntervalStyle")
    assert both(upsert)[0] == "INSERT 0 32"


def test_a_write_whose_parts_would_read_each_other_changes_nothing(ours):
    ours.execute("CREATE TABLE t (id int PRIMARY KEY, v text, n int)")
    ours.execute(f"INSERT INTO t SELECT n, {WIDE}, 0 FROM generate_series(1, 30) n")
    before = outcome(ours, CONTENTS)
    for statement in (
        "UPDATE t SET n = (SELECT max(n) + 1 FROM t)",
        "UPDATE t SET n = 1 FROM public.t AS o WHERE o.id = t.id",
        "WITH w AS (SELECT max(n) FROM t) UPDATE t SET n = (TABLE w) + 1",
        "INSERT INTO t SELECT id + 100, v FROM t RETURNING (SELECT count(*) FROM t)",
    ):
        assert outcome(ours, f"INSERT INTO t VALUES (0); {statement}") == "54000"
        assert outcome(ours, CONTENTS) == before


@pytest.mark.extended
def test_a_column_may_have_the_name_of_its_table(both):
    both("CREATE TABLE n (id int, v text, n int)")
    both("INSERT INTO n (id) SELECT id FROM generate_series(1, 30) id")
    assert both(f"UPDATE n SET n = 1, v = {WIDE} WHERE n IS NULL")[0] == "UPDATE 30"


@pytest.mark.extended
def test_the_refusal_without_the_setting_advises_it(ours):
    ours.execute("CREATE TABLE t (id int PRIMARY KEY, v text); SET stele.commit_in_parts = off")
    insert = f"INSERT INTO t SELECT n, {WIDE} FROM generate_series(1, 30) n"
    with pytest.raises(psycopg.errors.ProgramLimitExceeded, match=r"SET stele\.commit_in_parts = on"):
        ours.execute(insert)
    ours.execute(f"SET stele.commit_in_parts = on; {insert}")
    assert outcome(ours, "SELECT count(*) FROM t")[1] == [(30,)]


@pytest.mark.extended
def test_many_rows_are_inserted_updated_and_deleted(both):
    count = TRANSACTION_ROWS_MAX + 50
    both("CREATE TABLE t (id serial PRIMARY KEY, v text, n int)")
    texts = "{" + ",".join(["NULL", '"NULL"', '""', "\"a''b, $1\""] * 30) + "}"
    numbers = "{" + ",".join(map(str, range(count))) + "}"
    both(f"""INSERT INTO "t" ("v", "n") SELECT * FROM UNNEST(('{texts}')::varchar[], ('{numbers}')::int[])""")
    assert both("UPDATE t SET v = 'filled' WHERE v IS NULL OR id > 9")[0] > "UPDATE 10"
    both("SELECT * FROM t")
    assert both("DELETE FROM t WHERE id > 9")[0] == f"DELETE {count - 9}"
    both("SELECT * FROM t")


@pytest.mark.parametrize(
    ("text", "rows", "is_splittable"),
    [
        ("INSERT INTO t (a) VALUES ('), ('), (f(1)) ON CONFLICT DO NOTHING", ["('), (')", "(f(1))"], True),
        ("INSERT INTO t VALUES (1), (2) ORDER BY 1 LIMIT 1 RETURNING a", [], True),
        ("INSERT INTO t (a) ((SELECT 1) UNION SELECT 2)", [], True),
        ("INSERT INTO t VALUES (1), ((SELECT 2))", ["(1)", "((SELECT 2))"], False),
    ],
)
def test_the_rows_of_an_insert_are_found_in_its_text(text, rows, is_splittable):
    assert (InsertText(text).rows, InsertText(text).is_splittable) == (rows, is_splittable)
