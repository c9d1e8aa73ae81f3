"""history() through the gateway, after changes of a column's type."""

import psycopg
import pytest

pytestmark = pytest.mark.system


def test_a_widened_column_stays_in_the_history(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE m (id int PRIMARY KEY, w smallint, v varchar(3))")
        connection.execute("INSERT INTO m VALUES (1, 7, 'a')")
        for kind, value in (("integer", 2**20), ("bigint", 2**60)):
            connection.execute(f"ALTER TABLE m ALTER w TYPE {kind}, ALTER v TYPE text")
            connection.execute("UPDATE m SET w = %s", (value,))
        report = "SELECT h.data.w + 1, h.data.v FROM history(m) h WHERE h.data.w > 0 ORDER BY h.data.w"
        assert connection.execute(report).fetchall() == [(8, "a"), (2**20 + 1, "a"), (2**60 + 1, "a")]
