"""EXPLAIN shows a statement's plan, and runs nothing."""

import psycopg
import pytest

pytestmark = pytest.mark.system


def test_explain_names_the_index_and_changes_nothing(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:

        def plan(text, *parameters):
            found = connection.execute(f"EXPLAIN {text}", parameters)
            assert (found.statusmessage, found.description[0].name) == ("EXPLAIN", "QUERY PLAN")
            return "\n".join(each for (each,) in found)

        connection.execute("CREATE TABLE t (id serial PRIMARY KEY, code text)")
        connection.execute("INSERT INTO t (code) VALUES ('a')")
        [_, advice] = plan("SELECT id FROM t WHERE code = %s", "a").split("Missing index: ")
        connection.execute(advice)
        assert plan("(COSTS OFF, FORMAT TEXT) (SELECT id FROM t WHERE code = %s)", "a").startswith("SEARCH t")
        with connection.transaction():
            assert plan("VERBOSE DELETE FROM t").startswith("SCAN t")
            assert plan("INSERT INTO t (code) VALUES ('b') RETURNING id")
        assert plan("SELECT * FROM history(t)")
        assert connection.execute("SELECT * FROM t").fetchall() == [(1, "a")]
        for each in ("ANALYZE DELETE FROM t", "(ANALYZE) TABLE t", "(FORMAT JSON) TABLE t", "DROP TABLE t"):
            with pytest.raises(psycopg.errors.FeatureNotSupported):
                plan(each)
        with pytest.raises(psycopg.errors.UndefinedColumn):
            plan("SELECT nothing FROM t")
