"""Columns of the types that a declaration cannot name. PostgreSQL judges."""

# ruff: noqa: S608, F811

from decimal import Decimal

import psycopg
import pytest

from stele.cli.schema.printing import script_of
from stele.client import SteleError
from tests.gateway.test_initial_values import ledger, outcome, sql  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

USUAL = ("time", "interval", "inet", "numeric(65,30)")
VALUES = {
    "time": ["9:00", "10:00:00.50", "23:59:59.999999", "10:00", "09:00:00.000", "12:01 am"],
    "time(2)": ["9:00:00.005", "9:00:00.01", "2000-01-01 08:00:00+02"],
    "interval": ["1 day", "24 hours", "-1 year 2 mons -00:00:00.5", "0", "9 hours", "P1M", "29 days 25:00"],
    "inet": ["10.0.0.1/32", "9.0.0.1", "::FFFF:102:304", "10.0.0.1/8", "0::1", "10.0.0.0/9", "10.0.0.1"],
    "cidr": ["10.0.0.1", "2001:DB8::/32", "10.0.0.0/8", "9.0.0.0/8"],
    "numeric(65,30)": ["1.5", "-10", "9", "0.00000000000000000001", "999999999999999999.25", "1.50"],
    "numeric(40,2)": ["1.005", "1e35", "-3"],
    "inet[]": ["{10.0.0.1,NULL}", "{9.0.0.1/32}", "{}"],
    "interval[]": ["{1 day,NULL}", "{24:00}", "{2:00}"],
    "time[]": ["{10:00}", "{9:00,NULL}"],
    "numeric(65,30)[]": ["{10}", "{9.5,NULL}"],
}


@pytest.fixture
def judged(sql, postgres):
    """Run statements on both sides, and compare their types and texts, or their SQLSTATEs."""

    def printed(execute, statement):
        try:
            found = execute(statement).pgresult
        except psycopg.Error as error:
            return error.sqlstate
        columns = range(found.nfields)
        rows = [[found.get_value(row, each) for each in columns] for row in range(found.ntuples)]
        return [found.ftype(each) for each in columns], rows

    with psycopg.connect(postgres.dsn, autocommit=True) as judge:
        judge.execute("SET TIME ZONE 'UTC'")

        def run(*statements):
            results = [(each, printed(sql, each), printed(judge.execute, each)) for each in statements]
            assert not (wrong := [each for each in results if each[1] != each[2]]), "\n".join(map(str, wrong))

        yield run


@pytest.mark.parametrize(
    "kind", [each if each in USUAL else pytest.param(each, marks=pytest.mark.extended) for each in VALUES]
)
def test_a_column_holds_compares_and_sorts_its_values(judged, sql, kind):
    first, second, *_ = texts = [f"'{each}'" for each in VALUES[kind]]
    rows = ", ".join(f"({number}, {each})" for number, each in enumerate([*texts, "NULL"]))
    reads = [
        "SELECT * FROM t ORDER BY v, id",
        "SELECT id FROM t ORDER BY v DESC, id LIMIT 3",
        f"SELECT id FROM t WHERE v = {first} ORDER BY id",
        f"SELECT id FROM t WHERE v IN ({first}, {second}) ORDER BY id",
        f"SELECT id FROM t WHERE v < {first} ORDER BY id",
        "SELECT min(id), count(*) FROM t GROUP BY v ORDER BY v",
        "SELECT min(v), max(v), count(DISTINCT v) FROM t WHERE id <> 1",
        "SELECT a.id, b.id FROM t a JOIN t b USING (v) ORDER BY 1, 2",
    ]
    judged(
        f"CREATE TABLE t (id int PRIMARY KEY, v {kind} DEFAULT {second})",
        f"INSERT INTO t VALUES {rows} RETURNING v",
        *reads,
        f"SELECT greatest(v, {first}), v::text, to_jsonb(v), rank() OVER (ORDER BY v) FROM t ORDER BY id",
        "SELECT DISTINCT v FROM t WHERE id <> 1 ORDER BY v",
        "SELECT v FROM t WHERE id = 0 UNION SELECT v FROM t WHERE id > 1 ORDER BY 1",
        "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attname = 'v'",
        "SELECT data_type, udt_name, column_default, datetime_precision, numeric_precision, numeric_scale "
        "FROM information_schema.columns WHERE column_name = 'v'",
        "CREATE INDEX ON t (v)",
        *reads,
        f"ALTER TABLE t ADD w {kind} NOT NULL DEFAULT {first}",
        "ALTER TABLE t RENAME v TO u",
        "INSERT INTO t VALUES (0), (20) ON CONFLICT (id) DO UPDATE SET u = excluded.u, w = t.u RETURNING *",
        "SELECT * FROM t ORDER BY id",
    )
    value = sql("SELECT w FROM t WHERE id = 1").fetchone()[0]
    assert sql("SELECT (data).w FROM history(t) WHERE (data).id = 1").fetchall() == [(value,)]
    assert sql(f"SELECT w FROM t WHERE id = 1 AND w = %b::{kind}", [value], binary=True).fetchall() == [
        (value,)
    ]


