"""Transactions that another session's definitions overtake."""

# ruff: noqa: S608

import psycopg
import pytest

from stele.client import ConditionFailed

pytestmark = pytest.mark.system

INSERT = "INSERT INTO t VALUES (2, 2)"
FILL = "INSERT INTO t VALUES (1, 1);"
COPIED_COLUMN = (
    "ALTER TABLE t ADD x int; UPDATE t SET x = v; ALTER TABLE t DROP v; ALTER TABLE t RENAME x TO v"
)
SWAPPED_TABLE = (
    "CREATE TABLE n (id int PRIMARY KEY, v int); INSERT INTO n SELECT * FROM t; "
    "ALTER TABLE t RENAME TO old; ALTER TABLE n RENAME TO t"
)


@pytest.fixture
def sql(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE u (id int PRIMARY KEY)")
        yield connection


@pytest.fixture
def writer(database, sql):
    with psycopg.connect(database.dsn) as connection:
        yield connection


@pytest.mark.parametrize(
    ("before", "migration", "row"),
    [
        (FILL, COPIED_COLUMN, (2, 2)),
        (FILL, SWAPPED_TABLE, (2, 2)),
        ("", "ALTER TABLE t RENAME v TO w", (2, 2)),
        ("", "ALTER TABLE t ADD x int DEFAULT 7", (2, 2, 7)),
    ],
    ids=["copied column", "swapped table", "renamed column", "new default"],
)
def test_a_write_that_was_planned_before_a_migration_is_repeated(sql, writer, before, migration, row):
    sql.execute(before)
    writer.execute(INSERT)
    sql.execute(migration)
    with pytest.raises(psycopg.errors.SerializationFailure):
        writer.commit()
    writer.execute(INSERT)
    writer.commit()
    assert sql.execute("SELECT * FROM t WHERE id = 2").fetchall() == [row]


def test_a_read_of_a_table_that_was_swapped_is_a_conflict(sql, writer):
    sql.execute(FILL)
    writer.execute("INSERT INTO u SELECT v FROM t")
    sql.execute(f"{SWAPPED_TABLE}; UPDATE t SET v = 5")
    with pytest.raises(psycopg.errors.SerializationFailure):
        writer.commit()


def test_a_statement_of_partiql_conflicts_with_a_new_default(sql, stele_blocking_ledger):
    transaction = stele_blocking_ledger.begin()
    transaction.query("INSERT INTO t VALUE {'id': 2}")
    sql.execute("ALTER TABLE t ALTER v SET DEFAULT 7")
    with pytest.raises(ConditionFailed):
        transaction.commit()


def test_changes_that_no_statement_depends_on_are_no_conflict(sql, writer, stele_blocking_ledger):
    sql.execute(FILL)
    writer.execute(INSERT)
    sql.execute("CREATE INDEX ON t (v)")
    sql.execute("ALTER TABLE u ADD x int")
    stele_blocking_ledger.place_hold("t", reason="case")
    stele_blocking_ledger.set_retention("t", keep_days=1)
    writer.commit()
    assert sql.execute("SELECT count(*) FROM t").fetchone() == (2,)


def test_a_turn_does_not_carry_a_delete_past_a_new_foreign_key(database, sql, writer):
    read = "SELECT * FROM hot WHERE id = 1"
    sql.execute(f"{FILL} INSERT INTO u VALUES (1); CREATE TABLE hot (id int PRIMARY KEY)")
    writer.execute("DELETE FROM u WHERE id = 1")
    sql.execute("ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES u")
    with psycopg.connect(database.dsn) as loser:  # Its conflict makes later readers take turns.
        loser.execute(f"{read}; INSERT INTO hot VALUES (2)")
        sql.execute("INSERT INTO hot VALUES (1)")
        with pytest.raises(psycopg.errors.SerializationFailure):
            loser.commit()
    writer.execute(read)
    with pytest.raises(psycopg.errors.SerializationFailure):
        writer.commit()
    assert sql.execute("TABLE u").fetchall() == [(1,)]
