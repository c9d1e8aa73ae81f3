"""The texts of defaults, checks, indexes and names in the catalogue. PostgreSQL is the judge."""

# ruff: noqa: E501, S608

import psycopg
import pytest

from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

DEFAULTS = {
    "varchar(9)": [
        "'open'",
        "'it''s'",
        "E'a\\\\b'",
        "''",
        "'a'::varchar",
        "'a'::varchar(3)",
        "'a'::text",
        "7",
    ],
    "text": [
        "'open'",
        "$$x$$",
        "current_user",
        "('a')",
        "CAST('a' AS text)",
        "NULL::text",
        "gen_random_uuid()::text",
    ],
    "char(3)": ["'a'"],
    "boolean": ["TRUE", "False", "'t'", "'no'", "'1'::boolean"],
    "int": ["0", "-1", "'7'", "'-7'", "(5)", "007", "1.5", "5::int", "5::bigint"],
    "smallint": ["1", "'1'"],
    "bigint": ["1", "'1'", "3000000000"],
    "numeric(6,2)": ["0", "0.0", "'0.00'", "'1'", "-1.5", ".5", "1e2", "1::numeric", "1.5::numeric(3,1)"],
    "float8": ["0", "0.5", "'0.5'", "0::float8"],
    "date": ["'2020-1-2'", "current_date", "now()", "DATE '2020-01-02'"],
    "timestamp(3)": [
        "'2020-01-02T03:04'",
        "CURRENT_TIMESTAMP",
        "localtimestamp",
        "NOW()",
        "CURRENT_TIMESTAMP(3)",
        "now()::timestamp",
    ],
    "timestamptz": [
        "'2020-01-02 03:04+02'",
        "'2020-01-02'",
        "transaction_timestamp()",
        "('now'::text)::timestamp(3) with time zone",
    ],
    "uuid": ["'A0EEBC999C0B4EF8BB6D6BB9BD380A11'", "gen_random_uuid()"],
    "jsonb": ["""'{"b":1,"a":[]}'""", "'[]'::jsonb"],
    "json": ["""'{"b":1}'"""],
    "bytea": ["'ab'"],
    "text[]": ["'{}'", "'{a, b}'::text[]", "ARRAY[]::TEXT[]", "ARRAY['a', 'b']::TEXT[]", "ARRAY['a']"],
    "varchar(4)[]": ["'{}'"],
}
CHECKS = [
    "n >= 0", "n > -1", "0 < b", "b < 3000000000", "d > 0", "d >= 0.5", "n < 1.5", "d > n", "f > 0", "f > 0.5",
    "t <> ''", "v <> ''", "v = t", "c = 'a'", "ok", "NOT ok", "ok = true", "t IS NULL", "v IS NOT NULL",
    "n IN (1, 2)", "n NOT IN (1, 2)", "n IN (1)", "b IN (1, 2)", "d IN (1, 2.5)", "t IN ('a', 'b')", "v IN ('a')",
    "v IN ('a', 'b')", "v NOT IN ('a', 'b') OR n > 0", "n BETWEEN 1 AND 5", "n + b * 2 > (n - 1) * 2",
    "n - (b - 1) > 0", "length(v) > 0", "length(t) < 9", "(n > 0 OR b > 0) AND ok", "n > 0 OR (b > 0 AND NOT ok)",
    "NOT (n > 0 AND ok)", "(t IS NULL) = (v IS NULL)", "day > '2020-1-2'", "at > '2020-01-02 03:04+02'",
]  # fmt: skip
COLUMNS = "n int, b bigint, d numeric(6,2), f float8, t text, v varchar(9), c char(2), ok boolean, day date"
LONG = "l" * 60 + "éé_and_more"


@pytest.fixture
def both(database, postgres):  # noqa: F811
    """A function that runs statements in Stele and PostgreSQL, and compares the rows of the last."""
    with (
        psycopg.connect(database.dsn, autocommit=True) as ours,
        psycopg.connect(postgres.dsn, autocommit=True) as theirs,
    ):

        def compare(*statements):
            for each in statements:
                wanted, found = theirs.execute(each), ours.execute(each)
            rows = wanted.fetchall()
            assert [pair for pair in zip(found.fetchall(), rows, strict=True) if pair[0] != pair[1]] == []
            assert rows
            return rows

        yield compare


def test_defaults(both):
    columns = [f"{kind} DEFAULT {each}" for kind, defaults in DEFAULTS.items() for each in defaults]
    query = "SELECT column_default FROM information_schema.columns WHERE table_name = 'a' ORDER BY ordinal_position"
    both(f"CREATE TABLE a ({', '.join(f'c{n} {each}' for n, each in enumerate(columns))})", query)
    both("SET TIME ZONE 'Asia/Tokyo'", query)
    both("SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'a'::regclass ORDER BY adnum")