@pytest.mark.parametrize(
    ("kind", "default", "stored", "unfit"),
    [
        ("time(1)", "9:30", "09:30:00", ["9:30", "09:30:00.0", "09:30:00.25", "24:00:01", 5]),
        ("inet", "::0:1", "::1", ["::0:1", "10.0.0.1/32", "fe80::1%eth0", "localhost"]),
        ("cidr", "10.0.0.1", "10.0.0.1/32", ["10.0.0.1", "10.0.0.1/8"]),
        ("interval", "1 day 2:00", "P1DT2H", ["1 day", "P", "P9999999999Y"]),
        ("time[]", "{9:30}", ["09:30:00"], [["9:30"]]),
        ("decimal(65, 30)", "1.5", Decimal("1.5"), ["1e18", "1e-21"]),
    ],
)
def test_other_writers_obey_the_type(sql, ledger, kind, default, stored, unfit):
    sql(f"CREATE TABLE t (id int PRIMARY KEY, v {kind} DEFAULT '{default}')")
    ledger.query("INSERT INTO t VALUE {'id': 1}")
    assert ledger.get("t", "1").data["v"] == stored
    ledger.put("t", "2", {"id": 2, "v": stored})
    for each in unfit:
        with pytest.raises(SteleError, match="field v"):
            ledger.put("t", "3", {"id": 3, "v": each})
        with pytest.raises(SteleError, match="field v"):
            ledger.query("UPDATE t SET v = ?", each)
    assert sql("SELECT count(*), count(DISTINCT v) FROM t").fetchall() == [(2, 1)]


def test_expressions_that_orms_send(judged):
    expressions = """
        EXTRACT(SECOND FROM DATE_TRUNC('second', opens)); DATE_TRUNC('hour', opens)::time; opens - '8:00'
        (at AT TIME ZONE 'Asia/Tokyo')::time; at::time(0); at::date + opens; opens + lasts; opens + '15 hours'
        at - lasts * 1.5; lasts > '1 days 3.000000 seconds'::interval; EXTRACT(DAY FROM lasts)
        make_interval(days => id, secs => 1.5); make_interval(1, 2); make_interval(1, years => 2)
        UPPER(HOST(address)) LIKE '10.%'; address << '10.0.0.0/8'; address < ANY ('{9.0.0.2,::}')
        address = '10.0.0.1'::cidr; LOCALTIME(0) <= '24:00'; price * 3; price / 3; price + 0.1; -price
    """
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, at timestamptz, opens time CHECK (opens >= '9:00'), "
        "lasts interval, address inet CHECK (address <> '::1'), price decimal(65, 30) CHECK (price > 0))",
        "INSERT INTO t VALUES (1, '2026-03-29 23:00:00.5+00', '9:30:15.5', 'P1DT2H', '10.0.0.1', 10.25)",
        "INSERT INTO t VALUES (2, NULL, '23:00', '-1 mon', '9.0.0.1', 0.5)",
        *[
            f"UPDATE t SET {each}"
            for each in ("opens = '8:59'", "address = '0::1'", "price = 0", "price = 1e35")
        ],
        *[
            f"SELECT {each} FROM t ORDER BY id"
            for line in expressions.strip().splitlines()
            for each in line.split(";")
        ],
        "SELECT sum(lasts), avg(lasts), avg(opens), sum(price), avg(price) FROM t",
        "SELECT array_agg(DISTINCT address) FROM t",
        "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname LIKE 't_%' ORDER BY 1",
    )


