"""A cursor WITH HOLD does not outlive an erasure in its tables."""

import psycopg
import pytest

from stele.client import BlockingClient

pytestmark = pytest.mark.system


def test_a_held_cursor_gives_no_erased_rows(database):
    with (
        psycopg.connect(database.dsn, autocommit=True) as connection,
        BlockingClient(database.endpoint) as client,
    ):
        for table in ("people", "other"):
            connection.execute(f"CREATE TABLE {table} (id int PRIMARY KEY)")
            connection.execute(f"INSERT INTO {table} VALUES (1), (2)")  # noqa: S608
            query = f"SELECT id, id FROM {table} WHERE id > %s ORDER BY 1 -- a comment"  # noqa: S608
            connection.execute(f"DECLARE {table} CURSOR WITH HOLD FOR {query}", [0])
        connection.execute("DELETE FROM people WHERE id = 2")
        client.ledger(database.name).erase("people", "2", "all", reason="on request")
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            connection.execute("FETCH ALL people")
        assert connection.execute("FETCH other").fetchall() == [(1, 1)]
        connection.execute("DROP TABLE other")
        assert connection.execute("FETCH other").fetchall() == [(2, 2)]
