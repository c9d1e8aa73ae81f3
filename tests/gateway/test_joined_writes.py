"""A write with a join conflicts only with the rows that it can match."""

import psycopg
import pytest

pytestmark = pytest.mark.system


def test_an_update_from_values_commits_beside_an_unrelated_write(database):
    update = (
        "UPDATE t SET n = t.n + v.n FROM (VALUES (5, 1), (6, 2)) v (id, n) WHERE t.id = v.id RETURNING t.n"
    )
    with psycopg.connect(database.dsn, autocommit=True) as other, psycopg.connect(database.dsn) as own:
        other.execute("CREATE TABLE t (id int PRIMARY KEY, n int)")
        other.execute("INSERT INTO t VALUES (5, 0), (6, 0), (900, 0)")
        own.execute("SELECT n FROM t WHERE id = 5")
        own.execute(update)
        other.execute("UPDATE t SET n = 9 WHERE id = 900")
        own.commit()
        assert other.execute("SELECT n FROM t ORDER BY id").fetchall() == [(1,), (2,), (9,)]

        other.execute("DELETE FROM t WHERE id = 6")
        assert own.execute(update).fetchall() == [(2,)]
        other.execute("INSERT INTO t VALUES (6, 0)")
        with pytest.raises(psycopg.errors.SerializationFailure):
            own.commit()