def test_a_long_numeric_is_refused_rather_than_rounded(sql):
    sql("CREATE TABLE t (v decimal(65, 30) PRIMARY KEY)")
    for value in ("1e18", "1e-21", "1.0::decimal(65, 30) / 3"):
        assert outcome(sql, f"INSERT INTO t VALUES ({value})") == "0A000"
    sql("INSERT INTO t VALUES (round(1.0::decimal(65, 30) / 3, 20)), (1 + 1e-31)")
    assert outcome(sql, "INSERT INTO t VALUES (1.0)") == "23505"
    assert sql("SELECT v::text FROM t WHERE v = 1").fetchall() == [("1." + "0" * 30,)]
    assert "scan" not in str(sql("EXPLAIN SELECT v FROM t WHERE v = 1").fetchall()).lower()


EVERY = "a time(3), b interval, u interval UNIQUE, c inet PRIMARY KEY, d cidr[], e numeric(65,30)"


@pytest.mark.parametrize("form", ["text", "binary"])
def test_copy(sql, postgres, form):
    with psycopg.connect(postgres.dsn, autocommit=True) as judge:
        cursors = judge.cursor(), sql("SELECT 1")
        for each in cursors:
            each.execute(f"CREATE TABLE t ({EVERY})")
        judge.execute(
            "INSERT INTO t VALUES ('24:00', '-1 mon 2:00', NULL, '10.0.0.1/8', '{::/0,9.0.0.1}', -1.5)"
        )
        judge.execute("INSERT INTO t VALUES ('1:2:3.4', '0', NULL, '::ffff:1.2.3.4', '{}', 0)")

        def dumped(cursor):
            with cursor.copy(f"COPY (SELECT * FROM t ORDER BY c) TO STDOUT (FORMAT {form})") as copy:
                return b"".join(copy)

        content = dumped(cursors[0])
    with cursors[1].copy(f"COPY t FROM STDIN (FORMAT {form})") as copy:
        copy.write(content)
    assert dumped(cursors[1]) == content


def test_the_definition_keeps_its_types(sql, ledger):
    notices = []
    sql(f"CREATE TABLE t ({EVERY})").connection.add_notice_handler(lambda each: notices.append(each.severity))
    sql(f"CREATE TABLE IF NOT EXISTS t ({EVERY})")
    assert "WARNING" not in notices
    sql(f"CREATE TABLE IF NOT EXISTS t ({EVERY.replace('b interval', 'b text')})")
    assert "WARNING" in notices
    before = ledger.table("t")
    _, *statements = script_of([before])
    sql("DROP TABLE t")
    sql("".join(statements))
    assert (ledger.table("t").declaration, ledger.table("t").sql.columns) == (
        before.declaration,
        before.sql.columns,
    )
    with pytest.raises(SteleError, match="must stay STRING"):
        ledger.query("ALTER TABLE t ALTER b TYPE INT")
    sql("ALTER TABLE t ALTER b TYPE int USING NULL")
    ledger.put("t", "::1", {"b": 1, "c": "::1"})


