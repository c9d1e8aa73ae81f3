"""INCLUDE, operator classes and collations, with PostgreSQL as the judge."""

# ruff: noqa: F811

import pytest

from tests.gateway.test_computed_indexes import CATALOGUE
from tests.gateway.test_foreign_keys import judged
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

CLASSES = (
    "SELECT indexrelid::regclass::text, indnkeyatts, pg_get_indexdef(indexrelid, indnatts, true), "
    "opcname, opcdefault FROM pg_index JOIN pg_opclass c ON c.oid = ANY (indclass)"
    " WHERE indrelid = 't'::regclass"
)


def test_included_columns_follow_migrations(database, postgres):
    with judged(database, postgres) as compare:
        for script in (
            "CREATE TABLE t (id int PRIMARY KEY, a varchar(9), b numeric, c json, d timestamptz, e uuid)",
            "CREATE UNIQUE INDEX ON t (a) INCLUDE (b, c) WHERE id > 0; CREATE INDEX ON t (a) INCLUDE (no)",
            "CREATE INDEX i ON t (a varchar_pattern_ops DESC, b, d, e, lower(a))",
            "CREATE INDEX j ON t (e) INCLUDE (d); ALTER TABLE t RENAME d TO f",
            "INSERT INTO t VALUES (1, 'x', 1); INSERT INTO t VALUES (2, 'x', 2); ALTER TABLE t RENAME c TO d",
            "ALTER TABLE t DROP d; INSERT INTO t VALUES (2, 'x', 2)",
        ):
            compare(script, CLASSES, "SELECT indexdef FROM pg_indexes WHERE tablename = 't'")
            compare(*[CATALOGUE] * ("DROP" not in script))  # PostgreSQL keeps a dropped column's number.


def test_the_catalogue_shows_the_collations_of_columns(database, postgres):
    shown = (
        "SELECT attname, collname, collisdeterministic FROM pg_attribute "
        "JOIN pg_collation c ON c.oid = attcollation WHERE attrelid = 't'::regclass",
        "SELECT column_name, collation_name FROM information_schema.columns WHERE table_name = 't'",
    )
    with judged(database, postgres) as compare:
        compare('CREATE TABLE t (a text COLLATE "C" PRIMARY KEY, b text COLLATE "default")', *shown)
        compare("INSERT INTO t VALUES ('a')", 'ALTER TABLE t ADD c varchar(9) COLLATE "POSIX"')
        compare('ALTER TABLE t ALTER b TYPE text COLLATE "C"', "ALTER TABLE t RENAME b TO d", *shown)
        compare("ALTER TABLE t ALTER c TYPE int USING 1", "ALTER TABLE t ALTER d TYPE text", *shown)
