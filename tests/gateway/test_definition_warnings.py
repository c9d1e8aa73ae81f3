"""The warnings of definitions reach the gateway's clients and the commands."""

import subprocess

import psycopg
import pytest

from tests.forks import stele_command

pytestmark = pytest.mark.system


@pytest.mark.parametrize("autocommit", [True, False])
def test_an_ignored_table_warns(database, autocommit):
    notices = []
    with psycopg.connect(database.dsn, autocommit=autocommit) as connection:
        connection.add_notice_handler(lambda notice: notices.append(notice.severity))
        for column in ("n int", "n int", "n int NOT NULL"):
            connection.execute(f"CREATE TABLE IF NOT EXISTS t ({column})")
            connection.commit()
    assert notices == ["WARNING"]


def test_commands_warn_once(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.execute("CREATE TABLE t (n int NOT NULL)")
    arguments = "query", database.name, "CREATE TABLE IF NOT EXISTS t (n INT)"
    command = [*stele_command(), *arguments, "--endpoints", database.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    assert done.stderr.count("n NOT NULL") == 1
