"""No number is given twice when a transaction restarts or replaces a counter that another one uses."""

import psycopg
import pytest
from psycopg.errors import SerializationFailure

pytestmark = pytest.mark.system

TRUNCATE = "TRUNCATE t RESTART IDENTITY"
INSERT = "INSERT INTO t DEFAULT VALUES RETURNING id"
RENAMES = ["ALTER TABLE t RENAME TO u", "ALTER TABLE t RENAME id TO number"]


@pytest.fixture
def alone(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id serial, n int)")
        yield lambda statement: connection.execute(statement).fetchone()[0]


@pytest.fixture
def open_(database):
    with psycopg.connect(database.dsn) as connection:
        yield connection


def test_a_restart_fails_if_a_number_was_taken_meanwhile(alone, open_):
    alone(INSERT)
    open_.execute(TRUNCATE)
    assert alone("SELECT nextval('t_id_seq')") == 2
    with pytest.raises(SerializationFailure):
        open_.commit()
    assert alone(INSERT) == 3
    for statement in (INSERT, TRUNCATE, INSERT, "SAVEPOINT s", TRUNCATE, "ROLLBACK TO s"):
        open_.execute(statement)
    open_.commit()
    assert alone(INSERT) == 2


def test_a_row_with_a_number_from_before_a_restart_is_not_committed(database, alone, open_):
    open_.execute(INSERT)
    with psycopg.connect(database.dsn) as other:
        other.execute(TRUNCATE)
    with pytest.raises(SerializationFailure):
        open_.commit()
    assert open_.execute(INSERT).fetchone() == (1,)


def test_a_restart_that_was_undone_is_no_conflict(alone, open_):
    alone(INSERT)
    for statement in ("SAVEPOINT s", TRUNCATE, "ROLLBACK TO s", INSERT):
        open_.execute(statement)
    open_.commit()
    assert alone(INSERT) == 3


@pytest.mark.parametrize("rename", RENAMES)
def test_a_rename_fails_if_a_number_was_taken_meanwhile(alone, open_, rename):
    open_.execute(rename)
    assert alone("SELECT nextval('t_id_seq')") == 1
    with pytest.raises(SerializationFailure):
        open_.commit()
    open_.execute(rename)
    open_.commit()
    assert alone("SELECT nextval('t_id_seq')") == 2


def test_no_number_is_taken_from_before_a_rename(database, alone, open_):
    open_.execute("SELECT * FROM t")
    with psycopg.connect(database.dsn) as other:
        other.execute(RENAMES[0])
    assert alone("SELECT nextval('t_id_seq')") == 1
    with pytest.raises(SerializationFailure):
        open_.execute("SELECT nextval('t_id_seq')")