def test_computed_defaults(both):
    both(
        "SET TIME ZONE 'Asia/Tokyo'",
        "CREATE TABLE a (id int, n int DEFAULT 2 * 3, at timestamptz DEFAULT ('now'::text)::timestamp with time zone, "
        "utc timestamp DEFAULT (now() AT TIME ZONE 'utc'), due timestamptz DEFAULT now() + interval '1 day')",
        "INSERT INTO a (id) VALUES (1), (2)",
        "ALTER TABLE a ADD token text DEFAULT replace(gen_random_uuid()::text, '-', '')",
        "SELECT n, due - at, at AT TIME ZONE 'utc' = utc, count(DISTINCT token) FROM a GROUP BY 1, 2, 3",
    )


@pytest.mark.parametrize(
    "default", ["(SELECT 1)::text", "t", "('2020-01-02'::timestamptz + interval '1 day')"]
)
def test_a_default_that_depends_on_rows_or_on_the_session_is_refused(database, default):
    with psycopg.connect(database.dsn) as connection, pytest.raises(psycopg.errors.FeatureNotSupported):
        connection.execute(f"CREATE TABLE a (t text DEFAULT {default})")


@pytest.mark.parametrize("half", [CHECKS[:20], CHECKS[20:]], ids=["comparisons", "others"])
def test_checks_are_spelled_alike_and_can_be_defined_again(both, half):
    def spelled(table, checks):
        listed = ", ".join(f"CONSTRAINT c{n:02} {each}" for n, each in enumerate(checks))
        return both(
            f"CREATE TABLE {table} ({COLUMNS}, at timestamptz, {listed})",
            "SELECT pg_get_constraintdef(oid), pg_get_constraintdef(oid, true), pg_get_expr(conbin, conrelid) "
            f"FROM pg_constraint WHERE conrelid = '{table}'::regclass ORDER BY conname",
        )

    dumped = spelled("a", [f"CHECK ({each})" for each in half])
    listed = ", ".join(each[1] for each in dumped)
    both(f"CREATE TABLE b ({COLUMNS}, at timestamptz, {listed})", "SELECT count(*) FROM b")


def test_the_directions_and_operator_classes_of_indexes(both):
    options = ["ASC", "DESC", "DESC NULLS LAST", "NULLS FIRST", "ASC NULLS LAST", "text_pattern_ops DESC"]
    query = (
        "SELECT pg_get_indexdef(indexrelid), pg_get_indexdef(indexrelid, 0, true), indoption::text "
        "FROM pg_index WHERE indrelid = 'a'::regclass ORDER BY 1"
    )
    created = [f"CREATE INDEX i{n} ON a (c{n}, s {each})" for n, each in enumerate(options)]
    both(f"CREATE TABLE a (s text, {', '.join(f'c{n} int' for n in range(6))})", *created, query)
    both("ALTER INDEX i1 RENAME TO other", "ALTER TABLE a RENAME s TO t", query)
    both("DROP INDEX i2", "CREATE INDEX i2 ON a (c2)", query)


def test_long_and_odd_names(both):
    names = "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1"
    table = "t" * 70
    both(
        f'CREATE TABLE {table} (id serial PRIMARY KEY, {LONG} int UNIQUE CHECK ({LONG} > 0), "a/b" int UNIQUE)',
        f"CREATE INDEX i{LONG} ON {table} ({LONG}, id)",
        f'CREATE INDEX "by state" ON {table[:63]} (id, "a/b")',
        f'CREATE INDEX "by.state" ON {table[:63]} ("a/b", id)',
        names,
    )
    both("SELECT conname FROM pg_constraint WHERE connamespace = 'public'::regnamespace ORDER BY 1")
    both(f"INSERT INTO {table} ({LONG}) VALUES (1)", f"SELECT {table}.{LONG[:61]}, {LONG} FROM {table[:63]}")
    both(f"DROP INDEX i{LONG}", 'DROP INDEX "by state"', names)


def test_dropping_a_column_of_the_primary_key_drops_the_key(both):
    keys = "SELECT conname FROM pg_constraint WHERE connamespace = 'public'::regnamespace ORDER BY 1"
    both(
        "CREATE TABLE a (name text, token int CHECK (token > 0), PRIMARY KEY (name, token))",
        "CREATE TABLE b (name text, token int, FOREIGN KEY (name, token) REFERENCES a)",
        "INSERT INTO a VALUES ('x', 1), ('y', 1)",
        "ALTER TABLE a DROP name CASCADE",
        keys,
    )
    both("INSERT INTO a VALUES (1), (2)", "UPDATE a SET token = token + 1", "SELECT * FROM a ORDER BY 1")
    both("DELETE FROM a", "ALTER TABLE a ADD PRIMARY KEY (token)", keys)


async def test_a_long_name_of_another_interface_stays_whole(database, stele_ledger):
    name = "t" * 70
    await stele_ledger.query(f"CREATE TABLE {name} ({name} INT)")
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute(f"ALTER TABLE {name} ALTER {name} SET DEFAULT 1")
        assert connection.execute(f"INSERT INTO {name} DEFAULT VALUES RETURNING {name}").fetchall() == [(1,)]
