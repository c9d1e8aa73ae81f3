"""Valid SQL that PostgreSQL's dialect lacks is called unsupported, not wrong."""

# ruff: noqa: S608

import pytest

from stele.gateway.catalogue.relations import RELATIONS
from stele.query.errors import QueryError
from stele.query.postgres.statement import plan
from stele.query.syntax.schema import Table
from tests.postgres_server import postgres, postgres_server  # noqa: F401

VALID = [
    "SELECT (date '2026-01-01', date '2026-01-05') OVERLAPS (date '2026-01-02', date '2026-01-03')",
    "SELECT 1 WHERE NOT ROW(now(), now()) OVERLAPS ROW(now(), now())",
    "SELECT * FROM t x TABLESAMPLE SYSTEM (5)",
    "SELECT concat(VARIADIC ARRAY['a'])",
    "SELECT 1 OPERATOR(pg_catalog.+) 2",
    "SELECT 1 WHERE 1 OPERATOR(pg_catalog.=) 2",
    "SELECT COLLATION FOR (key) FROM t",
    "SELECT * FROM ROWS FROM (generate_series(1, 2))",
    "SELECT ROW()",
    "SELECT current_time(3)",
    "SELECT 'a'::\"char\"",
    "SELECT NULL IS NOT DOCUMENT",
    "SELECT key IS NORMALIZED FROM t",
    "SELECT key IS NOT NFKC NORMALIZED FROM t",
    "SELECT '1'::bit varying",
    "SELECT CAST('a' AS national character)",
    "SELECT make_date(year => 2026, month => 1, day => 1)",
    "SELECT (ROW(1, 2)).f1",
]


def sqlstate(text):
    with pytest.raises(QueryError) as raised:
        plan(text, [Table.new("t")])
    return raised.value.sqlstate


@pytest.mark.system
def test_what_postgresql_runs_is_not_called_wrong(postgres):  # noqa: F811
    postgres.sql(";".join(["CREATE TABLE t (key text, data jsonb)", *VALID]))
    names = postgres.sql("SELECT relname FROM pg_class WHERE relnamespace = 11 AND relkind IN ('r', 'v')")
    lacking = [f"SELECT 1 FROM {name}" for (name,) in names if name not in RELATIONS]
    assert "SELECT 1 FROM pg_stat_activity" in lacking
    assert [each for each in VALID + lacking if sqlstate(each) != "0A000"] == []


def test_mistakes_keep_their_codes():
    assert sqlstate("SELECT 1 OVERLAPS 2") == sqlstate("SELECT key IS normal FROM t") == "42601"
    assert sqlstate("SELECT 1 FROM pg_mine") == "42P01"


def test_a_table_may_have_the_name_of_a_view_that_the_catalogue_lacks():
    assert [each.name for each in plan("SELECT * FROM pg_stats", [Table.new("pg_stats")]).columns] == [
        "key",
        "data",
    ]
