"""Functions whose values change between statements or between calls."""

# ruff: noqa: S608

import psycopg
import pytest

from tests.gateway.conftest import database, gateway  # noqa: F401

pytestmark = pytest.mark.system
ROWS = 40


@pytest.fixture
def connection(database):  # noqa: F811
    with psycopg.connect(database.dsn, autocommit=True) as found:
        found.execute("CREATE TABLE t (id int PRIMARY KEY, at timestamptz DEFAULT statement_timestamp())")
        found.execute(f"INSERT INTO t SELECT generate_series FROM generate_series(1, {ROWS})")
        yield found


def column(connection, statement):
    return [each for (each,) in connection.execute(statement)]


def test_each_statement_has_one_time_of_its_own(connection):
    assert column(connection, "SELECT statement_timestamp() = now()") == [True]
    with connection.transaction():
        (began,) = column(connection, "SELECT now()")
        (written,) = {*column(connection, "UPDATE t SET at = DEFAULT RETURNING at")}
        (read,) = {
            *column(connection, "SELECT statement_timestamp() FROM t WHERE at < statement_timestamp()")
        }
        assert began < written < read <= column(connection, "SELECT clock_timestamp()")[0]
        assert column(connection, "SELECT now()") == [began]


@pytest.mark.parametrize("call", ["random()", "gen_random_uuid()"])
def test_each_row_gets_its_own_value(connection, call):
    connection.execute(f"ALTER TABLE t ADD v text DEFAULT {call}")
    seen = column(connection, "SELECT v FROM t")
    for write in (f"UPDATE t SET v = {call}", f"INSERT INTO t (id, v) SELECT -id, {call} FROM t"):
        seen += (returned := column(connection, f"{write} RETURNING v"))
        assert {*returned} <= {*column(connection, "SELECT v FROM t")}
    for _ in range(2):
        seen += column(connection, f"SELECT {call}::text FROM t ORDER BY id LIMIT {ROWS}")
    assert len({*seen}) == 5 * ROWS


@pytest.mark.parametrize("clauses", ["ORDER BY random()", f"GROUP BY id ORDER BY random() LIMIT {ROWS}"])
def test_rows_are_shuffled(connection, clauses):
    first, second = (column(connection, f"SELECT id FROM t {clauses}") for _ in range(2))
    assert first != second
    assert sorted(first) == sorted(second) == [*range(1, ROWS + 1)]


def test_a_value_that_might_be_computed_twice_is_refused(connection):
    for statement in (
        "SELECT random() AS r FROM t ORDER BY r",
        "SELECT random() FROM t GROUP BY 1",
        "SELECT random() FROM t GROUP BY random()",
        "SELECT id FROM t WHERE id = (random() * 9)::int",
        "SELECT random() BETWEEN 0.2 AND 0.4",
        "SELECT (SELECT random()) FROM t",
        "WITH r AS (SELECT gen_random_uuid() u) SELECT * FROM r a JOIN r b USING (u)",
        "ALTER TABLE t ADD CHECK (at < clock_timestamp())",
    ):
        with pytest.raises(psycopg.errors.FeatureNotSupported):
            connection.execute(statement)
