"""The errors for features that Stele lacks."""

import psycopg
import pytest

pytestmark = pytest.mark.system


def test_a_refused_definition_does_not_make_javas_pool_close_the_connection(database):
    with psycopg.connect(database.dsn, autocommit=True, application_name="PostgreSQL JDBC Driver") as jdbc:
        for statement, sqlstate in (
            ("CREATE TABLE t (opens timetz)", "0AS01"),
            ("COMMENT ON SCHEMA public IS 'text'", "0AS01"),
            ("DROP TABLE t", "42P01"),
            ("SELECT '12:00'::timetz", "0A000"),
        ):
            with pytest.raises(psycopg.Error) as raised:
                jdbc.execute(statement, binary=True)
            assert raised.value.sqlstate == sqlstate


def test_advice_keeps_the_sqlstate_and_is_in_the_message(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY)")
        for statement, sqlstate, remedy in (
            ("CREATE SEQUENCE s", "0A000", "GenerationType.IDENTITY"),
            ('CREATE EXTENSION IF NOT EXISTS "plpgsql"', "0A000", "db/schema.rb"),
            ("SELECT nextval('s')", "42P01", "GenerationType.IDENTITY"),
        ):
            with pytest.raises(psycopg.Error) as raised:
                connection.execute(statement)
            assert raised.value.sqlstate == sqlstate
            assert remedy in raised.value.diag.message_primary