def test_equal_intervals_do_not_get_around_a_unique_index(judged, sql, ledger):
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, v interval UNIQUE, w interval, s text UNIQUE, a interval[])",
        "INSERT INTO t VALUES (1, '1 day', '1 mon', 'P1D'), (2, NULL, '30 days', 'PT24H')",
        "INSERT INTO t VALUES (3, '0')",
        "INSERT INTO t VALUES (4, '24 hours')",
        "INSERT INTO t VALUES (4, '2 days'), (5, '48 hours')",
        "UPDATE t SET v = '-1 day 24 hours' WHERE id = 2",
        "INSERT INTO t VALUES (4, '24:00') ON CONFLICT (v) DO UPDATE SET v = excluded.v RETURNING *",
        "SELECT id FROM t WHERE v = '1 day'",
        "ALTER TABLE t ADD UNIQUE (w)",
        "CREATE UNIQUE INDEX pair ON t (id, w DESC)",
        "ALTER TABLE t RENAME v TO u",
        "SELECT indexdef FROM pg_indexes WHERE tablename = 't' ORDER BY 1",
        "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname LIKE 't_%' ORDER BY 1",
    )
    with pytest.raises(SteleError, match="t_v_key"):
        ledger.put("t", "4", {"id": 4, "v": "P1D"})
    for each in ("CREATE UNIQUE INDEX ON t (W)", "CREATE UNIQUE INDEX ON t (a)"):
        with pytest.raises(SteleError, match="equal intervals"):
            ledger.query(each)
    sql("DELETE FROM t WHERE id = 2")
    for each in (
        "ALTER TABLE t ALTER s TYPE interval USING s::interval",
        "CREATE TABLE k (v interval PRIMARY KEY)",
    ):
        with pytest.raises(psycopg.Error, match="interval"):
            sql(each)
    sql("ALTER TABLE t DROP CONSTRAINT t_s_key")
    sql("ALTER TABLE t ALTER s TYPE interval USING s::interval")
    sql("ALTER TABLE t ADD UNIQUE (s)")
    assert outcome(sql, "INSERT INTO t (id, s) VALUES (9, '24:00')") == "23505"


@pytest.mark.extended
def test_changes_of_type_and_foreign_keys(judged):
    changes = {
        "a": ["time(0)", "interval", "text", "time USING a::time", "time(3)"],
        "b": ["inet USING b::inet", "cidr", "inet", "varchar(40)"],
        "c": ["numeric(65,30)", "numeric(50,25)", "numeric(40,1)", "numeric", "numeric(65,30)"],
    }
    judged(
        "CREATE TABLE t (id int PRIMARY KEY, a time, b text, c numeric(10,2))",
        "CREATE INDEX ON t (c)",
        "INSERT INTO t VALUES (1, '9:00:00.6', '10.0.0.1/8', 1.25), (2, '10:00', '0::1', -3)",
        *[
            each
            for column, kinds in changes.items()
            for kind in kinds
            for each in (
                f"ALTER TABLE t ALTER {column} TYPE {kind}",
                "SELECT * FROM t WHERE c < 2 ORDER BY id",
            )
        ],
        "CREATE TABLE p (a time, b inet, c numeric(65,30), PRIMARY KEY (a, b, c))",
        "CREATE TABLE c (a time, b inet, c numeric(65,30))",
        "ALTER TABLE c ADD FOREIGN KEY (a, b, c) REFERENCES p ON DELETE CASCADE",
        "INSERT INTO p VALUES ('9:00', '::1/64', 1e18 - 0.25), ('9:00', '::1', 1e18 - 0.5)",
        "SELECT sum(c), avg(c), sum(c * c), variance(c) FROM p",
        "INSERT INTO c SELECT * FROM p",
        "INSERT INTO c VALUES ('9:00', '::1', 1)",
        "DELETE FROM p WHERE b = '0::1/128'",
        "SELECT * FROM c",
    )
